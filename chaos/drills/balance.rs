//! A rolling restart of three managers behind the shipped load balancers. Clients know only the balancers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::Signal;
use quorate_base::sync::lock;
use quorate_base::{Clock, Rng, TaskGroup, TaskKind};
use quorate_client::Options;
use serde_json::json;

use crate::check::calls::{Op, Outcome};
use crate::check::durations::{Spans, millis};
use crate::check::{Rule, Violation};
use crate::drills::watch;
use crate::harness::clients::api::Api;
use crate::harness::clients::http;
use crate::harness::cluster::balancer::{self, Kind};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::cluster::{Cluster, Plan as ClusterPlan};
use crate::harness::history::{End, PendingCall};
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::system::process::Process;
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, until};
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::client::{Client, Resend, Write};
use crate::harness::workload::jobs::submit_and_settle;
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::watcher::Watcher;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);
/// Drain delay: slightly more than the shipped configurations require.
const DRAIN: Duration = Duration::from_secs(3);
/// A plain client's timeouts for one write and for one attempt.
const PLAIN: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(2));
/// Pause between a client's calls.
const REST: Duration = Duration::from_millis(20);
/// Reads counted at each frontend.
const READS: usize = 60;
/// How long the leader port may reach a follower: a few health checks on a busy machine.
const MAX_MISROUTED: Duration = Duration::from_secs(2);
/// HAProxy's backends of ready managers, as named in its log.
const READY: [&str; 2] = ["'ready'", "'ready_by_connection'"];
/// The job that is read.
const READ: (&str, &str) = ("read", "read");

/// Parameters of the drill.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of rolling restarts.
    pub laps: u32,
    /// Root of the source tree, which has the shipped configuration.
    pub root: PathBuf,
    /// Seed of the workload.
    pub seed: u64,
}

/// A port of a balancer.
struct Frontend {
    api: Api,
    /// Whether a connection stays with one manager.
    by_connection: bool,
    /// Where the same balancer takes JSON over HTTP/1.1.
    json: String,
}

/// The balancers and their ports.
pub struct Balancers {
    processes: Vec<Process>,
    frontends: Vec<Frontend>,
    /// The frontend that routes only to the leader.
    leader: Api,
}

/// Configures managers on separate addresses, with the balancers in front.
///
/// # Errors
/// A balancer is not installed, or files or ports cannot be set up.
pub fn configure(plan: ClusterPlan, drill: &Plan) -> Result<(Cluster, Balancers)> {
    let (hosts, guests) = Hosts::apart(3, 2, &mut Rng::from_entropy())?;
    let cluster = Cluster::configure_on(plan, &Hosts { drain: DRAIN, ..hosts.clone() })?;
    let mut processes = Vec::new();
    let mut frontends = Vec::new();
    let mut leader = None;
    for (kind, own) in [Kind::Haproxy, Kind::Nginx].into_iter().zip(guests) {
        let directories = (drill.root.as_path(), cluster.directory());
        processes.push(balancer::configure(kind, own, &hosts.addresses, directories)?);
        let frontend =
            |port: u16, what: &str| Api::new(&format!("{}{what}", kind.name()), &format!("{own}:{port}"));
        let json = format!("{own}:{}", if kind == Kind::Haproxy { 7_420 } else { 7_428 });
        frontends.push(Frontend { api: frontend(7_420, "")?, by_connection: false, json: json.clone() });
        frontends.push(Frontend { api: frontend(7_443, " by connection")?, by_connection: true, json });
        if kind == Kind::Haproxy {
            leader = Some(frontend(7_424, " to the leader")?);
        }
    }
    let leader = leader.context("no balancer finds the leader")?;
    Ok((cluster, Balancers { processes, frontends, leader }))
}

/// Starts the cluster, runs the drill and returns the violations.
///
/// # Errors
/// The cluster does not recover in time, or a watcher receives an invalid message.
pub async fn drill(
    cluster: &mut Cluster,
    balancers: &mut Balancers,
    plan: &Plan,
    term: &Term,
) -> Result<Vec<Violation>> {
    let run = Run::begin(cluster)?;
    term.step("Starting three managers, HAProxy and nginx", async |note| {
        cluster.start()?;
        cluster.ready(LIMIT, &note).await?;
        balancers.start(&note).await?;
        let api = cluster.api(0)?;
        submit_and_settle(&api, &run, idle_service(READ.0, READ.1, TaskRuntime::Fake, 1), LIMIT, &note)
            .await?;
        Ok(((), String::new()))
    })
    .await?;
    let mut violations = count_reads(balancers, term).await?;

    let calling = run.group.child("callers");
    let watching = run.group.child("watchers");
    let failures = Arc::default();
    let answers = Arc::default();
    balancers.callers(plan, &run, &calling, &failures)?;
    let mut watchers = balancers.watchers(&watching)?;
    let leader = ask_for_leader(balancers.leader.clone(), Arc::clone(&answers), calling.clone());
    calling.spawn(TaskKind::critical("leader").drains(), leader);
    for lap in 1..=plan.laps {
        for index in 0..cluster.managers.len() {
            let title = format!("Round {lap} of {}: restarting m{}", plan.laps, index + 1);
            term.step(&title, async |note| {
                restart(cluster, index, &run, &note).await?;
                balancers.must_run()?;
                match calling.failure().or_else(|| watching.failure()) {
                    Some(failure) => bail!("{failure}"),
                    None => Ok(((), String::new())),
                }
            })
            .await?;
        }
    }
    let found = term
        .step("Comparing what all clients saw", async |note| {
            note.set("waiting for calls in flight");
            calling.shutdown(LIMIT).await;
            let found = watch::compare(&cluster.api(0)?, &run, &mut watchers).await?;
            let (tally, history) = check_history(&cluster.api(0)?, &run).await?;
            let summary = format!(
                "{} writes acknowledged, {} attempts failed",
                tally.acknowledged,
                tally.refused + tally.unknown
            );
            Ok(([found, history].concat(), summary))
        })
        .await?;
    violations.extend(found);
    violations.extend(broken_calls(&run, &lock(&failures))?);
    violations.extend(broken_watches(&watchers, plan.laps * 3));
    violations.extend(leader_found(&lock(&answers), term));
    watching.shutdown(LIMIT).await;
    lose_two(cluster, balancers, term).await?;
    term.violations(&violations);
    Ok(violations)
}

/// Without a quorum no manager is ready, but stale reads must still work at each frontend.
async fn lose_two(cluster: &mut Cluster, balancers: &Balancers, term: &Term) -> Result<()> {
    term.step("Killing two managers and checking stale reads at each frontend", async |note| {
        let before = balancers.dead_ends();
        for index in [0, 1] {
            cluster.kill_manager(index).await?;
        }
        until("HAProxy to see that no manager is ready", LIMIT, async || {
            let seen = balancers.dead_ends().iter().zip(before).all(|(now, before)| *now > before);
            let missing = Poll::NotYet("it still considers the last manager ready".to_owned());
            Ok(if seen { Poll::Done(()) } else { missing }.noted(&note))
        })
        .await?;
        for Frontend { api, .. } in &balancers.frontends {
            until(&format!("a stale read through {}", api.name), LIMIT, async || {
                let read = api.stale_job(READ.0, READ.1).await;
                Ok(Poll::of(read).noted(&note))
            })
            .await?;
        }
        Ok(((), String::new()))
    })
    .await
}

impl Balancers {
    async fn start(&mut self, note: &Note) -> Result<()> {
        self.processes.iter_mut().try_for_each(|process| process.start().map(drop))?;
        let frontends: Vec<Api> = self.frontends.iter().map(|frontend| frontend.api.clone()).collect();
        for api in frontends.into_iter().chain([self.leader.clone()]) {
            until(&format!("a route through {}", api.name), LIMIT, async || {
                self.must_run()?;
                Ok(Poll::of(api.status().await).noted(note))
            })
            .await?;
        }
        Ok(())
    }

    /// How often each backend has run out of ready managers.
    fn dead_ends(&self) -> [usize; 2] {
        let logs: Vec<String> = self.processes.iter().map(|process| process.log_tail(usize::MAX)).collect();
        READY.map(|way| {
            let summary = format!("{way} has no server available");
            logs.iter().map(|log| log.matches(&summary).count()).sum()
        })
    }

    fn must_run(&mut self) -> Result<()> {
        self.processes.iter_mut().try_for_each(Process::must_run)
    }

    /// Stops both clusters.
    ///
    /// # Errors
    /// A process cannot be stopped.
    pub async fn stop(&mut self) -> Result<()> {
        for process in &mut self.processes {
            process.stop(LIMIT).await?;
        }
        Ok(())
    }

    /// Starts two writers per frontend: one with the client crate, one with plain gRPC.
    fn callers(
        &self,
        plan: &Plan,
        run: &Run,
        group: &TaskGroup,
        failures: &Arc<Mutex<Vec<String>>>,
    ) -> Result<()> {
        let mut rng = Rng::seeded(plan.seed);
        for (number, frontend) in self.frontends.iter().enumerate() {
            let own = Api::new(&frontend.api.name, &frontend.api.address)?;
            let name = format!("crate-{number}");
            let rng = rng.fork("crate");
            let client =
                Client::with(&name, std::slice::from_ref(&own), behind(), rng, &run.history, &run.ids)?;
            let writer = through_crate(client, name, Arc::clone(failures), group.clone());
            group.spawn(TaskKind::critical("crate").drains(), writer);
            let writer = plainly(own, format!("plain-{number}"), run.clone(), group.clone());
            group.spawn(TaskKind::critical("plain").drains(), writer);
        }
        Ok(())
    }

    /// Starts a watcher of each kind per frontend.
    fn watchers(&self, group: &TaskGroup) -> Result<Vec<Watcher>> {
        let mut watchers = Vec::new();
        for Frontend { api, .. } in &self.frontends {
            let own = Api::new(&api.name, &api.address)?;
            watchers.push(Watcher::start(
                &format!("{} by plain gRPC", own.name),
                &[own],
                0,
                NAMESPACE,
                group,
            ));
            let client = quorate_client::Client::new(std::slice::from_ref(&api.address), behind())?;
            let summary = format!("{} by the client crate", api.name);
            watchers.push(Watcher::through(&client, &summary, NAMESPACE, group));
        }
        Ok(watchers)
    }
}

/// A client that knows only the balancer.
fn behind() -> Options {
    Options { deadline: PLAIN.0, learns: false, ..Options::default() }
}

/// Counts which managers serve reads at each frontend while all are ready.
async fn count_reads(balancers: &Balancers, term: &Term) -> Result<Vec<Violation>> {
    let mut rows = vec![["DOOR", "m1", "m2", "m3"].map(ToOwned::to_owned).to_vec()];
    let mut found = Vec::new();
    for Frontend { api, by_connection, .. } in &balancers.frontends {
        let mut answered = BTreeMap::from(["m1", "m2", "m3"].map(|name| (name.to_owned(), 0_usize)));
        // Keep them open: the balancer picks the manager with the fewest connections.
        let mut connections = vec![Api::new(&api.name, &api.address)?];
        for _ in 0..READS {
            if let Some(last) = connections.last() {
                *answered.entry(last.answered_by(READ.0, READ.1).await?).or_default() += 1;
            }
            if *by_connection {
                connections.push(Api::new(&api.name, &api.address)?);
            }
        }
        // Each would get a third if there were no other clients.
        for (manager, reads) in answered.iter().filter(|(_, reads)| **reads < READS / 6) {
            let detail = format!("{}: {manager} answered {reads} of {READS} reads", api.name);
            found.push(Violation { rule: Rule::ReadsAreSpread, detail });
        }
        rows.push([vec![api.name.clone()], answered.values().map(ToString::to_string).collect()].concat());
    }
    term.heading("Reads per manager");
    term.table(&rows);
    found.extend(read_by_turns(balancers).await);
    Ok(found)
}

/// Alternates gRPC and JSON, to check that a balancer reuses a backend connection only for the same protocol.
async fn read_by_turns(balancers: &Balancers) -> Vec<Violation> {
    let path = "/api/quorate.api.v1.JobService/GetJob";
    let question = json!({"namespace": READ.0, "name": READ.1});
    let mut found = Vec::new();
    for Frontend { api, json, .. } in balancers.frontends.iter().filter(|frontend| !frontend.by_connection) {
        for _ in 0..READS {
            let grpc = api.answered_by(READ.0, READ.1).await.map(drop);
            let plain = http::post(json, path, &question.to_string()).await;
            let plain = plain.and_then(|(status, body)| {
                ensure!(status == 200, "status {status}: {body}");
                Ok(())
            });
            let failed = [("gRPC", grpc), ("JSON", plain)].into_iter().filter_map(|(how, read)| {
                let detail = format!("a read by {how} through {}: {:#}", api.name, read.err()?);
                Some(Violation { rule: Rule::ThirdPartyClientsWork, detail })
            });
            found.extend(failed);
        }
    }
    found
}

/// Creates jobs, reads each back, and records failures.
async fn through_crate(
    client: Client,
    name: String,
    failures: Arc<Mutex<Vec<String>>>,
    group: TaskGroup,
) -> Result<(), std::convert::Infallible> {
    let clock = Clock::system();
    let mut rng = Rng::seeded(0);
    for number in 0_u64.. {
        if group.is_cancelled() {
            break;
        }
        let job = format!("{name}-{number}");
        let write = Write::Create(Box::new(idle_service(NAMESPACE, &job, TaskRuntime::Fake, 0)));
        let written = Box::pin(client.write(&write, Resend::Never, &mut rng)).await;
        if written == Outcome::Ok
            && let Err(error) = Box::pin(client.read(NAMESPACE, &job)).await
        {
            lock(&failures).push(format!("reading {job}: {error}"));
        }
        clock.sleep(REST).await;
    }
    Ok(())
}

/// Creates jobs with plain gRPC, retrying each request until it is acknowledged.
async fn plainly(api: Api, name: String, run: Run, group: TaskGroup) -> Result<(), String> {
    let clock = Clock::system();
    for number in 0_u64.. {
        if group.is_cancelled() {
            break;
        }
        let job = format!("{name}-{number}");
        let id = run.ids.generate();
        let give_up = clock.monotonic().saturating_add(PLAIN.0);
        loop {
            let begun = PendingCall::now(&run.history, &name, Op::Create, &job, id.clone());
            let response =
                api.create(idle_service(NAMESPACE, &job, TaskRuntime::Fake, 0), &id, PLAIN.1).await;
            begun.end(&run.history, End::of(&api, &response));
            clock.sleep(REST).await;
            match response {
                Ok(_) => break,
                Err(refused) if clock.monotonic() > give_up => {
                    return Err(format!("{job} is not acknowledged: {}", refused.error));
                }
                Err(_) => {}
            }
        }
    }
    Ok(())
}

/// Restarts a manager with SIGTERM and waits until it has caught up.
async fn restart(cluster: &mut Cluster, index: usize, run: &Run, note: &Note) -> Result<()> {
    let leader = cluster.ready(LIMIT, note).await?;
    let manager = cluster.managers.get_mut(index).context("no such manager")?;
    note.set("waiting for it to exit");
    manager.process.signal(Signal::SIGTERM)?;
    run.history.fault("stop", &manager.files.name);
    manager.process.ended(LIMIT).await?;
    cluster.start_manager(index)?;
    cluster.caught_up(index, leader.seen.applied, LIMIT, note).await?;
    cluster.ready(LIMIT, note).await.map(drop)
}

/// The time of each response at the leader port, and whether it came from the leader.
type Answers = Vec<(Duration, bool)>;

async fn ask_for_leader(
    api: Api,
    answers: Arc<Mutex<Answers>>,
    group: TaskGroup,
) -> Result<(), std::convert::Infallible> {
    let clock = Clock::system();
    let start = clock.monotonic();
    while !group.is_cancelled() {
        if let Ok(seen) = api.status().await {
            lock(&answers).push((clock.monotonic().since(start), seen.leads));
        }
        clock.sleep(REST).await;
    }
    Ok(())
}

fn leader_found(answers: &Answers, term: &Term) -> Option<Violation> {
    let misrouted = misrouted(answers);
    let longest = misrouted.percentile(100);
    term.quote(&format!(
        "leader port: {} responses; misrouted {} times, for at most {}",
        answers.len(),
        misrouted.len(),
        millis(longest)
    ));
    let led = answers.iter().any(|(_, leads)| *leads);
    (longest > MAX_MISROUTED || !led).then(|| Violation {
        rule: Rule::LeaderIsFound,
        detail: format!("the leader was not reached for {}", millis(longest)),
    })
}

/// The duration of each period in which the leader was not reached.
fn misrouted(answers: &Answers) -> Spans {
    let mut spans = Spans::default();
    let mut since = None;
    for &(at, leads) in answers {
        match (since, leads) {
            (None, false) => since = Some(at),
            (Some(begin), true) => {
                spans.push(at.saturating_sub(begin));
                since = None;
            }
            _ => {}
        }
    }
    if let (Some(begin), Some((last, _))) = (since, answers.last()) {
        spans.push(last.saturating_sub(begin));
    }
    spans
}

/// Calls of the client crate that did not succeed.
fn broken_calls(run: &Run, reads: &[String]) -> Result<Vec<Violation>> {
    let calls = run.history.calls()?;
    let failed = calls.iter().filter(|call| call.client.starts_with("crate") && call.outcome != Outcome::Ok);
    let writes = failed.map(|call| format!("writing {}: {}", call.key, call.error.as_deref().unwrap_or("?")));
    let all = writes.chain(reads.iter().cloned());
    Ok(all.map(|detail| Violation { rule: Rule::NoCallFails, detail }).collect())
}

/// A watch may break only when its manager restarts.
fn broken_watches(watchers: &[Watcher], restarts: u32) -> Vec<Violation> {
    let often = watchers.iter().filter(|watcher| watcher.broken() > u64::from(restarts));
    often
        .map(|watcher| {
            let name = watcher.seen().name;
            let broken = watcher.broken();
            let detail = format!("{name} broke {broken} times over {restarts} restarts");
            Violation { rule: Rule::WatchesAreComplete, detail }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_with_another_than_the_leader_is_found() {
        let answers = |leads: &[bool]| -> Answers {
            (0..).map(Duration::from_secs).zip(leads.iter().copied()).collect()
        };
        let longest = |leads: &[bool]| misrouted(&answers(leads)).percentile(100).as_secs();
        assert_eq!(longest(&[true, true]), 0);
        assert_eq!(longest(&[true, false, true, false, false, true]), 2);
        assert_eq!(longest(&[true, false, false, false]), 2, "it never came back");
    }
}
