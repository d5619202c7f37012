//! The data of release 0.5.0.

mod synchronous;

use serde_json::Value;

use super::clusters::{
    MTLS, PLAINTEXT, assert_jobs_are_unchanged, assert_kinds_are_stored, golden, listings,
    start_restored_manager, tests_of, unpack,
};
use super::since_0_4::{assert_listed, further_tests_of};
use super::{Released, assert_unmodified, includes, succeed};

const RELEASE: &str = "0.5.0";

tests_of!(RELEASE);
further_tests_of!(RELEASE);

#[test]
fn the_golden_data_is_unmodified() {
    assert_unmodified(&golden(RELEASE), "060e8085d64f0e099603eea10344d64390ab5ff4f491474fd96d07194ab55cc0");
}

#[test]
fn the_log_and_the_backup_hold_each_kind_that_the_release_added() {
    let kinds = [(59, "kept host name"), (95, "incident"), (122, "succession")];
    for cluster in [MTLS, PLAINTEXT] {
        assert_kinds_are_stored(RELEASE, cluster, &kinds);
    }
}

fn assert_new_objects_are_listed(released: &Released) {
    for stack in ["adopted", "renamed"] {
        assert_listed(released, &format!("compose -p {stack} history"), "revisions", &["healthy"]);
    }
    assert_listed(released, "source inspect awaiting", "runs", &[]);
    // This machine may add incidents, or end them.
    let [expected, actual] = listings(released, "notify history", "incidents");
    assert!(!expected.is_empty());
    for incident in &expected {
        let is_same = |one: &Value| includes(&one["alert"], &incident["alert"]);
        assert!(actual.iter().any(is_same), "{incident}\n{actual:?}");
    }
}

#[test]
fn incidents_approvals_and_takeovers_are_listed_as_they_were() {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(RELEASE, cluster);
        released.start_manager("manager");
        assert_new_objects_are_listed(&released);
    }
}

#[test]
fn a_backup_restores_incidents_approvals_and_takeovers() {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(RELEASE, cluster);
        start_restored_manager(&mut released);
        assert_new_objects_are_listed(&released);
    }
}

#[test]
fn a_stack_that_was_taken_over_stays_unchanged() {
    let file = format!("{}/compose/adopted/compose.yaml", golden(RELEASE));
    let mut released = unpack(RELEASE, MTLS);
    released.start_manager("manager");
    succeed(&mut released.client(&["compose", "up", "-d", "-f", &file]));
    assert_jobs_are_unchanged(&released);
    assert_listed(&released, "compose -p adopted history", "revisions", &["healthy"]);
}
