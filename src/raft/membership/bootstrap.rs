//! Bootstrap, join and role reconciliation.
//!
//! - A member asks the leader for an update if its addresses or version changed, or it awaits promotion.
//! - A manager joins if it is configured to, or a listed manager has a cluster. It waits until it is added.
//! - A manager that lists only itself rejoins a cluster that still calls its address.
//! - If all listed managers are up and none has a cluster, the one with the smallest name bootstraps it.
//!
//! A manager with a quarantined store remembers its cluster and never bootstraps another. A member without a
//! leader checks whether it was removed while offline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::errors::{Fatal, InitializeError, RaftError};
use quorate_base::{Backoff, ClusterId, Rng};
use quorate_wire::raft as pb;
use tonic::{Code, Request, Status};

use crate::codec::{get_member, put_member};
use crate::core::Core;
use crate::error::FatalError;
use crate::membership::changes::LEADER;
use crate::rollback::witness::{self, EVIDENCE};
use crate::transport::peers::epoch_of;
use crate::transport::service::{get_cluster, put_cluster};
use crate::types::{DesiredRole, LogId, Peer, StoredMembership};

/// Backoff between attempts.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));
/// Poll interval of a member that has its desired role.
const REST: Duration = Duration::from_secs(1);
/// Consecutive polls without a leader before checking for removal.
const LEADERLESS_POLLS: u32 = 2;
/// Attempts before a wait is logged. The interval then doubles.
const REPORT_EVERY: u32 = 20;
/// A shutdown in the middle of a step is no failure. The next step ends the loop.
const STOPPING: &str = "this manager is stopping";

/// The cluster's epoch while it is being formed, and once it is.
pub(crate) const FORMING: u64 = 0;
pub(crate) const FORMED: u64 = 1;

/// What to do next.
enum Next {
    /// The member has its desired role.
    Rest,
    Join,
    Form(BTreeMap<u64, Peer>),
    Wait(String),
    /// Raft has stopped.
    End,
}

/// The outcome of a join request.
enum JoinOutcome {
    /// The member has its desired role.
    Member,
    Wait(String),
    /// The cluster does not know this manager.
    Unknown(String),
}

/// Bootstraps or joins a cluster, then reconciles this node's membership until Raft stops.
pub(crate) async fn run(core: Arc<Core>, mut rng: Rng) -> Result<(), FatalError> {
    let mut delays = RETRY.delays(rng.fork("formation"));
    let mut leaderless = 0;
    let mut reported = false;
    // The local membership entry at the time the cluster reported this node as removed.
    let mut outside = None;
    // After this call the metrics reflect the log.
    if core.raft.is_initialized().await.is_ok() {
        core.newcomer.store(members_id(&core).is_none(), Ordering::Relaxed);
    }
    loop {
        if is_member(&core) {
            core.newcomer.store(false, Ordering::Relaxed);
        }
        // A newer membership that includes this node means that it was added again.
        if members_id(&core) != outside && is_member(&core) {
            clear_removed(&core);
        }
        let wait = match next(&core, leaderless >= LEADERLESS_POLLS).await? {
            Next::End => return Ok(()),
            Next::Rest => {
                core.finish_change().await;
                let led = core.leadership.borrow().leader.is_some();
                leaderless = if led { 0 } else { leaderless + 1 };
                delays.reset();
                core.tick(REST).await;
                continue;
            }
            Next::Form(members) => {
                // It can lead only after the next iteration, so do not delay that.
                delays.reset();
                form(&core, members, &mut rng).await?
            }
            Next::Join => {
                let before = members_id(&core);
                match join(&core).await? {
                    JoinOutcome::Member => {
                        leaderless = 0;
                        continue;
                    }
                    JoinOutcome::Wait(why) => why,
                    // This is a different manager at a former member's address; it uses its own list.
                    JoinOutcome::Unknown(why) if !was_member(&core) && core.void_claim() => why,
                    JoinOutcome::Unknown(why) => {
                        outside = before;
                        report_not_member(&core, &why, std::mem::replace(&mut reported, true));
                        why
                    }
                }
            }
            Next::Wait(why) => why,
        };
        let looks = delays.attempts() + 1;
        // A removal was already logged.
        let news = looks.is_multiple_of(REPORT_EVERY) && (looks / REPORT_EVERY).is_power_of_two();
        if news && !core.removed.load(Ordering::Relaxed) {
            tracing::info!(reason = wait, "waiting to join the cluster");
        }
        tokio::time::sleep(delays.next_delay()).await;
    }
}

/// Logs, once, that this manager is not a member and how to add it.
fn report_not_member(core: &Core, why: &str, reported: bool) {
    let admit = format!("quorate cluster add {}", core.peer.addr);
    if was_member(core) {
        if core.set_removed(true) {
            tracing::warn!("{why} any more: it was removed. Stop it, or add it again with: {admit}");
        }
    } else if !reported {
        tracing::info!("{why} yet; add it with: {admit}");
    }
}

/// Clears the removed flag.
fn clear_removed(core: &Core) {
    if core.set_removed(false) {
        tracing::info!("this manager is a member again");
    }
}

/// The log id of the current membership entry.
fn members_id(core: &Core) -> Option<LogId> {
    *core.metrics().membership_config.log_id()
}

/// Whether its own log has it as a member.
fn is_member(core: &Core) -> bool {
    core.metrics().membership_config.get_node(&core.id).is_some()
}

/// Whether a cluster has had it as a member.
fn was_member(core: &Core) -> bool {
    had_member(&core.metrics().membership_config, core.id, core.newcomer.load(Ordering::Relaxed))
}

/// A removed member may or may not have received its removal entry. A newcomer may hold a snapshot from
/// before its admission, which was then lost with the leader; it does not count as a former member.
fn had_member(known: &StoredMembership, id: u64, newcomer: bool) -> bool {
    known.log_id().is_some() && (!newcomer || known.get_node(&id).is_some())
}

/// Whether this disk's membership was ever committed. A learner's log can contain an admission that was lost
/// with its leader; a voter's cannot.
fn had_disk(core: &Core) -> bool {
    let metrics = core.metrics();
    let known = &metrics.membership_config;
    let committed =
        *known.log_id() <= metrics.last_applied || known.voter_ids().any(|voter| voter == core.id);
    was_member(core) && (committed || known.get_node(&core.id).is_none())
}

async fn next(core: &Core, leaderless: bool) -> Result<Next, FatalError> {
    let initialized = match core.raft.is_initialized().await {
        Ok(initialized) => initialized,
        Err(Fatal::Stopped) => return Ok(Next::End),
        Err(e) => return Err(FatalError::Core(e.to_string())),
    };
    let ours = core.header.get();
    if initialized {
        let metrics = core.metrics();
        let known =
            metrics.membership_config.get_node(&core.id).filter(|known| known.matches_advertised(&core.peer));
        let votes = metrics.membership_config.voter_ids().any(|id| id == core.id);
        let stays = known.is_some_and(|known| votes || known.desired_role == DesiredRole::Learner);
        if !stays {
            core.refuse_copy().await?;
        }
        if (leaderless || !stays) && core.leadership.borrow().leader.is_none() {
            core.look_for_members().await;
        }
        if !stays {
            return Ok(Next::Join);
        }
        if let (Some(cluster), FORMING) = (ours.cluster, ours.epoch) {
            if metrics.committed_membership_config.log_id().is_none() {
                // A power cut could still lose the first configuration.
                return Ok(Next::Wait("the first configuration is not committed yet".to_owned()));
            }
            core.adopt(cluster, FORMED).await?;
        }
        return Ok(if leaderless { Next::Join } else { Next::Rest });
    }
    if core.listed.is_empty() || core.claimant().is_some() {
        return Ok(Next::Join);
    }
    let others = core.listed.iter().filter(|(name, _)| **name != core.peer.name);
    let asked =
        join_all(others.map(|(name, addr)| async move { (name, addr, core.identify(addr).await) })).await;
    let mut members = BTreeMap::from([(core.id, core.peer.clone())]);
    let mut missing = Vec::new();
    let mut formed = ours.cluster.is_some() && ours.epoch != FORMING;
    for (name, addr, response) in asked {
        let Some(response) = response else {
            missing.push(name.as_str());
            continue;
        };
        check(core, name, addr, &response, ours.cluster)?;
        formed |= response.initialized;
        let reported = response.member.unwrap_or_default();
        let (_, reported) = get_member(reported);
        members.insert(response.raft_id, Peer { name: name.clone(), addr: addr.clone(), ..reported });
    }
    if formed {
        return Ok(Next::Join);
    }
    if !missing.is_empty() {
        return Ok(Next::Wait(format!("no response from {}", missing.join(", "))));
    }
    if core.listed.len() == 1 && core.listens() {
        return Ok(Next::Wait("checking for an existing cluster".to_owned()));
    }
    match core.listed.keys().next() {
        Some(first) if *first == core.peer.name => Ok(Next::Form(members)),
        first => Ok(Next::Wait(format!(
            "waiting for {} to bootstrap the cluster",
            first.map_or("nobody", String::as_str)
        ))),
    }
}

/// Rejects peers with an unexpected name or cluster.
fn check(
    core: &Core,
    name: &str,
    addr: &str,
    response: &pb::IdentifyResponse,
    ours: Option<ClusterId>,
) -> Result<(), FatalError> {
    if response.name != name {
        let expected = name.to_owned();
        let found = response.name.clone();
        return Err(FatalError::OtherName { addr: addr.to_owned(), expected, found });
    }
    let theirs = get_cluster(&response.cluster).unwrap_or_default();
    match (ours, theirs) {
        (Some(ours), Some(theirs)) if ours != theirs && core.header.get().epoch != FORMING => {
            Err(FatalError::OtherCluster { peer: name.to_owned(), addr: addr.to_owned(), theirs, ours })
        }
        _ => Ok(()),
    }
}

async fn form(core: &Core, members: BTreeMap<u64, Peer>, rng: &mut Rng) -> Result<String, FatalError> {
    let cluster = core.header.cluster().unwrap_or_else(|| ClusterId::generate(core.clock.now(), rng));
    core.adopt(cluster, FORMING).await?;
    let mut names: Vec<&str> = members.values().map(|peer| peer.name.as_str()).collect();
    names.sort_unstable();
    tracing::info!(%cluster, managers = names.join(", "), "forming the cluster");
    match core.raft.initialize(members).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
            Ok("the cluster is formed".to_owned())
        }
        Err(RaftError::Fatal(Fatal::Stopped)) => Ok(STOPPING.to_owned()),
        Err(e) => Err(FatalError::Core(e.to_string())),
    }
}

/// Asks the leader, wherever it is, for the next step.
async fn join(core: &Core) -> Result<JoinOutcome, FatalError> {
    let leader = core.other_leader().map(|l| l.addr);
    let listed =
        core.listed.iter().filter(|(name, _)| **name != core.peer.name).map(|(_, addr)| addr.clone());
    let members = core.metrics().membership_config;
    let members = members.nodes().filter(|(id, _)| **id != core.id).map(|(_, peer)| peer.addr.clone());
    let known = leader.into_iter().chain(members).chain(listed).chain(core.join.iter().cloned());
    let known = known.chain(core.claimant());
    let others = known.filter(|addr| *addr != core.peer.addr);
    let mut targets: Vec<String> = others.collect();
    let mut tried: Vec<String> = Vec::new();
    let mut why = "waiting for the leader to add this manager".to_owned();
    let holds = match core.raft.is_initialized().await {
        Ok(initialized) => initialized,
        Err(Fatal::Stopped) => return Ok(JoinOutcome::Wait(STOPPING.to_owned())),
        Err(e) => return Err(FatalError::Core(e.to_string())),
    };
    let request = pb::JoinRequest {
        cluster: core.header.cluster().map(put_cluster).unwrap_or_default(),
        member: Some(put_member(core.id, &core.peer)),
        epoch: if holds { epoch_of(core.header.epoch()) } else { 0 },
        was_member: had_disk(core),
    };
    while let Some(addr) = (!targets.is_empty()).then(|| targets.remove(0)) {
        if tried.contains(&addr) {
            continue;
        }
        match ask(core, &addr, request.clone()).await.inspect_err(|status| core.peers.refused(status)) {
            Ok(response) => return joined(core, response).await,
            // Not fatal for a member: another cluster may have reused a former peer's address.
            Err(status) if status.code() == Code::FailedPrecondition && !was_member(core) => {
                return Err(FatalError::Refused(status.message().to_owned()));
            }
            Err(status) if status.code() == Code::NotFound => {
                return Ok(JoinOutcome::Unknown(status.message().to_owned()));
            }
            Err(status) => {
                tracing::debug!(addr, %status, "not joined yet");
                let hint = status.metadata().get(LEADER).and_then(|l| l.to_str().ok()).map(str::to_owned);
                // A redirect is not a useful reason to report.
                if hint.is_none() {
                    status.message().clone_into(&mut why);
                }
                targets.splice(0..0, hint);
            }
        }
        tried.push(addr);
    }
    if core.metrics().current_leader == Some(core.id) && core.peers.witness.may_serve() {
        // This node is the leader and updates its own record.
        if let Ok(response) = core.join(request).await {
            return joined(core, response).await;
        }
    }
    Ok(JoinOutcome::Wait(why))
}

async fn ask(core: &Core, addr: &str, request: pb::JoinRequest) -> Result<pb::JoinResponse, Status> {
    let mut client = core.peers.non_member(addr).map_err(|e| Status::unavailable(e.to_string()))?;
    let mut request = Request::new(request);
    let callee = core.membership().nodes().find(|(_, peer)| peer.addr == addr).map(|(id, _)| *id);
    witness::put(request.metadata_mut(), EVIDENCE, &core.peers.witness.evidence(callee));
    let call = client.join(request);
    let deadline = core.propose_timeout() * 2;
    let response = tokio::time::timeout(deadline, call).await;
    response.map_err(|_| Status::deadline_exceeded("timed out"))?.map(tonic::Response::into_inner)
}

async fn joined(core: &Core, response: pb::JoinResponse) -> Result<JoinOutcome, FatalError> {
    let cluster = get_cluster(&response.cluster).ok().flatten();
    if let Some(cluster) = cluster {
        core.adopt(cluster, response.epoch.max(FORMED)).await?;
    }
    clear_removed(core);
    let metrics = core.metrics();
    let known =
        metrics.membership_config.get_node(&core.id).filter(|known| known.matches_advertised(&core.peer));
    let votes = || response.voter && metrics.membership_config.voter_ids().any(|id| id == core.id);
    if known.is_some_and(|known| known.desired_role == DesiredRole::Learner || votes()) {
        return Ok(JoinOutcome::Member);
    }
    let usual = || "waiting for the leader to add this manager".to_owned();
    Ok(JoinOutcome::Wait(Some(response.waits_for).filter(|why| !why.is_empty()).unwrap_or_else(usual)))
}

#[cfg(test)]
mod tests {
    use quorate_base::TaskGroup;
    use quorate_base::test_util::ReservedPort;
    use quorate_pki::Security;
    use quorate_storage::{LogOptions, MemoryDisk, OpenError, Opened, Storage};

    use super::*;
    use crate::types::{Membership, log_id};
    use crate::{Advertised, Node, RaftConfig, Setup};

    fn open(disk: &MemoryDisk) -> Opened {
        loop {
            match Storage::open_memory(disk, "m1", LogOptions::default(), &mut Rng::seeded(1)) {
                // The previous owner is still shutting down.
                Err(OpenError::Locked { .. }) => std::thread::yield_now(),
                opened => return opened.unwrap(),
            }
        }
    }

    /// Runs the only manager of a cluster until it leads, and kills it.
    fn lead(disk: &MemoryDisk, addr: &str) {
        let setup = Setup {
            opened: open(disk),
            addr: addr.to_owned(),
            advertised: Advertised::default(),
            managers: [("m1".to_owned(), addr.to_owned())].into(),
            join: Vec::new(),
            config: RaftConfig::default(),
            security: Security::PlaintextLoopback,
            rng: Rng::seeded(2),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
            let node = Node::start(setup, &group).await.unwrap();
            let mut leadership = node.leadership();
            let led = tokio::time::timeout(Duration::from_secs(60), leadership.wait_for(|l| l.me)).await;
            led.expect("it leads").unwrap();
        });
    }

    #[test]
    fn a_log_with_its_own_removal_shows_former_membership() {
        let without_it = Membership::new(vec![[2].into()], BTreeMap::from([(2, Peer::default())])).unwrap();
        let known = StoredMembership::new(Some(log_id(3, 40)), without_it);
        assert!(!had_member(&StoredMembership::default(), 1, false), "nobody has let it in yet");
        assert!(had_member(&known, 1, false));
        // The leader sent a snapshot and died before the admission was replicated.
        assert!(!had_member(&known, 1, true));
        assert!(had_member(&known, 2, true));
    }

    #[test]
    fn a_manager_that_moves_during_bootstrap_still_leads() {
        let disk = MemoryDisk::new();
        lead(&disk, &ReservedPort::new().unwrap().leak().to_string());
        // Simulate a stop just before bootstrap completed.
        let header = open(&disk).storage.header;
        header.join_cluster(header.cluster().unwrap(), FORMING).unwrap();
        drop(header);
        lead(&disk, &ReservedPort::new().unwrap().leak().to_string());
        assert_eq!(open(&disk).storage.header.get().epoch, FORMED);
    }
}
