//! Benchmarks on a real cluster, compared with etcd where possible. Results are printed, never asserted.

pub mod agent;
pub mod catch_up;
pub mod comparison;
pub mod compose;
pub mod elections;
pub mod failover;
pub mod fleet;
pub mod https_load;
pub mod idle;
pub mod load;
pub mod placement;
pub mod reads;
pub mod recovery;
pub mod repair;
pub mod restart;
pub mod rollout;
pub mod scale;
pub mod slow_disk;
pub mod syncs;
pub mod tls;
pub mod watches;
pub mod writes;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;

use crate::check::durations::{Spans, millis};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::cluster::{Cluster, Plan as ClusterPlan};
use crate::harness::system::machine::{cores, cores_and_load, flushes};
use crate::harness::target::Target as _;
use crate::harness::target::pair::Pair;
use crate::harness::term::Term;
use crate::harness::workload::run::Run;

/// Start-up timeout.
const LIMIT: Duration = Duration::from_secs(120);
/// Warm-up time for connections, caches and memory.
const WARM_UP: Duration = Duration::from_secs(1);

/// What to measure.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The executable under test.
    pub quorate: PathBuf,
    /// Rounds of each measurement.
    pub rounds: u32,
    /// Replicas of the job that is placed.
    pub replicas: u32,
    /// Number of agents, which use the fake runtime.
    pub agents: u32,
    /// Numbers of clients that write or read at once.
    pub clients: Vec<usize>,
    /// Duration of each round of writes, reads or watches.
    pub span: Duration,
    /// Watchers of one writer.
    pub watchers: usize,
    /// Number of leader failures of each kind.
    pub kills: u32,
    /// Number of tasks or keys in the restart benchmark, and of replicas in the repair benchmark.
    pub objects: u32,
    /// Fake agents of the fleet.
    pub fleet: u32,
    /// The part of the network map that they receive.
    pub fleet_map: fleet::FleetMap,
    /// Tasks that run on it.
    pub tasks: u32,
    /// The last release, for the benchmarks that compare with it.
    pub baseline: Option<PathBuf>,
    /// The size of the large scale round, as a multiple of `tasks`.
    pub growth: u32,
    /// How long an idle fleet or idle managers are measured.
    pub window: Duration,
    /// Duration of full CPU load in the elections benchmark.
    pub busy: Duration,
    /// What to measure.
    pub parts: Vec<Part>,
}

impl Plan {
    fn cluster(&self, managers: usize, agents: usize, runtimes: &[&'static str]) -> ClusterPlan {
        ClusterPlan::new(&self.quorate, managers, agents, runtimes)
    }
}

/// A benchmark that can be selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// One job of many replicas.
    Placement,
    /// Durable writes, compared with etcd.
    Writes,
    /// Disk flushes before each acknowledgement, compared with etcd.
    Syncs,
    /// Reads through all members, compared with etcd.
    Reads,
    /// Many watchers of one writer, compared with etcd.
    Watches,
    /// Leader failover, compared with etcd.
    Failover,
    /// Spurious elections under full CPU load, compared with etcd.
    Elections,
    /// Restart of a member with a million objects, compared with etcd.
    Restart,
    /// Thousands of agents: heartbeats, listings and reconnection to a new leader.
    Fleet,
    /// Time, CPU and memory to run tasks on thousands of agents, at two sizes and beside the last release.
    Scale,
    /// Failover and the replacement of a dead node's task, beside the last release.
    Recovery,
    /// CPU, traffic and failover of three idle managers, beside the last release.
    Idle,
    /// The repair of a service of high priority beside a huge job, against the idle cluster.
    Repair,
    /// Failover with slow flushes, against its bound.
    SlowDisk,
    /// The latency and cost of a rollout step, and the log entries of passing probes.
    Rollout,
    /// Writes and failover with TLS and authorization, compared with plaintext.
    Tls,
    /// Authorized writes, compared with the baseline.
    Authorized,
    /// The memory of an idle agent.
    Agent,
    /// A first and an unchanged `compose up`, compared with Docker Compose.
    Compose,
}

/// Runs the selected benchmarks and prints the results.
///
/// # Errors
/// A cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    if cfg!(debug_assertions) {
        term.cross("this is an unoptimised build, so the figures are meaningless; use `make bench`");
    }
    let asked = |part| plan.parts.contains(&part);
    if asked(Part::Placement) {
        Box::pin(few_agents(plan, term)).await?;
    }
    let beside = [
        Part::Writes,
        Part::Syncs,
        Part::Reads,
        Part::Watches,
        Part::Failover,
        Part::Elections,
        Part::Restart,
    ];
    if beside.into_iter().any(asked) {
        Box::pin(beside_etcd(plan, term)).await?;
    }
    if asked(Part::Fleet) {
        Box::pin(fleet::print(plan, term)).await?;
    }
    if asked(Part::Scale) {
        Box::pin(scale::print(plan, term)).await?;
    }
    if asked(Part::Recovery) {
        Box::pin(recovery::print(plan, term)).await?;
    }
    if asked(Part::Idle) {
        Box::pin(idle::print(plan, term)).await?;
    }
    if asked(Part::Repair) {
        Box::pin(repair::print(plan, term)).await?;
    }
    if asked(Part::SlowDisk) {
        Box::pin(slow_disk::print(plan, term)).await?;
    }
    if asked(Part::Rollout) {
        Box::pin(rollout::print(plan, term)).await?;
    }
    if asked(Part::Authorized) {
        Box::pin(tls::print_authorized(plan, term)).await?;
    }
    if asked(Part::Tls) {
        Box::pin(tls::print(plan, term)).await?;
    }
    if asked(Part::Compose) {
        Box::pin(compose::print(plan, term)).await?;
    }
    if asked(Part::Agent) {
        Box::pin(agent::print(plan, term)).await?;
    }
    Ok(())
}

/// The benchmarks that compare with etcd.
async fn beside_etcd(plan: &Plan, term: &Term) -> Result<()> {
    let mut pair = Pair::configure(&plan.quorate, &Hosts::default())?;
    pair.start(term).await?;
    introduce(&pair, term)?;
    let asked = |part| plan.parts.contains(&part);
    if asked(Part::Failover) {
        Box::pin(failover::print(plan, &mut pair, term)).await?;
    }
    if asked(Part::Writes) {
        Box::pin(writes::print(plan, &mut pair, term)).await?;
    }
    if asked(Part::Syncs) {
        Box::pin(syncs::print(&mut pair, term)).await?;
    }
    if asked(Part::Reads) {
        Box::pin(reads::print(plan, &mut pair, term)).await?;
    }
    if asked(Part::Watches) {
        Box::pin(watches::print(plan, &mut pair, term)).await?;
    }
    if asked(Part::Elections) {
        Box::pin(elections::print(plan, &mut pair, term)).await?;
    }
    // Last, because its large state would distort the other results.
    if asked(Part::Restart) {
        Box::pin(restart::print(plan, &mut pair, term)).await?;
    }
    pair.stop().await
}

/// Prints the versions and the machine's properties.
fn introduce(pair: &Pair, term: &Term) -> Result<()> {
    let directory = pair.ours.cluster.directory();
    let lines = [
        format!("A  {}", pair.etcd.title()),
        format!("B  {}", pair.ours.title()),
        "3 members each, plaintext on loopback, local clients with the same gRPC library".to_owned(),
        format!("{}; 4 KiB write + fdatasync:", cores_and_load()),
        format!("  1 writer   {}", flushes(directory, 1)?.summary_of("flushes")),
        format!("  3 writers  {}", flushes(directory, 3)?.summary_of("flushes")),
    ];
    term.quote(&lines.join("\n"));
    Ok(())
}

/// The benchmarks on a small cluster.
async fn few_agents(plan: &Plan, term: &Term) -> Result<()> {
    let mut cluster = Cluster::configure(plan.cluster(3, usize::try_from(plan.agents)?, &["fake"]))?;
    let run = Run::begin(&cluster)?;
    let disk = flushes(cluster.directory(), 1)?;
    term.say(&format!(
        "This machine: {} cores · 4 KiB write + fdatasync {}",
        cores(),
        disk.summary_of("flushes")
    ));
    let title = format!("Starting 3 managers and {} agents with the fake runtime", plan.agents);
    let leader = term
        .step(&title, async |note| {
            cluster.start()?;
            Ok((cluster.ready(LIMIT, &note).await?, String::new()))
        })
        .await?;
    let leader = cluster.api(leader.index)?;
    placement::print(plan, &leader, &run, term).await?;
    cluster.stop().await
}

/// Writes per second, rounded.
fn rate(count: usize, span: Duration) -> String {
    format!("{:.0}/s", f64::from(u32::try_from(count).unwrap_or(u32::MAX)) / span.as_secs_f64())
}

/// Median and tail in two cells.
fn middle_and_tail(spans: &Spans) -> [String; 2] {
    [millis(spans.percentile(50)), millis(spans.percentile(99))]
}
