//! Defines every metric: name, kind, unit, labels, help and recording function.
//!
//! Names follow Prometheus conventions (`quorate_` prefix, base units, `_total`). Label values come from small
//! fixed sets, never IDs; only task and gateway metrics are labelled by job or host. Gauges of replicated
//! state ([`LEADER_ONLY`]) are exported only by the leader.
//!
//! Calls do nothing until a recorder is installed.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Unit, with_recorder};

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows while the process lives.
    Counter,
    /// Goes up and down.
    Gauge,
    /// A distribution over [`crate::recorder::BUCKETS`].
    Histogram,
}

/// One metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// As exported.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
    /// The unit of its value.
    pub unit: Unit,
    /// The names of its labels, in the order in which its function takes their values.
    pub labels: &'static [&'static str],
    /// The help text.
    pub help: &'static str,
}

const METADATA: Metadata<'static> = Metadata::new("quorate", Level::INFO, None);

impl Metric {
    fn key(&self, values: &[&str]) -> Key {
        let labels =
            self.labels.iter().zip(values).map(|(name, value)| Label::new(*name, (*value).to_owned()));
        Key::from_parts(self.name, labels.collect::<Vec<_>>())
    }

    fn counter(&self, only: &OnceLock<Counter>, values: &[&str]) -> Counter {
        kept(only, values, || {
            with_recorder(|recorder| recorder.register_counter(&self.key(values), &METADATA))
        })
    }

    fn gauge(&self, only: &OnceLock<Gauge>, values: &[&str]) -> Gauge {
        kept(only, values, || with_recorder(|recorder| recorder.register_gauge(&self.key(values), &METADATA)))
    }

    fn histogram(&self, only: &OnceLock<Histogram>, values: &[&str]) -> Histogram {
        kept(only, values, || {
            with_recorder(|recorder| recorder.register_histogram(&self.key(values), &METADATA))
        })
    }

    pub(crate) fn describe(&self) {
        let name = self.name.into();
        let unit = Some(self.unit);
        let help = self.help.into();
        with_recorder(|recorder| match self.kind {
            Kind::Counter => recorder.describe_counter(name, unit, help),
            Kind::Gauge => recorder.describe_gauge(name, unit, help),
            Kind::Histogram => recorder.describe_histogram(name, unit, help),
        });
    }
}

/// Whether a recorder is installed. It is never removed.
static RECORDED: AtomicBool = AtomicBool::new(false);

/// A metric without labels is looked up once: some are recorded thousands of times a second.
fn kept<T: Clone>(only: &OnceLock<T>, values: &[&str], look_up: impl FnOnce() -> T) -> T {
    // Load the flag first: a handle obtained before installation is a no-op and must not be cached.
    let lasts = values.is_empty() && RECORDED.load(Ordering::Acquire);
    if lasts { only.get_or_init(look_up).clone() } else { look_up() }
}

/// Registers the kind, unit and help of every metric with the installed recorder.
pub fn describe_all() {
    RECORDED.store(true, Ordering::Release);
    ALL.iter().for_each(Metric::describe);
}

/// Strips the prefix of a raw identifier such as `r#type`.
const fn label_name(identifier: &'static str) -> &'static str {
    match identifier.as_bytes() {
        [b'r', b'#', ..] => identifier.split_at(2).1,
        _ => identifier,
    }
}

macro_rules! kind {
    (counter) => {
        Kind::Counter
    };
    (total) => {
        Kind::Counter
    };
    (gauge) => {
        Kind::Gauge
    };
    (histogram) => {
        Kind::Histogram
    };
}

macro_rules! handle {
    (counter) => {
        Counter
    };
    (total) => {
        Counter
    };
    (gauge) => {
        Gauge
    };
    (histogram) => {
        Histogram
    };
}

macro_rules! record {
    (counter, $metric:expr, $labels:expr, $value:expr) => {
        $metric.counter(&ONLY, $labels).increment($value)
    };
    (total, $metric:expr, $labels:expr, $value:expr) => {
        $metric.counter(&ONLY, $labels).absolute($value)
    };
    (gauge, $metric:expr, $labels:expr, $value:expr) => {
        $metric.gauge(&ONLY, $labels).set($value.number())
    };
    (histogram, $metric:expr, $labels:expr, $value:expr) => {
        $metric.histogram(&ONLY, $labels).record($value.number())
    };
}

/// Defines each metric's constant and function, and lists them in [`ALL`]. A `counter` takes an increment and a
/// `total` takes an absolute value.
macro_rules! metrics {
    ($($(#[doc = $help:literal])+ $constant:ident = $name:literal $kind:ident in $unit:ident:
        $function:ident($($label:ident,)* ; $value:ident: $type:ty);)+) => {
        $(
            #[doc = concat!("`", $name, "`:", $($help,)+)]
            pub const $constant: Metric = Metric {
                name: $name,
                kind: kind!($kind),
                unit: Unit::$unit,
                labels: &[$(label_name(stringify!($label))),*],
                help: concat!($($help),+).trim_ascii(),
            };

            #[doc = concat!("Records `", $name, "`:", $($help,)+)]
            pub fn $function($($label: &str,)* $value: $type) {
                static ONLY: OnceLock<handle!($kind)> = OnceLock::new();
                record!($kind, $constant, &[$($label),*], $value);
            }
        )+

        /// Every metric.
        pub const ALL: &[Metric] = &[$($constant),+];
    };
}

metrics! {
    /// 1 while this manager knows a leader, else 0.
    RAFT_HAS_LEADER = "quorate_raft_has_leader" gauge in Count: raft_has_leader(; has: bool);
    /// 1 while this manager is the leader, else 0.
    RAFT_IS_LEADER = "quorate_raft_is_leader" gauge in Count: raft_is_leader(; is: bool);
    /// Raft's current term.
    RAFT_TERM = "quorate_raft_term" gauge in Count: raft_term(; term: u64);
    /// Leader changes seen by this manager.
    RAFT_LEADER_CHANGES = "quorate_raft_leader_changes_total" counter in Count: raft_leader_changes(; count: u64);
    /// Times this manager stepped down because it could not act as leader, by reason.
    RAFT_STEP_DOWNS = "quorate_raft_step_downs_total" counter in Count: raft_step_downs(reason,; count: u64);
    /// Commands proposed by this manager that were committed.
    RAFT_PROPOSALS_COMMITTED = "quorate_raft_proposals_committed_total" counter in Count:
        raft_proposals_committed(; count: u64);
    /// Log entries that this manager applied to its state.
    RAFT_PROPOSALS_APPLIED = "quorate_raft_proposals_applied_total" counter in Count:
        raft_proposals_applied(; count: u64);
    /// Commands proposed by this manager that failed, by reason.
    RAFT_PROPOSALS_FAILED = "quorate_raft_proposals_failed_total" counter in Count:
        raft_proposals_failed(reason,; count: u64);
    /// Commands waiting to be proposed or committed.
    RAFT_PROPOSALS_PENDING = "quorate_raft_proposals_pending" gauge in Count: raft_proposals_pending(; count: usize);
    /// The cost of the writes that wait in a lane: about one per task or KiB.
    WRITE_QUEUE_COST = "quorate_write_queue_cost" gauge in Count:
        write_queue_cost(lane,; cost: usize);
    /// The longest time that a command of a log entry waited in its lane.
    WRITE_QUEUE_WAIT = "quorate_write_queue_wait_seconds" histogram in Seconds:
        write_queue_wait(lane,; waited: Duration);
    /// The cost of the writes that a lane has proposed.
    WRITE_COST = "quorate_write_cost_total" counter in Count:
        write_cost(lane,; cost: u64);
    /// How long the oldest job has waited for the controller, or the oldest status report for the log.
    WRITE_BACKLOG = "quorate_write_backlog_seconds" gauge in Seconds:
        write_backlog(; age: Duration);
    /// Writes that were refused because of overload, by reason.
    WRITES_REFUSED = "quorate_writes_refused_total" counter in Count:
        writes_refused(reason,; count: u64);
    /// Time from proposing an entry to its result.
    RAFT_COMMIT_DURATION = "quorate_raft_commit_duration_seconds" histogram in Seconds:
        raft_commit_duration(; took: Duration);
    /// Time to confirm leadership for linearizable reads.
    RAFT_READ_INDEX_DURATION = "quorate_raft_read_index_duration_seconds" histogram in Seconds:
        raft_read_index_duration(; took: Duration);
    /// Time since the last contact with the leader or, on a leader that lost its quorum, with a quorum.
    RAFT_LAST_CONTACT = "quorate_raft_last_contact_seconds" gauge in Seconds: raft_last_contact(; ago: Duration);
    /// Log entries that a peer is behind. Leader only.
    RAFT_REPLICATION_LAG = "quorate_raft_replication_lag_entries" gauge in Count:
        raft_replication_lag(peer,; entries: u64);
    /// Round-trip time of the latest heartbeat to a peer. Leader only.
    RAFT_PEER_RTT = "quorate_raft_peer_rtt_seconds" gauge in Seconds: raft_peer_rtt(peer,; took: Duration);
    /// Offset of a peer's clock from this manager's. Positive means ahead.
    RAFT_CLOCK_OFFSET = "quorate_raft_clock_offset_seconds" gauge in Seconds:
        raft_clock_offset(peer,; ahead: f64);
    /// Slowest flushes and round trips as a fraction of a timer's budget (heartbeat, election_timeout). Above 1,
    /// expect needless elections.
    RAFT_TIMER_STRAIN = "quorate_raft_timer_strain_ratio" gauge in Count: raft_timer_strain(timer,; taken: f64);
    /// Failed calls to a peer.
    RAFT_PEER_FAILURES = "quorate_raft_peer_failures_total" total in Count: raft_peer_failures(peer,; count: u64);
    /// Duration of snapshot operations (build, install).
    RAFT_SNAPSHOT_DURATION = "quorate_raft_snapshot_duration_seconds" histogram in Seconds:
        raft_snapshot_duration(op,; took: Duration);
    /// Size of the latest snapshot, by operation.
    RAFT_SNAPSHOT_BYTES = "quorate_raft_snapshot_bytes" gauge in Bytes: raft_snapshot_bytes(op,; bytes: u64);
    /// Snapshot operations, by operation and result (ok, failed).
    RAFT_SNAPSHOTS = "quorate_raft_snapshots_total" counter in Count: raft_snapshots(op, result,; count: u64);
    /// Number of voting managers.
    RAFT_VOTERS = "quorate_raft_voters" gauge in Count: raft_voters(; count: usize);
    /// Additional voters that can fail without losing the quorum. Unreachable voters count as failed.
    RAFT_FAILURE_TOLERANCE = "quorate_raft_failure_tolerance" gauge in Count:
        raft_failure_tolerance(; count: usize);
    /// Managers whose state differed from this one's at the same revision. Alert on any value above 0.
    STATE_DIVERGENCES = "quorate_state_divergences" gauge in Count: state_divergences(; count: usize);
    /// Latest revision at which this manager's state matched a peer's.
    STATE_AGREED = "quorate_state_agreed_revision" gauge in Count: state_agreed_revision(; revision: u64);
    /// Bytes of log entries persisted by this manager.
    STORE_WRITE_BYTES = "quorate_store_write_bytes_total" total in Bytes: store_write_bytes(; bytes: u64);
    /// Duration of disk flushes, by store.
    STORE_FSYNC_DURATION = "quorate_store_fsync_duration_seconds" histogram in Seconds:
        store_fsync_duration(db,; took: Duration);
    /// Size on disk, by kind (log, snapshot).
    STORE_SIZE = "quorate_store_size_bytes" gauge in Bytes: store_size(kind,; bytes: u64);
    /// Age of this manager's newest scheduled backup, or its uptime if it has none.
    BACKUP_AGE = "quorate_backup_age_seconds" gauge in Seconds: backup_age(; age: Duration);
    /// Configured interval between scheduled backups.
    BACKUP_INTERVAL = "quorate_backup_interval_seconds" gauge in Seconds: backup_interval(; every: Duration);
    /// 1 if the latest scheduled backup failed, else 0.
    BACKUP_FAILING = "quorate_backup_failing" gauge in Count: backup_failing(; failing: bool);
    /// Age of a volume's newest backup, or of the volume if it has none. The cluster state counts as the volume `(cluster state)`.
    VOLUME_BACKUP_AGE = "quorate_volume_backup_age_seconds" gauge in Seconds:
        volume_backup_age(namespace, volume,; age: Duration);
    /// Time since a scheduled backup of a volume should have begun, while none has succeeded. Else 0.
    VOLUME_BACKUP_OVERDUE = "quorate_volume_backup_overdue_seconds" gauge in Seconds:
        volume_backup_overdue(namespace, volume,; late: Duration);
    /// 1 if a volume's latest backup or the removal of old ones failed, else 0.
    VOLUME_BACKUP_FAILING = "quorate_volume_backup_failing" gauge in Count:
        volume_backup_failing(namespace, volume,; failing: bool);
    /// Age of a volume's standby copy, or of the volume while it has no complete one.
    VOLUME_STANDBY_AGE = "quorate_volume_standby_age_seconds" gauge in Seconds:
        volume_standby_age(namespace, volume,; age: Duration);
    /// Configured interval between the updates of a volume's standby copy.
    VOLUME_STANDBY_INTERVAL = "quorate_volume_standby_interval_seconds" gauge in Seconds:
        volume_standby_interval(namespace, volume,; every: Duration);
    /// Reads served, by requested consistency and result.
    READS = "quorate_reads_total" counter in Count: reads(consistency, result,; count: u64);
    /// Duration of a scheduler pass.
    SCHEDULER_PASS_DURATION = "quorate_scheduler_pass_duration_seconds" histogram in Seconds:
        scheduler_pass_duration(; took: Duration);
    /// Unplaced tasks that were eligible for scheduling in the last pass.
    SCHEDULER_QUEUE_DEPTH = "quorate_scheduler_queue_depth" gauge in Count: scheduler_queue_depth(; tasks: usize);
    /// Time from a task becoming eligible to its placement. Leader only.
    SCHEDULER_PLACEMENT_DURATION = "quorate_scheduler_placement_duration_seconds" histogram in Seconds:
        scheduler_placement_duration(; took: Duration);
    /// Tasks waiting for a node, by the reason that excludes the most nodes.
    SCHEDULER_PENDING_TASKS = "quorate_scheduler_pending_tasks" gauge in Count:
        scheduler_pending_tasks(reason,; count: usize);
    /// Placement decisions, by result.
    SCHEDULER_DECISIONS = "quorate_scheduler_decisions_total" counter in Count:
        scheduler_decisions(result,; count: u64);
    /// Time from a task's creation until it is running. Leader only.
    SCHEDULER_SUBMIT_TO_RUNNING = "quorate_scheduler_submit_to_running_seconds" histogram in Seconds:
        scheduler_submit_to_running(; took: Duration);
    /// Jobs, by type and status.
    JOBS = "quorate_jobs" gauge in Count: jobs(r#type, status,; count: usize);
    /// Jobs, by the status of their latest deployment.
    DEPLOYMENTS = "quorate_deployments" gauge in Count: deployments(status,; count: usize);
    /// Tasks, by observed state.
    TASKS = "quorate_tasks" gauge in Count: tasks(state,; count: usize);
    /// Nodes, by status.
    NODES = "quorate_nodes" gauge in Count: nodes(status,; count: usize);
    /// Nodes whose lease has expired but that the leader does not mark down yet.
    NODES_SUSPECTED = "quorate_nodes_suspected" gauge in Count: nodes_suspected(; count: usize);
    /// Allocatable capacity of ready nodes, by resource (cpu_cores, memory_bytes).
    CLUSTER_CAPACITY = "quorate_cluster_capacity" gauge in Count: cluster_capacity(resource,; amount: f64);
    /// Capacity reserved by tasks, by resource (cpu_cores, memory_bytes).
    CLUSTER_ALLOCATED = "quorate_cluster_allocated" gauge in Count: cluster_allocated(resource,; amount: f64);
    /// Agents with a live session on this manager.
    AGENT_SESSIONS = "quorate_agent_sessions" gauge in Count: agent_sessions(; count: usize);
    /// Agents with a standby stream to this manager.
    AGENT_STANDBYS = "quorate_agent_standbys" gauge in Count: agent_standbys(; count: usize);
    /// Assignment messages sent to agents, by form (complete, incremental).
    AGENT_ASSIGNMENTS_SENT = "quorate_agent_assignments_sent_total" counter in Count:
        agent_assignments_sent(form,; count: u64);
    /// Assignment messages that agents have confirmed in heartbeats.
    AGENT_ASSIGNMENTS_ACKED = "quorate_agent_assignments_acked_total" counter in Count:
        agent_assignments_acked(; count: u64);
    /// Delay of agent heartbeats past their due time.
    AGENT_HEARTBEAT_LAG = "quorate_agent_heartbeat_lag_seconds" histogram in Seconds:
        agent_heartbeat_lag(; late: Duration);
    /// Batches of task statuses written to the log.
    AGENT_STATUS_BATCHES = "quorate_agent_status_batches_total" counter in Count:
        agent_status_batches(; count: u64);
    /// Open watch streams.
    API_WATCH_STREAMS = "quorate_api_watch_streams" gauge in Count: api_watch_streams(; count: usize);
    /// Revisions that the slowest open watch of this manager is behind the newest change; 0 without watches.
    API_WATCH_LAG = "quorate_api_watch_lag_revisions" gauge in Count: api_watch_lag_revisions(; revisions: u64);
    /// Watches closed by the manager, by reason (slow, compacted, stopping, lagging, leaderless).
    API_WATCHES_CUT = "quorate_api_watches_cut_total" counter in Count: api_watches_cut(reason,; count: u64);
    /// Complete assignment sets resent within a session, by reason (mismatch, periodic).
    AGENT_RESYNCS = "quorate_agent_resyncs_total" counter in Count: agent_resyncs(reason,; count: u64);
    /// Ignored task status reports, by reason (unreadable, unknown, foreign, ended, backwards, old, fence,
    /// superseded, too-many).
    AGENT_STATUSES_REFUSED = "quorate_agent_statuses_refused_total" counter in Count:
        agent_statuses_refused(reason,; count: u64);
    /// Duration of served calls, by method (service/method, known methods only) and gRPC code.
    RPC_SERVER_CALL_DURATION = "quorate_rpc_server_call_duration_seconds" histogram in Seconds:
        rpc_server_call_duration(rpc_method, rpc_response_status_code,; took: Duration);
    /// Writes forwarded to the leader, by result.
    API_FORWARDED = "quorate_api_forwarded_total" counter in Count: api_forwarded(result,; count: u64);
    /// Retried writes that returned the stored result for their request ID.
    API_IDEMPOTENT_REPLAYS = "quorate_api_idempotent_replays_total" counter in Count:
        api_idempotent_replays(; count: u64);
    /// Time from assignment to each phase of a task's start. Agent only.
    AGENT_TASK_START_DURATION = "quorate_agent_task_start_duration_seconds" histogram in Seconds:
        agent_task_start_duration(phase,; took: Duration);
    /// Failed runtime operations, by driver and operation. Agent only.
    AGENT_DRIVER_ERRORS = "quorate_agent_driver_errors_total" counter in Count:
        agent_driver_errors(driver, op,; count: u64);
    /// Session reconnects, by reason. Agent only.
    AGENT_RECONNECTS = "quorate_agent_reconnects_total" counter in Count: agent_reconnects(reason,; count: u64);
    /// Containers on this node that belong to no task. Agent only.
    AGENT_ORPHANS = "quorate_agent_orphans" gauge in Count: agent_orphans(; count: usize);
    /// CPU time used by tasks since the agent started, in whole seconds. Agent only.
    TASK_CPU = "quorate_task_cpu_seconds_total" counter in Seconds:
        task_cpu_series(namespace, job, job_name,; seconds: u64);
    /// Memory used by tasks, excluding reclaimable caches. Agent only.
    TASK_MEMORY = "quorate_task_memory_bytes" gauge in Bytes:
        task_memory_series(namespace, job, job_name,; bytes: u64);
    /// In-place task restarts since the agent started. Agent only.
    TASK_RESTARTS = "quorate_task_restarts_total" counter in Count:
        task_restarts_series(namespace, job, job_name,; count: u64);
    /// Expiry of a certificate in use (node, ca, api), in seconds since the Unix epoch.
    CERTIFICATE_EXPIRY = "quorate_certificate_expiry_timestamp_seconds" gauge in Seconds:
        certificate_expiry(certificate,; at: u64);
    /// Expiry of a routed host's certificate, by source (acme, secret), in seconds since the Unix epoch.
    GATEWAY_CERTIFICATE_EXPIRY = "quorate_gateway_certificate_expiry_timestamp_seconds" gauge in Seconds:
        gateway_certificate_expiry(namespace, host, source,; at: u64);
    /// Total validity of a routed host's certificate.
    GATEWAY_CERTIFICATE_LIFETIME = "quorate_gateway_certificate_lifetime_seconds" gauge in Seconds:
        gateway_certificate_lifetime(namespace, host, source,; span: Duration);
    /// Consecutive failed ACME orders for a routed host.
    GATEWAY_CERTIFICATE_FAILED_ORDERS = "quorate_gateway_certificate_failed_orders" gauge in Count:
        gateway_certificate_failed_orders(namespace, host,; count: u64);
    /// 1 for the current health of a stack: healthy, progressing, degraded, down, stopped or paused.
    STACK_HEALTH = "quorate_stack_health" gauge in Count:
        stack_health(namespace, stack, health,; count: u64);
    /// Conditions of a stack, by kind and severity. Absent while there is none.
    STACK_CONDITIONS = "quorate_stack_conditions" gauge in Count:
        stack_conditions(namespace, stack, kind, severity,; count: u64);
    /// Responses of this node's gateway, by route and class of status (1xx to 5xx). Agent only.
    GATEWAY_REQUESTS = "quorate_gateway_requests_total" total in Count:
        gateway_requests(namespace, job_name, host, path, code,; count: u64);
    /// Time from a request to the start of its response, by route. Agent only.
    GATEWAY_RESPONSE_TIME = "quorate_gateway_response_seconds" histogram in Seconds:
        gateway_response_time(namespace, job_name, host, path,; waited: Duration);
    /// CPU time used by this process.
    PROCESS_CPU = "quorate_process_cpu_seconds" gauge in Seconds: process_cpu(; used: Duration);
    /// Resident memory of this process.
    PROCESS_RESIDENT_MEMORY = "quorate_process_resident_memory_bytes" gauge in Bytes:
        process_resident_memory(; bytes: u64);
    /// Open file descriptors.
    PROCESS_OPEN_FDS = "quorate_process_open_fds" gauge in Count: process_open_fds(; open: usize);
    /// Limit on open file descriptors.
    PROCESS_MAX_FDS = "quorate_process_max_fds" gauge in Count: process_max_fds(; max: u64);
    /// Start time of this process, in seconds since the Unix epoch.
    PROCESS_START_TIME = "quorate_process_start_time_seconds" gauge in Seconds: process_start_time(; at: u64);
    /// Worker threads of a Tokio runtime (main, consensus, api).
    TOKIO_WORKERS = "quorate_tokio_workers" gauge in Count: tokio_workers(runtime,; count: usize);
    /// Live tasks in a Tokio runtime.
    TOKIO_ALIVE_TASKS = "quorate_tokio_alive_tasks" gauge in Count: tokio_alive_tasks(runtime,; count: usize);
    /// Tasks in the global queue of a Tokio runtime.
    TOKIO_GLOBAL_QUEUE_DEPTH = "quorate_tokio_global_queue_depth" gauge in Count:
        tokio_global_queue_depth(runtime,; count: usize);
    /// Total busy time of a Tokio runtime's workers. Its rate per worker is the utilisation.
    TOKIO_BUSY = "quorate_tokio_busy_seconds" gauge in Seconds: tokio_busy(runtime,; spent: Duration);
    /// Finished spans, by result (exported; dropped: queue full; failed: export error).
    TRACE_SPANS = "quorate_trace_spans_total" counter in Count: trace_spans(result,; count: u64);
    /// Always 1. The labels identify the build.
    BUILD_INFO = "quorate_build_info" gauge in Count: build_info(version, commit, rustc,; runs: bool);
}

/// Records the version, commit and compiler of this build.
pub fn record_build_info(version: &str, commit: Option<&str>) {
    build_info(version, commit.unwrap_or("unknown"), env!("QUORATE_RUSTC"), true);
}

/// The gauges of Raft and of the replicated state. An agent hides them: if its process also runs or ran a manager,
/// their values date from that manager's last scrape.
pub fn manager_gauges() -> &'static [Metric] {
    static GAUGES: OnceLock<Vec<Metric>> = OnceLock::new();
    let of_manager = |metric: &Metric| {
        ["quorate_raft_", "quorate_state_", "quorate_store_", "quorate_backup_"]
            .iter()
            .any(|area| metric.name.starts_with(area))
            || LEADER_ONLY.iter().any(|other| other.name == metric.name)
    };
    GAUGES.get_or_init(|| {
        ALL.iter().copied().filter(|one| one.kind == Kind::Gauge && of_manager(one)).collect()
    })
}

/// Cluster-wide gauges, which only the leader exports.
pub const LEADER_ONLY: &[Metric] = &[
    SCHEDULER_PENDING_TASKS,
    SCHEDULER_QUEUE_DEPTH,
    JOBS,
    DEPLOYMENTS,
    TASKS,
    NODES,
    NODES_SUSPECTED,
    CLUSTER_CAPACITY,
    CLUSTER_ALLOCATED,
    RAFT_REPLICATION_LAG,
    RAFT_PEER_RTT,
    RAFT_FAILURE_TOLERANCE,
    GATEWAY_CERTIFICATE_EXPIRY,
    GATEWAY_CERTIFICATE_LIFETIME,
    GATEWAY_CERTIFICATE_FAILED_ORDERS,
    STACK_HEALTH,
    STACK_CONDITIONS,
    VOLUME_BACKUP_AGE,
    VOLUME_BACKUP_OVERDUE,
    VOLUME_BACKUP_FAILING,
    VOLUME_STANDBY_AGE,
    VOLUME_STANDBY_INTERVAL,
];

/// Converts a value for the recorder: a count, seconds, or 1 for true.
trait Number {
    fn number(self) -> f64;
}

impl Number for u64 {
    /// Exact up to 2^53, the limit of Prometheus samples.
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for usize {
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for f64 {
    fn number(self) -> f64 {
        self
    }
}

impl Number for bool {
    fn number(self) -> f64 {
        f64::from(u8::from(self))
    }
}

impl Number for Duration {
    fn number(self) -> f64 {
        self.as_secs_f64()
    }
}
