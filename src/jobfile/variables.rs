//! The variables given on the command line.

mod dotenv;
mod interpolate;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub(crate) use interpolate::{Interpolator, Scope};

use crate::document::{self, Format, Node, Problem, Problems, Report, Source, Value, fields};
use crate::sops;

type Values = BTreeMap<String, String>;

/// Values for `${NAME}` from `--var`, `--var-file` and `--env`. The default has no flags.
#[derive(Clone, Debug, Default)]
pub struct Variables {
    vars: Values,
    files: Values,
    environment: Values,
    any_flag: bool,
}

impl Variables {
    /// Reads the flags. `--var` overrides `--var-file`, which overrides the environment. Of repeated flags, the last wins.
    ///
    /// # Errors
    /// A malformed `NAME=VALUE`, or a file that cannot be read or parsed.
    pub fn from_flags(vars: &[String], var_files: &[String], env: bool) -> Result<Self, Problems> {
        let mut out = Self { any_flag: env || !vars.is_empty() || !var_files.is_empty(), ..Self::default() };
        let mut problems = Vec::new();
        for var in vars {
            let pair = var.split_once('=').ok_or_else(|| format!("expected NAME=VALUE, found {var:?}"));
            match pair.and_then(|(name, value)| Ok((parse_name(name)?, value.to_owned()))) {
                Ok(pair) => out.vars.extend([pair]),
                Err(message) => problems.push(Problem::of_file("--var", message)),
            }
        }
        for path in var_files {
            match read_file(path) {
                Ok(values) => out.files.extend(values),
                Err(found) => problems.extend(found.0),
            }
        }
        if env {
            out.environment = std::env::vars_os()
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
                .collect();
        }
        if problems.is_empty() { Ok(out) } else { Err(Problems(problems)) }
    }

    /// The values from `--var-file`, then those from `--var`.
    pub fn given(&self) -> impl Iterator<Item = (&String, &String)> {
        self.files.iter().chain(&self.vars)
    }

    /// The value from `--var` or `--var-file`.
    fn explicit(&self, name: &str) -> Option<&String> {
        self.vars.get(name).or_else(|| self.files.get(name))
    }

    /// A warning for each `--var` that is not in `used`.
    pub(crate) fn unused(&self, used: &BTreeSet<String>) -> impl Iterator<Item = Problem> {
        self.vars.keys().filter(|name| !used.contains(*name)).map(|name| {
            let hint = suggestion(name, used.iter());
            Problem::of_file("--var", format!("{name} is not used by any job{hint}"))
        })
    }
}

fn suggestion<'a>(name: &str, known: impl Iterator<Item = &'a String>) -> String {
    let closest = document::did_you_mean(name, known.map(String::as_str));
    closest.map(|other| format!(" (did you mean {other}?)")).unwrap_or_default()
}

/// Splits off the variable name that `text` starts with, which is empty if there is none.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

fn parse_name(text: &str) -> Result<String, String> {
    match split_name(text) {
        (name, "") if !name.is_empty() => Ok(name.to_owned()),
        _ => Err(format!("invalid variable name {text:?}: use letters, digits and _, but no leading digit")),
    }
}

fn read_file(path: &str) -> Result<Values, Problems> {
    let format = Format::of(Path::new(path));
    // Any other extension means dotenv, for which only the decoded text is used.
    let source = Source::read(path, format.or(Some(Format::Yaml)))?;
    // Its metadata is nested in these formats, which would give an obscure error.
    if format.is_some() && sops::is_encrypted(&source.text) {
        return Err(Problem::of_file(path, sops::refusal("the file")).into());
    }
    let mut report = Report::default();
    let values = match format {
        Some(_) => document::parse(&source, &mut report)?
            .iter()
            .flat_map(|root| read_mapping(root, &mut report))
            .collect(),
        None => dotenv::parse(&source.text, &mut report),
    };
    if report.is_empty() { Ok(values) } else { Err(report.into_problems(&source)) }
}

/// Reads a flat mapping of variables. A name without a value stays undefined.
fn read_mapping(node: &Node, report: &mut Report) -> Values {
    if !node.is_mapping() && node.value != Value::Null {
        report.push(node.at, fields::expected("a mapping of variable names to values", node));
    }
    let mut values = Values::new();
    for entry in node.entries().iter().filter(|entry| entry.node.value != Value::Null) {
        match (parse_name(&entry.key), fields::scalar(&entry.node)) {
            (Ok(name), Ok(value)) => values.extend([(name, value)]),
            (Err(message), _) => report.push(entry.key_at, message),
            (Ok(name), Err(message)) => report.push(entry.key_at, format!("variable {name}: {message}")),
        }
    }
    values
}
