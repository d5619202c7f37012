//! A small cluster's history with a command of every kind. The golden files encode it, so its values must not change.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_base::{
    id::{ClusterId, RequestId},
    time::Timestamp,
};
use quorate_model::{
    Attribute, ClusterVersion, Constraint, ContainerSpec, Epoch, Explanation, Filter, ImagePull, JobId,
    JobKind, JobSpec, JobStatus, JobVersion, Limits, Manager, Mount, Name, NodeFacts, NodeId, NodeStatus,
    Operator, Placement, Port, RaftId, Reason, ReschedulePolicy, Resources, RestartCondition, RestartPolicy,
    Revision, RuntimeKind, Settings, Slot, StopPolicy, Strategy, TaskEvent, TaskEventKind, TaskId, TaskState,
    TaskStatus, Term, TraceContext, Volume,
};
use quorate_state::{
    Actor, Command, Envelope, NewTasks, Position, Report, Request, SeenTask, State, TaskOrder, apply,
};
use quorate_wire::store::fingerprint;

use super::name;

/// The time of the story's first command.
pub(crate) const START: Timestamp = Timestamp::from_millis(1_796_000_000_000);

/// A service that uses everything that a specification offers.
pub(crate) fn rich_service() -> JobSpec {
    let label = Attribute::Label("zone".into());
    JobSpec {
        namespace: name("shop"),
        name: name("web"),
        kind: JobKind::Service { replicas: 3 },
        priority: 60,
        labels: [("team".to_owned(), "checkout".to_owned()), ("tier".to_owned(), "front".to_owned())].into(),
        placement: Placement {
            constraints: vec![
                Constraint { attribute: label, operator: Operator::NotEqual, value: "b".into() },
                Constraint { attribute: Attribute::Os, operator: Operator::Equal, value: "linux".into() },
            ],
            max_per_node: 2,
            strategy: Some(Strategy::Binpack),
        },
        restart: RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() },
        reschedule: ReschedulePolicy { attempts: Some(7), ..ReschedulePolicy::default() },
        ports: [(name("http"), Port { container: 8080, host: Some(80), udp: false, ..Default::default() })]
            .into(),
        volumes: [
            (name("assets"), Volume::Bind { source: "/srv/assets".into() }),
            (name("cache"), Volume::Tmpfs { size_bytes: 64 << 20 }),
            (name("data"), Volume::Named { source: "shop-data".into(), options: Default::default() }),
        ]
        .into(),
        containers: [(name("app"), Box::new(rich_container()))].into(),
        task_options: Default::default(),
        job_options: Default::default(),
    }
}

fn rich_container() -> ContainerSpec {
    ContainerSpec {
        runtime: RuntimeKind::Docker,
        image: Some("registry.example/shop/web:1.27.3".into()),
        digest: Some(format!("sha256:{}", "0a".repeat(32))),
        pull: ImagePull::Always,
        command: vec!["/app/server".into()],
        args: vec!["--listen".into(), ":8080".into()],
        env: [("LOG_LEVEL".to_owned(), "info".to_owned())].into(),
        user: Some("10001:10001".into()),
        workdir: Some("/app".into()),
        mounts: vec![
            Mount { volume: name("cache"), target: "/var/cache/app".into(), read_only: false },
            Mount { volume: name("assets"), target: "/srv/assets".into(), read_only: true },
        ],
        reserve: Resources { cpu_millis: 250, memory_bytes: 128 << 20 },
        limit: Limits { cpu_millis: 1000, memory_bytes: 256 << 20, pids: 512 },
        stop: StopPolicy { signal: "SIGINT".into(), grace: Duration::from_millis(1500) },
        options: Default::default(),
    }
}

/// A batch with nothing but what it needs.
pub(crate) fn plain_batch(text: &str) -> JobSpec {
    let container = ContainerSpec {
        runtime: RuntimeKind::Process,
        command: vec!["/usr/bin/true".into()],
        ..ContainerSpec::default()
    };
    JobSpec {
        namespace: Name::default_namespace(),
        name: name(text),
        kind: JobKind::Batch { completions: 4, parallelism: 2 },
        priority: 50,
        labels: BTreeMap::new(),
        placement: Placement::default(),
        restart: RestartPolicy::default(),
        reschedule: ReschedulePolicy::default(),
        ports: BTreeMap::new(),
        volumes: BTreeMap::new(),
        containers: [(name("main"), Box::new(container))].into(),
        task_options: Default::default(),
        job_options: Default::default(),
    }
}

/// The facts of a four-core machine.
pub(crate) fn facts(zone: &str) -> NodeFacts {
    NodeFacts {
        hostname: "rack1-07".into(),
        os: "linux".into(),
        arch: "x86_64".into(),
        agent_version: "0.1.0".into(),
        labels: [("zone".to_owned(), zone.to_owned())].into(),
        runtimes: [(RuntimeKind::Docker, "29.1".to_owned()), (RuntimeKind::Process, "1".to_owned())].into(),
        capacity: Resources { cpu_millis: 4000, memory_bytes: 8 << 30 },
        reserved: Resources { cpu_millis: 500, memory_bytes: 1 << 30 },
        conditions: BTreeMap::new(),
        max_tasks: 0,
        capabilities: [].into(),
        devices: Vec::new(),
        kernel: String::new(),
        task_memory_limit: 0,
    }
}

/// A task status report.
pub(crate) fn seen(state: TaskState, seq: u64) -> TaskStatus {
    let running = state >= TaskState::Running;
    TaskStatus {
        health: None,
        unknown: false,
        suspension: Default::default(),
        control_done: 0,
        open_ports: Default::default(),
        is_closing: false,
        containers: Default::default(),
        state,
        seq,
        at: START.saturating_add(Duration::from_secs(seq)),
        running_since: running.then(|| START.saturating_add(Duration::from_millis(900))),
        exit_code: (state == TaskState::Failed).then_some(-9),
        restarts: u32::from(state == TaskState::Failed),
        instance: "9f86d081884c".into(),
        reason: if state == TaskState::Failed { "killed by SIGKILL".into() } else { "".into() },
        events: [
            TaskEvent { kind: TaskEventKind::Started, at: START, code: None, detail: None },
            TaskEvent {
                kind: TaskEventKind::Killed,
                at: START,
                code: Some(9),
                detail: Some("by hand".into()),
            },
        ]
        .into(),
    }
}

fn manager(id: u64, text: &str) -> Manager {
    Manager {
        id: RaftId(id),
        name: name(text),
        api_addr: format!("{text}.example:7420"),
        agent_addr: format!("{text}.example:7421"),
        raft_addr: format!("{text}.example:7422"),
        binary_version: "0.1.0".into(),
        can_follow: ClusterVersion::V1,
        voter: false,
        gave_up: None,
        changed: Revision(0),
    }
}

fn members() -> Vec<Command> {
    let node = |text: &str, agent: &str, zone| Command::RegisterNode {
        name: name(text),
        agent: agent.to_owned(),
        facts: Arc::new(facts(zone)),
    };
    let settings = Settings { strategy: Strategy::Binpack, task_history: 7, ..Settings::default() };
    vec![
        Command::InitCluster {
            cluster: ClusterId::from_u128(0x0191_a2b3_c4d5_e6f7_0819_2a3b_4c5d_6e7f),
            epoch: Epoch(1),
        },
        Command::UpdateSettings { settings },
        Command::UpsertManager { manager: manager(0x1122_3344_5566_7788, "m1") },
        Command::UpsertManager { manager: manager(0x99aa_bbcc_ddee_ff00, "m2") },
        Command::RemoveManager { id: RaftId(0x99aa_bbcc_ddee_ff00) },
        node("n1", "agent-1", "a"),
        node("n2", "agent-2", "c"),
    ]
}

fn work() -> Vec<Command> {
    let web = JobId(0);
    let nap = JobId(1);
    let old = JobId(2);
    let run = |first, count, attempt| NewTasks {
        first: Slot(first),
        count,
        attempt,
        not_before: START.saturating_add(Duration::from_secs(u64::from(attempt) * 5)),
    };
    let explanation = Arc::new(Explanation {
        total: 2,
        reasons: vec![Reason { filter: Filter::Cpu, nodes: 2, detail: "need 4 CPU, best free 3.25".into() }],
    });
    let report = |task, state, seq| Report { task: TaskId(task), status: seen(state, seq) };
    vec![
        Command::ApplyJob { spec: Arc::new(rich_service()), expect: Some(Revision(0)) },
        Command::ApplyJob { spec: Arc::new(plain_batch("nap")), expect: None },
        Command::ApplyJob { spec: Arc::new(plain_batch("old")), expect: None },
        Command::CreateTasks { job: web, version: JobVersion(1), groups: vec![run(0, 3, 0)] },
        Command::CreateTasks { job: nap, version: JobVersion(1), groups: vec![run(0, 1, 0), run(1, 1, 2)] },
        Command::AssignTasks {
            placements: vec![(TaskId(0), NodeId(0)), (TaskId(1), NodeId(1)), (TaskId(3), NodeId(1))],
        },
        Command::ExplainTasks { groups: vec![(explanation, vec![TaskId(4)])] },
        Command::ReportStatuses { node: NodeId(0), reports: vec![report(0, TaskState::Running, 3)] },
        Command::ReportStatuses { node: NodeId(1), reports: vec![report(3, TaskState::Failed, 4)] },
        Command::RestartTasks { tasks: vec![TaskId(0)] },
        Command::ScaleJob { namespace: name("shop"), name: name("web"), replicas: 2, expect: None },
        Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![TaskId(1), TaskId(2)] },
        Command::SetNodeStatus { node: NodeId(1), status: NodeStatus::Down, reason: "unheard for 5s".into() },
        Command::OrphanTasks { tasks: vec![TaskId(1)] },
        Command::RemoveTasks { tasks: vec![TaskId(1), TaskId(2)] },
        Command::SetJobStatus { job: nap, version: JobVersion(1), status: JobStatus::Failed },
        Command::DeleteJob {
            namespace: Name::default_namespace(),
            name: name("old"),
            purge: true,
            expect: None,
        },
        Command::ForgetJob { job: old },
        Command::OrderTask {
            task: TaskId(0),
            order: TaskOrder::Signal("SIGHUP".into()),
            expect: Some(SeenTask { task: TaskId(0), edited: Revision(17) }),
        },
        Command::RaiseVersion { version: ClusterVersion::V1 },
        Command::MarkState,
    ]
}

/// A service that sets a field of each options message.
pub(crate) fn service_with_options() -> JobSpec {
    let spec = serde_json::json!({
        "name": "options",
        "taskOptions": {"network": {"mode": "host"}},
        "ports": {"rtp": {"container": 5000, "options": {"count": 4}}},
        "volumes": {"data": {"named": {"source": "data", "options": {"driver": "local"}}}},
        "containers": {"app": {"image": "web:1", "options": {
            "init": false, "security": {"capDrop": ["ALL"]}, "sysctls": {"kernel.shm_rmid_forced": "1"},
        }}},
    });
    quorate_wire::api::accept_spec(Some(serde_json::from_value(spec).unwrap())).unwrap()
}

fn version_2() -> Vec<Command> {
    let version = ClusterVersion::V2;
    let facts = Arc::new(NodeFacts { capabilities: ["spec/2".to_owned()].into(), ..facts("a") });
    vec![
        Command::UpsertManager {
            manager: Manager { can_follow: version, ..manager(0x1122_3344_5566_7788, "m1") },
        },
        Command::RaiseVersion { version },
        Command::RegisterNode { name: name("n1"), agent: "agent-1".into(), facts },
        Command::ApplyJob { spec: Arc::new(service_with_options()), expect: None },
    ]
}

fn version_3() -> Vec<Command> {
    let version = ClusterVersion::V3;
    vec![
        Command::UpsertManager {
            manager: Manager { can_follow: version, ..manager(0x1122_3344_5566_7788, "m1") },
        },
        Command::RaiseVersion { version },
        quorate_state::pb::notification_operation::Action::Transitions(Default::default()).into(),
    ]
}

/// The removal of a stack that has only a volume left.
fn intent() -> Command {
    use quorate_state::pb::{IntentAction, IntentRecord, IntentStep, StackIntent, intent_operation::Action};
    let intent = StackIntent {
        namespace: "default".into(),
        stack: "old".into(),
        kind: quorate_state::stack_intent::IntentKind::Down.into(),
        steps: vec![IntentStep {
            action: IntentAction::DeleteVolume.into(),
            name: "old_data".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    Action::Record(IntentRecord { intent: Some(intent), ..Default::default() }).into()
}

/// The commands of version 4, which follow `earlier` others.
fn version_4(earlier: usize) -> Vec<Command> {
    use quorate_state::pb::{ClockRewind, ClockTick, DeviceOperation, DevicePath, clock_operation::Action};
    let version = ClusterVersion::V4;
    let capabilities = ["spec/2".to_owned()].into();
    let facts = Arc::new(NodeFacts { capabilities, task_memory_limit: 6 << 30, ..facts("a") });
    let mut commands = vec![
        Command::UpsertManager {
            manager: Manager { can_follow: version, ..manager(0x1122_3344_5566_7788, "m1") },
        },
        Command::RaiseVersion { version },
        Command::RegisterNode { name: name("n1"), agent: "agent-1".into(), facts },
        images().into(),
        image_update(),
        intent(),
        stack().into(),
        keyring(),
        source(),
        quorate_state::pb::dns_operation::Action::Forget("shop.example.com".into()).into(),
        quorate_state::pb::ControlOperation {
            tasks: (1..8).collect(),
            action: quorate_state::pb::ControlAction::Stop.into(),
            signal: "SIGINT".into(),
            grace_ms: Some(30_000),
            containers: vec!["app".into()],
        }
        .into(),
        DeviceOperation { paths: vec![DevicePath { path: "/dev/ttyUSB0".into(), nodes: vec![1] }] }.into(),
        Action::Tick(ClockTick {}).into(),
    ];
    let from_ms = time_of(earlier + commands.len()).as_millis();
    commands.push(Action::Rewind(ClockRewind { from_ms, to_ms: from_ms - 3_600_000 }).into());
    commands
}

fn keyring() -> Command {
    use quorate_state::pb::{SecretKeyringInit, secret_operation::Action};
    Action::InitKeyring(SecretKeyringInit {
        key_id: "k1".into(),
        wrapped: vec![4, 5].into(),
        ..Default::default()
    })
    .into()
}

fn source() -> Command {
    use quorate_state::{
        pb::{SourceCreate, SourceKeys},
        source::{Action, command},
    };
    let settings =
        quorate_wire::api::SourceSettings { url: "https://git.test/blog".into(), ..Default::default() };
    let keys = SourceKeys { key_id: "k1".into(), age_identity: vec![1, 2, 3].into(), ..Default::default() };
    command(
        "default",
        "blog",
        Action::Create(SourceCreate {
            settings: Some(settings),
            keys: Some(keys),
            paused: false,
            ..Default::default()
        }),
    )
}

fn stack() -> quorate_state::pb::stack_operation::Action {
    use quorate_state::pb::{SealedSources, StackApply, stack_operation::Action};
    let mut spec = plain_batch("blog-setup");
    spec.job_options.stack = "blog".into();
    let job = Command::ApplyJob { spec: Arc::new(spec), expect: Some(Revision(0)) };
    Action::Apply(StackApply {
        namespace: "default".into(),
        stack: "blog".into(),
        writes: quorate_state::stack::write_of(&job, None).into_iter().collect(),
        sources: Some(SealedSources { key_id: "k1".into(), data: vec![1, 2, 3].into() }),
        ..Default::default()
    })
}

fn image_update() -> Command {
    use quorate_state::pb::{ImageUpdate, ImageUpdatePhase, ImageUpdateStep, image_update_operation::Action};
    let update = ImageUpdate {
        namespace: "default".into(),
        stack: "shop".into(),
        tag: "r.test/web:1".into(),
        digest: format!("sha256:{}", "3".repeat(64)),
        previous_digest: format!("sha256:{}", "1".repeat(64)),
        phase: ImageUpdatePhase::Refused.into(),
        reason: "it was rolled back".into(),
        ..ImageUpdate::default()
    };
    Action::Step(ImageUpdateStep { update: Some(Box::new(update)), seen: 1 }).into()
}

fn images() -> quorate_state::pb::ImageOperation {
    use quorate_state::pb::{ImageCopy, ImageOperation, ImagePlatforms, StackPin};
    let namespace = "default".to_owned();
    let digest = format!("sha256:{}", "1".repeat(64));
    let copy = ImageCopy {
        namespace: namespace.clone(),
        image: format!("r.test/web:1@{digest}"),
        node: 1,
        configuration: "2".repeat(64),
        spare: true,
        ..ImageCopy::default()
    };
    let platforms = vec!["linux/arm64".to_owned()];
    let platforms =
        ImagePlatforms { namespace: namespace.clone(), image_id: digest.clone(), platforms, created_ms: 0 };
    let pin = StackPin { namespace, stack: "shop".into(), tag: "r.test/web:1".into(), digest };
    ImageOperation {
        put_copies: vec![copy],
        put_platforms: vec![platforms],
        pin: vec![pin],
        ..Default::default()
    }
}

/// When the command at `index` is proposed.
fn time_of(index: usize) -> Timestamp {
    START.saturating_add(Duration::from_millis(index as u64 * 250))
}

/// An operation of each area.
fn operations() -> Vec<Command> {
    use quorate_state::pb;
    let drain = pb::NodeDrain {
        node: "n1".into(),
        deadline_ms: Some(60_000),
        message: "disk".into(),
        ignore_global: true,
        move_volumes: false,
        move_limit_rate: 0,
    };
    let restart = pb::RolloutRestart { namespace: "shop".into(), job: "web".into(), ..Default::default() };
    let import = pb::CaImport {
        authority: Some(pb::CaAuthority {
            root: "root".into(),
            sealed_key: "sealed".into(),
            generation: 1,
            lifetime_ms: 60_000,
            ..Default::default()
        }),
        manager: Some(pb::CaNode {
            name: "m1".into(),
            id: "key-1".into(),
            manager: true,
            generation: 1,
            ..Default::default()
        }),
        admin: Some(pb::CaUser {
            name: "admin".into(),
            id: "key-2".into(),
            policies: vec!["admin".into()],
            ..Default::default()
        }),
    };
    let config = pb::SecretWrite {
        id: Some(pb::SecretName { config: true, namespace: "shop".into(), name: "site".into() }),
        content: Some(pb::SecretContent {
            data: "a=1".into(),
            size: 3,
            fits_env: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    let exec =
        quorate_wire::api::AuditEvent { action: "Exec".into(), target: "t0".into(), ..Default::default() };
    vec![
        pb::rollout_operation::Kind::Drain(drain).into(),
        pb::rollout_operation::Kind::Restart(restart).into(),
        pb::rollout_operation::Kind::Rebalance(pb::RebalanceControl { jobs: vec![0, 1], cancel: false })
            .into(),
        pb::CaOperation { kind: Some(pb::ca_operation::Kind::Import(import)) }.into(),
        pb::SecretOperation { action: Some(pb::secret_operation::Action::Create(config)) }.into(),
        pb::volume_operation::Action::Create(pb::VolumeCreate {
            image: None,
            namespace: "shop".into(),
            name: "uploads".into(),
            ..Default::default()
        })
        .into(),
        pb::AccessOperation { kind: Some(pb::access_operation::Kind::RecordAction(exec)) }.into(),
        pb::network_operation::Action::Configure(quorate_wire::common::NetworkSettings {
            mode: "overlay".into(),
            ..Default::default()
        })
        .into(),
        pb::acme_operation::Action::Renew("shop.example.com".into()).into(),
        quorate_state::preemption::configure(true),
        pb::quota_operation::Action::Set(pb::QuotaSet {
            namespace: "default".into(),
            limits: [("tasks".into(), 1000)].into(),
            remove: vec!["cpu".into()],
        })
        .into(),
    ]
}

/// A parameterized job and a run of it.
fn runs() -> [Command; 2] {
    use quorate_state::pb;
    let options =
        serde_json::json!({"deadline": "1h", "parameters": [{"name": "a"}], "payload": {"maxSize": 8}});
    let spec = JobSpec { job_options: serde_json::from_value(options).unwrap(), ..plain_batch("resize") };
    let dispatch = pb::BatchDispatch {
        namespace: "default".into(),
        job: "resize".into(),
        parameters: [("a".into(), "1".into())].into(),
        payload: "data".into(),
        ..Default::default()
    };
    [
        Command::ApplyJob { spec: Arc::new(spec), expect: None },
        pb::batch_operation::Action::Dispatch(dispatch).into(),
    ]
}

/// Every kind of command, some from users with a request id, some from controllers with a fence.
pub(crate) fn story() -> Vec<Envelope> {
    let version_1 = members().into_iter().chain(work());
    let mut commands: Vec<Command> =
        version_1.chain(version_2()).chain(operations()).chain(runs()).chain(version_3()).collect();
    commands.extend(version_4(commands.len()));
    commands
        .into_iter()
        .enumerate()
        .map(|(i, command)| {
            let user = matches!(
                command,
                Command::ApplyJob { .. } | Command::ScaleJob { .. } | Command::DeleteJob { .. }
            );
            let actor = match command {
                _ if user => Actor::User("alice".into()),
                Command::ReportStatuses { .. } => Actor::Agent(name("n1")),
                _ => Actor::Manager(name("m1")),
            };
            Envelope {
                proposed_at: time_of(i),
                fence: (!user).then_some(Term(2)),
                actor,
                request: user.then(|| Request {
                    id: RequestId::new(&format!("request-{i}")).unwrap(),
                    fingerprint: fingerprint(&command),
                }),
                trace: user.then_some(TraceContext { trace_id: [7; 16], span_id: [8; 8], flags: 1 }),
                audit: None,
                command,
            }
        })
        .collect()
}

/// The state after the story; every command of it is accepted.
pub(crate) fn ending() -> State {
    let mut state = State::new();
    for (i, envelope) in story().iter().enumerate() {
        let at = Position { term: Term(2), index: Revision(i as u64 + 1) };
        let applied = apply(&mut state, at, envelope);
        assert!(applied.outcome.is_ok(), "{:?}: {:?}", envelope.command.kind(), applied.outcome);
    }
    state
}
