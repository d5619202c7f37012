//! Gauges derived from Raft and the state at scrape time.

use std::collections::BTreeMap;

use quorate_base::time::Timestamp;
use quorate_model::{Filter, Job, JobKind, NodeStatus, Resources, Task, TaskState};
use quorate_orchestrator::conditions::Report;
use quorate_raft::MemberStatus;
use quorate_state::{State, pb::DeploymentStatus};
use quorate_storage::SnapshotStore;
use quorate_telemetry::{
    certificate_metrics, metrics,
    stack_metrics::{self, StackGauges},
    volume_metrics,
};
use quorate_wire::api::{JobSummary, verdict::words::word};

use crate::{
    core::Core,
    keys::{self, host_certificates::host_certificates},
    stack_reports,
    transport::admin::volumes::volume_gauges,
};

/// Why a task may wait for a node.
const PENDING_REASONS: [&str; 14] = [
    "unseen",
    "back_off",
    "no_node",
    "not_ready",
    "runtime",
    "constraint",
    "cpu",
    "memory",
    "port",
    "max_per_node",
    "device",
    "pressure",
    "tasks",
    "capability",
];

/// Updates the gauges and returns whether this manager is the leader. Only the leader exports those of the
/// replicated state.
pub(super) fn set(core: &Core, snapshots: &SnapshotStore) -> bool {
    let now = core.node.leadership().borrow().clone();
    metrics::raft_has_leader(now.me || now.leader.is_some());
    metrics::raft_is_leader(now.me);
    metrics::raft_term(now.term.0);
    if let Some(ago) = core.last_contact() {
        metrics::raft_last_contact(ago);
    }
    core.proposer.export();
    core.backups.export(core.clock.now());
    let log = core.node.log_stats();
    metrics::store_size("log", log.disk_bytes);
    metrics::store_write_bytes(log.bytes);
    metrics::store_size("snapshot", snapshots.newest().map_or(0, |snapshot| snapshot.file_len()));
    let status = core.node.status();
    let calls = core.node.peer_calls();
    let known = |member: &MemberStatus| calls.get(&member.id).copied();
    for (member, calls) in status.members.iter().filter_map(|member| Some((member, known(member)?))) {
        metrics::raft_peer_failures(&member.name, calls.failures);
        if let Some(took) = calls.round_trip.filter(|_| now.me) {
            metrics::raft_peer_rtt(&member.name, took);
        }
    }
    for (name, offset) in core.node.clock_offsets() {
        metrics::raft_clock_offset(&name, offset.seconds());
    }
    if let Some(strain) = core.node.timer_usage() {
        metrics::raft_timer_strain("heartbeat", strain.heartbeat);
        metrics::raft_timer_strain("election_timeout", strain.election);
    }
    let check = core.node.state_check();
    metrics::state_divergences(check.diverged.len());
    if let Some(agreed) = check.agreed {
        metrics::state_agreed_revision(agreed.0);
    }
    metrics::raft_voters(status.members.iter().filter(|member| member.voter).count());
    if now.me {
        let last = status.last_log.map_or(0, |r| r.0);
        for member in &status.members {
            let matched = member.matched.map_or(0, |r| r.0);
            metrics::raft_replication_lag(&member.name, last.saturating_sub(matched));
        }
        metrics::raft_failure_tolerance(core.node.failure_tolerance().unwrap_or(0));
        count(&core.node.view());
        count_deployments(&core.node.view());
        let key = keys::data_key(core).ok();
        certificate_metrics::set(host_certificates(&core.node.view(), key.as_ref()));
        stack_metrics::set(stack_reports::all(core, &core.node.view()).map(stack_gauges).collect());
        volume_metrics::set(volume_gauges(&core.node.view(), core.clock.now()));
    }
    now.me
}

fn stack_gauges(Report { status, conditions }: Report) -> StackGauges {
    let mut counts = BTreeMap::new();
    for condition in conditions {
        *counts.entry((condition.kind, word(condition.severity.as_str_name()))).or_default() += 1;
    }
    let health = word(status.health().as_str_name());
    StackGauges { namespace: status.namespace, name: status.name, health, conditions: counts }
}

fn count(view: &State) {
    let mut tasks = BTreeMap::from(TaskState::ALL.map(|state| (state, 0)));
    for task in view.tasks() {
        *tasks.entry(task.status.counted_state()).or_default() += 1;
    }
    tasks.into_iter().for_each(|(state, count)| metrics::tasks(state.as_str(), count));
    for status in [NodeStatus::Ready, NodeStatus::Down] {
        metrics::nodes(status.as_str(), view.nodes().filter(|n| n.status == status).count());
    }
    let mut capacity = Resources::default();
    let mut allocated = Resources::default();
    for node in view.nodes().filter(|node| node.status == NodeStatus::Ready) {
        capacity = capacity.plus(node.facts.allocatable());
        allocated = allocated.plus(view.usage(node.id));
    }
    let cores = |amount: Resources| amount.cpu_millis as f64 / 1_000.0;
    metrics::cluster_capacity("cpu_cores", cores(capacity));
    metrics::cluster_allocated("cpu_cores", cores(allocated));
    metrics::cluster_capacity("memory_bytes", capacity.memory_bytes as f64);
    metrics::cluster_allocated("memory_bytes", allocated.memory_bytes as f64);
    for kind in ["service", "batch", "global", "global-batch"] {
        for status in ["active", "complete", "failed", "stopped", "purging"] {
            let count = view
                .jobs()
                .filter(|j| {
                    j.status.as_str() == status && j.spec().map(|s| JobKind::as_str(s.kind)) == Some(kind)
                })
                .count();
            metrics::jobs(kind, status, count);
        }
    }
    let mut waiting: BTreeMap<&str, usize> = PENDING_REASONS.into_iter().map(|reason| (reason, 0)).collect();
    for task in view.unplaced() {
        *waiting.entry(pending_reason(task, view.now())).or_default() += 1;
    }
    for (reason, count) in view.jobs().filter_map(|job| deferred_replicas(view, job)) {
        *waiting.entry(reason).or_default() += count;
    }
    for (reason, count) in waiting {
        metrics::scheduler_pending_tasks(reason, count);
    }
}

/// A rollback is a deployment too. Its job counts as rolled back until the next update.
fn count_deployments(view: &State) {
    let statuses = (1..).map_while(|number| DeploymentStatus::try_from(number).ok());
    let mut counts: BTreeMap<DeploymentStatus, usize> = statuses.map(|status| (status, 0)).collect();
    for latest in view.jobs().filter_map(|job| view.deployment(job)) {
        let status = match latest.status() {
            DeploymentStatus::Successful if latest.rollback_of != 0 => DeploymentStatus::RolledBack,
            status => status,
        };
        *counts.entry(status).or_default() += 1;
    }
    for (status, count) in counts {
        metrics::deployments(
            &status.as_str_name().trim_start_matches("DEPLOYMENT_STATUS_").to_lowercase(),
            count,
        );
    }
}

/// Why a large job's replicas without a task wait, and how many they are.
fn deferred_replicas(view: &State, job: &Job) -> Option<(&'static str, usize)> {
    job.spec().filter(|spec| spec.kind.defers_replicas())?;
    let stand_in = view.tasks_of(job.id).filter(|task| task.is_unplaced()).max_by_key(|task| task.slot);
    let reason = stand_in.map_or("unseen", |task| pending_reason(task, view.now()));
    Some((reason, JobSummary::of(view, job).deferred() as usize))
}

/// The filter that rejects the most nodes for this task.
fn pending_reason(task: &Task, now: Timestamp) -> &'static str {
    if task.not_before > now {
        return "back_off";
    }
    let Some(why) = &task.explanation else { return "unseen" };
    // Ties go to the earliest filter, because a node is counted under the first one that it fails.
    let most = why.reasons.iter().rev().max_by_key(|reason| reason.nodes);
    match most.map(|reason| reason.filter) {
        None => "no_node",
        Some(Filter::Ready) => "not_ready",
        Some(Filter::Runtime) => "runtime",
        Some(Filter::Constraint) => "constraint",
        Some(Filter::Cpu) => "cpu",
        Some(Filter::Memory) => "memory",
        Some(Filter::Port) => "port",
        Some(Filter::MaxPerNode) => "max_per_node",
        Some(Filter::Pressure) => "pressure",
        Some(Filter::Tasks) => "tasks",
        Some(Filter::Network) => "network",
        Some(Filter::Device) => "device",
        Some(Filter::Capability) => "capability",
        Some(Filter::Volume) => "volume",
    }
}
