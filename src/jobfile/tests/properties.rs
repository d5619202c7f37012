//! No input makes the parser or the error renderer panic.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::{FULL, HEAD, app, read, source};
use crate::document::{Problem, Problems, Span};
use crate::grammar::{ROOT, sections};

const NOISE: &str = "(\\$\\{|:-|80|task\\.id|[-Aé😀\u{feff}$}{\\]\\[:=/.,'\"#&*!|\\\\ \t\r\n\0]){0,8}";

/// The text either loads into valid jobs, or gives errors that name the file.
fn check(name: &str, text: &str) {
    let problems = match read(&source(name, text), None) {
        Ok(loaded) => {
            assert!(!loaded.jobs.is_empty() && loaded.jobs.iter().all(|job| job.spec.validate().is_ok()));
            loaded.warnings
        }
        Err(Problems(problems)) => {
            assert!(!problems.is_empty());
            problems
        }
    };
    assert!(problems.iter().all(|problem| problem.to_string().starts_with(name)));
}

/// Flow-style YAML made of real keys, real values and noise.
fn value() -> impl Strategy<Value = String> {
    let keys = sections().into_iter().flat_map(|(_, _, mapping)| mapping.flatten(""));
    let (names, examples): (Vec<_>, Vec<_>) = keys.map(|(_, key)| (key.name, key.example.to_owned())).unzip();
    let noise = NOISE.prop_map(|text| serde_json::Value::from(text).to_string());
    prop_oneof![select(examples), noise].prop_recursive(3, 8, 3, move |inner| {
        let entry = (select(names.clone()), inner.clone()).prop_map(|(key, value)| format!("{key}: {value}"));
        prop_oneof![
            prop::collection::vec(inner, 0..3).prop_map(|items| format!("[{}]", items.join(", "))),
            prop::collection::vec(entry, 0..3).prop_map(|entries| format!("{{{}}}", entries.join(", "))),
        ]
    })
}

proptest! {
    #[test]
    fn damaged_files_never_panic(edits in prop::collection::vec((any::<Index>(), 0..4_usize, NOISE), 1..3)) {
        for (name, text) in [
            ("a.yaml", FULL),
            ("a.toml", "apiVersion = 'quorate/v1'\nname = 'web'\nimage = 'a'\nports = ['81:80']\n[env]\nA = 1\n"),
            ("a.json", r#"{"apiVersion": "quorate/v1", "name": "web", "image": "a", "args": [1, "b"]}"#),
        ] {
            let mut text = text.to_owned();
            for (at, length, noise) in &edits {
                let start = text.floor_char_boundary(at.index(text.len()));
                text.replace_range(start..text.floor_char_boundary(start + length), noise);
            }
            check(name, &text);
        }
    }

    #[test]
    fn arbitrary_values_never_panic(keys in any::<[Index; 4]>(), value in value()) {
        for key in keys {
            check("a.yaml", &format!("{HEAD}image: a\nvariables: {{A: é}}\n{}: {value}", key.get(&ROOT.keys).name));
        }
    }

    #[test]
    fn any_span_can_be_rendered(text in "[aé😀\r\n]{0,12}", start in 0..30_usize, end in 0..30_usize) {
        let shown = Problem::at(&source("a.toml", &text), Span { start, end }, "m").to_string();
        prop_assert!(shown.lines().count() == 4 && shown.ends_with('^'));
    }

    #[test]
    fn released_free_text_is_never_altered(text in "(\\$\\{|task\\.id|:-|[$A}é ]){0,10}") {
        let app = app(&format!("args: ['{text}']\nenv: {{A: '{text}'}}"), &[]);
        prop_assert_eq!((&app.args[0], &app.env["A"], app.options.expand_variables), (&text, &text, false));
    }
}
