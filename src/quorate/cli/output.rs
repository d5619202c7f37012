//! Output formats (`-o`).

use std::sync::Arc;

use clap_complete::CompletionCandidate;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, UndefinedBehavior};
use quorate_jobfile::document::did_you_mean;
use serde::Serialize;

/// How results are printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Table,
    Wide,
    Json,
    Yaml,
    Jsonl,
    Name,
    Template(Template),
}

/// Name, value and description of each format.
const FORMATS: [(&str, Output, &str); 6] = [
    ("table", Output::Table, "Human-readable table"),
    ("wide", Output::Wide, "Table with all columns"),
    ("json", Output::Json, "The API response as proto3 JSON"),
    ("yaml", Output::Yaml, "The API response as YAML"),
    ("jsonl", Output::Jsonl, "One JSON object per line"),
    ("name", Output::Name, "Names only"),
];
/// Prefix of a template argument.
const TEMPLATE: &str = "template=";

impl Output {
    /// Parses the value of `-o`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(source) = text.strip_prefix(TEMPLATE) {
            return Template::parse(source).map(Self::Template);
        }
        if let Some((_, form, _)) = FORMATS.iter().find(|(name, ..)| *name == text) {
            return Ok(form.clone());
        }
        let names: Vec<&str> = FORMATS.iter().map(|(name, ..)| *name).collect();
        Err(match did_you_mean(text, names.iter().copied()) {
            Some(meant) => format!("did you mean {meant}?"),
            None => format!(
                "valid formats are {} and {TEMPLATE}'{{{{…}}}}' (quorate help output)",
                names.join(", ")
            ),
        })
    }

    /// Whether this is a structured format.
    pub(crate) fn is_document(&self) -> bool {
        matches!(self, Self::Json | Self::Yaml | Self::Jsonl | Self::Template(_))
    }
}

/// Completion candidates for `-o`.
pub(crate) fn candidates() -> Vec<CompletionCandidate> {
    let describe = |(name, _, what): &(&str, Output, &'static str)| {
        CompletionCandidate::new(*name).help(Some((*what).into()))
    };
    let template = CompletionCandidate::new(TEMPLATE).help(Some("Render each object with a template".into()));
    FORMATS.iter().map(describe).chain([template]).collect()
}

/// A syntactically valid Jinja template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template(Arc<str>);

impl Template {
    fn parse(source: &str) -> Result<Self, String> {
        environment().template_from_str(source).map_err(|error| describe(source, &error))?;
        Ok(Self(source.into()))
    }

    /// Renders an object with its JSON fields as variables. Missing fields are empty, because proto3 JSON omits
    /// defaults.
    pub(crate) fn render<T: Serialize>(&self, object: &T) -> Result<String, String> {
        let value = serde_json::to_value(object).map_err(|error| error.to_string())?;
        let environment = environment();
        let template = environment.template_from_str(&self.0);
        template.and_then(|template| template.render(Serde(value))).map_err(|error| describe(&self.0, &error))
    }
}

fn environment() -> Environment<'static> {
    let mut environment = Environment::new();
    // The output is not HTML.
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    // Include column numbers in errors.
    environment.set_debug(true);
    environment
}

/// Formats a template error with its line and column.
fn describe(source: &str, error: &minijinja::Error) -> String {
    let what = error.detail().map_or_else(|| error.kind().to_string(), str::to_owned);
    let place = error.range().and_then(|range| {
        let before = source.get(..range.start)?;
        let line = before.rsplit('\n').next().unwrap_or(before);
        Some((before.matches('\n').count() + 1, line.chars().count() + 1))
    });
    match (place, error.line()) {
        (Some((line, column)), _) => format!("template, line {line}, column {column}: {what}"),
        (None, Some(line)) => format!("template, line {line}: {what}"),
        (None, None) => format!("template: {what}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn render(source: &str, value: &serde_json::Value) -> Result<String, String> {
        match Output::parse(&format!("template={source}"))? {
            Output::Template(template) => template.render(value),
            other => Err(format!("{other:?}")),
        }
    }

    #[test]
    fn formats_parse_by_name() {
        for (name, form, _) in FORMATS {
            assert_eq!(Output::parse(name), Ok(form));
        }
        assert_eq!(Output::parse("jsno").unwrap_err(), "did you mean json?");
        assert!(
            Output::parse("xml").unwrap_err().contains("table, wide, json, yaml, jsonl, name and template=")
        );
    }

    #[test]
    fn a_template_sees_the_fields_of_an_object() {
        let task =
            json!({ "id": "t1", "labels": { "a": "b>" }, "events": [{ "kind": "X" }, { "kind": "Y" }] });
        for (source, expected) in [
            ("{{id}}", "t1"),
            ("{{ id }}\\t{{ labels.a }}", "t1\\tb>"),
            ("{{ id }}{{ '\\t' }}{{ node }}{{ no.such.thing }}", "t1\t"),
            ("{% for event in events %}{{ event.kind }};{% endfor %}", "X;Y;"),
            ("{{ events | tojson }}", r#"[{"kind": "X"}, {"kind": "Y"}]"#),
            ("{{ node or 'nowhere' }}", "nowhere"),
        ] {
            assert_eq!(render(source, &task).as_deref(), Ok(expected), "{source}");
        }
    }

    #[test]
    fn template_errors_have_a_location() {
        let value = json!({ "id": "t1", "restarts": 1 });
        for (source, place) in [
            ("{{ id", "template, line 1, column "),
            ("{{ id }}\n{{ id || x }}", "template, line 2, column "),
            ("{{ id | nosuch }}", "template, line 1, column "),
            ("{% for x in restarts %}{{ x }}{% endfor %}", "template, line 1, column "),
        ] {
            let why = render(source, &value).unwrap_err();
            assert!(why.starts_with(place) && why.len() > place.len() + 3, "{source}: {why}");
        }
    }
}
