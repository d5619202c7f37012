//! Decrypts the files of secrets, and reports all other ciphertext. A database would take the ciphertext for its password.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_jobfile::sops;
use quorate_model::secret::DataKind;

use super::{Context, local};
use crate::Project;
use crate::decrypt::{self, Encrypted};
use crate::settings::DECRYPT;
use crate::tree::{Lines, Node};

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
            refuse(cx, node, decrypt::refusal(&what));
        }
    }
}

/// The plaintext of the `file` of a secret or config, or the message that has been reported. `None` if the file is to be
/// delivered as it is.
pub(super) fn read(cx: &mut Context<'_>, kind: DataKind, declared: &Node) -> Option<Result<Vec<u8>, String>> {
    const OPT_OUT: &str = ". If the application decrypts it, give the secret `x-quorate: {decrypt: false}`";
    if declared.at("x-quorate.decrypt").is(false) {
        return None;
    }
    let file = declared.at("file");
    let source = cx.files.ciphertext(Path::new(file.text()))?;
    // Configs are stored unencrypted, so only the application may decrypt one.
    if kind == DataKind::Config {
        let message = "the file is encrypted by SOPS, and tasks get it as it is: unless they decrypt it, make it a secret";
        cx.report.warn(file, message);
        return None;
    }
    if !cx.report.afford(file, source.text.len()) {
        return Some(Err("the project is too large".to_owned()));
    }
    let Some(encrypted) = Encrypted::recognize(&source) else {
        let line = source.text.lines().position(sops::is_encrypted).unwrap_or_default();
        let remedy = "restore the whole file, of at most 1 MiB, or encrypt the plain one again";
        let message =
            format!("{} has ciphertext of SOPS without usable metadata: {remedy}{OPT_OUT}", source.name);
        refuse(cx, &Lines::of(&source).at(line), message.clone());
        return Some(Err(message));
    };
    let outcome = cx.files.decrypt(&encrypted, encrypted.syntax, file, OPT_OUT, cx.report);
    if let Ok(content) = &outcome {
        let text = String::from_utf8_lossy(content);
        if sops::is_encrypted(&text) {
            let message =
                format!("{} has a value that SOPS encrypted twice: correct it with `sops edit`", source.name);
            refuse(cx, file, message.clone());
            return Some(Err(message));
        }
        cx.report.redactor.add_file(&text);
    }
    Some(outcome)
}

/// The `decrypt` of the services that mount `root` or a part of it. They share its files, so `false` prevails.
pub(super) fn choice_for_mount(cx: &mut Context<'_>, root: &Path) -> Option<bool> {
    let is_part =
        |mount: &Node| local::is_local(mount) && Path::new(mount.at("source").text()).starts_with(root);
    let mut choices = Vec::new();
    for (_, service) in cx.active_services() {
        let choice = service.at("x-quorate").get(DECRYPT).unwrap_or(cx.setting(DECRYPT));
        if choice.is_null() || !service.at("volumes").items().iter().any(is_part) {
            continue;
        }
        if !choice.is(true) && !choice.is(false) {
            cx.report.error(choice, "expected true or false");
        }
        choices.push(choice.is(true));
    }
    choices.into_iter().min()
}

impl Project {
    /// The plaintext of a mounted file, or why it cannot be decrypted. `None` if it is no file of SOPS. It blocks.
    #[must_use]
    pub fn decrypt_file(&self, path: &Path) -> Option<Result<Vec<u8>, String>> {
        let files = &self.input.as_ref()?.files;
        let source = files.ciphertext(path)?;
        let encrypted = Encrypted::recognize(&source)?;
        let outcome = files.decryptor.decrypt(&encrypted, encrypted.syntax);
        Some(outcome.map_err(|failure| failure.message(&source.name)))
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
        cx.report.ciphertext_error(at, &message);
    }
}
