//! Keeps the values that were decrypted for a Compose project out of the command's output.
//!
//! The state belongs to the process, because a command's error is printed after its context is gone.

use std::borrow::Cow;
use std::sync::Mutex;

use quorate_base::sync::lock;
use quorate_compose::{Project, Redactor};
use quorate_wire::api::{FieldDiff, LogLine, StackChange};
use serde_json::Value;

static REDACTORS: Mutex<Vec<Redactor>> = Mutex::new(Vec::new());

/// Hides the project's decrypted values from now on.
pub(crate) fn learn(project: &Project) {
    let redactor = project.redactor();
    if !redactor.is_empty() {
        add(redactor);
    }
}

/// Even a redactor without values makes plans hide their text.
pub(crate) fn add(redactor: Redactor) {
    // The newest goes first: a part of one of its values may be a value of an older one.
    lock(&REDACTORS).insert(0, redactor);
}

pub(crate) fn is_active() -> bool {
    !lock(&REDACTORS).is_empty()
}

/// Must come before a text is shortened or escaped, after which a value would not be recognized.
pub(crate) fn text(text: &str) -> Cow<'_, str> {
    lock(&REDACTORS).iter().fold(Cow::Borrowed(text), |text, redactor| Cow::Owned(redactor.redact(&text)))
}

pub(crate) fn log_line(line: &LogLine) -> LogLine {
    let data = text(&String::from_utf8_lossy(&line.data)).into_owned();
    LogLine { data: data.into(), ..line.clone() }
}

/// Changes only strings, so that the document keeps its structure.
pub(crate) fn document(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(document),
        Value::Object(entries) => entries.values_mut().for_each(document),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Removes what may hold an earlier deployment's values, which no redactor knows.
pub(crate) fn changes(changes: &mut [StackChange]) {
    if !is_active() {
        return;
    }
    for change in changes {
        if let Some(job) = &mut change.job {
            job.spec = None;
        }
        change.plan.iter_mut().flat_map(|plan| &mut plan.diff).for_each(hide_text);
    }
}

fn hide_text(field: &mut FieldDiff) {
    let is_image = matches!(field.path.splitn(3, '.').nth(2), Some("image" | "digest"));
    for json in [&mut field.old, &mut field.new] {
        if json.contains('"') && !is_image {
            "(hidden)".clone_into(json);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_keeps_only_numbers_and_images() {
        for (path, old, shown) in [
            ("containers.main.args", r#"["--password", "before"]"#, "(hidden)"),
            ("containers.main.env.image", r#""before""#, "(hidden)"),
            ("containers.main.image", r#""db:1""#, r#""db:1""#),
            ("service.replicas", "2", "2"),
        ] {
            let mut field = FieldDiff { path: path.into(), old: old.into(), ..FieldDiff::default() };
            hide_text(&mut field);
            assert_eq!((field.old.as_str(), field.new.as_str()), (shown, ""), "{path}");
        }
    }
}
