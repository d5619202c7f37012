//! An exported job loads to the same spec.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::export;
use crate::grammar::Type;

/// Pieces that YAML or the variables give a meaning to.
const TEXT: &str = "(\\$|\\$\\$|\\$\\{|task\\.id|HOME|:-|1\\.10|0x1F|010|yes|null|~|<<|: | #|[-Aé😀\u{85}\u{202e}\u{1b}}{\\]\\[,'\"&*!|>\\\\ \t\r\n]){0,6}";

fn assert_round_trip(spec: &JobSpec) {
    let text = export(spec).unwrap();
    // Any variable flag changes how a file without `variables:` is read.
    let variables = Variables::from_flags(&["HOME=other".to_owned()], &[], false).unwrap();
    let options = LoadOptions { variables, ..LoadOptions::default() };
    assert_eq!(&crate::load_text("a.yaml", &text, &options).unwrap().jobs[0].spec, spec, "{text}");
}

#[test]
fn a_job_is_written_without_defaults_and_in_the_order_of_the_reference() {
    let mut stored = spec("resources: {limit: {memory: 512MiB, cpu: 0.5}}\nenv: {B: a$b}\nreplicas: 2");
    stored.containers.values_mut().for_each(|app| app.digest = Some(format!("sha256:{}", "0".repeat(64))));
    let expected = "apiVersion: quorate/v1
name: web
namespace: default
variables: {}
replicas: 2
image: a
env:
  B: a$$b
resources:
  limit:
    cpu: 500m
    memory: 512MiB
";
    assert_eq!(export(&stored).unwrap(), expected);
}

#[test]
fn every_field_is_exported() {
    assert_round_trip(&jobs("a.yaml", FULL)[0]);
    assert_round_trip(&spec("type: batch\npayload: {}\nresources: {reserve: {memory: 100MB}}"));
    for (path, key) in generated::keys().filter(|(_, key)| !matches!(key.ty, Type::Group(_))) {
        assert_round_trip(&generated::set(&path, key.example).1);
    }
}

#[test]
fn a_spec_that_no_file_gives_is_refused() {
    let mut stored = spec("");
    stored.containers.values_mut().for_each(|app| app.options.expand_variables = true);
    assert!(export(&stored).unwrap_err().contains("cannot be written as a job file"));
}

proptest! {
    #[test]
    fn any_text_survives(text in TEXT, has_runtime_variable: bool) {
        let text = quorate_model::template::escape(&text);
        let variable = if has_runtime_variable { "${task.slot}" } else { "" };
        let job = json!({
            "apiVersion": "quorate/v1", "name": "web", "variables": {}, "image": "a",
            "args": [text, variable], "env": {"A": text, "1": format!("{text}{variable}")},
            "health": {"readiness": {"exec": ["test", text]}},
        });
        assert_round_trip(&jobs("a.json", &job.to_string())[0]);
    }
}
