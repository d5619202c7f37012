//! Recognises a manager whose disk went back in time, or that runs on a copy of another's.
//!
//! Raft is safe only while members remember their votes and acknowledgements. Members therefore keep each other's
//! [`promises`], and compare them with the disks before every call ([`calls`]). A manager that seems to have broken one
//! weighs the accuser's word ([`findings`]). Once a leader has proven it, the store is set aside, and its manager rejoins
//! under a new Raft id. Agents show what the managers have lost together ([`history`]).

pub(crate) mod callers;
pub(crate) mod calls;
pub(crate) mod findings;
pub(crate) mod history;
pub(crate) mod logs;
mod outreach;
pub(crate) mod promises;
mod review;
pub(crate) mod witness;

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use quorate_base::sync::lock;
use quorate_storage::{Rollback, blocking};

use self::calls::Source;
use self::findings::Finding;
use crate::core::Core;
use crate::error::FatalError;
use crate::monitor::peer_status::{Notice, REMEMBERED, Topic};
use crate::types::StoredMembership;

/// How long a restarted sole voter waits for calls before it serves. It covers a retransmitted SYN and a status exchange.
const LISTEN: Duration = Duration::from_millis(1200);
/// How much longer it waits if none of its other nodes has called. Agents redial at least every two seconds by default.
const LISTEN_FOR_NODES: Duration = Duration::from_secs(1);
/// The interval at which new promises are saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// What becomes of a manager that has set its store aside.
const REJOIN_REMEDY: &str = "it rejoins once the other managers have a quorum. If they cannot have one, run quorate \
                             cluster recover on one of them";

/// Whether `id` needs no other member to commit.
pub(crate) fn is_sole_voter(membership: &StoredMembership, id: u64) -> bool {
    membership.voter_ids().eq([id])
}

/// The log index of the entry that set a membership.
pub(crate) fn index_of(membership: &StoredMembership) -> u64 {
    membership.log_id().map_or(0, |id| id.index)
}

/// Runs until this manager turns out to be rolled back or a copy. `previous` is the rollback that it is rejoining after.
pub(crate) async fn run(core: Arc<Core>, previous: Option<Rollback>) -> Result<(), FatalError> {
    let upkeep = async {
        tokio::join!(
            listen(&core),
            follow_membership(&core),
            rejoin(&core, previous),
            keep_saving(&core),
            Box::pin(hear_rejections(&core)),
            Box::pin(callers::run(&core)),
            Box::pin(review::run(&core)),
            Box::pin(outreach::run(&core)),
        );
    };
    let error = tokio::select! {
        biased;
        reason = core.peers.witness.until(|findings| findings.rolled_back().cloned()) => set_aside(&core, reason).await,
        copy = Box::pin(end_suspended_copy(&core)) => copy,
        Err(copied) = core.refuse_copy_at(&core.peer.addr) => copied,
        () = upkeep => return Ok(()),
    };
    core.fail(error);
    Ok(())
}

/// Lets the manager serve, which a sole voter does only after the others had time to call.
async fn listen(core: &Core) {
    let me = core.id;
    let is_alone =
        core.raft.with_raft_state(move |state| is_sole_voter(state.membership_state.effective(), me));
    if core.peers.witness.is_listening() && is_alone.await.unwrap_or(false) {
        tokio::time::sleep(LISTEN).await;
        let has_other_nodes = core.published.view().nodes().any(|node| node.name.as_str() != core.peer.name);
        let has_heard_one = lock(&core.nodes_ahead).has_checked_other_node;
        if has_other_nodes && !has_heard_one {
            tokio::time::sleep(LISTEN_FOR_NODES).await;
        }
    }
    core.peers.witness.stop_listening();
}

async fn follow_membership(core: &Core) {
    let mut metrics = core.raft.server_metrics();
    loop {
        let index = index_of(&metrics.borrow_and_update().committed_membership_config);
        core.peers.witness.set_membership_index(index);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

async fn hear_rejections(core: &Core) {
    let mut rejection = core.peers.witness.rejection.subscribe();
    rejection.mark_changed();
    while rejection.changed().await.is_ok() {
        let metadata = rejection.borrow_and_update().clone();
        let _has_no_call = core.hear_sender(Source::Rejection, &metadata).await;
    }
}

async fn keep_saving(core: &Core) {
    loop {
        core.tick(SAVE_INTERVAL).await;
        core.peers.witness.save(core.published.last_applied()).await;
    }
}

/// Reports a rollback that was found before this start, and forgets it once the manager has its cluster's state again.
async fn rejoin(core: &Core, previous: Option<Rollback>) {
    let Some(Rollback { reason, .. }) = previous else { return };
    *lock(&core.set_aside) = Some((reason, core.clock.monotonic()));
    if core.published.applied().wait_for(|revision| revision.0 > 0).await.is_err() {
        return;
    }
    let store = core.peers.witness.store.clone();
    if let Err(error) = blocking("quorate-rollback", move || store.clear()).await {
        tracing::warn!(%error, "cannot remove the record of the rollback");
    }
}

/// Resolves once this manager is suspended and turns out to be a copy, to which no leader would ever speak.
async fn end_suspended_copy(core: &Core) -> FatalError {
    let witness = &core.peers.witness;
    loop {
        witness.until(|findings| findings.is_suspended().then_some(())).await;
        if let Err(copy) = refuse_outdated_copy(core).await {
            return copy;
        }
        witness.until(|findings| (!findings.is_suspended()).then_some(())).await;
    }
}

/// Fails if this outdated store is a copy, which must not take its original's place.
async fn refuse_outdated_copy(core: &Core) -> Result<(), FatalError> {
    let listed = core.metrics().membership_config.get_node(&core.id).map(|peer| peer.addr.clone());
    let addr = listed.unwrap_or_else(|| core.peer.addr.clone());
    core.refuse_copy_at(&addr).await?;
    if addr == core.peer.addr { Ok(()) } else { Err(FatalError::OutdatedCopy { addr }) }
}

/// Has the store quarantined at the next start, unless this is a copy.
async fn set_aside(core: &Core, reason: String) -> FatalError {
    if let Err(copy) = refuse_outdated_copy(core).await {
        return copy;
    }
    let store = core.peers.witness.store.clone();
    let rollback = Rollback { raft_id: core.id, reason: reason.clone() };
    match blocking("quorate-rollback", move || store.record(&rollback)).await {
        Ok(()) => FatalError::RolledBack { reason },
        Err(error) => FatalError::Storage(error),
    }
}

impl Core {
    /// Why this manager has no state, if it has set a rolled-back store aside and not rejoined yet.
    fn pending_rejoin(&self) -> Option<String> {
        let is_pending = lock(&self.set_aside).is_some() && self.published.last_applied().is_none();
        is_pending.then(|| format!("its disk was rolled back; {REJOIN_REMEDY}"))
    }

    /// Names a manager whose history has forked from this one's.
    fn fork_warning(&self) -> Option<String> {
        let findings = self.peers.witness.findings.borrow();
        let forked = findings.forked()?;
        Some(format!(
            "{forked} has another history than this one. If it runs on a copy of a machine, stop it. Otherwise managers were \
             rolled back: stop them all, and run quorate cluster recover on the one whose writes you want to keep"
        ))
    }

    /// What operators should know about rollbacks of this manager.
    pub(crate) fn rollback_notices(&self) -> Vec<Notice> {
        let now = self.clock.monotonic();
        let notice =
            |message, ago| Notice { manager: self.peer.name.clone(), topic: Topic::Rollback, message, ago };
        let finding = self.peers.witness.finding().as_ref().map(Finding::to_string);
        let ongoing =
            finding.or_else(|| lock(&self.nodes_ahead).warning(now)).or_else(|| self.fork_warning());
        let past = lock(&self.set_aside).clone().and_then(|(reason, at)| {
            let what = format!(
                "its disk was rolled back ({reason}), and its old data is in the directory quarantine"
            );
            if self.published.last_applied().is_none() {
                return Some(notice(format!("{what}; {REJOIN_REMEDY}"), None));
            }
            let ago = now.since(at);
            (ago < REMEMBERED).then(|| notice(what, Some(ago)))
        });
        ongoing.map(|message| notice(message, None)).into_iter().chain(past).collect()
    }
}
