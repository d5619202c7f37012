//! Further checks of the data of each release since 0.4.0.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use serde_json::Value;

use super::clusters::{
    MTLS, PLAINTEXT, assert_jobs_are_unchanged, assert_kinds_are_stored, golden, listings, recorded,
    start_restored_manager, unpack,
};
use super::{Released, includes, succeed, wait_for};

pub(super) fn the_log_and_the_backup_hold_each_kind_that_0_4_added(release: &str) {
    let kinds = [
        (100, "clock history"),
        (110, "preparation"),
        (111, "image copy"),
        (112, "image platforms"),
        (113, "stack pin"),
        (120, "stack revision"),
        (121, "broken promise"),
        (125, "stack operation"),
        (130, "source"),
        (131, "source log"),
        (135, "device path"),
        (136, "image update"),
        (140, "DNS zone"),
        (141, "DNS host"),
        (142, "DNS withdrawal"),
    ];
    for cluster in [MTLS, PLAINTEXT] {
        assert_kinds_are_stored(release, cluster, &kinds);
    }
    assert_kinds_are_stored(release, MTLS, &[(47, "floating address"), (55, "confined target")]);
}

/// Compares a listing with the release's, except for the fields in `volatile`.
pub(super) fn assert_listed(released: &Released, command: &str, key: &str, volatile: &[&str]) {
    let [mut expected, actual] = listings(released, command, key);
    assert!(!expected.is_empty(), "{command} has no {key}");
    assert_eq!(actual.len(), expected.len(), "{command}:\n{expected:?}\n{actual:?}");
    for (expected, actual) in expected.iter_mut().zip(&actual) {
        expected.as_object_mut().unwrap().retain(|field, _| !volatile.contains(&field.as_str()));
        assert!(includes(actual, expected), "{command}:\n{expected}\n{actual}");
    }
}

fn assert_revisions_are_listed(released: &Released) {
    for stack in ["notes", "operated", "followed"] {
        // The health of the current revision is that of the moment.
        assert_listed(released, &format!("compose -p {stack} history"), "revisions", &["healthy"]);
    }
}

fn assert_new_objects_are_listed(released: &Released) {
    assert_revisions_are_listed(released);
    assert_listed(released, "registry ls", "logins", &[]);
    assert_listed(released, "gateway dns ls", "zones", &[]);
    // The forge and the name server are gone, which the leader may have noticed.
    assert_listed(released, "gateway dns ls", "records", &["state"]);
    assert_listed(released, "source ls", "sources", &["state", "message"]);
    assert_listed(released, "source inspect followed", "runs", &[]);
    if released.cluster == MTLS {
        assert_listed(released, "gateway address ls", "addresses", &["holder"]);
    }
    // The files of a revision are sealed with the data key.
    for (command, expected) in recorded(released, "texts").as_object().unwrap() {
        let words: Vec<&str> = command.split(' ').collect();
        assert_eq!(Value::from(succeed(&mut released.client(&words))), *expected, "{command}");
    }
}

pub(super) fn revisions_sources_zones_and_logins_are_listed_as_they_were(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        released.start_manager("manager");
        assert_new_objects_are_listed(&released);
    }
}

pub(super) fn a_backup_restores_revisions_sources_zones_and_logins(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        start_restored_manager(&mut released);
        assert_new_objects_are_listed(&released);
    }
}

pub(super) fn kept_images_and_suspended_tasks_are_listed_as_they_were(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        released.start_manager("manager");
        let [expected, actual] = listings(&released, "image ls", "copies");
        // The leader checks the copies, and this node has no agent to respond.
        let images = |copies: &[Value]| copies.iter().map(|copy| copy["image"].clone()).collect::<Vec<_>>();
        assert!(expected.len() >= 3, "{expected:?}");
        assert_eq!(images(&actual), images(&expected), "{cluster}");
        let paused = released.json(&["ps", "operated-pause"]);
        assert_eq!(paused["tasks"][0]["suspension"], "SUSPENSION_PAUSED", "{cluster}");
    }
}

/// The registry is gone, so the images must keep the digests that the stack has pinned.
pub(super) fn an_unchanged_stack_keeps_its_updated_images_and_gets_no_revision(release: &str) {
    let file = format!("{}/compose/notes/compose.yaml", golden(release));
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        released.start_manager("manager");
        succeed(&mut released.client(&["compose", "up", "-d", "-f", &file]));
        assert_jobs_are_unchanged(&released);
        assert_revisions_are_listed(&released);
    }
}

/// Only root can unpack the project with its owners, which are part of the files' version.
pub(super) fn unchanged_project_files_change_no_job_as_root(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        released.start_manager("manager");
        succeed(&mut released.client(&["compose", "up", "-d", "-f", "site/compose.yaml"]));
        assert_jobs_are_unchanged(&released);
    }
}

pub(super) fn an_agent_without_a_manager_restarts_a_task_with_its_kept_secret(release: &str) {
    let tmpfs = tempfile::tempdir_in("/dev/shm").unwrap();
    let mut released = unpack(release, MTLS);
    released.environment.push(("QUORATE_AGENT_KEEP_SECRETS", "true".into()));
    released.environment.push(("QUORATE_AGENT_SECRETS_DIR", tmpfs.path().into()));
    let listed = recorded(&released, "listings");
    let tasks = listed["ps --all"]["tasks"].as_array().unwrap();
    let reader = tasks.iter().find(|task| task["job"] == "reader").unwrap();
    let unit = released.path("agent/tasks").join(reader["id"].as_str().unwrap()).join("app");

    // The task's command has the paths of the recording machine.
    let uid = tmpfs.path().metadata().unwrap().uid();
    let store = tmpfs.path().join(format!("quorate-secrets-{uid}"));
    let command = fs::read_to_string(unit.join("run.json"))
        .unwrap()
        .replace("/run/quorate-secrets-0", store.to_str().unwrap())
        .replace("/var/lib/golden/agent", released.path("agent").to_str().unwrap());
    fs::write(unit.join("run.json"), command).unwrap();

    let output = || fs::read_to_string(unit.join("output.log")).unwrap_or_default();
    let runs = || output().matches("password=second motd=hello").count();
    assert_eq!(runs(), 1);
    released.start_agent("m1");
    wait_for("the task to run again with its secret", || runs() > 1);

    // The task would outlive its agent.
    released.start_manager("manager");
    succeed(&mut released.client(&["stop", "reader", "--yes"]));
}

/// Makes a test of each check for one release.
macro_rules! further_tests_of {
    ($release:expr) => {
        super::clusters::tests_of!(
            $release,
            since_0_4,
            the_log_and_the_backup_hold_each_kind_that_0_4_added,
            revisions_sources_zones_and_logins_are_listed_as_they_were,
            a_backup_restores_revisions_sources_zones_and_logins,
            kept_images_and_suspended_tasks_are_listed_as_they_were,
            an_unchanged_stack_keeps_its_updated_images_and_gets_no_revision,
            unchanged_project_files_change_no_job_as_root,
            an_agent_without_a_manager_restarts_a_task_with_its_kept_secret
        );
    };
}
pub(super) use further_tests_of;
