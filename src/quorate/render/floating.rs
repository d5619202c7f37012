//! Floating addresses.

use quorate_base::Timestamp;
use quorate_wire::api::FloatingAddressStatus;
use quorate_wire::floating::UNCHECKED;

use super::table::{Align, Column, Keep, Layout, column, draw};
use super::words::{or_none, printable};

const COLUMNS: &[Column<FloatingAddressStatus>] = &[
    column("address", "ADDRESS", Align::Left, Keep::Always, |one, _| one.address.as_str().into()),
    column("holder", "HOLDER", Align::Left, Keep::Always, |one, _| or_none(&one.holder).into()),
    column("standby", "STANDBY", Align::Left, Keep::Shorten(20), |one, _| {
        or_none(&one.standbys.join(", ")).into()
    }),
    column("kind", "KIND", Align::Left, Keep::Until(1), |one, _| {
        (if one.provider { "provider" } else { "subnet" }).into()
    }),
    column("api", "API", Align::Left, Keep::Until(2), |one, _| {
        (if one.no_api { "no" } else { "yes" }).into()
    }),
];

/// The table, and below it each problem in full.
pub(crate) fn table(
    all: &[FloatingAddressStatus],
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    if all.is_empty() {
        return Ok("there are no floating addresses".to_owned());
    }
    let mut parts = vec![draw(COLUMNS, all, layout, now)?];
    for one in all {
        let notes = [one.problem.as_str()].into_iter().chain(warnings(one)).filter(|note| !note.is_empty());
        parts.extend(notes.map(|note| format!("{}: {}", one.address, printable(note))));
    }
    Ok(parts.join("\n\n"))
}

fn warnings(status: &FloatingAddressStatus) -> impl Iterator<Item = &str> {
    let is_unproven = status.problem.is_empty() && status.reached_by.is_empty();
    let unproven = match (is_unproven, status.provider) {
        (false, _) => None,
        (true, false) => Some(UNCHECKED),
        (true, true) => Some("no other node has reached it"),
    };
    status.warnings.iter().map(String::as_str).chain(unproven)
}

/// Where a new address is, whether it is reachable, and what limits its failover.
pub(crate) fn added(status: &FloatingAddressStatus) -> String {
    let served =
        if status.no_api { "routes and published ports" } else { "routes, published ports and the API" };
    let mut lines = vec![format!("{} is on node {}, and serves {served}", status.address, status.holder)];
    lines.push(if status.standbys.is_empty() {
        "warning: no other node can take it over".to_owned()
    } else {
        format!("standing by: {}", status.standbys.join(", "))
    });
    if !status.reached_by.is_empty() {
        lines.push("another node has reached it".to_owned());
    }
    lines.extend(warnings(status).map(|warning| format!("warning: {}", printable(warning))));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_nobody_has_reached_gets_a_warning() {
        let alone = FloatingAddressStatus { holder: "n1".into(), ..Default::default() };
        assert!(added(&alone).contains("warning: no other node could check it"));
        let reached = FloatingAddressStatus { reached_by: vec!["n2".into()], ..alone };
        assert!(added(&reached).ends_with("another node has reached it"));
    }
}
