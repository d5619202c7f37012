//! Docker's `--format`: `json`, `table`, and the Go templates that only insert fields.

use serde::Serialize;
use serde_json::Value;

use super::container::Summary;
use crate::render::terminal;
use crate::render::words::{padded, printable};

const DEFAULT_TABLE: &str =
    "{{.Name}}\t{{.Image}}\t{{.Command}}\t{{.Service}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}";
/// The space between columns.
const GAP: usize = 3;

/// How rows are printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Format {
    pieces: Vec<Piece>,
    /// Whether it has headings, and its tabs separate columns.
    is_table: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// `{{.Name}}`
    Field(String),
    /// `{{json .Name}}`, or `{{json .}}` if the name is empty.
    Json(String),
}

impl Format {
    /// Parses the value of `ps --format`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_for::<Summary>(text, DEFAULT_TABLE)
    }

    /// Parses the value of `--format` for rows of type `R`.
    pub(crate) fn parse_for<R: Default + Serialize>(text: &str, default_table: &str) -> Result<Self, String> {
        let fields = to_json(&R::default());
        let (template, is_table) = match text {
            "json" => ("{{json .}}", false),
            "table" => (default_table, true),
            _ if !text.contains("{{") => {
                return Err("expected table, json or a template such as {{.Name}}".into());
            }
            _ => text.strip_prefix("table ").map_or((text, false), |rest| (rest.trim_start(), true)),
        };
        let template = template.replace("\\t", "\t").replace("\\n", "\n");
        let mut pieces = Vec::new();
        let mut rest = template.as_str();
        while let Some((before, after)) = rest.split_once("{{") {
            let (action, after) = after.split_once("}}").ok_or("a {{ is not closed")?;
            pieces.extend([Piece::Text(before.to_owned()), piece(action, &fields)?]);
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        Ok(Self { pieces, is_table })
    }

    /// One string for each row, after the headings of a table.
    pub(crate) fn render<R: Serialize>(&self, rows: &[R]) -> Vec<String> {
        let lines = rows.iter().map(|row| {
            let row = to_json(row);
            self.pieces.iter().map(|piece| piece.fill(&row)).collect::<String>()
        });
        if !self.is_table {
            return lines.collect();
        }
        let headings: String = self.pieces.iter().map(Piece::heading).collect();
        aligned(&std::iter::once(headings).chain(lines).collect::<Vec<_>>())
    }
}

fn to_json(row: &impl Serialize) -> Value {
    serde_json::to_value(row).unwrap_or_default()
}

fn piece(action: &str, fields: &Value) -> Result<Piece, String> {
    let unsupported = || {
        format!(
            "{{{{{action}}}}} is not supported: use {{{{.FIELD}}}} or {{{{json .FIELD}}}}, or -o template=…"
        )
    };
    let known = |name: &str| {
        if fields.get(name).is_some() {
            return Ok(name.to_owned());
        }
        let names: Vec<&str> =
            fields.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
        Err(format!("unknown field {name:?}; available fields: {}", names.join(", ")))
    };
    match action.split_whitespace().collect::<Vec<_>>().as_slice() {
        ["json", "."] => Ok(Piece::Json(String::new())),
        ["json", field] => known(field.strip_prefix('.').ok_or_else(unsupported)?).map(Piece::Json),
        [field] => known(field.strip_prefix('.').ok_or_else(unsupported)?).map(Piece::Field),
        _ => Err(unsupported()),
    }
}

impl Piece {
    fn fill(&self, row: &Value) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Json(name) if name.is_empty() => row.to_string(),
            Self::Json(name) => row[name].to_string(),
            Self::Field(name) => row[name].as_str().map_or_else(|| row[name].to_string(), printable),
        }
    }

    fn heading(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Field(name) | Self::Json(name) => match name.as_str() {
                "ID" => "CONTAINER ID".to_owned(),
                "RunningFor" => "CREATED".to_owned(),
                "CreatedAt" => "CREATED AT".to_owned(),
                "CPUPerc" => "CPU %".to_owned(),
                "MemUsage" => "MEM USAGE / LIMIT".to_owned(),
                "MemPerc" => "MEM %".to_owned(),
                "NetIO" => "NET I/O".to_owned(),
                "BlockIO" => "BLOCK I/O".to_owned(),
                name => name.to_uppercase(),
            },
        }
    }
}

/// Pads the cells between tabs to the width of their columns.
fn aligned(lines: &[String]) -> Vec<String> {
    let mut widths: Vec<usize> = Vec::new();
    for (column, cell) in lines.iter().flat_map(|line| line.split('\t').enumerate()) {
        match widths.get_mut(column) {
            Some(width) => *width = terminal::width(cell).max(*width),
            None => widths.push(terminal::width(cell)),
        }
    }
    let align = |line: &String| {
        let cells = line.split('\t').zip(&widths).map(|(cell, width)| padded(cell, width + GAP));
        cells.collect::<String>().trim_end().to_owned()
    };
    lines.iter().map(align).collect()
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::TaskState;

    use super::*;
    use crate::render::stack::container::tests::container;
    use crate::render::task::tests::{NOW, task};

    fn render(format: &str) -> Vec<String> {
        let rows = [task(1, 0, TaskState::Running), task(2, 11, TaskState::Pending)];
        Format::parse(format).unwrap().render(&rows.map(|task| container(task).summary(false, NOW)))
    }

    #[test]
    fn templates_insert_fields() {
        assert_eq!(
            render("{{.Name}}={{ .State }}\\t{{json .Publishers}}"),
            ["web-1=running\t[]", "web-12=created\t[]"]
        );
        assert_eq!(render("table {{.Name}}\\t{{.Task}}"), ["NAME     TASK", "web-1    t1", "web-12   t2"]);
        assert_eq!(serde_json::from_str::<Value>(&render("json")[1]).unwrap()["Name"], "web-12");
        let empty = Format::parse("table").unwrap().render::<Summary>(&[]);
        assert_eq!(empty, ["NAME   IMAGE   COMMAND   SERVICE   CREATED   STATUS   PORTS"]);
    }

    #[test]
    fn what_cannot_be_rendered_is_refused() {
        for (format, why) in [
            ("yaml", "expected table, json"),
            ("{{.Name", "not closed"),
            ("{{.Nmae}}", "available fields: "),
            ("{{range .Publishers}}{{end}}", "{{range .Publishers}} is not supported"),
            ("{{}}", "is not supported"),
        ] {
            assert!(Format::parse(format).unwrap_err().contains(why), "{format}");
        }
    }
}
