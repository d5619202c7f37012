//! The table of keys agrees with the converter and with the manual.

use super::*;
use crate::keys::{KEYS, Key, SERVICE, Support, TABLE};
use crate::load::{self, Model};
use crate::report::Report;
use crate::tree::Node;

/// The loader consumes these, and `projects/` covers them.
const LOADED: [&str; 7] = [
    "name",
    "include",
    "services.*.extends",
    "services.*.env_file",
    "services.*.label_file",
    "services.*.profiles",
    "configs.*.environment",
];

fn remove(node: &mut Node, path: &str) {
    match path.split_once('.') {
        None => drop(node.remove(path)),
        Some(("*", rest)) => node.children_mut().into_iter().for_each(|child| remove(child, rest)),
        Some((key, rest)) => node.entry_mut(key).into_iter().for_each(|child| remove(child, rest)),
    }
}

#[test]
fn every_honoured_key_changes_the_result() {
    assert_eq!(KEYS.len(), TABLE.lines().filter(|line| line.contains('|') && !line.starts_with('#')).count());
    let options = Options { allow_missing_files: true, ..options(&here("projects/every-key")) };
    let files = options.access(true);
    let convert = |model: &Model| {
        let mut report = Report::default();
        let project =
            crate::convert::project(model, &options, &files, &crate::Cluster::default(), &[], &mut report);
        describe(&report.finish(false).map(|diagnostics| Project { diagnostics, ..project }))
    };
    let model = load::model(&options, None, &files, &mut Report::default()).unwrap();
    let whole = convert(&model);
    assert!(!whole.starts_with("error"), "{whole}");
    let honoured = KEYS.iter().filter(|key| matches!(key.support, Support::Field | Support::Yes));
    // These change no job, and `watch.rs` covers them.
    let honoured = honoured.filter(|key| !key.in_service().starts_with("develop."));
    // This needs an encrypted file, and `encrypted.rs` covers it.
    let honoured = honoured.filter(|key| key.path != "secrets.*.x-quorate.decrypt");
    let ignored =
        honoured.filter(|key| !LOADED.iter().any(|path| key.path.starts_with(path))).filter(|key| {
            let mut without = model.clone();
            remove(&mut without.root, &key.path.replace("[]", ".*"));
            convert(&without) == whole
        });
    assert_eq!(ignored.map(|key| key.path.as_str()).collect::<Vec<_>>(), [""; 0]);
}

/// One row for each run of keys with the same text.
fn rows(supports: &[Support], heading: &str) -> String {
    let keys: Vec<&Key> = KEYS.iter().filter(|key| supports.contains(&key.support)).collect();
    let mut table = format!("| Key | {heading} |\n|---|---|\n");
    for run in keys.chunk_by(|a, b| b.text.is_empty() || a.text == b.text) {
        let full = |key: &Key| {
            key.path.strip_prefix(SERVICE).map_or_else(|| format!("/{}", key.path), str::to_owned)
        };
        let first = full(run[0]);
        let parent = first.rsplit_once('.').map_or("", |(parent, _)| parent);
        let others: Vec<String> =
            run[1..].iter().map(|key| format!(", `{}`", full(key).trim_start_matches(parent))).collect();
        let text = match run[0] {
            Key { support: Support::Field, text, .. } => format!("`{text}`"),
            Key { text, .. } => text[..1].to_uppercase() + &text[1..],
        };
        table += &format!("| `{first}`{} | {text} |\n", others.concat());
    }
    table
}

#[test]
fn the_compose_page_lists_every_key() {
    let path = here("../../../docs/reference/compose.md");
    let page = fs::read_to_string(&path).unwrap();
    let current = format!(
        "{}### Honoured\n\n{}\n### Accepted without effect\n\n{}\n### Reported as unsupported\n\n{}",
        page.split_once("### Honoured\n").unwrap().0,
        rows(&[Support::Field, Support::Yes], "Becomes"),
        rows(&[Support::Inert], "Reason"),
        rows(&[Support::No], "Consequence"),
    );
    if std::env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        return fs::write(path, current).unwrap();
    }
    assert!(
        page == current,
        "docs/reference/compose.md is stale: run QUORATE_UPDATE_DOCS=1 cargo test -p quorate-compose compose_page"
    );
}
