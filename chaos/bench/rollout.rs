//! Rollouts: the delay between steps, the cost of a step beside unrelated tasks, and the log entries of passing probes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_base::time::Mono;
use quorate_base::{Clock, format_duration};
use quorate_wire::api::{ObjectKind, TaskState, WatchRequest, WatchResponse, change::Object};
use tokio::net::TcpListener;
use tonic::Streaming;

use crate::bench::{LIMIT, Plan};
use crate::check::durations::{Spans, millis};
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::{Cluster, Plan as ClusterPlan, fleet};
use crate::harness::system::machine::processor;
use crate::harness::system::process::Process;
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, until};

const JOB: &str = "rolling";
/// Replicas of the job, and so steps of each rollout.
const STEPS: u32 = 50;
/// The configured wait in the latency measurement.
const MIN_HEALTHY: Duration = Duration::from_millis(100);
/// Fake agents that run the unrelated tasks.
const FLEET: u32 = 200;
/// Time for the managers to finish earlier work before a measurement.
const SETTLE: Duration = Duration::from_secs(3);

struct Bench {
    cluster: Cluster,
    cli: Cli,
    /// The job's current version.
    version: u32,
}

/// When a watcher saw a slot's update begin, and its new task turn ready.
struct Slot {
    begun: Mono,
    ready: Mono,
}

/// Measures and prints.
///
/// # Errors
/// The cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    // Rare heartbeats, so that they do not mask the cost of a step.
    let lease = Duration::from_secs(60);
    let mut cluster = Cluster::configure(ClusterPlan { lease, ..plan.cluster(3, 1, &["process", "fake"]) })?;
    cluster.start()?;
    cluster.ready(LIMIT, &Note::default()).await?;
    let mut bench = Bench { cli: cluster.cli(), cluster, version: 0 };
    term.heading(&format!("Rollouts of {STEPS} fake tasks on one agent, one at a time, with 3 managers"));
    term.step("Passing probes", async |note| Ok(((), Box::pin(bench.probes(plan.window, &note)).await?)))
        .await?;
    term.step("Task ready → next step, beyond minHealthy", async |note| {
        bench.cli.run(&["run", &bench.job_file(Duration::ZERO)?]).await?;
        bench.version = 1;
        let (slots, _) = Box::pin(bench.roll(MIN_HEALTHY, &note)).await?;
        let beyond = |until: fn(&Slot) -> Mono| -> Spans {
            let pairs = slots.iter().zip(slots.iter().skip(1));
            pairs.map(|(slot, next)| until(next).since(slot.ready).saturating_sub(MIN_HEALTHY)).collect()
        };
        let step = beyond(|next| next.begun);
        let cycle = beyond(|next| next.ready);
        Ok(((), format!("{}; → next task ready: {}", step.summary_of("steps"), cycle.summary_of("steps"))))
    })
    .await?;
    let mut fleet = Process::new(fleet::program(FLEET, &bench.cluster));
    fleet.start()?;
    let mut costs = Vec::new();
    for tasks in [plan.tasks / 10, plan.tasks] {
        let title = format!("One step beside {tasks} unrelated tasks");
        let cost = term.step(&title, async |note| {
            let [cpu, wall] = Box::pin(bench.cost(tasks, plan.rounds, &note)).await?;
            Ok(([cpu, wall], format!("{} of the leader's CPU, {} elapsed", millis(cpu), millis(wall))))
        });
        costs.push(cost.await?);
    }
    let [cpu, wall] = [0_usize, 1].map(|kind| costs[1][kind].div_duration_f64(costs[0][kind]));
    term.quote(&format!("ten times the tasks: {cpu:.2} × the CPU, {wall:.2} × the time"));
    fleet.stop(LIMIT).await?;
    bench.cluster.stop().await
}

impl Bench {
    /// Counts the TCP probes of real processes where they arrive, and the log entries in the same time.
    async fn probes(&mut self, window: Duration, note: &Note) -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let probe = format!("{{tcp: {{port: {}}}, interval: 500ms}}", listener.local_addr()?.port());
        let fields = format!(
            "replicas: 10\nruntime: process\ncommand: [sleep, '1000000']\nhealth: {{readiness: {probe}, liveness: {probe}}}\n"
        );
        let accept = async |span: Duration| {
            let mut probes = 0_u32;
            let counting = async {
                while listener.accept().await.is_ok() {
                    probes += 1;
                }
            };
            let _elapsed = tokio::time::timeout(span, counting).await;
            probes
        };
        self.cli.run(&["run", &self.cli.job_file("probed", &fields)?]).await?;
        accept(SETTLE).await;
        let before = self.cluster.ready(LIMIT, note).await?.seen.last_log;
        let probes = accept(window).await;
        let entries = self.cluster.ready(LIMIT, note).await?.seen.last_log - before;
        self.cli.run(&["stop", "probed"]).await?;
        Ok(format!("{probes} probes and {entries} log entries in {}", format_duration(window)))
    }

    /// The median CPU time and elapsed time of a step while `tasks` other tasks run.
    async fn cost(&mut self, tasks: u32, rounds: u32, note: &Note) -> Result<[Duration; 2]> {
        until("the fleet to register", LIMIT, async || {
            let nodes = self.cluster.ready(LIMIT, note).await?.seen.nodes_ready;
            Ok(if nodes > FLEET { Poll::Done(()) } else { Poll::NotYet(format!("{nodes} nodes")) })
        })
        .await?;
        let fields =
            format!("replicas: {tasks}\nruntime: fake\nplacement: {{constraints: [node.name != n1]}}\n");
        self.cli.run(&["run", "-d", &self.cli.job_file("unrelated", &fields)?]).await?;
        until("the unrelated tasks to run", LIMIT, async || {
            let running = self.cluster.ready(LIMIT, note).await?.seen.tasks_running;
            Clock::system().sleep(SETTLE).await;
            Ok(if running >= tasks + STEPS { Poll::Done(()) } else { Poll::NotYet(format!("{running} run")) })
        })
        .await?;
        let mut cpu = Spans::default();
        let mut wall = Spans::default();
        for _ in 0..rounds {
            let (slots, used) = Box::pin(self.roll(Duration::ZERO, note)).await?;
            let (first, last) = slots.first().zip(slots.last()).context("no slot was updated")?;
            cpu.push(used / STEPS);
            wall.push(last.ready.since(first.begun) / STEPS);
        }
        Ok([cpu.percentile(50), wall.percentile(50)])
    }

    fn job_file(&self, min_healthy: Duration) -> Result<String> {
        let fields = format!(
            "replicas: {STEPS}\nruntime: fake\nplacement: {{constraints: [node.name == n1]}}\nenv: {{ROUND: r{}}}\n\
             update: {{parallelism: 1, minHealthy: {}}}\n",
            self.version,
            format_duration(min_healthy)
        );
        self.cli.job_file(JOB, &fields)
    }

    /// Rolls out a new version. Returns the slots in the order of their updates, and the leader's CPU time.
    async fn roll(&mut self, min_healthy: Duration, note: &Note) -> Result<(Vec<Slot>, Duration)> {
        let leader = self.cluster.ready(LIMIT, note).await?.index;
        let leader = &self.cluster.managers[leader];
        let pids = [leader.process.pid().context("the leader does not run")?];
        let namespace = "default".to_owned();
        let job = JOB.to_owned();
        let request =
            WatchRequest { kinds: vec![ObjectKind::Task.into()], namespace, job, ..WatchRequest::default() };
        let mut stream = leader.api.watch(request).await?;
        while !next(&mut stream).await?.bookmark {}
        self.version += 1;
        let file = self.job_file(min_healthy)?;
        let before = processor(&pids)?;
        let run = ["run", "-d", file.as_str()];
        let (_, slots) = tokio::try_join!(self.cli.run(&run), follow(&mut stream, self.version))?;
        let used = processor(&pids)?.saturating_sub(before);
        self.cli.run(&["job", "wait", JOB]).await?;
        Ok((slots, used))
    }
}

async fn next(stream: &mut Streaming<WatchResponse>) -> Result<WatchResponse> {
    stream.message().await?.context("the watch ended")
}

/// Reads task changes until every slot is ready at `version`.
async fn follow(stream: &mut Streaming<WatchResponse>, version: u32) -> Result<Vec<Slot>> {
    let clock = Clock::system();
    let mut begun = BTreeMap::new();
    let mut slots = BTreeMap::new();
    let start = clock.monotonic();
    while slots.len() < STEPS as usize {
        let message = next(stream).await?;
        let now = clock.monotonic();
        ensure!(now.since(start) < LIMIT, "the rollout is stuck after {} steps", slots.len());
        for change in message.changes {
            let Some(Object::Task(task)) = change.object else { continue };
            let new = task.job_version == version;
            if new || (task.job_version + 1 == version && task.desired_state() != TaskState::Running) {
                let begun = *begun.entry(task.slot).or_insert(now);
                if new && task.ready {
                    slots.entry(task.slot).or_insert(Slot { begun, ready: now });
                }
            }
        }
    }
    let mut slots: Vec<Slot> = slots.into_values().collect();
    slots.sort_by_key(|slot| slot.ready);
    Ok(slots)
}
