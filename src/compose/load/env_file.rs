//! Reads a file of variables, which may be encrypted.

use std::collections::BTreeMap;

use quorate_jobfile::{document::Source, sops};
use serde_json::Value;

use super::dotenv;
use super::interpolate::Lookup;
use crate::decrypt::{Encrypted, Syntax};
use crate::files::Files;
use crate::report::Report;
use crate::tree::{Lines, Node};
use crate::{given, names};

pub(super) struct EnvFile<'a> {
    pub(super) source: &'a Source,
    /// The key that names the file. It has no position for `.env` and `--env-file`.
    pub(super) reference: &'a Node,
    pub(super) raw: bool,
    pub(super) outer: Lookup<'a>,
    /// Whether its variables can decide which stack a command acts on.
    pub(super) may_name_stack: bool,
}

impl EnvFile<'_> {
    /// Adds the file's variables to `values`.
    pub(super) fn read(&self, files: &Files, values: &mut BTreeMap<String, Node>, report: &mut Report) {
        let Some(file) = Encrypted::recognize(self.source) else {
            return dotenv::parse(self.source, None, self.raw, self.outer, values, report);
        };
        if files.given.is_edit() && file.syntax != Syntax::Binary {
            return read_as_deployed(&file, values, report);
        }
        let start = Lines::of(self.source).at(0);
        let at = if self.reference.origin.at.is_some() { self.reference } else { &start };
        let is_dotenv = matches!(file.syntax, Syntax::Dotenv | Syntax::Binary);
        let output = if is_dotenv { file.syntax } else { Syntax::Json };
        match files.decrypt(&file, output, at, "", report).map(String::from_utf8) {
            Ok(Ok(text)) if is_dotenv => {
                let text = text.trim_start_matches('\u{feff}').to_owned();
                let plain = Source { name: self.source.name.clone(), text, format: self.source.format };
                dotenv::parse(&plain, Some(&file), self.raw, self.outer, values, report);
            }
            Ok(Ok(json)) => read_mapping(&file, &json, values, report),
            Ok(Err(_)) => {
                report.error(&start, "the decrypted file is not UTF-8: convert it, and encrypt it again")
            }
            Err(_) => self.read_locked(&file, files, values, report),
        }
    }

    /// Without the key, the variables are set to their ciphertext, which is refused wherever a value matters.
    fn read_locked(
        &self,
        file: &Encrypted<'_>,
        files: &Files,
        values: &mut BTreeMap<String, Node>,
        report: &mut Report,
    ) {
        let lines = Lines::of(self.source);
        if files.needs_keys {
            return;
        }
        if file.syntax != Syntax::Binary {
            for (name, line, written) in written_variables(file) {
                values.insert(name.to_owned(), lines.at(line).with(written));
            }
        } else if self.may_name_stack {
            let message = "this SOPS file cannot be decrypted, and may set COMPOSE_PROJECT_NAME: name the stack with -p";
            report.ciphertext_error(&lines.at(0), message);
        }
    }
}

/// The name, line and text of each variable, as far as they show without the key.
fn written_variables<'a>(file: &'a Encrypted<'_>) -> impl Iterator<Item = (&'a str, usize, &'a str)> {
    let own = file.entries.iter().filter(|(name, _)| dotenv::is_name(name) && !name.starts_with("sops_"));
    own.map(|(name, (line, written))| (*name, *line, *written))
}

/// For an edit, which has no key. A value's placeholder changes with its ciphertext.
fn read_as_deployed(file: &Encrypted<'_>, values: &mut BTreeMap<String, Node>, report: &mut Report) {
    let lines = Lines::of(file.source);
    for (name, line, written) in written_variables(file) {
        let mut node = lines.at(line).with(written);
        if sops::is_encrypted(written) {
            node.value = given::placeholder(&format!("{name} {}", names::hash(written))).into();
            node.origin.is_decrypted = true;
        }
        if report.afford(&node, node.weight()) {
            report.track_variable(name, &node);
            values.insert(name.to_owned(), node);
        }
    }
}

/// The values of YAML, JSON and INI have been unquoted already, so they are taken literally.
fn read_mapping(file: &Encrypted<'_>, json: &str, values: &mut BTreeMap<String, Node>, report: &mut Report) {
    let lines = Lines::of(file.source);
    // SOPS converts only the first document to JSON.
    if file.source.text.lines().filter(|line| line.trim_end() == "sops:").count() > 1 {
        return report.error(&lines.at(0), "the file has several YAML documents: merge them into one");
    }
    let Ok(Value::Object(mut members)) = serde_json::from_str::<Value>(json) else {
        return report.error(&lines.at(0), "expected one mapping of names to values");
    };
    if file.syntax == Syntax::Ini
        && let Some(Value::Object(outside_sections)) = members.remove("DEFAULT")
    {
        members.extend(outside_sections);
    }
    for (name, value) in members {
        let at = lines.at(file.entries.get(name.as_str()).map_or(0, |(line, _)| *line));
        if value.is_array() || value.is_object() || !dotenv::is_name(&name) {
            let remedy =
                "use names of letters, digits and _.- with one value each, without nesting or sections";
            report.error(&at, format!("{name} is not a variable: {remedy}"));
            continue;
        }
        let mut node = at.with(match value {
            Value::String(text) => text,
            Value::Null => String::new(),
            other => other.to_string(),
        });
        node.origin.is_decrypted = file.hides(&name, node.text());
        if report.afford(&node, node.weight()) {
            report.track_variable(&name, &node);
            values.insert(name, node);
        }
    }
}
