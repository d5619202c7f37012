//! What an encrypted file shows without its key.

use std::collections::BTreeMap;

use quorate_jobfile::{document::Source, sops};
use serde_json::Value;

/// The file formats of SOPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Syntax {
    Dotenv,
    Yaml,
    Json,
    Ini,
    /// Any bytes, as the single value `data` of a JSON file.
    Binary,
}

impl Syntax {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Dotenv => "dotenv",
            Self::Yaml => "yaml",
            Self::Json => "json",
            Self::Ini => "ini",
            Self::Binary => "binary",
        }
    }

    fn of(source: &Source) -> Option<Self> {
        if let Ok(Value::Object(members)) = serde_json::from_str::<Value>(&source.text) {
            let metadata = members.get("sops")?;
            let has_only_data = members.len() == 2 && members.get("data").is_some_and(Value::is_string);
            // A JSON file whose only key is `data` looks the same.
            let was_json = source.name.ends_with(".json") && metadata.get("unencrypted_suffix").is_some();
            return Some(if has_only_data && !was_json { Self::Binary } else { Self::Json });
        }
        source.text.lines().rev().find_map(|line| match line.trim_end() {
            "sops:" => Some(Self::Yaml),
            "[sops]" => Some(Self::Ini),
            line => line.starts_with("sops_lastmodified=").then_some(Self::Dotenv),
        })
    }
}

/// A file with ciphertext and the metadata to decrypt it.
pub(crate) struct Encrypted<'a> {
    pub(crate) source: &'a Source,
    pub(crate) syntax: Syntax,
    /// The line, counted from 0, and the written value of each name.
    pub(crate) entries: BTreeMap<&'a str, (usize, &'a str)>,
}

impl<'a> Encrypted<'a> {
    pub(crate) fn recognize(source: &'a Source) -> Option<Self> {
        if !sops::is_encrypted(&source.text) {
            return None;
        }
        let syntax = Syntax::of(source)?;
        let mut entries = BTreeMap::new();
        for (index, line) in source.text.lines().enumerate() {
            let (name, value) = line.split_once(['=', ':']).unwrap_or((line, ""));
            let name = unquoted(name.trim_start_matches("export "));
            if matches!(name, "sops" | "[sops]") {
                break;
            }
            entries.insert(name, (index, unquoted(value)));
        }
        Some(Self { source, syntax, entries })
    }

    /// Whether the file hides this value. SOPS can be configured to leave some readable.
    pub(crate) fn hides(&self, name: &str, value: &str) -> bool {
        let is_readable = self.entries.get(name).is_some_and(|(_, written)| *written == value);
        !value.is_empty() && !is_readable
    }

    /// The text as SOPS wrote it, if an editor or Git has changed its line endings since.
    pub(super) fn normalized(&self) -> String {
        self.source.text.replace("\r\n", "\n")
    }

    /// In a dotenv file, SOPS authenticates the plain file's byte order mark as part of the first name, and its carriage
    /// returns as part of the values. Reading has dropped the mark.
    pub(super) fn other_spellings(&self) -> Vec<String> {
        let text = &self.source.text;
        let mut spellings = Vec::new();
        if self.syntax == Syntax::Dotenv {
            spellings.push(format!("\u{feff}{}", self.normalized()));
            if text.contains('\r') {
                spellings.extend([text.clone(), format!("\u{feff}{text}")]);
            }
        }
        spellings
    }
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_end_matches(',').trim_matches(['"', '\''])
}
