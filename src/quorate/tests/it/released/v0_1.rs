//! The data of release 0.1.0.

use std::fs;

use serde_json::{Value, json};

use super::{Released, assert_unmodified, includes, succeed, wait_for};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../chaos/golden/0.1.0");

impl Released {
    /// What the release listed for `kind`.
    fn expected(&self, kind: &str) -> Value {
        let bytes = fs::read(self.path(&format!("expected/{kind}.json"))).unwrap();
        serde_json::from_slice::<Value>(&bytes).unwrap()[kind].take()
    }

    fn restart_manager(&mut self, data_dir: &str) {
        let mut manager = self.daemons.pop().unwrap();
        manager.kill().unwrap();
        manager.wait().unwrap();
        self.start_manager(data_dir);
    }

    /// Every job, task and node has every value that the release listed. This build may list more fields.
    fn assert_state_is_complete(&self) {
        for (kind, count, args) in
            [("jobs", 4, ["job", "ls"]), ("tasks", 7, ["ps", "-a"]), ("nodes", 1, ["node", "ls"])]
        {
            let expected = self.expected(kind);
            let listed = self.json(&args);
            let expected = expected.as_array().unwrap();
            let actual = listed[kind].as_array().unwrap();
            assert_eq!((expected.len(), actual.len()), (count, count), "{kind}");
            for (expected, actual) in expected.iter().zip(actual) {
                // Heartbeats are not stored, and a new leader explains pending tasks again.
                let pending = expected["state"] == "TASK_STATE_PENDING";
                let volatile: &[&str] =
                    if pending { &["placementFailure", "revision"] } else { &["lastHeard"] };
                for (field, value) in expected.as_object().unwrap() {
                    assert!(
                        volatile.contains(&field.as_str()) || includes(&actual[field], value),
                        "{field}:\n{expected}\n{actual}"
                    );
                }
            }
        }
    }

    fn assert_job_files_are_unchanged(&self) {
        for file in ["batch.toml", "defaults.json", "everything.yaml", "shell.yaml"] {
            let response = self.json(&["run", "-d", &format!("{GOLDEN}/jobs/{file}")]);
            assert!(response["unchanged"] == true && response["job"]["version"] == 1, "{file}: {response}");
        }
    }
}

#[test]
fn the_golden_data_is_unmodified() {
    assert_unmodified(GOLDEN, "7a104dfbc17252cc40bdd3e2021c283b7b9bc35ec3df103d77209e91eea58d65");
}

#[test]
fn a_manager_opens_its_data_directory_and_reapplying_changes_nothing() {
    let mut released = Released::unpack(GOLDEN, "");
    released.start_manager("manager");
    released.assert_state_is_complete();
    released.assert_job_files_are_unchanged();
    released.assert_state_is_complete();
    // The recorded node has no agent. Only on its first start at a new address does the manager wait minutes for it,
    // so the node and its tasks cannot be compared after this.
    released.restart_manager("manager");
    released.assert_job_files_are_unchanged();
}

#[test]
fn a_backup_is_restored_completely() {
    let mut released = Released::unpack(GOLDEN, "");
    succeed(&mut released.manager_command(&["snapshot", "restore", "cluster.backup"], "restored"));
    released.start_manager("restored");
    released.assert_state_is_complete();
    released.assert_job_files_are_unchanged();
}

#[test]
fn an_agent_resumes_the_task_in_its_ledger() {
    let mut released = Released::unpack(GOLDEN, "");
    let starts = |log: &str| log.matches("home=/home/golden pid=").count();
    let log = released.path("agent/tasks/t6/app/output.log");
    // No manager is running, so only the ledger can tell the agent to restart the task.
    released.start_agent("n1");
    wait_for("the task to restart", || starts(&fs::read_to_string(&log).unwrap()) == 2);

    released.start_manager("manager");
    wait_for("the restart to be reported", || {
        let task = released.json(&["ps", "shell"])["tasks"][0].take();
        json!([task["id"], task["state"], task["restarts"]]) == json!(["t6", "TASK_STATE_RUNNING", 1])
    });
    let logs = succeed(&mut released.client(&["logs", "shell"]));
    succeed(&mut released.client(&["stop", "shell", "--yes"]));
    assert_eq!(starts(&logs), 2, "{logs}");
    assert!(!logs.contains('$'), "the shell expands both variables: {logs}");
}

#[test]
fn the_contexts_file_is_read() {
    let released = Released::unpack(GOLDEN, "");
    assert_eq!(released.json(&["context", "ls"])["contexts"], released.expected("contexts"));
}
