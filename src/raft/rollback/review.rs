//! Ends the effect of a word that turns out to be wrong, or no longer matters.

use std::future::ready;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;

use super::findings::{Effect, Findings, Word};
use super::is_sole_voter;
use super::logs::{Relation, digest};
use super::promises::rank;
use crate::core::Core;
use crate::types::term_of;

/// The interval between reviews while anything speaks against this manager.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the node stops.
pub(super) async fn run(core: &Core) {
    let witness = &core.peers.witness;
    loop {
        witness.until(|findings| (!findings.is_empty()).then_some(())).await;
        let open: Vec<Word> = {
            let findings = witness.findings.borrow();
            let open = findings.accusations().filter(|accusation| accusation.effect != Effect::Discredited);
            open.map(|accusation| accusation.word.clone()).collect()
        };
        join_all(open.iter().map(|word| review(core, word))).await;
        review_leader(core).await;
        let applied = core.published.last_applied();
        witness.update(|findings| findings.expire(applied, core.clock.monotonic()));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Lets a manager that has refused a leader follow again, once a confirmed leader has all that it has applied.
async fn review_leader(core: &Core) -> Option<()> {
    let witness = &core.peers.witness;
    let mut leader = None;
    witness.update(|findings| leader = findings.take_leader_to_check());
    if core.relation_of(leader?).await? == Relation::Contains {
        witness.update(Findings::trust_leader);
    }
    Some(())
}

/// Asks whoever is at the accuser's address now. Without a response, the accusation stands.
async fn review(core: &Core, word: &Word) -> Option<()> {
    let witness = &core.peers.witness;
    let applied = core.known_applied();
    let index = applied.map_or(0, |applied| applied.index);
    let theirs = core.ask_for_log(word.member, &word.addr, index).await?;
    let evidence = theirs.evidence?;
    if core.accusation(&evidence, core.id).await.is_none() {
        // A sponsor forgets the old promise as soon as it has a new one, and its log must be waited for all the same.
        if !witness.findings.borrow().is_sponsored() {
            witness.update(|findings| findings.dismiss(word.member));
        }
        return Some(());
    }
    // A sole voter commits alone, so its entries say nothing about whose history is the cluster's.
    let applied = applied.filter(|_| !is_sole_voter(&core.membership(), core.id))?;
    let is_replaced = |promise: &_| (term_of(&applied), applied.index + 1) >= rank(promise);
    let relation = Relation::of(&theirs, digest(&witness.log, index).await?);
    if let Some(promise) = evidence.callee.filter(is_replaced).filter(|_| relation == Relation::Contains) {
        witness.make_good(&promise);
        witness.update(|findings| findings.dismiss(word.member));
        return Some(());
    }
    let run = evidence.caller_at_start?.run;
    let has_forked = relation == Relation::Forked
        || (witness.is_suspended() && has_forked_after(core, word, run, index).await);
    if has_forked {
        witness.update(|findings| findings.discredit(word.member, run, core.clock.monotonic()));
    }
    Some(())
}

/// Whether the accuser's process `run` went on without an entry that this manager stores after `own_applied`, and that
/// another voter has applied. No leader tells a suspended manager of that commit, and the others may need its vote.
///
/// An entry that this log lacks shows nothing: its voter may be the copy, and the accuser right.
async fn has_forked_after(core: &Core, word: &Word, run: u64, own_applied: u64) -> bool {
    let relation_to_commit_of = async |voter: u64| {
        let committed = core.applied_by(voter).await?;
        let index = committed.id.map(|id| id.index).filter(|&index| index > own_applied)?;
        let accuser = core.ask_for_log(word.member, &word.addr, index).await?;
        let is_same_process = accuser.evidence?.caller_at_start?.run == run;
        is_same_process.then(|| Relation::of(&accuser, committed))
    };
    let membership = core.membership();
    let others = membership.voter_ids().filter(|voter| ![core.id, word.member].contains(voter));
    let relations: FuturesUnordered<_> = others.map(relation_to_commit_of).collect();
    relations.any(|relation| ready(relation == Some(Relation::Forked))).await
}
