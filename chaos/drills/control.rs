//! A control experiment: the same clients, faults and check for Quorate and etcd.
//!
//! Etcd is known to keep acknowledged writes, so a violation reported for it points to a bug in the harness.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, bail};
use nix::sys::signal::Signal;
use quorate_base::sync::lock;
use quorate_base::{Clock, Rng, TaskGroup, TaskKind};

use crate::check::{Rule, Violation};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::faults::net::Net;
use crate::harness::target::pair::Pair;
use crate::harness::target::{Freshness, Member, Target};
use crate::harness::term::{Note, Term};
use crate::harness::workload::probe::Writes as _;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);
/// Deadline of one write.
const TRY: Duration = Duration::from_secs(1);
/// Clients that write.
const WRITERS: usize = 4;
/// How long writes go on before the next fault.
const BETWEEN: Duration = Duration::from_millis(500);
/// How long a leader is frozen or cut off: longer than any election.
const AWAY: Duration = Duration::from_secs(3);

/// The faults, in rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LeaderIsCutOff,
    AllLosePower,
    LeaderDies,
    LeaderIsFrozen,
    LeaderEnds,
}

impl Fault {
    const ALL: [Self; 5] =
        [Self::LeaderIsCutOff, Self::AllLosePower, Self::LeaderDies, Self::LeaderIsFrozen, Self::LeaderEnds];

    const fn summary(self) -> &'static str {
        match self {
            Self::LeaderIsCutOff => "The leader is cut off from the others, and not from clients",
            Self::AllLosePower => "All members lose power and unsynced data",
            Self::LeaderDies => "SIGKILL to the leader",
            Self::LeaderIsFrozen => "SIGSTOP to the leader, and SIGCONT",
            Self::LeaderEnds => "SIGTERM to the leader",
        }
    }
}

/// Runs the drill on each system in turn. Needs [private namespaces](crate::harness::system::namespaces).
///
/// # Errors
/// A tool or privilege is missing, or a cluster does not recover in time.
pub async fn run(quorate: &Path, rounds: usize, term: &Term) -> Result<Vec<Violation>> {
    let net = Net::lay(3)?;
    let mut pair = Pair::configure(quorate, &Hosts::in_network(&net))?;
    pair.etcd.mount()?;
    pair.ours.mount()?;
    pair.start(term).await?;
    let group = pair.ours.group.clone();
    let mut violations = drill(&mut pair.etcd, net, rounds, &group, term).await?;
    violations.extend(drill(&mut pair.ours, net, rounds, &group, term).await?);
    pair.stop().await?;
    Ok(violations)
}

/// Injects the faults, then reads every acknowledged write from every member.
///
/// # Errors
/// The cluster does not recover in time, or no write was acknowledged.
async fn drill<T: Target>(
    target: &mut T,
    net: Net,
    rounds: usize,
    group: &TaskGroup,
    term: &Term,
) -> Result<Vec<Violation>> {
    term.heading(&target.title());
    let stop = Arc::new(AtomicBool::new(false));
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let writers = group.child("writers");
    for number in 0..WRITERS {
        let members = target.members();
        let stop = stop.clone();
        let acknowledged = acknowledged.clone();
        writers.spawn(TaskKind::critical("writer").drains(), async move {
            for (count, member) in members.iter().cycle().skip(number).enumerate() {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let key = format!("control/w{number}-{count}");
                if member.write(&key, TRY).await.is_ok() {
                    lock(&acknowledged).push(key);
                }
            }
            Ok::<(), String>(())
        });
    }
    for fault in Fault::ALL.into_iter().cycle().take(rounds) {
        let before = lock(&acknowledged).len();
        term.step(fault.summary(), async |note| {
            Clock::system().sleep(BETWEEN).await;
            happen(target, net, fault, &note).await?;
            Ok(((), format!("{} writes were acknowledged meanwhile", lock(&acknowledged).len() - before)))
        })
        .await?;
    }
    stop.store(true, Ordering::Relaxed);
    writers.shutdown(TRY * 2).await;
    let keys = std::mem::take(&mut *lock(&acknowledged));
    if keys.is_empty() {
        bail!("no write was acknowledged: the drill proves nothing");
    }
    let title = format!("Asking each member for {} acknowledged writes", keys.len());
    term.step(&title, async |note| {
        target.leader(&note).await?;
        let missing = missing(&target.members(), &keys).await;
        let summary = if missing.is_empty() { "all found" } else { "some are missing" };
        Ok((missing, summary.to_owned()))
    })
    .await
}

async fn happen<T: Target>(target: &mut T, net: Net, fault: Fault, note: &Note) -> Result<()> {
    let leader = target.leader(note).await?;
    let all = 0..target.members().len();
    match fault {
        Fault::LeaderIsCutOff => {
            for other in all.filter(|&other| other != leader) {
                net.lose(leader, other)?;
                net.lose(other, leader)?;
            }
            Clock::system().sleep(AWAY).await;
            net.heal()?;
        }
        Fault::LeaderIsFrozen => {
            target.process(leader)?.signal(Signal::SIGSTOP)?;
            Clock::system().sleep(AWAY).await;
            target.process(leader)?.signal(Signal::SIGCONT)?;
        }
        Fault::AllLosePower => {
            end(target, all.clone(), Signal::SIGKILL).await?;
            let mut rng = Rng::from_entropy();
            target.disks().iter().for_each(|disk| disk.lose_power(&mut rng));
            start(target, all)?;
        }
        Fault::LeaderDies | Fault::LeaderEnds => {
            let signal = if fault == Fault::LeaderEnds { Signal::SIGTERM } else { Signal::SIGKILL };
            end(target, leader..leader + 1, signal).await?;
            start(target, leader..leader + 1)?;
        }
    }
    target.leader(note).await.map(drop)
}

/// Stops all members together; the last one would otherwise linger.
async fn end<T: Target>(target: &mut T, members: Range<usize>, signal: Signal) -> Result<()> {
    for index in members.clone() {
        target.process(index)?.signal(signal)?;
    }
    for index in members {
        target.process(index)?.ended(LIMIT).await?;
    }
    Ok(())
}

fn start<T: Target>(target: &mut T, mut members: Range<usize>) -> Result<()> {
    members.try_for_each(|index| target.process(index)?.start().map(drop))
}

/// The acknowledged writes that a member lacks.
async fn missing<M: Member>(members: &[M], keys: &[String]) -> Vec<Violation> {
    let mut found = Vec::new();
    for member in members {
        for key in keys {
            if let Err(error) = member.read(key, Freshness::Linearizable).await {
                let detail = format!("{key} was acknowledged, and {} says: {error}", member.name());
                found.push(Violation { rule: Rule::NoLostWrites, detail });
            }
        }
    }
    found
}
