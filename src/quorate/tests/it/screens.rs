//! Compares command output with `tests/screens/*.trycmd`. `TRYCMD=overwrite` updates the files; review the
//! diff before committing.

use std::path::Path;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, Timestamp};
use quorate_model::{Name, Revision};
use quorate_state::Rejection;
use quorate_telemetry::logging::{self, Format, Identity, LogConfig};
use quorate_wire::api::job_spec::Kind;
use quorate_wire::api::*;
use quorate_wire::common::{
    ContainerSpec, NodeUsage, Resources, ResponseMeta, TaskProgress, TaskUsage, duration, timestamp,
};
use quorate_wire::status::{ApiError, Reason};

use crate::support::raft;
use crate::support::{Fake, State, group, manager};

/// Long enough ago that the age does not change while the test runs.
fn ago(minutes: u64) -> Option<pbjson_types::Timestamp> {
    let then = Clock::system().now().as_millis().saturating_sub(minutes * 60_000 + 5_000);
    Some(timestamp(Timestamp::from_millis(then)))
}

/// A fixed timestamp for structured output.
fn fixed() -> Option<pbjson_types::Timestamp> {
    Some(timestamp(Timestamp::from_millis(1_764_500_000_000)))
}

fn jobs() -> Vec<Job> {
    let job = |namespace: &str, name: &str, image: &str, counts: TaskCounts| {
        let container = ContainerSpec { image: image.into(), ..ContainerSpec::default() };
        Job {
            namespace: namespace.into(),
            name: name.into(),
            version: 8,
            status: JobStatus::Active.into(),
            spec: Some(JobSpec {
                namespace: namespace.into(),
                name: name.into(),
                kind: Some(Kind::Service(ServiceSpec { replicas: counts.desired })),
                priority: 50,
                containers: [("app".to_owned(), container)].into(),
                ..JobSpec::default()
            }),
            converged: counts.running == counts.desired,
            counts: Some(counts),
            etag: "W/\"42\"".into(),
            revision: 48,
            create_time: ago(120),
            update_time: ago(3),
            edited_by: "alice".into(),
            ..Job::default()
        }
    };
    let up = |running| TaskCounts { desired: running, running, ..TaskCounts::default() };
    let partly = TaskCounts { desired: 6, running: 4, pending: 1, starting: 1, ..TaskCounts::default() };
    let thumbs = Job {
        spec: Some(JobSpec {
            kind: Some(Kind::Batch(BatchSpec { completions: 5, parallelism: 2 })),
            ..JobSpec::default()
        }),
        status: JobStatus::Failed.into(),
        ..job("shop", "thumbs", "", TaskCounts { succeeded: 3, failed: 4, ..TaskCounts::default() })
    };
    vec![
        job("default", "api", "registry.example.com/teams/payments/api-server:2026.11.30-rc4", up(3)),
        job("default", "web", "nginx:1.27.3", partly),
        thumbs,
    ]
}

fn tasks() -> Vec<Task> {
    let task = |id: u32, slot, state: TaskState| Task {
        id: format!("t{id}"),
        namespace: "default".into(),
        job: "web".into(),
        job_version: 8,
        slot,
        node: "n01".into(),
        desired_state: TaskState::Running.into(),
        state: state.into(),
        create_time: ago(2),
        running_since: ago(1).filter(|_| state == TaskState::Running),
        revision: 48,
        ..Task::default()
    };
    let event = |kind: TaskEventKind, minutes, code, detail: &str| TaskEvent {
        kind: kind.into(),
        time: ago(minutes),
        code,
        detail: detail.into(),
    };
    let failure = PlacementFailure {
        nodes_evaluated: 9,
        summary: "9 of 9 nodes: 3 need 2GiB, best free 1GiB; 6 fail node.labels.zone == b".into(),
        ..PlacementFailure::default()
    };
    let stopped = TaskState::Shutdown.into();
    vec![
        Task {
            desired_state: stopped,
            exit_code: Some(0),
            job_version: 7,
            ..task(3, 0, TaskState::Complete)
        },
        Task { exit_code: Some(137), reason: "out of memory".into(), ..task(5, 1, TaskState::Failed) },
        task(11, 0, TaskState::Running),
        Task {
            restarts: 2,
            attempt: 1,
            exit_code: Some(137),
            node: "n02".into(),
            instance: "3f2a9c".into(),
            events: vec![
                event(TaskEventKind::Started, 4, None, ""),
                event(TaskEventKind::Killed, 2, Some(9), ""),
                event(TaskEventKind::Restarting, 2, None, "in 2s (2 of 3)"),
                event(TaskEventKind::Started, 1, None, ""),
            ],
            ..task(12, 1, TaskState::Running)
        },
        Task { node: "n03".into(), node_down: true, ..task(13, 2, TaskState::Running) },
        Task { placement_failure: Some(failure), node: String::new(), ..task(14, 3, TaskState::Pending) },
    ]
}

fn nodes() -> Vec<Node> {
    let resources = |cpu_millis, gib: u64| Some(Resources { cpu_millis, memory_bytes: gib << 30 });
    let node = |name: &str, zone: &str| Node {
        name: name.into(),
        status: NodeStatus::Ready.into(),
        eligible: true,
        hostname: format!("{name}.example.com"),
        arch: "x86_64".into(),
        labels: [("zone".to_owned(), zone.to_owned())].into(),
        runtimes: [("docker".to_owned(), "28.2".to_owned())].into(),
        allocatable: resources(8_000, 32),
        reserved: resources(6_200, 21),
        tasks: 14,
        agent_version: "0.5.0".into(),
        last_heard: Some(duration(Duration::from_millis(1_200))),
        revision: 40,
        ..Node::default()
    };
    let down = Node {
        status: NodeStatus::Down.into(),
        reason: "its agent was not heard for longer than its lease".into(),
        status_time: ago(2),
        last_heard: None,
        tasks: 0,
        reserved: resources(0, 0),
        ..node("n10", "c")
    };
    let full = NodeCondition { kind: "disk-pressure".into(), message: "the disk is 96% full".into() };
    vec![down, node("n01", "a"), Node { eligible: false, conditions: vec![full], ..node("n02", "b") }]
}

fn plan() -> PlanJobResponse {
    let changed = DiffKind::Changed.into();
    let node = |name: &str, tasks, placed| NodePlan { node: name.into(), tasks, placed };
    PlanJobResponse {
        etag: "W/\"48190\"".into(),
        diff: vec![
            FieldDiff {
                kind: changed,
                path: "service.replicas".into(),
                old: "6".into(),
                new: "8".into(),
                replaces_tasks: false,
            },
            FieldDiff {
                kind: changed,
                path: "containers.app.image".into(),
                old: "\"nginx:1.27.2\"".into(),
                new: "\"nginx:1.27.3\"".into(),
                replaces_tasks: true,
            },
        ],
        nodes: vec![node("n01", 4, 4), node("n02", 4, 4)],
        creates: 2,
        replaces: 6,
        version: 7,
        new_version: 8,
        ..PlanJobResponse::default()
    }
}

fn cluster() -> GetClusterStatusResponse {
    let manager = |name: &str, address: &str| Manager {
        name: name.into(),
        api_address: address.into(),
        binary_version: "0.5.0".into(),
        role: ManagerRole::Voter.into(),
        ..Manager::default()
    };
    GetClusterStatusResponse {
        meta: Some(ResponseMeta {
            cluster_id: "01KBBX2Q4ZJ7M0V3Y8N5T6R9WC".into(),
            manager: "m1".into(),
            leader: "m1".into(),
            term: 7,
            applied_revision: 48_213,
            ..ResponseMeta::default()
        }),
        raft: Some(RaftStatus {
            state: ManagerState::Leader.into(),
            term: 7,
            last_flush: Some(duration(Duration::from_micros(2_100))),
            store_bytes: 84 << 20,
            ..RaftStatus::default()
        }),
        managers: vec![manager("m1", "")],
        quorum: 1,
        nodes_ready: 2,
        nodes_total: 3,
        tasks_running: 6,
        tasks_pending: 1,
        jobs: 3,
        ..GetClusterStatusResponse::default()
    }
}

fn fill(state: &mut State) {
    state.jobs = jobs();
    state.tasks = tasks();
    state.nodes = nodes();
    state.plan = Some(plan());
    state.status = cluster();
    state.raft = raft::state_of("m1", &[("m1", "")]);
}

fn screens(fake: &Fake, pattern: &str) {
    screens_of(&fake.address, "/nonexistent", pattern);
}

/// Runs the screens against `managers`, with contexts stored in `home`.
fn screens_of(managers: &str, home: &str, pattern: &str) {
    trycmd::TestCases::new()
        .register_bin("quorate", Path::new(env!("CARGO_BIN_EXE_quorate")))
        .env("QUORATE_MANAGERS", managers)
        .env("QUORATE_LOOKUP_TIMEOUT", "20s")
        .env("XDG_CONFIG_HOME", home)
        .env("COLUMNS", "100")
        .case(pattern)
        .run();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_print_what_the_screens_show() {
    let group = group();
    let fake = Fake::start(&group).await;
    fill(&mut lock(&fake.state));
    let job = jobs().swap_remove(1);
    fake.respond_with([Ok((48, Job { create_time: fixed(), update_time: fixed(), ..job }))]);
    tokio::task::spawn_blocking(move || screens(&fake, "tests/screens/*.trycmd")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_print_what_the_screens_show() {
    let group = group();
    let fake = Fake::start(&group).await;
    fake.respond_with([Err(Reason::JobNotFound)]);
    // A state machine rejection, as managers return it.
    let moved = ApiError::from(Rejection::EtagMismatch {
        namespace: Name::default_namespace(),
        name: "web".parse().unwrap(),
        stored: Revision(48_213),
        sent: Revision(48_190),
        by: "alice".into(),
        at: Clock::system().now().saturating_sub(Duration::from_secs(12 * 60 + 5)),
    });
    lock(&fake.state).jobs = jobs();
    lock(&fake.state).refusal = Some(moved.with("manager", "m2").with("leader", "m1").with("term", 7));
    tokio::task::spawn_blocking(move || screens(&fake, "tests/screens/refusals/*.trycmd")).await.unwrap();
}

/// What nodes and tasks use.
fn usage() -> ListUsageResponse {
    let task = |task_id, cpu_millis| TaskUsage { task_id, cpu_millis, memory_bytes: 96 << 20, pids: 4 };
    let node = |name: &str, cpu_millis, gib: u64, tasks| NamedUsage {
        node: name.into(),
        usage: Some(NodeUsage {
            cpu_millis,
            memory_bytes: gib << 30,
            disk_bytes: 20 << 30,
            disk_capacity_bytes: 100 << 30,
            tasks,
            ..NodeUsage::default()
        }),
        ..NamedUsage::default()
    };
    let pull = TaskProgress {
        task_id: 14,
        activity: "pulling nginx:1.27.3".into(),
        done_bytes: 38 << 20,
        total_bytes: 54 << 20,
    };
    let busy = NamedUsage { progress: vec![pull], ..node("n02", 7_600, 4, vec![task(12, 2_500)]) };
    let nodes = vec![node("n01", 1_200, 12, vec![task(11, 150)]), busy];
    ListUsageResponse { nodes, ..ListUsageResponse::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_runs_prints_what_the_screens_show() {
    let group = group();
    let fake = Fake::start(&group).await;
    fill(&mut lock(&fake.state));
    let job = jobs().swap_remove(0);
    let change = |kind: ChangeKind, object| Change { kind: kind.into(), object: Some(object) };
    let changes = vec![
        change(ChangeKind::Present, change::Object::Node(nodes().swap_remove(1))),
        change(
            ChangeKind::Present,
            change::Object::Job(Job {
                create_time: fixed(),
                update_time: fixed(),
                etag: String::new(),
                ..job.clone()
            }),
        ),
    ];
    let meta = Some(ResponseMeta { manager: "m1".into(), ..ResponseMeta::default() });
    let mark = WatchResponse { revision: 48, bookmark: true, meta, ..WatchResponse::default() };
    {
        let mut state = lock(&fake.state);
        let snapshot = WatchResponse { revision: 48, changes, snapshot: true, ..WatchResponse::default() };
        state.watch = vec![snapshot, mark];
        state.usage = Some(usage());
        state.nodes.iter_mut().for_each(|node| node.capacity = node.allocatable);
        state.tasks.retain(|task| task.state() == TaskState::Running && !task.node_down);
        state.tasks.iter_mut().for_each(|task| (task.create_time, task.running_since) = (ago(2), ago(1)));
    }
    fake.respond_with([Ok((48, Job { name: "web".into(), ..job }))]);
    tokio::task::spawn_blocking(move || screens(&fake, "tests/screens/live/*.trycmd")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_lost_a_manager_prints_what_the_screens_show() {
    let group = group();
    let leader = Fake::start(&group).await;
    let follower = Fake::start(&group).await;
    let known = cluster().managers.swap_remove(0);
    let manager =
        |name: &str, at: &str| Manager { name: name.into(), api_address: at.into(), ..known.clone() };
    let down = quorate_base::test_util::ReservedPort::new().unwrap().leak().to_string();
    let managers =
        vec![manager("m1", &leader.address), manager("m2", &follower.address), manager("m3", &down)];
    let mut status = GetClusterStatusResponse { managers, quorum: 2, ..cluster() };
    lock(&leader.state).status = status.clone();
    lock(&leader.state).jobs = jobs();
    let raft = status.raft.as_mut().unwrap();
    raft.state = ManagerState::Follower.into();
    status.meta.as_mut().unwrap().manager = "m2".into();
    lock(&follower.state).status = status;
    lock(&follower.state).jobs = jobs();
    let members = [("m1", &*leader.address), ("m2", &*follower.address), ("m3", &down)];
    lock(&leader.state).raft = raft::state_of("m1", &members);
    lock(&follower.state).raft = raft::state_of("m2", &members);
    let addresses = format!("{},{}", leader.address, follower.address);
    let shown = move || screens_of(&addresses, "/nonexistent", "tests/screens/degraded/*.trycmd");
    tokio::task::spawn_blocking(shown).await.unwrap();
}

#[test]
fn contexts_print_what_the_screens_show() {
    let home = tempfile::tempdir().unwrap();
    screens_of("", home.path().to_str().unwrap(), "tests/screens/contexts/*.trycmd");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_the_managers_print_what_the_screens_show() {
    let group = group();
    let fake = Fake::start(&group).await;
    {
        let status = &mut lock(&fake.state).status;
        *status = cluster();
        let first = &mut status.managers[0];
        first.leader = true;
        first.matched_index = Some(0);
        first.raft_address = "m1:7422".into();
    }
    tokio::task::spawn_blocking(move || screens(&fake, "tests/screens/members/*.trycmd")).await.unwrap();
}

/// Uses a real manager, because these commands query its admin port.
#[tokio::test(flavor = "multi_thread")]
async fn debugging_prints_what_the_screens_show() {
    let dir = tempfile::tempdir().unwrap();
    let identity = Identity::Manager("m1".to_owned());
    let log = logging::init(LogConfig { filter: "info".to_owned(), format: Format::Json, identity }).unwrap();
    let manager = manager(dir.path(), log).await;
    let address = manager.addresses().api.to_string();
    // Run a copy, because the command writes files next to the screen.
    let screen = dir.path().join("bundle.trycmd");
    std::fs::copy("tests/screens/bundle/bundle.trycmd", &screen).unwrap();
    std::fs::create_dir(dir.path().join("bundle.in")).unwrap();
    std::fs::write(dir.path().join("bundle.in/notes.txt"), "is there already").unwrap();
    let shown = move || {
        screens_of(&address, "/nonexistent", "tests/screens/debug/*.trycmd");
        screens_of(&address, "/nonexistent", screen.to_str().unwrap());
    };
    tokio::task::spawn_blocking(shown).await.unwrap();
    manager.shutdown().await;
}
