//! The caps of namespaces and their usage.

use quorate_base::Timestamp;
use quorate_model::caps::Cap;
use quorate_model::quota::{Amounts, amount};
use quorate_wire::api::NamespaceCaps;

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};

/// Which caps are listed.
#[derive(Clone, Copy)]
pub(crate) enum Shown<'a> {
    /// Every cap of each namespace.
    All,
    /// Those that differ from their default.
    Changed,
    /// These defaults, each with the namespace that uses most of it, and then those that were changed.
    Summary(&'a Amounts),
}

struct Row {
    cap: Cap,
    namespace: String,
    used: u64,
    limit: u64,
}

const COLUMNS: &[Column<Row>] = &[
    column("cap", "CAP", Align::Left, Keep::Always, |row, _| row.cap.name().into()),
    column("limit", "LIMIT", Align::Right, Keep::Always, |row, _| row.cap.display(row.limit).into()),
    column("used", "USED", Align::Right, Keep::Always, |row, _| used(row)),
    column("namespace", "NAMESPACE", Align::Left, Keep::Always, |row, _| row.namespace.as_str().into()),
    column("counts", "COUNTS", Align::Left, Keep::Shorten(12), |row, _| row.cap.counts().into()),
];

fn used(row: &Row) -> Cell {
    if !row.cap.is_replicated() {
        return "-".into();
    }
    let cell = Cell::from(row.cap.display(row.used));
    if row.used > 0 && row.used >= row.limit { cell.tint(Tint::Warn) } else { cell }
}

/// The rows of one cap.
fn rows(cap: Cap, namespaces: &[NamespaceCaps], shown: Shown<'_>) -> Vec<Row> {
    let all = namespaces.iter().filter_map(|one| {
        let limit = *one.caps.get(cap.name())?;
        Some(Row { cap, namespace: one.namespace.clone(), used: amount(&one.used, cap.name()), limit })
    });
    match shown {
        Shown::All => all.collect(),
        Shown::Changed => all.filter(|row| row.limit != cap.default_value()).collect(),
        Shown::Summary(defaults) => {
            let Some(&limit) = defaults.get(cap.name()) else { return Vec::new() };
            let (usual, changed): (Vec<Row>, Vec<Row>) = all.partition(|row| row.limit == limit);
            let fullest = usual.into_iter().filter(|row| row.used > 0).max_by_key(|row| row.used);
            let namespace =
                fullest.as_ref().map_or("any".to_owned(), |row| format!("any (most: {})", row.namespace));
            let default = Row { cap, namespace, used: fullest.map_or(0, |row| row.used), limit };
            std::iter::once(default).chain(changed).collect()
        }
    }
}

/// Adds a table of caps to `text`, unless it would be empty.
pub(crate) fn append(
    text: String,
    namespaces: &[NamespaceCaps],
    shown: Shown<'_>,
    layout: &Layout,
) -> Result<String, String> {
    let rows: Vec<Row> = Cap::ALL.iter().flat_map(|cap| rows(*cap, namespaces, shown)).collect();
    if rows.is_empty() {
        return Ok(text);
    }
    Ok(format!("{text}\n\n{}", draw(COLUMNS, &rows, layout, Timestamp::EPOCH)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_fullest_namespace_and_every_changed_cap() {
        let ports = |amount| Amounts::from([("ports".to_owned(), amount)]);
        let namespace = |name: &str, used, limit| NamespaceCaps {
            namespace: name.into(),
            caps: ports(limit),
            used: ports(used),
        };
        let all = [namespace("a", 5, 2048), namespace("b", 9, 2048), namespace("c", 3000, 4096)];
        let rows = rows(Cap::Ports, &all, Shown::Summary(&ports(2048)));
        let rows: Vec<_> = rows.iter().map(|row| (row.namespace.as_str(), row.used, row.limit)).collect();
        assert_eq!(rows, [("any (most: b)", 9, 2048), ("c", 3000, 4096)]);
    }
}
