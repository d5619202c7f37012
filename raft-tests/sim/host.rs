//! A manager on a simulated host, with its clients and an observer.

use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use quorate_base::{Rng, TaskGroup};
use quorate_manager::sim::Replica;
use quorate_model::Name;
use quorate_pki::{Profile, Security};
use quorate_raft::{Advertised, Baseline, RaftConfig, Setup, Update};
use quorate_state::{Actor, Command};
use quorate_storage::{LogOptions, OpenError, Opened, Storage};
use quorate_wire::agent::Fence;
use tokio::sync::broadcast::error::RecvError;

use crate::world::{Seen, World};
use crate::{churn, client, clone, correction, lasting, net, planner, rollback, watcher};

pub(crate) const PEERS: u16 = 7422;
pub(crate) const API: u16 = 7420;
/// Clients at each member.
const CLIENTS: usize = 2;
/// How often the observer looks without being woken.
const LOOK: Duration = Duration::from_millis(25);

/// The name of a member, which is that of its host.
pub(crate) fn name(member: usize) -> String {
    format!("m{member}")
}

/// The inverse of [`name`].
pub(crate) fn member_named(name: &str) -> Option<usize> {
    name.strip_prefix('m')?.parse().ok()
}

/// Where a member reaches the others.
pub(crate) fn address(member: usize) -> String {
    format!("{}:{PEERS}", name(member))
}

/// Small numbers, so that snapshots, purges and batches of all sizes happen in seconds.
fn config(world: &World, rng: &mut Rng) -> RaftConfig {
    // The first writes to slow disks precede any measurement, so only the default deadline is promised to suffice.
    let propose_timeout = if world.ends_with_slow_disks {
        RaftConfig::default().propose_timeout
    } else {
        Duration::from_secs(2)
    };
    RaftConfig {
        snapshot_every: rng.between(15, 200),
        snapshot_changes: rng.between(20, 400),
        keep_logs: rng.between(1, 40),
        log_bytes: rng.between(4, 200) << 10,
        batch_bytes: 4 << 10,
        propose_timeout,
        stall_timeout: Duration::from_secs(2),
        // Without it, members that have just lost their power elect each other, which finds what they had not flushed.
        start_grace: if world.has_start_grace { RaftConfig::default().start_grace } else { Duration::ZERO },
        ..RaftConfig::default()
    }
}

/// How `member` starts on the `opened` store.
pub(crate) fn setup(world: &World, member: usize, opened: Opened, config: RaftConfig, rng: Rng) -> Setup {
    let api_addr = format!("{}:{API}", name(member));
    Setup {
        opened,
        addr: address(member),
        advertised: Advertised { api_addr, ..Advertised::default() },
        managers: (0..world.disks.len()).map(|n| (name(n), address(n))).collect::<BTreeMap<_, _>>(),
        join: Vec::new(),
        config,
        security: Security::PlaintextAnywhere,
        rng,
    }
}

/// What runs on a host from each start to its crash.
pub(crate) async fn run(world: Rc<World>, member: usize) -> Result<(), Box<dyn Error>> {
    if let Some((original, copy)) = world.clone_to_start.take() {
        return Box::pin(clone::run(&world, &name(member), original, &copy)).await;
    }
    let mut rng = world.rng(&name(member));
    world.disks[member].slow_flushes(world.flush);
    let options = LogOptions { cache_bytes: 16 << 10, ..LogOptions::default() };
    let opened = match Storage::open_memory(&world.disks[member], &name(member), options, &mut rng) {
        Ok(opened) => opened,
        // A disk that fails at this moment; whoever supervises the process starts it again.
        Err(OpenError::Storage(error)) if !error.is_damage() => {
            world.count("failed starts");
            return Ok(());
        }
        Err(error) => {
            world.judge(Err(format!("member {member} cannot open its disk: {error}")));
            return Ok(());
        }
    };
    if opened.recovered.torn.is_some() {
        world.count("torn tails");
    }
    world.starts(member, opened.storage.header.get().raft_id);
    let copying = rollback::take_copy(&world, member, opened.storage.clone());
    let log = opened.storage.log.clone();
    let setup = setup(&world, member, opened, config(&world, &mut rng), rng.fork("node"));
    let security = setup.security.clone();
    // Failures come out of `fatal` as well.
    let group = TaskGroup::new("member", |_| {});
    let (replica, beginning) = match Replica::start(name(member).parse::<Name>()?, setup, &group).await {
        Ok(started) => started,
        // The same, a moment later.
        Err(_) if log.failed().now_or_never().is_some() => {
            world.count("failed starts");
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    drop(log);
    let node = replica.core.node.clone();
    let mut peers = security.server(Profile::Peer);
    let peers = peers.add_service(node.service()).serve_with_incoming(net::listen(&world, member, PEERS));
    let mut api = security.server(Profile::Api);
    let api = api.add_routes(replica.service()).serve_with_incoming(net::listen(&world, member, API));
    let clients: Vec<_> = (0..CLIENTS).map(|_| client::run(&world, &replica, rng.fork("client"))).collect();
    let callers = async {
        let rest = (
            watcher::run(&world, &replica, rng.fork("watcher")),
            planner::run(&world, &replica, rng.fork("planner")),
            churn::run(&world, &node, rng.fork("churn")),
            serve_last_phases(&world, member, &replica),
        );
        tokio::join!(join_all(clients), rest.0, rest.1, rest.2, rest.3, copying);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        fatal = node.fatal() => {
            world.say(|| format!("member {member} ends: {fatal}"));
            if node.must_rejoin() {
                rollback::sets_aside(&world, node.identity().id.0);
            }
            world.count(if fatal.to_string().contains("storage") { "failed disks" } else { "ends" });
        }
        served = peers => served?,
        served = api => served?,
        () = observe(&world, member, &replica, beginning) => {}
        () = callers => {}
    }
    world.sees(member, None);
    Ok(())
}

/// Does what the phases after the clients' end ask for: calls, and entries without an effect.
async fn serve_last_phases(world: &World, member: usize, replica: &Replica) {
    let core = &replica.core;
    loop {
        if world.called.get() == Some(member) {
            world.called.set(None);
            core.node.doubt_ports();
        }
        lasting::write(world, &core.node, &core.name).await;
        if world.asks_for_write.get() && core.node.leadership().borrow().me {
            let written =
                core.proposer.submit(Actor::Manager(core.name.clone()), None, Command::MarkState, 0).await;
            // The request ends when the leader is removed, and its last write may then fail.
            if let (Err(error), true) = (written, world.asks_for_write.get()) {
                world.judge(Err(format!("L5: a write failed only because the disks are slow: {error}")));
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Reports this member's state to the invariant checks.
async fn observe(world: &World, member: usize, replica: &Replica, beginning: Baseline) {
    let Baseline { state, mut updates, .. } = beginning;
    world.has(member, &state, true);
    let node = &replica.core.node;
    let mut leadership = node.leadership();
    let mut applied = state.applied().index.0;
    let mut compared = None;
    // The last entry reported, unless there was a gap.
    let mut last = Some(applied);
    let mut traced = None;
    loop {
        let leap = world.leaps.borrow_mut()[member].take();
        if let Some(leap) = leap {
            leap.happen().await;
        }
        let status = node.status();
        let leads = leadership.borrow_and_update().me;
        let view = node.view();
        let election = (status.role, status.term, status.vote.0);
        if traced.replace(election) != Some(election) {
            let (role, term, vote) = election;
            world.say(|| format!("member {member} is {role:?} in term {term}, voted for {:016x}", vote.0));
        }
        world.says(&status);
        if leads {
            world.orders(Fence { epoch: view.epoch().0, term: status.term.0 });
        }
        let now = view.applied().index.0;
        if now < applied {
            world.judge(Err(format!("R3: the state of member {member} went back from {applied} to {now}")));
        }
        applied = now;
        let ids = world.ids.borrow().clone();
        let settled = status.members.len() == ids.len()
            && status.members.iter().all(|other| other.voter && ids.contains(&other.id.0));
        if world.over.get() && compared.replace(now) != Some(now) {
            world.has(member, &view, true);
            client::finds(world, &view);
        }
        if status.removed {
            world.count("removed members");
        }
        let settled =
            settled && !status.changing && !status.removed && !world.rollbacks.was_restored(status.id.0);
        let awaits_correction = correction::is_pending(world, member, &view);
        let compared = compared.is_some() && !awaits_correction;
        let is_impaired = node.impairment().borrow().is_some();
        world.sees(
            member,
            Some(Seen {
                applied,
                applied_term: view.applied().term.0,
                stored: status.last_log.map_or(0, |last| last.0),
                leads,
                is_impaired,
                settled,
                compared,
            }),
        );
        tokio::select! {
            biased;
            update = updates.recv() => match update {
                Ok(Update::Changed { events, state, revision }) => {
                    last.replace(revision.0).into_iter().for_each(|last| world.skips(last, revision.0));
                    world.has(member, &state, false);
                    world.applied(member, events, &state);
                }
                Ok(Update::Replaced { state, .. }) => {
                    world.count("installed snapshots");
                    last = Some(state.applied().index.0);
                    world.has(member, &state, true);
                }
                Err(RecvError::Lagged(_)) => last = None,
                Err(RecvError::Closed) => return,
            },
            _ = leadership.changed() => {}
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}
