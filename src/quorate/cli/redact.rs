//! Keeps the values that were decrypted for a Compose project out of the command's output.
//!
//! The state belongs to the process, because a command's error is printed after its context is gone.

use std::borrow::Cow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_base::sync::lock;
use quorate_compose::{Project, Redactor};
use quorate_model::redactor::HIDDEN;
use quorate_wire::api::{FieldDiff, LogLine, StackChange};
use serde_json::Value;

/// The fields of a job in which a Compose file's text can end up as it is.
const FREE_TEXT: [&str; 10] = [
    "command",
    "args",
    "labels",
    "containerLabels",
    "health",
    "hostname",
    "postStart",
    "stop",
    "rules",
    "logs.options",
];

/// What one project has decrypted.
struct Redactors {
    messages: Redactor,
    output: Redactor,
}

static REDACTORS: Mutex<Vec<Redactors>> = Mutex::new(Vec::new());
static HIDES_EARLIER_TEXT: AtomicBool = AtomicBool::new(false);

/// Hides the project's decrypted values from now on.
pub(crate) fn learn(project: &Project) {
    let output = project.redactor();
    if output.is_empty() {
        return;
    }
    // The newest goes first: a part of one of its values may be a value of an older one.
    lock(&REDACTORS).insert(0, Redactors { messages: project.message_redactor(), output });
    if project.exposes_decrypted() {
        hide_earlier_text();
    }
}

/// Makes plans hide the deployed text of fields, which may hold decrypted values that no redactor knows.
pub(crate) fn hide_earlier_text() {
    HIDES_EARLIER_TEXT.store(true, Ordering::Relaxed);
}

pub(crate) fn is_active() -> bool {
    !lock(&REDACTORS).is_empty()
}

/// For Quorate's own messages. Must come before a text is shortened or escaped, after which a value would not be recognized.
pub(crate) fn text(text: &str) -> Cow<'_, str> {
    redact(text, |redactors| &redactors.messages)
}

/// Like [`text`], for what a container or a build has printed, and for the value of a field.
pub(crate) fn output(text: &str) -> Cow<'_, str> {
    redact(text, |redactors| &redactors.output)
}

fn redact(text: &str, choose: fn(&Redactors) -> &Redactor) -> Cow<'_, str> {
    lock(&REDACTORS)
        .iter()
        .map(choose)
        .fold(Cow::Borrowed(text), |text, redactor| Cow::Owned(redactor.redact(&text)))
}

pub(crate) fn log_line(line: &LogLine) -> LogLine {
    let data = output(&String::from_utf8_lossy(&line.data)).into_owned();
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

/// Hides the decrypted values in a plan, and what may hold those of an earlier deployment.
pub(crate) fn changes(changes: &mut [StackChange]) {
    let hides_earlier_text = HIDES_EARLIER_TEXT.load(Ordering::Relaxed);
    if !is_active() && !hides_earlier_text {
        return;
    }
    for change in changes {
        if let Some(job) = &mut change.job {
            job.spec = None;
        }
        for field in change.plan.iter_mut().flat_map(|plan| &mut plan.diff) {
            hide_values(field, hides_earlier_text, |value| output(value).into_owned());
        }
    }
}

fn hide_values(field: &mut FieldDiff, hides_earlier_text: bool, redact: impl Fn(&str) -> String) {
    // The name of a container must not pass for a field.
    let path = field.path.strip_prefix("containers.").and_then(|rest| rest.split_once('.'));
    let path = path.map_or(field.path.as_str(), |(_, rest)| rest);
    // An image is a name, and one that was decrypted is still hidden with the message.
    if matches!(path, "image" | "digest") {
        return;
    }
    let new = redact(&field.new);
    let is_free_text = FREE_TEXT.iter().any(|part| path.contains(part)) && field.old.contains('"');
    // A whole container or volume has all of its fields in one value.
    let may_be_decrypted = is_free_text || field.old.contains('{') || new != field.new;
    let hides_old = hides_earlier_text && may_be_decrypted && !field.old.is_empty();
    field.old = if hides_old { HIDDEN.to_owned() } else { redact(&field.old) };
    field.new = new;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_hides_decrypted_values_and_the_earlier_text_that_may_have_some() {
        for (path, old, new, shown) in [
            ("containers.main.args", r#"["before"]"#, r#"["hunter2"]"#, r#"(hidden) ["(hidden)"]"#),
            ("containers.main.args", r#"["before"]"#, r#"["plain"]"#, r#"(hidden) ["plain"]"#),
            ("containers.main.user", r#""before""#, r#""hunter2""#, r#"(hidden) "(hidden)""#),
            ("containers.main.resources.memory", r#""64""#, r#""96""#, r#""64" "96""#),
            ("containers.args.image", r#""db:1""#, r#""db:2""#, r#""db:1" "db:2""#),
        ] {
            let mut field =
                FieldDiff { path: path.into(), old: old.into(), new: new.into(), ..FieldDiff::default() };
            hide_values(&mut field, true, |value| value.replace("hunter2", HIDDEN));
            assert_eq!(format!("{} {}", field.old, field.new), shown, "{path}");
        }
    }

    #[test]
    fn a_stack_without_decrypted_fields_shows_its_earlier_text() {
        let mut field =
            FieldDiff { path: "containers.main.args".into(), old: r#"["a"]"#.into(), ..FieldDiff::default() };
        hide_values(&mut field, false, str::to_owned);
        assert_eq!(field.old, r#"["a"]"#);
    }
}
