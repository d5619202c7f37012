//! Removes every key but those of age from a file's metadata, which the MAC does not cover.
//!
//! `sops` tries each key that a file lists, and has no option against it. An entry for Vault or a KMS would make it send a
//! request to an address of the author's choice, and one for PGP would make it run `gpg`.

use std::sync::Arc;

use quorate_jobfile::document::{Format, Source};
use serde_json::{Deserializer, Value};

use super::{Failure, Syntax};
use crate::load::yaml;
use crate::report::Report;

/// The fields that stay, at any depth. A later version of SOPS may know further key services.
const KEPT: [&str; 15] = [
    "age",
    "enc",
    "recipient",
    "key_groups",
    "shamir_threshold",
    "lastmodified",
    "mac",
    "mac_only_encrypted",
    "version",
    "encrypted_suffix",
    "encrypted_regex",
    "encrypted_comment_regex",
    "unencrypted_suffix",
    "unencrypted_regex",
    "unencrypted_comment_regex",
];

pub(super) fn rewrite(text: &str, syntax: Syntax) -> Result<String, Failure> {
    if !text.contains("BEGIN AGE ENCRYPTED FILE") {
        return Err(Failure::NotForIdentity);
    }
    let rewritten = match syntax {
        Syntax::Dotenv => Some(of_dotenv(text)),
        Syntax::Ini => of_ini(text),
        Syntax::Yaml => of_yaml(text),
        Syntax::Json | Syntax::Binary => of_json(text),
    };
    rewritten.ok_or(Failure::Malformed)
}

fn pruned(metadata: &Value) -> Value {
    match metadata {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(name, _)| KEPT.contains(&name.as_str()));
            Value::Object(kept.map(|(name, value)| (name.clone(), pruned(value))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(pruned).collect()),
        other => other.clone(),
    }
}

/// Whether a line such as `age__list_0__map_enc=…` stays.
fn is_kept(line: &str) -> bool {
    let is_kept_part = |part: &str| match part.strip_prefix("list_") {
        Some(index) => index.parse::<u16>().is_ok(),
        None => KEPT.contains(&part.strip_prefix("map_").unwrap_or(part)),
    };
    line.split_once('=').is_some_and(|(name, _)| name.trim().split("__").all(is_kept_part))
}

fn of_dotenv(text: &str) -> String {
    text.split_inclusive('\n')
        .filter(|line| line.trim_start().strip_prefix("sops_").is_none_or(is_kept))
        .collect()
}

fn of_ini(text: &str) -> Option<String> {
    let (values, metadata) = text.split_once("[sops]\n")?;
    // Sections of the same name are merged.
    if values.replace(char::is_whitespace, "").to_uppercase().contains("[SOPS]") {
        return None;
    }
    let mut rewritten = format!("{values}[sops]\n");
    let mut keeps_field = false;
    for line in metadata.lines() {
        let is_armor =
            line.trim_end_matches('=').chars().all(|c| c.is_ascii_alphanumeric() || "+/- \"".contains(c));
        if !is_armor {
            keeps_field = is_kept(line);
        }
        if keeps_field {
            rewritten.extend([line, "\n"]);
        }
    }
    Some(rewritten)
}

fn of_yaml(text: &str) -> Option<String> {
    let metadata = pruned(yaml_metadata(text)?.first()?);
    let replacement = format!("sops: {metadata}\n");
    let mut rewritten = String::new();
    let mut is_in_metadata = false;
    for line in text.split_inclusive('\n') {
        if line.trim_end() == "sops:" {
            is_in_metadata = true;
            rewritten.push_str(&replacement);
        } else if !is_in_metadata || !line.starts_with([' ', '\n']) {
            is_in_metadata = false;
            rewritten.push_str(line);
        }
        // Each document repeats the metadata.
        if rewritten.len() > 2 * text.len() {
            return None;
        }
    }
    // These end a line for the parser of SOPS, which could then see a key where ours sees a comment.
    let has_other_breaks = rewritten.contains(['\r', '\u{85}', '\u{2028}', '\u{2029}']);
    // YAML has other ways to write the key.
    let is_replaced = yaml_metadata(&rewritten)?.iter().all(|found| *found == metadata);
    (is_replaced && !has_other_breaks).then_some(rewritten)
}

/// The metadata of each document.
fn yaml_metadata(text: &str) -> Option<Vec<Value>> {
    let source = Arc::new(Source { name: String::new(), text: text.to_owned(), format: Format::Yaml });
    let mut report = Report::default();
    let documents = yaml::parse(&source, &mut report);
    report.check().ok()?;
    Some(documents.iter().map(|document| document.at("sops").to_json()).collect())
}

/// Copies the other members as they are written, because the MAC depends on their order.
fn of_json(text: &str) -> Option<String> {
    let mut members = Vec::new();
    let mut rest = text.trim_start().strip_prefix('{');
    while let Some(member) = rest {
        let (name, after) = json_value(member)?;
        let (value, after) = json_value(after.strip_prefix(':')?)?;
        // Go matches the names of fields in any case.
        if name.as_str()?.to_uppercase() == "SOPS" {
            members.push(format!("{name}:{}", pruned(&value)));
        } else {
            members.push(member[..member.len() - after.len()].to_owned());
        }
        rest = after.strip_prefix(',');
    }
    Some(format!("{{{}}}", members.join(",")))
}

/// The value that `text` starts with, and the text after it.
fn json_value(text: &str) -> Option<(Value, &str)> {
    let mut values = Deserializer::from_str(text).into_iter::<Value>();
    let value = values.next()?.ok()?;
    Some((value, text.get(values.byte_offset()..)?.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_keys_are_removed_from_key_groups_too() {
        let json = r#"{"z":1,"a":2,"sops":{"key_groups":[{"age":[],"kms":[]}]},"Sop\u0073":{"pgp":[]}}"#;
        assert_eq!(of_json(json).unwrap(), r#"{"z":1,"a":2,"sops":{"key_groups":[{"age":[]}]},"Sops":{}}"#);
        let dotenv = "kms=1\nsops_key_groups__list_0__map_kms__list_0__map_enc=x\nsops_mac=y\n";
        assert_eq!(of_dotenv(dotenv), "kms=1\nsops_mac=y\n");
        let ini = "[sops]\npgp__list_0__map_enc = \"\"\"a\nYQ==\n\"\"\"\nmac = y\n";
        assert_eq!(of_ini(ini).unwrap(), "[sops]\nmac = y\n");
    }

    #[test]
    fn metadata_in_an_unusual_spelling_is_refused() {
        assert_eq!(of_yaml("'sops': {pgp: []}\n---\nsops:\n  mac: a\n"), None);
        assert_eq!(of_yaml("#\u{2028}sops: {pgp: []}\n---\nsops:\n  mac: a\n"), None);
        assert_eq!(of_ini("[sops] ; first\npgp__list_0__map_fp = a\n[sops]\nmac = a\n"), None);
    }
}
