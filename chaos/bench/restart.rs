//! Time until a restarted member with a large state serves reads, for Quorate and etcd.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::Signal;
use quorate_base::Clock;

use crate::bench::{Plan, catch_up, load};
use crate::check::durations::{Spans, millis};
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::system::usage::Usage;
use crate::harness::target::pair::Pair;
use crate::harness::target::{Freshness, Member as _, TRY, Target};
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, retry, until, until_every};
use crate::harness::workload::probe::Writes as _;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(600);
/// Replicas of each job that fills our managers. A larger job gets tasks only as nodes have room, and there are no nodes.
const REPLICAS: u32 = 1000;
/// Clients that fill etcd.
const CLIENTS: usize = 256;
/// The key that is read from both.
const KEY: &str = "restart/read";
/// Poll interval while the tasks are created.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Measures and prints.
///
/// # Errors
/// A cluster rejects the data, or a member does not restart in time.
pub async fn print(plan: &Plan, pair: &mut Pair, term: &Term) -> Result<()> {
    let title = format!("Filling both with {} objects", plan.objects);
    term.step(&title, async |note| {
        let ours = fill_ours(pair, plan.objects, &note).await?;
        note.set("filling etcd");
        let etcd = fill_etcd(pair, plan.objects).await?;
        Ok(((), format!("tasks in {}, keys in {}", millis(ours), millis(etcd))))
    })
    .await?;
    // A member replays the entries after its snapshot, and takes the next one only when the log has grown enough.
    for member in pair.ours.cluster.apis() {
        let seen = member.status().await?;
        term.say(&format!("A manager's snapshot covers {} of {} log entries", seen.snapshot, seen.applied));
    }
    let mut ours = Vec::new();
    let mut etcd = Vec::new();
    let title = format!("SIGKILL of a follower, and a new start, {} rounds of each", plan.rounds);
    term.step(&title, async |note| {
        for _ in 0..plan.rounds {
            etcd.push(Box::pin(round(&mut pair.etcd, &note)).await?);
            ours.push(Box::pin(round(&mut pair.ours, &note)).await?);
        }
        Ok(((), String::new()))
    })
    .await?;
    let leader = pair.ours.leader(&Note::default()).await?;
    let beside = catch_up::measure(&mut pair.ours.cluster, leader, &pair.ours.ids, term).await?;
    let memory = |pids: Vec<u32>| -> Result<String> {
        let most = pids.into_iter().map(Usage::of).map(|usage| usage.map(|usage| usage.memory));
        let most = most.collect::<Result<Vec<_>>>()?.into_iter().max().unwrap_or_default();
        Ok(format!("{} MiB", most >> 20))
    };
    let ours: Spans = ours.into_iter().collect();
    let etcd: Spans = etcd.into_iter().collect();
    let ratio = ours.percentile(50).as_secs_f64() / etcd.percentile(50).as_secs_f64();
    term.heading(&format!("Start of a member with {} objects → it serves a linearizable read", plan.objects));
    let rows = [
        ["", "P50", "MAX", "LARGEST MEMBER"].map(ToOwned::to_owned).to_vec(),
        vec![
            "etcd".to_owned(),
            millis(etcd.percentile(50)),
            millis(etcd.percentile(100)),
            memory(pair.etcd.pids())?,
        ],
        vec![
            "ours".to_owned(),
            millis(ours.percentile(50)),
            millis(ours.percentile(100)),
            memory(pair.ours.pids())?,
        ],
    ];
    term.table(&rows);
    term.table(&beside.into_iter().map(Vec::from).collect::<Vec<_>>());
    term.quote(&format!("ours takes {ratio:.2} × the time of etcd"));
    Ok(())
}

/// Creates pending tasks, and waits until every manager has them.
async fn fill_ours(pair: &mut Pair, objects: u32, note: &Note) -> Result<Duration> {
    let clock = Clock::system();
    let index = pair.ours.leader(note).await?;
    let api = pair.ours.cluster.api(index)?;
    let start = clock.monotonic();
    let names = (0..objects.div_ceil(REPLICAS)).map(|number| format!("full-{number}"));
    let names: Vec<String> = names.chain(["read".to_owned()]).collect();
    for (number, name) in (0..).zip(&names) {
        let left = objects.saturating_sub(number * REPLICAS).min(REPLICAS);
        let spec = idle_service("restart", name, TaskRuntime::Fake, left);
        let id = pair.ours.ids.generate();
        // The leader refuses new jobs while it is far behind with the earlier ones.
        retry("a job to be admitted", LIMIT, async || Ok(api.create(spec.clone(), &id, LIMIT).await?))
            .await?;
    }
    for member in pair.ours.cluster.apis() {
        until_every(POLL_INTERVAL, "all tasks", LIMIT, async || {
            let seen = member.status().await.unwrap_or_default();
            let there = format!("{} of {objects} tasks", seen.tasks_pending);
            Ok(if seen.tasks_pending >= objects { Poll::Done(()) } else { Poll::NotYet(there) }.noted(note))
        })
        .await?;
    }
    Ok(clock.monotonic().since(start))
}

async fn fill_etcd(pair: &mut Pair, objects: u32) -> Result<Duration> {
    let clock = Clock::system();
    let start = clock.monotonic();
    let members = pair.etcd.members();
    let group = pair.ours.group.child("fill");
    let connections = load::connections(&members, CLIENTS)?;
    let each = objects as usize / CLIENTS + 1;
    for number in 0..CLIENTS {
        let Some(member) = connections.get(number % connections.len().max(1)).cloned() else { continue };
        group.spawn(quorate_base::TaskKind::critical("client").drains(), async move {
            for key in 0..each {
                member.write(&format!("restart/{number}-{key}"), TRY).await?;
            }
            Ok::<(), String>(())
        });
    }
    group.shutdown(LIMIT).await;
    if let Some(failure) = group.failure() {
        bail!("etcd rejected a key: {failure}");
    }
    let member = members.first().context("etcd has no member")?;
    member.write(KEY, TRY).await.map_err(anyhow::Error::msg)?;
    Ok(clock.monotonic().since(start))
}

/// Kills and restarts a follower, and measures the time to its first linearizable read.
async fn round<T: Target>(target: &mut T, note: &Note) -> Result<Duration> {
    let clock = Clock::system();
    let leader = target.leader(note).await?;
    let follower = (leader + 1) % target.members().len().max(1);
    let process = target.process(follower)?;
    process.signal(Signal::SIGKILL)?;
    process.ended(LIMIT).await?;
    let start = clock.monotonic();
    process.start()?;
    until("a read", LIMIT, async || {
        let members = target.members();
        let member = members.get(follower).context("no such member")?.again()?;
        let read = member.read(KEY, Freshness::Linearizable).await;
        Ok(read.map_or_else(Poll::NotYet, Poll::Done).noted(note))
    })
    .await?;
    Ok(clock.monotonic().since(start))
}
