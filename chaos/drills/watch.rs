//! Checks watches on different managers across repeated leader kills, under writes.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_base::{Clock, RequestId, Rng, TaskGroup};
use quorate_client::Options;

use crate::check::Violation;
use crate::check::durations::millis;
use crate::check::watches::{self, Objects, Watched};
use crate::drills::kill_leader;
use crate::harness::clients::api::Api;
use crate::harness::cluster::Cluster;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::Term;
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::watcher::{Watcher, of_job, of_task};
use crate::harness::workload::writers::{Plan as WritePlan, Writers};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);
/// Maximum number of comparisons: a task may change between the last watched revision and the listing.
const LISTS: usize = 5;

/// Parameters of the drill.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of leader kills.
    pub rounds: u32,
    /// Initial number of watchers; as many more join during the drill.
    pub watchers: usize,
    /// The write load.
    pub writes: WritePlan,
}

/// Starts the cluster, runs the drill and returns the violations.
///
/// # Errors
/// The cluster does not recover in time, or a watcher receives an invalid message.
pub async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    let run = Run::begin(cluster)?;
    term.step("Starting a cluster", async |note| {
        cluster.start()?;
        cluster.ready(LIMIT, &note).await?;
        Ok(((), String::new()))
    })
    .await?;
    let apis = cluster.apis();
    let watching = run.group.child("watchers");
    let watch = |number: usize| watcher(number, &apis, &watching);
    let mut watchers: Vec<Watcher> = (0..plan.watchers).map(watch).collect::<Result<_>>()?;
    // A watcher whose manager dies before it connects moves on, possibly to the one that is never killed.
    for watcher in &mut watchers {
        watcher.reached(1, LIMIT).await?;
    }
    let writers = Writers::start(&plan.writes, &apis, &run.history, &run.ids, &run.group)?;
    for number in 1..=plan.rounds {
        let title = format!("Round {number} of {}", plan.rounds);
        term.step(&title, async |note| {
            let round = kill_leader::round(cluster, &run, number, &note).await?;
            if let Some(failure) = watching.failure() {
                bail!("{failure}");
            }
            let summary = format!("{} killed, next write after {}", round.killed, millis(round.recovery));
            Ok(((), summary))
        })
        .await?;
        if watchers.len() < 2 * plan.watchers && number * 2 >= plan.rounds {
            watchers.push(watch(watchers.len())?);
        }
    }
    let violations = term
        .step("Comparing what the watchers saw", async |note| {
            note.set("waiting for calls in flight");
            writers.stop().await;
            note.set("waiting for the watchers");
            let api = apis.first().context("the cluster has no manager")?;
            let mut found = compare(api, &run, &mut watchers).await?;
            found.extend(check_history(api, &run).await?.1);
            let events: usize = watchers.iter().map(|watcher| watcher.seen().events.len()).sum();
            Ok((found, format!("{events} changes")))
        })
        .await?;
    term.violations(&violations);
    if watchers.iter().all(|watcher| watcher.broken() == 0) {
        bail!("no watcher lost its manager: the drill proves nothing");
    }
    print(term, &watchers);
    Ok(violations)
}

/// Starts a watcher. Every second one uses plain gRPC, and they start at different managers.
fn watcher(number: usize, apis: &[Api], group: &TaskGroup) -> Result<Watcher> {
    let first = number / 2;
    if number.is_multiple_of(2) {
        return Ok(Watcher::start(&format!("{number} by plain gRPC"), apis, first, NAMESPACE, group));
    }
    let mut addresses: Vec<String> = apis.iter().map(|api| api.address.clone()).collect();
    addresses.rotate_left(first % apis.len().max(1));
    let client =
        quorate_client::Client::with(&addresses, Options::default(), Clock::system(), Rng::from_entropy())?;
    Ok(Watcher::through(&client, &format!("{number} by the client crate"), NAMESPACE, group))
}

/// Waits until every watcher has seen a final write, then compares them with each other and with a listing.
pub(super) async fn compare(api: &Api, run: &Run, watchers: &mut [Watcher]) -> Result<Vec<Violation>> {
    let mut found = Vec::new();
    for number in 0..LISTS {
        let id: RequestId = run.ids.generate();
        let spec = idle_service("last", &format!("last-{number}"), TaskRuntime::Fake, 0);
        let last = api.create(spec, &id, Duration::from_secs(10)).await?;
        for watcher in watchers.iter_mut() {
            watcher.reached(last.revision, LIMIT).await?;
        }
        let seen: Vec<Watched> = watchers.iter().map(Watcher::seen).collect();
        let jobs = api.jobs(NAMESPACE).await?;
        let tasks = api.all_tasks(NAMESPACE).await?;
        let list: Objects = jobs.iter().map(of_job).chain(tasks.iter().map(of_task)).collect();
        // A real violation also shows in the next comparison.
        found = watches::check(&seen, &list);
        if found.is_empty() {
            break;
        }
    }
    Ok(found)
}

fn print(term: &Term, watchers: &[Watcher]) {
    let mut rows = vec![["WATCHER", "SNAPSHOT AT", "CHANGES", "RESUMED"].map(ToOwned::to_owned).to_vec()];
    for watcher in watchers {
        let seen = watcher.seen();
        let numbers = [seen.since, seen.events.len() as u64, watcher.broken()].map(|n| n.to_string());
        rows.push([vec![seen.name], numbers.to_vec()].concat());
    }
    term.table(&rows);
}
