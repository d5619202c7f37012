//! Thousands of fake agents: heartbeat cost, task listings, manager catch-up and reconnection to a new leader.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use quorate_base::Clock;

use crate::bench::{Plan, catch_up, rate};
use crate::check::durations::{Spans, millis};
use crate::check::tasks::{TaskFact, untouched};
use crate::harness::clients::api::Api;
use crate::harness::clients::metrics;
use crate::harness::cluster::{Cluster, Plan as ClusterPlan, fleet};
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::system::process::Process;
use crate::harness::system::usage::Usage;
use crate::harness::term::{Note, Term};
use crate::harness::truth;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::run::Run;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(300);
/// The job's namespace.
const NAMESPACE: &str = "fleet";
/// Five heartbeats per lease: one a second.
const LEASE: Duration = Duration::from_secs(5);
/// Metric: agent sessions on a manager.
const SESSIONS: &str = "quorate_agent_sessions";
/// Metric: standby streams on a follower.
const STANDBYS: &str = "quorate_agent_standbys";
/// Scrape interval. Each scrape costs the manager a few milliseconds.
const SCRAPES: Duration = Duration::from_millis(100);
/// How long sessions may settle before what they cost is measured.
pub(super) const SETTLE: Duration = Duration::from_secs(3);

/// Gives 65,536 nodes 253 task addresses each.
const OVERLAY: [&str; 9] = [
    "network",
    "configure",
    "--yes",
    "--mode",
    "overlay",
    "--task-range",
    "10.0.0.0/8",
    "--service-range",
    "100.64.0.0/16",
];

/// The part of the network map that each fake agent receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FleetMap {
    /// Networking is off.
    None,
    /// Its own tasks.
    Own,
    /// All nodes and tasks, like a real node in their network.
    Used,
}

impl FleetMap {
    /// Its name on the command line.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Own => "own",
            Self::Used => "used",
        }
    }
}

/// A cluster of managers, and one process that simulates all agents.
pub(super) struct Bench {
    pub(super) cluster: Cluster,
    pub(super) leader: usize,
    pub(super) fleet: Process,
    agents: u32,
    rows: Vec<Vec<String>>,
}

/// Measures and prints.
///
/// # Errors
/// The cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let mut bench = Bench::start(plan, term).await?;
    let run = Run::begin(&bench.cluster)?;
    let without = bench.heartbeats(plan, "no agents", term).await?;
    bench.connect(term).await?;
    let with = bench.heartbeats(plan, &format!("{} agents", plan.fleet), term).await?;
    let each = with.memory.saturating_sub(without.memory) / u64::from(plan.fleet.max(1));
    bench.row("memory of the leader per connected agent", format!("{:.1} KiB", kib(each)));
    bench.place(plan, &run, term).await?;
    bench.list(plan, term).await?;
    let rows = catch_up::measure(&mut bench.cluster, bench.leader, &run.ids, term).await?;
    bench.rows.extend(rows.into_iter().map(Vec::from));
    bench.fail_over(term).await?;
    term.heading(&format!(
        "{} fake agents in one process with network map `{}` and heartbeats each {}, 3 managers, all on this machine",
        plan.fleet,
        plan.fleet_map.name(),
        millis(LEASE / 5)
    ));
    term.table(&bench.rows);
    bench.fleet.stop(LIMIT).await?;
    bench.cluster.stop().await
}

impl Bench {
    /// Starts the managers.
    pub(super) async fn start(plan: &Plan, term: &Term) -> Result<Self> {
        let mut cluster = Cluster::configure(ClusterPlan { lease: LEASE, ..plan.cluster(3, 0, &[]) })?;
        let leader = term
            .step("Starting 3 managers without agents", async |note| {
                cluster.start()?;
                Ok((cluster.ready(LIMIT, &note).await?, String::new()))
            })
            .await?;
        let mut program = fleet::program(plan.fleet, &cluster);
        if plan.fleet_map != FleetMap::None {
            cluster.cli().run(&OVERLAY).await?;
            program.args.extend(["--network-map", plan.fleet_map.name()].map(Into::into));
        }
        let fleet = Process::new(program);
        Ok(Self { cluster, leader: leader.index, fleet, agents: plan.fleet, rows: Vec::new() })
    }

    pub(super) fn api(&self) -> Result<Api> {
        self.cluster.api(self.leader)
    }

    fn usage(&self) -> Result<Usage> {
        let leader = self.cluster.managers.get(self.leader).context("the leader is not a known manager")?;
        Usage::of(leader.process.pid().context("the leader does not run")?)
    }

    fn row(&mut self, what: &str, summary: String) {
        self.rows.push(vec![what.to_owned(), summary]);
    }

    /// Measures the idle leader and returns its final resource usage.
    async fn heartbeats(&mut self, plan: &Plan, with: &str, term: &Term) -> Result<Usage> {
        let clock = Clock::system();
        let api = self.api()?;
        let title = format!("{with}: idle heartbeats for {} s", plan.window.as_secs());
        let (summary, last) = term
            .step(&title, async |note| {
                note.set("settling");
                clock.sleep(SETTLE).await;
                let log = api.status().await?.last_log;
                let before = self.usage()?;
                let start = clock.monotonic();
                let fleet = self.fleet.pid().map(Usage::of).transpose()?;
                clock.sleep(plan.window).await;
                let after = self.usage()?;
                let span = clock.monotonic().since(start);
                let entries = api.status().await?.last_log - log;
                let mut summary = format!(
                    "leader {:.1} % of a core, {} log entries, {} bytes written to its disk, {:.1} MiB of memory",
                    after.percent_since(&before, span),
                    entries,
                    after.written - before.written,
                    kib(after.memory) / 1_024.0
                );
                if let (Some(before), Some(pid)) = (fleet, self.fleet.pid()) {
                    let share = Usage::of(pid)?.percent_since(&before, span);
                    summary += &format!(" (the fleet itself: {share:.1} %)");
                }
                Ok(((summary.clone(), after), summary))
            })
            .await?;
        self.row(&format!("heartbeats of {with}"), summary);
        Ok(last)
    }

    /// Starts the fleet.
    pub(super) async fn connect(&mut self, term: &Term) -> Result<()> {
        let title = format!("Starting {} fake agents", self.agents);
        let clock = Clock::system();
        let api = self.api()?;
        let took = term
            .step(&title, async |note| {
                let start = clock.monotonic();
                self.fleet.start()?;
                self.connected(&note).await?;
                until("all nodes to be ready", LIMIT, async || {
                    let ready = api.status().await?.nodes_ready;
                    let all = ready >= self.agents;
                    Ok(if all { Poll::Done(()) } else { Poll::NotYet(format!("{ready} are ready")) }
                        .noted(&note))
                })
                .await?;
                let took = clock.monotonic().since(start);
                Ok((took, millis(took)))
            })
            .await?;
        self.row("start of the fleet → all have a session", millis(took));
        self.reserve(term).await
    }

    /// Waits for the steady state, in which every follower has a standby stream from each agent.
    async fn reserve(&self, term: &Term) -> Result<()> {
        let followers = self.cluster.managers.iter().enumerate().filter(|(index, _)| *index != self.leader);
        let admins: Vec<&str> = followers.map(|(_, manager)| manager.files.admin.as_str()).collect();
        let title = "Waiting for standby streams on the followers";
        term.step(title, async |note| {
            until("a stream of each agent with each follower", LIMIT, async || {
                Clock::system().sleep(SCRAPES).await;
                let mut held = Vec::new();
                for admin in &admins {
                    held.push(metrics::value(admin, STANDBYS).await?.unwrap_or_default());
                }
                let all = held.iter().all(|held| *held >= f64::from(self.agents));
                let look = if all { Poll::Done(()) } else { Poll::NotYet(format!("{held:?}")) };
                Ok(look.noted(&note))
            })
            .await?;
            Ok(((), String::new()))
        })
        .await
    }

    /// Waits until all agents have a session on the leader.
    async fn connected(&mut self, note: &Note) -> Result<()> {
        let leader = self.cluster.managers.get(self.leader).context("the leader is not a known manager")?;
        let admin = leader.files.admin.clone();
        until("a session of each agent", LIMIT, async || {
            self.cluster.must_run()?;
            self.fleet.must_run()?;
            let sessions = metrics::value(&admin, SESSIONS).await?.unwrap_or_default();
            let all = sessions >= f64::from(self.agents);
            if !all {
                Clock::system().sleep(SCRAPES).await;
            }
            let look =
                if all { Poll::Done(()) } else { Poll::NotYet(format!("{sessions} of {}", self.agents)) };
            Ok(look.noted(note))
        })
        .await
    }

    /// Submits one service, and returns the time until all its tasks run.
    pub(super) async fn place(&mut self, plan: &Plan, run: &Run, term: &Term) -> Result<Duration> {
        let clock = Clock::system();
        let api = self.api()?;
        let title = format!("Running {} fake tasks on the fleet", plan.tasks);
        let took = term
            .step(&title, async |note| {
                let start = clock.monotonic();
                let spec = idle_service(NAMESPACE, "fleet", TaskRuntime::Fake, plan.tasks);
                api.create(spec, &run.ids.generate(), Duration::from_secs(30)).await?;
                until("all tasks to run", LIMIT + Duration::from_millis(1) * plan.tasks, async || {
                    // A machine without a core to spare may have no quorum for a moment.
                    let job = match api.job(NAMESPACE, "fleet").await {
                        Ok(job) => job,
                        Err(error) => return Ok(Poll::NotYet(format!("{error:#}")).noted(&note)),
                    };
                    let counts = job.counts.unwrap_or_default();
                    let look = format!("{} of {} run", counts.running, plan.tasks);
                    if counts.running < plan.tasks {
                        // Counting costs the manager time for each task.
                        clock.sleep(SCRAPES.max(Duration::from_micros(2) * plan.tasks)).await;
                    }
                    Ok(if counts.running >= plan.tasks { Poll::Done(()) } else { Poll::NotYet(look) }
                        .noted(&note))
                })
                .await?;
                let took = clock.monotonic().since(start);
                Ok((
                    took,
                    format!("{} each with its statuses through the log", rate(plan.tasks as usize, took)),
                ))
            })
            .await?;
        let summary = format!("{} ({})", millis(took), rate(plan.tasks as usize, took));
        self.row(&format!("create → {} tasks running", plan.tasks), summary);
        Ok(took)
    }

    /// All tasks by pages, at the leader and elsewhere.
    async fn list(&mut self, plan: &Plan, term: &Term) -> Result<()> {
        for (index, api) in self.cluster.apis().into_iter().enumerate() {
            let place = if index == self.leader { "the leader" } else { "a follower" };
            let title = format!("Listing {} tasks at {place}", plan.tasks);
            let summary = term
                .step(&title, async |_| {
                    let summary = list(&api, plan.tasks).await?;
                    Ok((summary.clone(), summary))
                })
                .await?;
            self.row(&format!("list of {} tasks at {place} ({})", plan.tasks, api.name), summary);
        }
        Ok(())
    }

    /// Kills the leader and checks that all agents reconnect with their tasks unchanged.
    async fn fail_over(&mut self, term: &Term) -> Result<()> {
        let clock = Clock::system();
        self.reserve(term).await?;
        let before = facts(&self.api()?).await?;
        let summary = term
            .step("Killing the leader", async |note| {
                let at = self.cluster.kill_manager(self.leader).await?;
                let next = self.cluster.elected("a leader that the survivors agree on", LIMIT).await?;
                let elected = clock.monotonic().since(at);
                self.leader = next.index;
                self.connected(&note).await?;
                let back = clock.monotonic().since(at);
                note.set("comparing the tasks");
                let touched = untouched(&before, &facts(&self.api()?).await?);
                let first = touched.first().map(|first| format!(" ({first})")).unwrap_or_default();
                let summary = format!(
                    "{} (a new leader known after {}), {} of {} tasks touched{first}",
                    millis(back),
                    millis(elected),
                    touched.len(),
                    before.len()
                );
                Ok((summary.clone(), summary))
            })
            .await?;
        self.row("SIGKILL of the leader → every agent has a session again", summary);
        Ok(())
    }
}

async fn facts(api: &Api) -> Result<Vec<TaskFact>> {
    Ok(api.tasks(NAMESPACE).await?.iter().map(truth::fact).collect())
}

async fn list(api: &Api, tasks: u32) -> Result<String> {
    let clock = Clock::system();
    let start = clock.monotonic();
    let mut spans = Vec::new();
    let mut listed = 0;
    let mut token = String::new();
    loop {
        let asked = clock.monotonic();
        let (page, next) = api.page_of_tasks(NAMESPACE, false, token).await?;
        spans.push(clock.monotonic().since(asked));
        listed += page.len();
        token = next;
        if token.is_empty() {
            break;
        }
    }
    let took = clock.monotonic().since(start);
    if listed != tasks as usize {
        bail!("{listed} tasks were listed, and there are {tasks}");
    }
    let pages: Spans = spans.into_iter().collect();
    let [p50, p99] = crate::bench::middle_and_tail(&pages);
    Ok(format!("{} ({}), {} pages: p50 {p50} · p99 {p99}", millis(took), rate(listed, took), pages.len()))
}

#[allow(clippy::cast_precision_loss, reason = "only displayed")]
fn kib(bytes: u64) -> f64 {
    bytes as f64 / 1_024.0
}
