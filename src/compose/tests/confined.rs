//! Projects that are confined to a root directory.

use std::os::unix::fs::symlink;

use super::*;

const PLAIN: &str = "services: {a: {image: a}}";

/// Loads `repo/shop` with these files and links. `outside` lies beside `repo`.
fn load(files: &[(&str, &str)], links: &[(&str, &str)]) -> Result<Project, Problems> {
    let machine = tempfile::tempdir().unwrap();
    let root = machine.path().join("repo");
    let directory = root.join("shop");
    fs::create_dir_all(&directory).unwrap();
    write(&machine.path().join("outside"), PLAIN);
    for (name, text) in files {
        write(&directory.join(name), text);
    }
    for (name, target) in links {
        symlink(target, directory.join(name)).unwrap();
    }
    crate::load(&Options { root: Some(root), ..options(&directory) })
}

#[track_caller]
fn assert_refused(result: Result<Project, Problems>, file: &str, line: usize) {
    let problems = result.unwrap_err();
    let mut refusals = problems.0.iter().filter(|one| one.message.contains("outside the repository"));
    assert!(refusals.any(|one| one.file == file && one.line == line), "{problems}");
}

#[test]
fn no_key_leaves_the_root() {
    let links = [
        ("link", "../../outside"),
        ("dangling", "../../none"),
        ("up", ".."),
        ("chain", "up/.."),
        ("loop", "loop"),
    ];
    for text in [
        "include: [PATH]",
        "include: [{path: other.yaml, env_file: PATH}]",
        "include: [{path: other.yaml, project_directory: PATH}]",
        "services: {a: {extends: {file: PATH, service: a}}}",
        "services: {a: {image: a, env_file: [{path: PATH, required: false}]}}",
        "services: {a: {image: a, label_file: PATH}}",
        "services: {a: {image: a, security_opt: ['seccomp=PATH']}}",
        "services: {a: {image: a, volumes: ['PATH:/a']}}",
        "services: {a: {image: a, volumes: ['${PWD}/PATH:/a:ro']}}",
        "services: {a: {build: PATH}}",
        "services: {a: {build: {dockerfile: PATH}}}",
        "services: {a: {build: {additional_contexts: {b: PATH}}}}",
        "services: {a: {build: {additional_contexts: {b: 'oci-layout://PATH'}}}}",
        "services: {a: {build: {additional_contexts: {b: 'service:b'}}}, b: {build: PATH, profiles: [b]}}",
        "services: {a: {build: {ssh: [key=PATH]}}}",
        "services: {a: {build: {cache_from: ['type=local,src=PATH']}}}",
        "secrets: {s: {file: PATH}}\nservices: {a: {build: {context: ., secrets: [s]}}}",
        "secrets: {s: {file: PATH}}\nservices: {a: {image: a, secrets: [s]}}",
        "configs: {s: {file: PATH}}\nservices: {a: {image: a, configs: [s]}}",
    ] {
        for path in ["../../outside", "./link", "./dangling", "./chain/outside", "./loop"] {
            let text = format!("name: shop\n{}", text.replace("PATH", path));
            assert_refused(
                load(&[("compose.yaml", &text), ("other.yaml", PLAIN)], &links),
                "compose.yaml",
                2,
            );
        }
    }
    for keys in ["env_file: /nowhere/a.env", "env_file: ~/a.env", "volumes: ['~/a:/a']"] {
        let text = format!("services: {{a: {{image: a, {keys}}}}}");
        assert_refused(load(&[("compose.yaml", &text)], &[]), "compose.yaml", 1);
    }
}

#[test]
fn discovery_stays_in_the_project_directory() {
    assert!(describe(&load(&[("../compose.yaml", PLAIN)], &[])).contains("no compose.yaml"));
    for variables in ["A=1\nCOMPOSE_FILE=../../outside", "A=1\nCOMPOSE_FILE=-"] {
        assert_refused(load(&[(".env", variables)], &[]), ".env", 2);
    }
    for name in [".env", "compose.override.yaml"] {
        assert_refused(load(&[("compose.yaml", PLAIN)], &[(name, "../../none")]), name, 0);
    }
}

#[test]
fn links_within_the_root_and_paths_of_the_node_work() {
    let text = "services: {a: {image: a, env_file: link, volumes: ['/srv/data:/data']}}";
    let project =
        load(&[("compose.yaml", text), ("../shared.env", "A=b")], &[("link", "../shared.env")]).unwrap();
    let jobs = project.to_yaml();
    assert!(jobs.contains("A: b") && jobs.contains("source: /srv/data"), "{jobs}");
    assert!(project.uploads.is_empty());
}
