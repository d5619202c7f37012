//! Membership churn: the leader picks random voter sets.

use std::time::Duration;

use quorate_base::Rng;
use quorate_model::RaftId;
use quorate_raft::{MembershipError, Node};

use crate::host::{address, name};
use crate::world::World;

/// How long members are left out now and then.
const OUT: Duration = Duration::from_secs(4);

/// Changes the members whenever this one leads, in a seed in which they change; once the faults are over all vote again.
pub(crate) async fn run(world: &World, node: &Node, mut rng: Rng) {
    let mut leadership = node.leadership();
    while world.churns && leadership.wait_for(|now| now.me).await.is_ok() {
        tokio::time::sleep(rng.duration_between(Duration::from_millis(50), Duration::from_millis(800))).await;
        let ids = world.ids.borrow().clone();
        let mut voters: Vec<RaftId> = ids.iter().copied().map(RaftId).collect();
        if !world.peace.get() {
            rng.shuffle(&mut voters);
            voters.truncate(usize::try_from(rng.between(0, ids.len() as u64 - 1)).unwrap_or(1));
            // A leader that has left refuses further changes.
            let me = node.identity().id;
            voters.retain(|voter| *voter != me);
            voters.push(me);
        }
        let members = node.status().members;
        if world.peace.get() && members.len() == ids.len() && members.iter().all(|member| member.voter) {
            continue;
        }
        for (member, id) in
            ids.iter().enumerate().filter(|(_, id)| members.iter().all(|known| known.id.0 != **id))
        {
            if node.add_learner(RaftId(*id), &name(member), &address(member)).await.is_ok() {
                world.count("added learners");
            }
        }
        // Whoever does not vote any more leaves, and comes back as a learner at the next turn.
        let changed = node.change_voters(&voters).await;
        world.say(|| format!("the voters become {voters:?}: {changed:?}"));
        world.count(match changed {
            Ok(()) => "changed members",
            // It never began.
            Err(MembershipError::NotLeader { .. }) => "refused changes",
            Err(_) => "interrupted changes",
        });
        let out = ids.iter().position(|id| !voters.contains(&RaftId(*id)));
        if let Some(out) = out.filter(|_| !world.peace.get() && rng.chance(0.25)) {
            tokio::time::sleep(OUT).await;
            abandon(world, node, out).await;
        }
    }
}

/// Re-adds a member that knows it was removed, and leaves it with the newest log, so that only it can be
/// elected.
async fn abandon(world: &World, node: &Node, member: usize) {
    let me = node.identity().id;
    let ids = world.ids.borrow().clone();
    let (Some(id), Some(own)) = (ids.get(member).copied().map(RaftId), ids.iter().position(|id| *id == me.0))
    else {
        return;
    };
    // The faults may have ended while it was out.
    if world.peace.get() {
        return;
    }
    if node.add_learner(id, &name(member), &address(member)).await.is_ok()
        && node.change_voters(&[me, id]).await.is_ok()
    {
        world.abandoned.set(Some(own));
    }
}
