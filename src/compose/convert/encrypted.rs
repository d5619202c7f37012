//! Reports what is still encrypted by SOPS. A database would take the ciphertext for its password.

use std::collections::BTreeSet;

use quorate_jobfile::sops;

use super::Context;
use crate::tree::Node;

/// Checks the values that the selected services use, wherever they came from.
pub(super) fn check_values(cx: &mut Context<'_>) {
    let model = cx.model;
    let mut found = Vec::new();
    for (key, section) in model.root.entries() {
        if key == "services" {
            model.selected.iter().for_each(|name| collect(name, model.find(key, name), &mut found));
        } else if !is_unused_extension(key) {
            collect(key, section, &mut found);
        }
    }
    // One remark for each file, about one of the user's values if possible and not about SOPS's checksum.
    found.sort_by_key(|(key, _)| key.starts_with("sops_"));
    let mut files = BTreeSet::new();
    for (key, node) in found {
        if !sops::is_undecryptable(node.text()) {
            let what = describe(cx, key, node.text());
            cx.report.warn(node, sops::warning(&what));
        } else if files.insert(node.origin.at.as_ref().map(|(source, _)| &source.name)) {
            let what = describe(cx, key, node.text());
            refuse(cx, node, sops::refusal(&what));
        }
    }
}

/// Only warns of the file of a secret or config, because the application may decrypt it.
pub(super) fn check_file(cx: &mut Context<'_>, file: &Node, content: &[u8]) {
    if std::str::from_utf8(content).is_ok_and(sops::is_encrypted) {
        cx.report.warn(file, sops::warning("the file"));
    }
}

fn is_unused_extension(key: &str) -> bool {
    key.starts_with("x-") && key != "x-quorate"
}

fn collect<'a>(key: &'a str, node: &'a Node, found: &mut Vec<(&'a str, &'a Node)>) {
    if sops::is_encrypted(node.text()) {
        found.push((key, node));
    }
    node.items().iter().for_each(|item| collect(key, item, found));
    node.entries().for_each(|(key, child)| collect(key, child, found));
}

fn describe(cx: &Context<'_>, key: &str, text: &str) -> String {
    let mut variables = cx.model.environment.iter();
    match variables.find(|(_, value)| sops::is_encrypted(value) && text.contains(value.as_str())) {
        Some((name, _)) => format!("variable {name}, from .env or the environment,"),
        None => format!("the value of {key}"),
    }
}

/// A command that does without the files for a deployment, such as `pull`, does without their values too.
fn refuse(cx: &mut Context<'_>, at: &Node, message: String) {
    if cx.files.allow_missing {
        cx.report.warn(at, message);
    } else {
        cx.report.error(at, message);
    }
}
