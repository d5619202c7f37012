//! Tables with selectable, filterable and sortable columns.

use std::cmp::Ordering;

use quorate_base::Timestamp;
use quorate_jobfile::document::did_you_mean;
use unicode_width::UnicodeWidthStr as _;

use super::style::{Style, Tint};
use super::words::printable;

/// Column alignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Align {
    Left,
    Right,
}

/// How a column behaves on a narrow terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Always shown in full.
    Always,
    /// May be dropped, highest rank first.
    Until(u8),
    /// May be truncated to this width.
    Shorten(usize),
    /// Shown only with `-o wide` or `--columns`.
    Wide,
}

/// The sort and filter key of a cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Number(u64),
    Word(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    text: String,
    key: Key,
    tint: Tint,
}

impl Cell {
    /// A number.
    pub(crate) fn number(number: impl Into<u64>) -> Self {
        let number = number.into();
        Self { text: number.to_string(), key: Key::Number(number), tint: Tint::None }
    }

    /// Sets the sort and filter key.
    pub(crate) fn by(mut self, key: Key) -> Self {
        self.key = key;
        self
    }

    /// Sets the color.
    pub(crate) fn tint(mut self, tint: Tint) -> Self {
        self.tint = tint;
        self
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        let text = printable(&text.into());
        Self { key: Key::Word(text.clone()), text, tint: Tint::None }
    }
}

/// One column of a list of `T`.
pub(crate) struct Column<T> {
    /// Names it in `--columns`, `--sort-by` and `--filter`.
    pub(crate) key: &'static str,
    pub(crate) heading: &'static str,
    pub(crate) align: Align,
    pub(crate) keep: Keep,
    /// Renders the cell of one row.
    pub(crate) cell: fn(&T, Timestamp) -> Cell,
}

pub(crate) const fn column<T>(
    key: &'static str,
    heading: &'static str,
    align: Align,
    keep: Keep,
    cell: fn(&T, Timestamp) -> Cell,
) -> Column<T> {
    Column { key, heading, align, keep, cell }
}

/// Looks up a column. `state` and `status` are synonyms.
pub(crate) fn find<'c, T>(columns: &'c [Column<T>], key: &str) -> Result<&'c Column<T>, String> {
    let wanted = key.to_lowercase();
    let same = |column: &&Column<T>| match (column.key, wanted.as_str()) {
        ("state", "status") | ("status", "state") => true,
        (key, wanted) => key == wanted,
    };
    columns
        .iter()
        .find(same)
        .ok_or_else(|| unknown_column(key, columns.iter().map(|column| column.key).collect()))
}

fn unknown_column(key: &str, mut known: Vec<&str>) -> String {
    known.retain(|key| !key.is_empty());
    match did_you_mean(&key.to_lowercase(), known.iter().copied()) {
        Some(word) => format!("unknown column {key:?}; did you mean {word:?}?"),
        None => format!("unknown column {key:?}; available columns: {}", known.join(", ")),
    }
}

/// A condition on a column: one of the values, or none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Filter {
    /// The column.
    pub(crate) key: String,
    /// Lowercase patterns in which `*` is a wildcard.
    values: Vec<String>,
    /// Whether none of the values may match.
    not: bool,
}

impl std::str::FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || {
            format!("{text:?} is not a valid filter: expected COLUMN=VALUE, such as status=running,pending")
        };
        let (key, values) = text.split_once('=').ok_or_else(bad)?;
        let (key, not) = key.strip_suffix('!').map_or((key, false), |key| (key, true));
        let values: Vec<String> = values.split(',').map(|value| value.trim().to_lowercase()).collect();
        if key.trim().is_empty() || values.iter().any(String::is_empty) {
            return Err(bad());
        }
        Ok(Self { key: key.trim().to_lowercase(), values, not })
    }
}

impl Filter {
    fn holds(&self, cell: &Cell) -> bool {
        let text = match &cell.key {
            Key::Word(word) => word.to_lowercase(),
            Key::Number(_) => cell.text.to_lowercase(),
        };
        self.values.iter().any(|value| matches(value, &text)) != self.not
    }
}

/// Matches `text` against a pattern with `*` wildcards.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('*') else { return pattern == text };
    let Some(rest) = text.strip_prefix(head) else { return false };
    rest.char_indices().map(|(at, _)| at).chain([rest.len()]).any(|at| matches(tail, &rest[at..]))
}

/// Keeps the rows that match all filters. Fails on an unknown column.
pub(crate) fn filter<T>(
    columns: &[Column<T>],
    rows: &mut Vec<T>,
    filters: &[Filter],
    now: Timestamp,
) -> Result<(), String> {
    for filter in filters {
        let column = find(columns, &filter.key)?;
        rows.retain(|row| filter.holds(&(column.cell)(row, now)));
    }
    Ok(())
}

/// Stable sort by column, descending with a leading `-`. Fails on an unknown column.
pub(crate) fn sort<T>(
    columns: &[Column<T>],
    rows: &mut [T],
    key: &str,
    now: Timestamp,
) -> Result<(), String> {
    let (key, down) = key.strip_prefix('-').map_or((key, false), |key| (key, true));
    let column = find(columns, key)?;
    rows.sort_by(|a, b| {
        let order: Ordering = (column.cell)(a, now).key.cmp(&(column.cell)(b, now).key);
        if down { order.reverse() } else { order }
    });
    Ok(())
}

/// How lists are laid out.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// Show all columns regardless of width.
    pub(crate) wide: bool,
    /// Maximum line width, if any.
    pub(crate) width: Option<usize>,
    /// Whether to print the header row.
    pub(crate) headings: bool,
    /// Selected columns; empty for the defaults.
    pub(crate) columns: Vec<String>,
    /// Colors.
    pub(crate) style: Style,
}

impl Layout {
    /// Default columns, without truncation or color.
    #[cfg(test)]
    pub(crate) const fn plain() -> Self {
        Self { wide: false, width: None, headings: true, columns: Vec::new(), style: Style::plain() }
    }
}

/// A column with its rendered cells.
struct Drawn {
    heading: &'static str,
    align: Align,
    keep: Keep,
    cells: Vec<Cell>,
    width: usize,
}

/// Renders a table, omitting empty columns. Fails if the layout selects an unknown column.
pub(crate) fn draw<T>(
    columns: &[Column<T>],
    rows: &[T],
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    let named = !layout.columns.is_empty();
    let chosen: Vec<&Column<T>> = if named {
        layout.columns.iter().map(|key| find(columns, key)).collect::<Result<_, _>>()?
    } else {
        columns.iter().filter(|column| layout.wide || column.keep != Keep::Wide).collect()
    };
    let drawn: Vec<Drawn> = chosen
        .into_iter()
        .map(|column| {
            let cells: Vec<Cell> = rows.iter().map(|row| (column.cell)(row, now)).collect();
            let texts = cells.iter().map(|cell| cell.text.width());
            let heading = if layout.headings { column.heading.width() } else { 0 };
            let width = texts.chain([heading]).max().unwrap_or(0);
            let keep = match column.keep {
                Keep::Until(_) | Keep::Wide if named => Keep::Always,
                keep => keep,
            };
            Drawn { heading: column.heading, align: column.align, keep, cells, width }
        })
        .filter(|column| named || column.cells.iter().any(|cell| !cell.text.is_empty()))
        .collect();
    Ok(join(drawn, rows.len(), layout))
}

/// Fits the columns to the layout, and joins their cells into lines.
fn join(mut drawn: Vec<Drawn>, rows: usize, layout: &Layout) -> String {
    if let (Some(width), false) = (layout.width, layout.wide) {
        fit(&mut drawn, width);
    }
    let mut lines = Vec::new();
    if layout.headings {
        lines.push(line(&drawn, |column| (column.heading.to_owned(), Tint::None), layout.style));
    }
    for row in 0..rows {
        let cell = |column: &Drawn| {
            let cell = &column.cells[row];
            (truncated(&cell.text, column.width), cell.tint)
        };
        lines.push(line(&drawn, cell, layout.style));
    }
    lines.join("\n")
}

/// `text` in at most `width` terminal cells. A wide character takes two, and a combining one none.
fn truncated(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let prefixes = text.char_indices().map(|(end, _)| &text[..end]);
    let leaves_room_for_ellipsis = |prefix: &&str| prefix.width() < width;
    let kept = prefixes.take_while(leaves_room_for_ellipsis).last().unwrap_or_default();
    format!("{}…", kept.trim_end())
}

fn line(columns: &[Drawn], text: impl Fn(&Drawn) -> (String, Tint), style: Style) -> String {
    let mut out = String::new();
    for (at, column) in columns.iter().enumerate() {
        let (text, tint) = text(column);
        let gap = " ".repeat(column.width.saturating_sub(text.width()));
        let text = if text.is_empty() { text } else { style.tint(tint, &text) };
        let after = if at + 1 == columns.len() { "" } else { "  " };
        match column.align {
            Align::Left => out.push_str(&format!("{text}{gap}{after}")),
            Align::Right => out.push_str(&format!("{gap}{text}{after}")),
        }
    }
    out.trim_end().to_owned()
}

/// Drops and shortens columns until a line has at most `width` terminal cells, as far as they allow it.
fn fit(columns: &mut Vec<Drawn>, width: usize) {
    let min = |column: &Drawn| match column.keep {
        Keep::Shorten(min) => column.width.min(min.max(column.heading.width())),
        _ => column.width,
    };
    let gaps = |columns: &[Drawn]| 2 * columns.len().saturating_sub(1);
    while columns.iter().map(min).sum::<usize>() + gaps(columns) > width {
        let rank = |column: &Drawn| if let Keep::Until(rank) = column.keep { Some(rank) } else { None };
        let Some(highest) = columns.iter().filter_map(rank).max() else { break };
        columns.retain(|column| rank(column) != Some(highest));
    }
    let mut over =
        (columns.iter().map(|column| column.width).sum::<usize>() + gaps(columns)).saturating_sub(width);
    // Shrink the column with the most spare width first.
    while over > 0 {
        let spare = |column: &&mut Drawn| column.width - min(column);
        let Some(widest) = columns.iter_mut().max_by_key(spare).filter(|column| spare(column) > 0) else {
            break;
        };
        widest.width -= 1;
        over -= 1;
    }
}

#[cfg(test)]
mod tests;
