//! Fencing: a leader's plans must not apply in another term, and a deposed leader must send no orders.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::Rng;
use quorate_manager::sim::Replica;
use quorate_model::Term;
use quorate_raft::ORDERS_WITHIN;
use quorate_raft_tests::rules::ordered;
use quorate_state::{Actor, Command};

use crate::client::spec;
use crate::world::World;

/// Plans at one manager, whenever it leads, until the world is over.
pub(crate) async fn run(world: &World, replica: &Replica, mut rng: Rng) {
    let mut leadership = replica.core.node.leadership();
    while !world.over.get() {
        let Ok(now) = leadership.wait_for(|now| now.me).await.map(|now| now.term) else { return };
        tokio::time::sleep(rng.duration_between(Duration::from_millis(20), Duration::from_millis(1500)))
            .await;
        order(world, replica, now).await;
        // A new leader takes no writes before a quorum has confirmed it.
        if replica.core.node.read_index().await.is_err() {
            continue;
        }
        // Now and then the plan is that of an earlier leader, and was long on its way.
        let term = if rng.chance(0.3) { Term(rng.between(1, now.0)) } else { now };
        let Some(mut spec) = spec("plan", "term", term.0) else { return };
        // No two plans are the same: one that changes nothing is not seen.
        spec.labels.insert("moment".to_owned(), world.moment().to_string());
        let plan = Command::ApplyJob { spec: Arc::new(spec), expect: None };
        let actor = Actor::Manager(replica.core.name.clone());
        if replica.core.proposer.submit_fenced(actor, term, plan).await.is_err() {
            world.count("late plans");
        }
    }
}

/// The leader of `term` sends an order to an agent.
async fn order(world: &World, replica: &Replica, term: Term) {
    let newest = world.newest_led();
    tokio::time::sleep(ORDERS_WITHIN).await;
    if replica.core.node.still_leads(term).await {
        world.judge(ordered(term.0, newest));
    } else {
        world.count("withheld orders");
    }
}
