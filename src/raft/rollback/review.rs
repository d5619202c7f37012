//! Ends the effect of a word that turns out to be wrong, or no longer matters.

use std::time::Duration;

use futures::future::join_all;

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
    match Relation::of(&theirs, digest(&witness.log, index).await?) {
        Relation::Contains => {
            witness.make_good(&evidence.callee.filter(is_replaced)?);
            witness.update(|findings| findings.dismiss(word.member));
        }
        Relation::Forked => {
            let run = evidence.caller_at_start?.run;
            witness.update(|findings| findings.discredit(word.member, run, core.clock.monotonic()));
        }
        Relation::Unknown => {}
    }
    Some(())
}
