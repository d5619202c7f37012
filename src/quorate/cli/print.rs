//! Prints results and prompts.

use std::io::{self, IsTerminal as _, Write as _};

use quorate_base::{Clock, Timestamp};
use quorate_wire::api::{FieldDiff, hide_diff_values};
use serde::Serialize;

use super::failure::Failure;
use super::global::Global;
use super::list::ListArgs;
use super::output::Output;
use crate::cli::{exit, redact};
use crate::render::Style;
use crate::render::style::Color;
use crate::render::table::{self, Column, Layout};
use crate::render::terminal::{is_unsafe, sanitize};

/// A trait object, so that each message's serializer is compiled once and not for every format.
type Document<'a> = dyn erased_serde::Serialize + 'a;

/// How results are printed.
pub(crate) struct Printer {
    output: Output,
    color: Color,
    show_values: bool,
    clock: Clock,
}

impl Printer {
    pub(crate) fn new(global: &Global) -> Self {
        Self {
            output: global.output(),
            color: global.color,
            show_values: global.show_values,
            clock: Clock::system(),
        }
    }

    /// The table layout: fitted to the width of a terminal, never truncated in a pipe.
    pub(crate) fn layout(&self, list: &ListArgs) -> Layout {
        let terminal = io::stdout().is_terminal();
        let size = terminal.then(|| terminal_size::terminal_size_of(io::stdout())).flatten();
        Layout {
            wide: self.output == Output::Wide,
            width: size.map(|(width, _)| usize::from(width.0)),
            headings: !list.no_headers,
            columns: list.columns.clone(),
            style: Style::new(self.color, terminal),
        }
    }

    /// Hides the values of a diff that may be passwords, unless `--show-values` asks for them. Plans end up in the logs
    /// of CI systems.
    pub(crate) fn hide_values(&self, diff: &mut [FieldDiff]) {
        if !self.show_values {
            hide_diff_values(diff, "(hidden)");
        }
    }

    /// The table of `rows`, or the text `empty` if there are none.
    pub(crate) fn table_or<T>(
        &self,
        empty: &str,
        columns: &[Column<T>],
        rows: &[T],
        list: &ListArgs,
    ) -> Result<String, String> {
        if rows.is_empty() {
            return Ok(empty.to_owned());
        }
        table::draw(columns, rows, &self.layout(list), self.now())
    }

    /// Prints a list in the selected format.
    pub(crate) fn list<D: Serialize, T: Serialize>(
        &self,
        whole: &D,
        items: &[T],
        name: impl Fn(&T) -> String,
        table: impl FnOnce() -> Result<String, String>,
    ) -> Result<(), Failure> {
        match &self.output {
            Output::Table | Output::Wide => print(&table().map_err(unknown_column)?),
            Output::Jsonl | Output::Template(_) => items.iter().try_for_each(|item| self.document(item)),
            Output::Json | Output::Yaml => self.document(whole),
            Output::Name => items.iter().try_for_each(|item| print(&name(item))),
        }
    }

    /// Prints an object as a document, or only its name with `-o name`.
    pub(crate) fn object<T: Serialize>(&self, object: &T, name: &str) -> Result<(), Failure> {
        if self.output == Output::Name { print_unredacted(name) } else { self.document(object) }
    }

    /// Prints a document. Table formats fall back to JSON.
    pub(crate) fn document(&self, value: &Document<'_>) -> Result<(), Failure> {
        let text = document(&self.output, value);
        print_unredacted(&text.map_err(|why| match self.output {
            Output::Template(_) => {
                Failure::new(exit::USAGE, why).hint("quorate help output    show example templates")
            }
            _ => Failure::new(exit::ERROR, format!("cannot serialize the response: {why}")),
        })?)
    }

    /// Filters and sorts rows. An unknown column is an error even if there are no rows.
    pub(crate) fn choose<T>(
        &self,
        columns: &[Column<T>],
        rows: &mut Vec<T>,
        list: &ListArgs,
    ) -> Result<(), Failure> {
        let now = self.now();
        for name in &list.columns {
            table::find(columns, name).map_err(unknown_column)?;
        }
        table::filter(columns, rows, &list.filters, now).map_err(unknown_column)?;
        match &list.sort_by {
            Some(key) => table::sort(columns, rows, key, now).map_err(unknown_column),
            None => Ok(()),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }
}

/// Serializes `value`. Table formats fall back to JSON.
pub(crate) fn document(output: &Output, value: &Document<'_>) -> Result<String, String> {
    if !redact::is_active() {
        return serialize(output, value);
    }
    let mut value = serde_json::to_value(value).map_err(|error| error.to_string())?;
    redact::document(&mut value);
    serialize(output, &value)
}

fn serialize(output: &Output, value: &Document<'_>) -> Result<String, String> {
    let json = |error: serde_json::Error| error.to_string();
    match output {
        Output::Yaml => {
            // Convert through JSON so that field names and numbers match.
            let value = serde_json::to_value(value).map_err(json)?;
            let text = serde_saphyr::to_string(&value).map_err(|error| error.to_string())?;
            // Output escapes unsafe characters, which is valid only in double quotes. JSON is YAML that has them.
            let text = if text.contains(is_unsafe) { format!("{value:#}") } else { text };
            Ok(format!("---\n{}", text.trim_end()))
        }
        Output::Jsonl => serde_json::to_string(value).map_err(json),
        Output::Template(template) => template.render(&value),
        _ => serde_json::to_string_pretty(value).map_err(json),
    }
}

fn unknown_column(why: String) -> Failure {
    Failure::new(exit::USAGE, why).hint("quorate help filters    list the available columns")
}

/// Prompts for confirmation unless `--yes` was given. Fails if the user declines or cannot be prompted.
pub(crate) fn confirm(global: &Global, question: &str) -> Result<(), Failure> {
    if global.yes {
        return Ok(());
    }
    let why = match () {
        () if global.no_input => "confirmation required, but --no-input is set",
        () if !io::stdin().is_terminal() || !io::stderr().is_terminal() => {
            "confirmation required, but there is no terminal"
        }
        () => {
            let _ = write!(io::stderr(), "{} [y/N] ", sanitize(question));
            let mut line = String::new();
            io::stdin().read_line(&mut line).map_err(|error| {
                Failure::new(exit::ERROR, format!("cannot read the confirmation: {error}"))
            })?;
            return match line.trim().to_lowercase().as_str() {
                "y" | "yes" => Ok(()),
                _ => Err(Failure::new(exit::ERROR, "nothing was changed")),
            };
        }
    };
    Err(Failure::new(exit::USAGE, format!("{why}: {question}")).hint("add --yes to confirm"))
}

/// Prints a line to standard output.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_unredacted(&redact::text(text))
}

/// For names, and for documents, whose strings are redacted before they are serialized.
fn print_unredacted(text: &str) -> Result<(), Failure> {
    print_raw(&sanitize(text))
}

/// Prints a line that may control the terminal, and so must not contain users' text.
pub(super) fn print_raw(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let written =
        out.write_all(text.as_bytes()).and_then(|()| out.write_all(b"\n")).and_then(|()| out.flush());
    written.map_err(|error| Failure::output(&error))
}

/// Prints a line to standard error.
pub(crate) fn say(text: &str) {
    say_unredacted(&redact::text(text));
}

/// Like [`say`], for text that has been redacted already.
pub(super) fn say_unredacted(text: &str) {
    let _ = writeln!(io::stderr(), "{}", sanitize(text));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn sanitized_documents_parse_to_the_same_value() {
        for text in
            ["a\x1b]0;x\x07", "a\u{7f}", "a\\\u{9b}", "a\u{85}b", "a\u{202e}b", "a\u{2028}b", "a\r\nb\n"]
        {
            let value = json!({"env": {text: text}});
            let printed = |output| sanitize(&document(&output, &value).unwrap());
            for json in [printed(Output::Json), printed(Output::Jsonl)] {
                assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), value, "{json}");
            }
            let yaml = printed(Output::Yaml);
            assert_eq!(serde_saphyr::from_str::<Value>(&yaml).unwrap(), value, "{yaml}");
        }
    }
}
