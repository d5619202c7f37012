//! Ledger persistence, corruption and write failures.

use super::*;
use quorate_base::Timestamp;
use quorate_model::{ContainerSpec, JobVersion, Name, Port, RestartPolicy, Slot, TaskState, Volume};
use quorate_wire::agent::{SharedSpec, TaskBindings, Workload};
use serde_json::{from_value, json};

fn contents() -> Contents {
    let name = |text: &str| Name::parse("name", text).unwrap();
    let options = from_value(json!({"init": false, "security": {"capDrop": ["ALL"]}})).unwrap();
    let container = ContainerSpec { command: vec!["sleep".to_owned()], options, ..ContainerSpec::default() };
    let options = from_value(json!({"driver": "nfs"})).unwrap();
    let volume = Volume::Named { source: "data".to_owned(), options };
    let options = from_value(json!({"count": 2})).unwrap();
    let port = Port { container: 80, host: None, udp: false, options };
    let spec = SharedSpec {
        containers: BTreeMap::from([(name("main"), Box::new(container))]),
        volumes: [(name("data"), volume)].into(),
        ports: [(name("http"), port)].into(),
        options: from_value(json!({"network": {"mode": "host"}})).unwrap(),
        restart: RestartPolicy::default(),
        single_instance: true,
    };
    let workload = Workload::new(Arc::new(spec), TaskBindings::default()).unwrap();
    let assigned = AssignedTask {
        id: TaskId(7),
        namespace: name("default"),
        job: name("web"),
        version: JobVersion(1),
        slot: Slot(0),
        desired: TaskState::Running,
        workload: Some(Arc::new(workload)),
        observed: TaskState::Assigned,
        observed_seq: 0,
        restarts_asked: 0,
        control: Default::default(),
        trace: None,
    };
    let mut record = Record::accepted(Timestamp::from_millis(5));
    record.status.seq = 9;
    record.status.reason = "exit 1, restarting in 2s (1 of 3)".into();
    record.retry_at = Some(Timestamp::from_millis(2_000));
    record.recent = vec![Timestamp::from_millis(1_000)];
    record.restarts_done = 2;
    record.stop_cause = Some(String::new());
    record.status.state = TaskState::Orphaned;
    record.ends = vec![Timestamp::from_millis(700), Timestamp::from_millis(900)];
    Contents {
        position: Some(StatePosition { epoch: 1, term: 2, revision: 3, ..StatePosition::default() }),
        cluster: "01ARYZ6S41TSV4RRFFQ69G5FAV".into(),
        fence: Fence { epoch: 1, term: 4 },
        managers: vec!["127.0.0.1:7421".to_owned()],
        tasks: BTreeMap::from([(
            TaskId(7),
            TaskEntry { assigned, epoch: Epoch(1), record, members: Default::default() },
        )]),
    }
}

/// Lets `ledger` write until `change` is on disk or failed.
async fn write(ledger: &Ledger, change: Change) {
    let clock = Clock::system();
    tokio::select! {
        () = ledger.write(&clock, Rng::seeded(1)) => {}
        () = ledger.durable(change) => {}
    }
}

#[tokio::test]
async fn everything_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ledger");
    let (ledger, damage) = Ledger::open(path.clone());
    assert_eq!((damage, ledger.read().clone()), (None, Contents::default()));
    let ((), change) = ledger.change(|all| *all = contents());
    write(&ledger, change).await;
    assert_eq!(*Ledger::open(path).0.read(), contents());
}

#[test]
fn a_large_spec_is_stored_and_loaded_once() {
    let mut all = contents();
    let mut entry = all.tasks.remove(&TaskId(7)).unwrap();
    let mut spec = (*entry.assigned.workload.take().unwrap().spec).clone();
    spec.containers.get_mut("main").unwrap().env.insert("A".to_owned(), "a".repeat(100_000));
    let spec = Arc::new(spec);
    for id in (0..70).map(TaskId) {
        let volume_sources = [("data".to_owned(), id.to_string())].into();
        let workload = Workload::new(spec.clone(), TaskBindings { volume_sources, ..Default::default() });
        let assigned =
            AssignedTask { id, workload: Some(workload.unwrap().into()), ..entry.assigned.clone() };
        all.tasks.insert(id, TaskEntry { assigned, ..entry.clone() });
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let bytes = file::encode(&all);
    assert!(bytes.len() < 200_000, "{}", bytes.len());
    std::fs::write(file.path(), bytes).unwrap();
    let read = file::read(file.path()).unwrap();
    assert!(read == all);
    assert_eq!(Arc::strong_count(&read.tasks[&TaskId(0)].assigned.workload.as_ref().unwrap().spec), 70);
}

#[tokio::test]
async fn a_flush_writes_what_the_writer_did_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ledger");
    let (ledger, _) = Ledger::open(path.clone());
    ledger.change(|all| *all = contents());
    ledger.flush().await;
    assert_eq!(*Ledger::open(path).0.read(), contents());
}

#[tokio::test]
async fn damage_is_named_and_the_agent_starts_without() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ledger");
    let good = file::encode(&contents());
    let mut flipped = good.clone();
    flipped[30] ^= 1;
    let table: [(&[u8], &str); 4] = [
        (&good[..10], "only 10 bytes long"),
        (&good[..good.len() - 3], "bytes, found"),
        (&flipped, "checksum mismatch"),
        (b"something else altogether", "not a ledger file"),
    ];
    for (bytes, reason) in table {
        std::fs::write(&path, bytes).unwrap();
        let (ledger, damage) = Ledger::open(path.clone());
        assert_eq!(*ledger.read(), Contents::default());
        let message = damage.unwrap().to_string();
        assert!(message.contains(reason), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_failure_is_reported_and_retried() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("missing").join("ledger");
    let (ledger, _) = Ledger::open(path.clone());
    let ((), change) = ledger.change(|all| *all = contents());
    write(&ledger, change).await;
    assert_eq!(ledger.write_error().as_deref(), Some("No such file or directory"));
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    let clock = Clock::system();
    let mut written = ledger.written.subscribe();
    tokio::select! {
        () = ledger.write(&clock, Rng::seeded(1)) => {}
        recovered = written.wait_for(|written| written.write_error.is_none()) => drop(recovered.unwrap()),
    }
    assert_eq!(*Ledger::open(path).0.read(), contents());
}

#[tokio::test]
async fn without_a_file_everything_is_durable_at_once() {
    let ledger = Ledger::in_memory();
    let ((), change) = ledger.change(|all| *all = contents());
    ledger.durable(change).await;
    ledger.flush().await;
    assert_eq!(ledger.write_error(), None);
}

/// The file was written by a 0.1.0 agent. Never regenerate it.
#[test]
fn a_released_ledger_loads_without_loss() {
    let bytes = include_bytes!("golden-0.1.0.bin");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ledger");
    std::fs::write(&path, bytes).unwrap();
    let contents = file::read(&path).unwrap();
    let task = contents.tasks.values().next().unwrap();
    assert_eq!((task.assigned.job.as_str(), task.record.status.state), ("web", TaskState::Running));
    assert_eq!(file::encode(&contents), bytes);
}

#[test]
fn the_ledgers_of_releases_load_without_loss() {
    let golden = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/golden");
    for release in ["0.2.0", "0.3.0", "0.4.0", "0.5.0"] {
        let path = golden.join(release).join("agent/ledger");
        let contents = file::read(&path).unwrap();
        for job in ["reader", "canary", "shop-web", "shop-db"] {
            let running = |task: &TaskEntry| task.record.status.state == TaskState::Running;
            assert!(
                contents.tasks.values().any(|task| task.assigned.job.as_str() == job && running(task)),
                "{job}"
            );
        }
        assert_eq!(file::encode(&contents), std::fs::read(&path).unwrap());
    }
}

#[test]
fn the_ledgers_of_a_release_with_synchronous_volumes_load_without_loss() {
    let golden =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/golden/0.5.0/synchronous");
    let mut running = Vec::new();
    for machine in ["k1", "k2"] {
        let path = golden.join(machine).join("ledger");
        let contents = file::read(&path).unwrap();
        let tasks = contents.tasks.values().filter(|task| task.record.status.state == TaskState::Running);
        running.extend(tasks.map(|task| task.assigned.job.as_str().to_owned()));
        assert_eq!(file::encode(&contents), std::fs::read(&path).unwrap());
    }
    running.sort_unstable();
    assert_eq!(running, ["ledger-app", "ledger-index", "ledger-small"]);
}
