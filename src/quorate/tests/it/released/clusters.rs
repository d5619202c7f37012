//! Checks of the data of each release since 0.2.0: an mTLS and a plaintext cluster with the same objects.

use std::fs;

use quorate_base::Clock;
use quorate_raft::{Backup, OfflineStore};
use serde_json::Value;

use super::{Released, includes, succeed, wait_for};

pub(super) const MTLS: &str = "mtls";
pub(super) const PLAINTEXT: &str = "plaintext";
/// The listings that neither time nor a new leader changes, each with the key of its objects.
const STABLE_LISTINGS: [(&str, &str); 5] = [
    ("secret ls", "secrets"),
    ("config ls", "configs"),
    ("network ls", "networks"),
    ("volume ls", "volumes"),
    ("quota ls", "quotas"),
];
/// These made other jobs of a Compose file than this build does, and stored no fingerprints that would keep them.
const EARLIER_CONVERTERS: [&str; 2] = ["0.2.0", "0.3.0"];

pub(super) fn golden(release: &str) -> String {
    format!("{}/../../chaos/golden/{release}", env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn unpack(release: &str, cluster: &'static str) -> Released {
    let mut released = Released::unpack(&golden(release), cluster);
    // The agent must not program this machine's network.
    released.environment.push(("QUORATE_AGENT_NETWORK__ENABLED", "false".into()));
    released.environment.push(("QUORATE_MANAGER_NODES__LEASE", "10m".into()));
    if cluster == MTLS {
        let keys = released.path("tls");
        released.environment.extend([
            ("QUORATE_MANAGER_TLS__MODE", MTLS.into()),
            ("QUORATE_MANAGER_TLS__DIR", keys.clone().into()),
            ("QUORATE_AGENT_TLS__MODE", MTLS.into()),
            ("QUORATE_AGENT_TLS__DIR", keys.into()),
        ]);
    }
    released
}

pub(super) fn recorded(released: &Released, name: &str) -> Value {
    serde_json::from_slice(&fs::read(released.path(&format!("expected/{name}.json"))).unwrap()).unwrap()
}

/// Whether this machine's clock is before the recording, so that a manager sets the stored times back.
fn is_rewound(released: &Released) -> bool {
    let recorded_at = Backup::read(&released.path("cluster.backup")).unwrap().taken_at.unwrap();
    Clock::system().now() < recorded_at
}

fn remove_times(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !name.ends_with("Time"));
            fields.values_mut().for_each(remove_times);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_times),
        _ => {}
    }
}

/// The release's own listing of `command` and this build's.
pub(super) fn listings(released: &Released, command: &str, key: &str) -> [Vec<Value>; 2] {
    let words: Vec<&str> = command.split(' ').collect();
    let mut listings = [recorded(released, "listings")[command].take(), released.json(&words)];
    if is_rewound(released) {
        listings.iter_mut().for_each(remove_times);
    }
    listings.map(|listing| {
        listing[key].as_array().unwrap_or_else(|| panic!("{command} has no {key}: {listing}")).clone()
    })
}

/// Whether the date decides if the job with this name exists.
fn is_transient_run(name: &Value) -> bool {
    let Some((template, number)) = name.as_str().unwrap().split_once("-run-") else { return false };
    let expires_after_a_week = template == "parameterized";
    // The recording has the first run of each schedule, and they are due again on 29 February.
    let started_since_recording = number != "1";
    expires_after_a_week || started_since_recording
}

fn without_transient_runs(mut objects: Vec<Value>) -> Vec<Value> {
    for jobs in objects.iter_mut().filter_map(|object| object.get_mut("jobs")?.as_array_mut()) {
        jobs.retain(|name| !is_transient_run(name));
    }
    objects
}

fn assert_objects_are_listed(released: &Released) {
    for (command, key) in STABLE_LISTINGS {
        let [expected, actual] = listings(released, command, key).map(without_transient_runs);
        assert_eq!(actual.len(), expected.len(), "{command}");
        for (expected, actual) in expected.iter().zip(&actual) {
            assert!(includes(actual, expected), "{command}:\n{expected}\n{actual}");
        }
    }
    let [expected, actual] = listings(released, "deployment ls", "deployments");
    let open = |all: &[Value]| all.iter().find(|one| one["job"] == "canary" && one["version"] == 2).cloned();
    let expected = open(&expected).unwrap();
    let actual = open(&actual).unwrap();
    assert!(includes(&actual, &expected), "the open deployment:\n{expected}\n{actual}");
}

/// Checks that `up` accepts the file, and would create and remove no job.
pub(super) fn assert_stack_keeps_its_jobs(released: &Released, file: &str) {
    let plan = released.json(&["compose", "up", "--dry-run", "-f", file]);
    let changes = plan["changes"].as_array().unwrap();
    let jobs: Vec<&Value> = changes.iter().filter(|change| change["kind"] == "job").collect();
    assert!(!jobs.is_empty(), "{file}: {plan}");
    for job in jobs {
        let action = job["action"].as_str();
        assert!(matches!(action, Some("STACK_ACTION_UNCHANGED" | "STACK_ACTION_UPDATE")), "{file}: {job}");
    }
}

/// Applies every file again. A file that converts to another spec than it did would give its job a new version.
fn assert_files_are_unchanged(release: &str, released: &Released) {
    let golden = golden(release);
    succeed(&mut released.client(&["run", "-d", &format!("{golden}/jobs")]));
    for project in ["shop", "every-key"] {
        let file = format!("{golden}/compose/{project}/compose.yaml");
        if EARLIER_CONVERTERS.contains(&release) {
            assert_stack_keeps_its_jobs(released, &file);
        } else {
            succeed(&mut released.client(&["compose", "up", "-d", "-f", &file]));
        }
    }
    assert_jobs_are_unchanged(released);
}

/// Checks that each job has the version and the spec that the release listed.
pub(super) fn assert_jobs_are_unchanged(released: &Released) {
    let [expected, actual] = listings(released, "job ls", "jobs");
    for job in expected.iter().filter(|job| !is_transient_run(&job["name"])) {
        let now =
            actual.iter().find(|now| now["name"] == job["name"] && now["namespace"] == job["namespace"]);
        let now = now.unwrap_or_else(|| panic!("{job} is missing"));
        assert!(job["spec"].is_object() && job["version"].is_number(), "{job}");
        assert!(now["version"] == job["version"] && includes(&now["spec"], &job["spec"]), "\n{job}\n{now}");
    }
}

/// Checks that the backup has records of each of these stored kinds, and that replaying the log gives as many.
pub(super) fn assert_kinds_are_stored(release: &str, cluster: &'static str, kinds: &[(u32, &str)]) {
    let released = unpack(release, cluster);
    let backup = Backup::read(&released.path("cluster.backup")).unwrap();
    let replayed = OfflineStore::open(&released.path("manager")).unwrap().state().unwrap();
    for &(kind, name) in kinds {
        let saved = backup.state().scan(kind, "", None).count();
        assert!(saved > 0, "{cluster} has no {name}");
        assert_eq!(replayed.scan(kind, "", None).count(), saved, "{cluster}: {name}");
    }
}

/// Reading a backup verifies the digest that the release computed, which covers every stored field.
pub(super) fn the_log_and_the_backup_give_the_state_that_the_release_had(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let released = unpack(release, cluster);
        let backup = Backup::read(&released.path("cluster.backup")).unwrap();
        let store = OfflineStore::open(&released.path("manager")).unwrap();
        assert_eq!(backup.version, release);
        assert!(store.damage.is_empty(), "{cluster}: {:?}", store.damage);
        // The log goes on after the backup, with audit records and task statuses.
        let replayed = store.state().unwrap();
        assert!(replayed.applied().index >= backup.state().applied().index, "{cluster}");
        assert_eq!(replayed.jobs().count(), backup.state().jobs().count(), "{cluster}");
        for (job, saved) in replayed.jobs().zip(backup.state().jobs()) {
            assert_eq!((&job.specs, &job.history), (&saved.specs, &saved.history), "{cluster}");
        }
    }
}

pub(super) fn a_manager_opens_its_data_directory_and_reapplying_changes_nothing(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        released.start_manager("manager");
        assert_objects_are_listed(&released);
        assert_files_are_unchanged(release, &released);
    }
}

pub(super) fn start_restored_manager(released: &mut Released) {
    let restore = ["snapshot", "restore", "cluster.backup", "--unlock-key-file", "unlock.key"];
    succeed(&mut released.manager_command(&restore, "restored"));
    if released.cluster == MTLS {
        // The restore makes the directory of a whole node, with new keys.
        released.environment.push(("QUORATE_MANAGER_TLS__DIR", released.path("restored/tls").into()));
        released.start_manager("restored/manager");
    } else {
        released.start_manager("restored");
    }
}

pub(super) fn a_backup_is_restored_completely(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        start_restored_manager(&mut released);
        assert_objects_are_listed(&released);
        assert_files_are_unchanged(release, &released);
    }
}

/// The task's delivered secrets were in memory, so it may be replaced instead of restarted in place.
pub(super) fn an_agent_keeps_its_identity_and_reports_the_exit_that_it_missed(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let mut released = unpack(release, cluster);
        released.start_manager("manager");
        let tasks = |released: &Released| released.json(&["ps", "--all", "reader"])["tasks"].take();
        let recorded = tasks(&released)[0].take();
        released.start_agent("m1");
        wait_for("the job to run again with its secret", || {
            let now = tasks(&released);
            let is_new_run =
                |task: &&Value| task["ready"] == true && task["runningSince"] != recorded["runningSince"];
            now.as_array().unwrap().iter().find(is_new_run).is_some_and(|task| {
                let logs = released.client(&["logs", task["id"].as_str().unwrap()]).output().unwrap().stdout;
                String::from_utf8_lossy(&logs).contains("password=second motd=hello")
            })
        });
        let all = tasks(&released);
        succeed(&mut released.client(&["stop", "reader", "--yes"]));
        let old = all.as_array().unwrap().iter().find(|task| task["id"] == recorded["id"]).unwrap();
        assert!(old["restarts"].as_u64() > Some(0), "{cluster}: the ledger's task was not resumed: {old}");
    }
}

pub(super) fn the_saved_state_of_the_network_daemon_is_read(release: &str) {
    let released = unpack(release, MTLS);
    let saved = quorate_network::daemon::load(&released.path("agent/network")).unwrap();
    assert_eq!(saved.node.name, "m1");
    assert_eq!(saved.node.config.interface.as_deref(), Some("eth0"));
    assert_eq!(saved.settings().mode, "overlay");
    assert_eq!(saved.map.peers.len(), 1);
    let (id, web) = saved.map.services.iter().find(|(_, service)| service.name == "shop-web").unwrap();
    assert_eq!(web.ingress[0].port, 8080);
    let ready = saved.map.endpoints.values().filter(|endpoint| endpoint.service == *id && endpoint.ready);
    assert_eq!(ready.count(), 2);
}

pub(super) fn the_contexts_files_are_read(release: &str) {
    for cluster in [MTLS, PLAINTEXT] {
        let released = unpack(release, cluster);
        let listed = succeed(&mut released.command(&["context", "ls", "-o", "json"]));
        assert_eq!(serde_json::from_str::<Value>(&listed).unwrap(), recorded(&released, "contexts"));
    }
}

/// Makes a test of each check for one release.
macro_rules! tests_of {
    ($release:expr) => {
        tests_of!(
            $release,
            clusters,
            the_log_and_the_backup_give_the_state_that_the_release_had,
            a_manager_opens_its_data_directory_and_reapplying_changes_nothing,
            a_backup_is_restored_completely,
            an_agent_keeps_its_identity_and_reports_the_exit_that_it_missed,
            the_saved_state_of_the_network_daemon_is_read,
            the_contexts_files_are_read
        );
    };
    ($release:expr, $module:ident, $($check:ident),+) => {
        $(
            #[test]
            fn $check() {
                super::$module::$check($release);
            }
        )+
    };
}
pub(super) use tests_of;
