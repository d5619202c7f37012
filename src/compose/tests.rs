//! Tests of whole projects. `chaos/drill.sh compose-samples` also compares `projects/` with Docker Compose.

mod cases;
mod confined;
mod encrypted;
mod extension_reference;
mod hooks;
mod limits;
mod table;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_jobfile::document::Problems;
use serde_json::Value;

use crate::{Options, Project};

fn here(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(path)
}

fn options(directory: &Path) -> Options {
    let environment = [("HOME".to_owned(), "/home/user".to_owned())].into();
    Options { working_directory: directory.to_owned(), environment, ..Options::default() }
}

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
    fs::set_permissions(
        path,
        fs::Permissions::from_mode(if content.starts_with("#!") { 0o755 } else { 0o644 }),
    )
    .unwrap();
}

/// Everything that a user would see, on one line.
fn describe(result: &Result<Project, Problems>) -> String {
    let text = match result {
        Err(problems) => format!("error: {problems}"),
        Ok(project) => {
            let Project { inactive, networks, volumes, data, builds, uploads, diagnostics, .. } = project;
            let remarks: Vec<_> =
                diagnostics.iter().map(|one| format!("{}: {one}", one.level.as_str())).collect();
            let values: Vec<_> = data
                .iter()
                .flat_map(|one| &one.content)
                .map(|bytes| String::from_utf8_lossy(bytes))
                .collect();
            let inactive: Vec<_> = inactive.iter().map(|name| name.as_str()).collect();
            let objects =
                format!("inactive {inactive:?} {networks:?} {volumes:?} {data:?} {values:?} {builds:?}");
            let skipped =
                uploads.iter().flat_map(|one| one.skipped.iter().filter_map(|path| path.file_name()));
            let objects = format!("{objects} skipped {:?}", skipped.collect::<Vec<_>>());
            [project.to_yaml(), remarks.join("\n"), objects].join("\n")
        }
    };
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Each `expected.json` maps JSON pointers to values of `docker compose config`.
#[test]
fn projects_load_as_in_docker_compose() {
    for name in ["merge", "extends", "include", "variables"] {
        let directory = here("projects").join(name);
        let loaded = crate::resolve(&options(&directory)).unwrap().to_string();
        let loaded: Value = loaded.replace(directory.to_str().unwrap(), ".").parse().unwrap();
        let expected: Value = fs::read_to_string(directory.join("expected.json")).unwrap().parse().unwrap();
        for (pointer, value) in expected.as_object().unwrap() {
            assert_eq!(loaded.pointer(pointer).unwrap_or(&Value::Null), value, "{name}{pointer}");
        }
    }
}

#[test]
fn an_error_from_the_server_points_at_the_compose_key() {
    let text = "name: shop\nservices:\n  web:\n    image: a\n    privileged: true\n    ports:\n      - 81:81\n      - 80:80\n";
    let project = crate::load_isolated("a.yaml", text, &Options::default()).unwrap();
    let paths = ["ports.tcp-80.publish.port", "containers.app.security.privileged", ""];
    assert_eq!(paths.map(|path| project.services[0].problem(path, "refused").line), [8, 5, 3]);
}

#[test]
fn an_error_about_a_mount_points_at_that_mount() {
    let text = "name: shop\nservices:\n  web:\n    image: a\n    volumes:\n      - a:/a\n      - b:/b\nvolumes: {a: {}, b: {}}\n";
    let project = crate::load_isolated("a.yaml", text, &Options::default()).unwrap();
    assert_eq!(project.services[0].problem("containers.app.mounts[1]", "refused").line, 7);
}

#[test]
fn a_restore_needs_no_local_copy_of_a_file_that_is_written() {
    let convert = |mount: &str, is_restoring: bool| -> Result<Project, Problems> {
        let root = tempfile::tempdir().unwrap();
        let text = format!("name: shop\nservices:\n  web: {{image: a, volumes: ['{mount}']}}\n");
        write(&root.path().join("compose.yaml"), &text);
        let project = crate::load(&Options { defer_missing_paths: true, ..options(root.path()) })?;
        project.for_cluster(&crate::Cluster { has_overlay: Some(true), is_restoring, ..Default::default() })
    };
    let project = convert("./data.sqlite:/data.sqlite", true).unwrap();
    assert!(project.services[0].spec.mounts_single_file(&project.volumes[0].name));
    let project = convert("./data:/data", true).unwrap();
    assert!(!project.services[0].spec.mounts_single_file(&project.volumes[0].name));
    for (mount, is_restoring) in [("./data.sqlite:/data.sqlite", false), ("./site:/site:ro", true)] {
        assert!(describe(&convert(mount, is_restoring)).contains("does not exist"), "{mount}");
    }
}

#[test]
fn a_deployed_file_stays_a_file_on_a_machine_that_lacks_it() {
    let root = tempfile::tempdir().unwrap();
    write(
        &root.path().join("compose.yaml"),
        "name: shop\nservices:\n  web: {image: a, volumes: ['./db:/db']}\n",
    );
    let is_file = |single_files: &[&str]| {
        let single_files = single_files.iter().map(ToString::to_string).collect();
        let cluster = crate::Cluster { single_files, ..Default::default() };
        let project = crate::load(&options(root.path())).unwrap().for_cluster(&cluster).unwrap();
        project.services[0].spec.mounts_single_file(&project.volumes[0].name)
    };
    assert!(is_file(&["./db"]));
    assert!(!is_file(&[]));
    std::fs::create_dir(root.path().join("db")).unwrap();
    assert!(!is_file(&["./db"]));
}

#[test]
fn compose_files_are_told_from_job_files() {
    for text in ["\u{feff}services: {}", "{\"services\": {}}", "include: [a.yaml]", "services:\n  a: [\n"] {
        assert!(crate::is_compose(text), "{text}");
    }
    for text in ["", "apiVersion: quorate/v1\nservices: a", "name: services", "name = \"services\""] {
        assert!(!crate::is_compose(text), "{text}");
    }
}
