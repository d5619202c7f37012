//! Oversized, untrusted and arbitrary input.

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn isolated(text: &str) -> Result<Project, Problems> {
    crate::load_isolated("a.yaml", text, &Options { project_name: Some("shop".into()), ..Options::default() })
}

fn lines(count: usize, line: impl Fn(usize, usize) -> String) -> String {
    (1..=count).map(|n| line(n, n - 1) + "\n").collect()
}

#[test]
fn expansion_is_bounded() {
    let services = |count, line: &dyn Fn(usize, usize) -> String| {
        format!("services:\n  s0: {{image: a}}\n{}", lines(count, line))
    };
    for (text, expected) in [
        (
            format!("x-0: &a0 x\n{}", lines(30, |n, m| format!("x-{n}: &a{n} [*a{m}, *a{m}, *a{m}]"))),
            "32 MiB",
        ),
        (format!("x-0: &a0 x\n{}", lines(100, |n, m| format!("x-{n}: &a{n} [*a{m}]"))), "nested more than"),
        ("- ".repeat(5000), "nested more than"),
        ("x-a: &a [*a]".to_owned(), "alias"),
        (format!("x-a: {}{}", "${A:-".repeat(99), "}".repeat(99)), "nested more than"),
        ("#".repeat(2 << 20), "larger than 1 MiB"),
        (services(500, &|n, _| format!("  s{n}: {{image: a}}")), "too many services"),
        (services(40, &|n, m| format!("  s{n}: {{extends: s{m}}}")), "nested more than"),
        (services(40, &|n, _| format!("  s{n}: {{ports: [1-4000]}}")), "32 MiB"),
        (services(40, &|n, m| format!("  s{n}: {{image: a, volumes_from: [s{m}, 's{m}:ro']}}")), "32 MiB"),
    ] {
        let error = isolated(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let root = tempfile::tempdir().unwrap();
    write(&root.path().join("compose.yaml"), "services: {a: {image: a}}");
    write(&root.path().join(".env"), &format!("A=x\n{}", "A=$A$A\n".repeat(60)));
    assert!(describe(&crate::load(&options(root.path()))).contains("32 MiB"));
}

#[test]
fn isolated_text_reaches_no_file() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("file");
    write(&file, "services: {b: {image: b}}");
    for text in [
        "include: [FILE]",
        "services: {a: {extends: {file: FILE, service: b}}}",
        "services: {a: {image: a, env_file: FILE}}",
        "services: {a: {image: a, label_file: FILE}}",
        "services: {a: {image: a, security_opt: ['seccomp=FILE']}}",
        "services: {a: {image: a, volumes: ['.FILE:/a:ro']}}",
        "services: {a: {build: FILE}}",
        "services: {a: {image: a, secrets: [s]}}\nsecrets: {s: {file: FILE}}",
    ] {
        let shown = describe(&isolated(&text.replace("FILE", file.to_str().unwrap())));
        assert!(shown.starts_with("error") && shown.contains("not available here"), "{text}: {shown}");
    }
}

#[test]
fn large_directories_and_links_that_leave_them_do_not_travel_as_configs() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    write(&path("compose.yaml"), "services: {a: {image: a, volumes: ['./many:/a:ro', './linked:/b:ro']}}");
    (0..65).for_each(|n| write(&path(&format!("many/{n}")), "x"));
    write(&path("linked/a"), "x");
    std::os::unix::fs::symlink(path("compose.yaml"), path("linked/b")).unwrap();
    let project = crate::load(&options(root.path())).unwrap();
    assert_eq!((project.uploads.len(), project.diagnostics.len()), (2, 0));
    let without_root = crate::Cluster { form: crate::Form::FilesAsConfigs, ..crate::Cluster::default() };
    let project = project.for_cluster(&without_root).unwrap();
    assert_eq!(
        (project.data.len(), project.summary().as_str()),
        (0, "1 service, 0 warnings, 2 unsupported keys")
    );
}

proptest! {
    #[test]
    fn text_reaches_the_job_unchanged(text in r#"([ -~é\n\t\r]|\$\{task\.id\}|\$\$|null|1e3|: | #){0,12}"#) {
        let written = text.replace('$', "$$");
        let service = json!({
            "image": "a", "command": [written], "environment": {"A": written}, "labels": {"a": written},
            "healthcheck": {"test": ["CMD", "a", written]},
        });
        let project = isolated(&json!({"services": {"a": service}}).to_string()).unwrap();
        let app = &project.services[0].spec.containers["app"];
        let probe = app.probes().next().unwrap().1;
        prop_assert_eq!([&app.args[0], &app.env["A"], &app.options.container_labels["a"], &probe.exec[1]], [&text; 4]);
    }

    #[test]
    fn any_value_of_any_key_gives_a_job_or_a_position(
        key in prop::sample::select(crate::keys::names(crate::keys::SERVICE)),
        value in r"\[?(\{target: |\}|[-:/.,=é$ ]|a|0|65535|9223372036854775807|null|service:){0,6}\]?",
    ) {
        match isolated(&format!("services:\n  a:\n    image: a\n    {key}: {value}\n")) {
            Ok(project) => prop_assert!(project.services[0].spec.validate().is_ok()),
            Err(problems) => prop_assert!(problems.0.iter().all(|problem| problem.line > 0), "{}", problems),
        }
    }
}
