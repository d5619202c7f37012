//! The data of release 0.3.0.

use super::clusters::{
    MTLS, PLAINTEXT, assert_kinds_are_stored, assert_stack_keeps_its_jobs, golden, listings, tests_of, unpack,
};
use super::{assert_unmodified, includes};

const RELEASE: &str = "0.3.0";

tests_of!(RELEASE);

#[test]
fn the_golden_data_is_unmodified() {
    assert_unmodified(&golden(RELEASE), "93fc00c6ac3b1b28108a5394fa4d9e8caff406857f126403cfd290d6efee4345");
}

#[test]
fn the_log_and_the_backup_hold_each_kind_that_the_release_added() {
    let kinds = [
        (2, "dependency progress"),
        (53, "volume transfer"),
        (54, "volume policy"),
        (90, "webhook"),
        (91, "open alert"),
        (92, "alert event"),
        (93, "event counter"),
        (94, "last run"),
    ];
    for cluster in [MTLS, PLAINTEXT] {
        assert_kinds_are_stored(RELEASE, cluster, &kinds);
    }
}

#[test]
fn policies_and_alerts_are_listed_as_they_were() {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(RELEASE, cluster);
        released.start_manager("manager");
        for (command, key) in [("volume policy ls", "policies"), ("notify alerts", "alerts")] {
            let [expected, actual] = listings(&released, command, key);
            // This machine may add alerts, for example about its disk.
            assert!(actual.iter().any(|one| includes(one, &expected[0])), "{expected:?}\n{actual:?}");
        }
    }
}

#[test]
fn a_stack_with_project_files_can_be_deployed_again() {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(RELEASE, cluster);
        released.start_manager("manager");
        assert_stack_keeps_its_jobs(&released, "site/compose.yaml");
    }
}
