//! Runs the projects in `cases/`.
//!
//! `== TITLE` starts a case and its `compose.yaml`, `-- PATH` starts another file, and `$ …` sets an option. The
//! result must contain each `+ TEXT` and no `! TEXT`. It must be an error exactly if the file is `errors.txt`.

use std::collections::BTreeMap;

use super::*;

fn check(file: &str) {
    let text = fs::read_to_string(here("cases").join(file)).unwrap();
    let mut failures = Vec::new();
    for case in format!("\n{text}").split("\n== ").skip(1) {
        let (title, body) = case.split_once('\n').unwrap();
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("shop");
        let mut options = options(&directory);
        let mut expected = Vec::new();
        let mut files = BTreeMap::<&str, String>::new();
        let mut current = "compose.yaml";
        let mut cluster = crate::Cluster::default();
        for line in body.lines().filter(|line| !line.is_empty()) {
            match line.split_once(' ') {
                Some(("$", "without-root")) => cluster.form = crate::Form::FilesAsConfigs,
                Some(("$", option)) if let Some(name) = option.strip_prefix("volume ") => {
                    cluster.volumes.insert(name.into());
                }
                Some(("$", mode @ ("overlay" | "bridge"))) => cluster.has_overlay = Some(mode == "overlay"),
                Some(("--", path)) => current = path,
                Some(("$", option)) if let Some(path) = option.strip_prefix("source ") => {
                    cluster.volume_sources.insert(path.into());
                }
                Some(("$", option)) => set(&mut options, option),
                Some((sign @ ("+" | "!"), text)) => expected.push((sign, text)),
                _ => files.entry(current).or_default().extend([line, "\n"]),
            }
        }
        files.iter().for_each(|(path, content)| write(&directory.join(path), content));
        assert!(!expected.is_empty(), "{title}");
        let result = crate::load(&options).and_then(|project| project.for_cluster(&cluster));
        let shown = describe(&result);
        expected.retain(|(sign, text)| shown.contains(text) != (*sign == "+"));
        if !expected.is_empty() || result.is_err() != (file == "errors.txt") {
            failures.push(format!("{title}: {expected:?}\n  {shown}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn set(options: &mut Options, option: &str) {
    match option.split_once(' ').unwrap_or((option, "")) {
        ("strict", _) => options.strict = true,
        ("convert", _) => options.allow_missing_files = true,
        ("cd", path) => options.working_directory.push(path),
        ("file", path) => options.files.push(path.into()),
        ("env-file", path) => options.env_files.push(path.into()),
        ("profile", name) => options.profiles.push(name.into()),
        ("service", name) => options.services.push(name.into()),
        _ => panic!("unknown option {option}"),
    }
}

#[test]
fn bad_input_is_reported_with_file_line_and_cause() {
    check("errors.txt");
}

#[test]
fn services_become_jobs() {
    check("services.txt");
}

#[test]
fn files_travel_and_data_is_kept() {
    check("mounts.txt");
}

#[test]
fn traefik_labels_become_routes_only_if_nothing_is_lost() {
    check("routes.txt");
}

#[test]
fn services_that_assume_one_machine_get_it() {
    check("machine.txt");
}
