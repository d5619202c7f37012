//! The last phase of some seeds: the cluster falls idle, and then one fault comes and stays. A healthy, connected majority
//! remains, so writes must commit within a bound.

use std::time::Duration;

use quorate_model::{JobId, Name};
use quorate_raft::Node;
use quorate_state::{Actor, Command, Envelope};
use turmoil::Sim;

use crate::links::Defect;
use crate::world::World;
use crate::{clone, run};

/// How long a write may take, beyond the time that its bytes need.
const COMMIT: Duration = Duration::from_secs(10);
/// An idle cluster opens no connection for this long.
const QUIET: Duration = Duration::from_secs(4);
/// It gets that quiet within this time, in which its timers forget the earlier faults.
const FALLS_QUIET: Duration = Duration::from_secs(30);
/// How long a follower that gets no entries may count as ready.
const UNREADY: Duration = Duration::from_secs(5);
/// Longer than a leader waits for its disk.
const SHARED_STALL: Duration = Duration::from_secs(5);
/// How long a clone gets to do harm.
const CLONE_RUNS: Duration = Duration::from_secs(4);
/// In bytes a second. The large write then takes longer than any timeout of the simulated managers.
const NARROW_RATE: u32 = 96 << 10;
const LARGE_BYTES: u32 = 300 << 10;
/// More than a packet.
const USUAL_BYTES: u32 = 4 << 10;
/// About what an envelope of [`write()`] takes.
const ENVELOPE_BYTES: u32 = 30;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    NarrowLinks,
    LossyLinks,
    LeaderSendsOnlySmallPackets,
    FollowerGetsOnlySmallPackets,
    LeaderDiskHangs,
    AllDisksStall,
    CloneBesideOriginal,
    CloneInPlace,
}

/// Each with its name among the counts.
pub(crate) const FAULTS: [(Fault, &str); 8] = [
    (Fault::NarrowLinks, "lasting narrow links"),
    (Fault::LossyLinks, "lasting lossy links"),
    (Fault::LeaderSendsOnlySmallPackets, "leaders with small packets"),
    (Fault::FollowerGetsOnlySmallPackets, "followers with small packets"),
    (Fault::LeaderDiskHangs, "hung leader disks"),
    (Fault::AllDisksStall, "shared stalls"),
    (Fault::CloneBesideOriginal, "clones beside originals"),
    (Fault::CloneInPlace, "clones in place"),
];

/// Runs the phase. The members must have converged.
pub(crate) fn run(sim: &mut Sim<'_>, world: &World) {
    let mut rng = world.rng("lasting fault");
    let mut phase = Phase { sim, world };
    phase.fall_quiet();
    let Some(leader) = world.leader() else {
        return world.judge(Err("L9: an idle cluster has lost its leader".to_owned()));
    };
    let size = world.disks.len();
    let (fault, name) = *rng.pick(&FAULTS).unwrap();
    world.count(name);
    world.say(|| format!("{fault:?} comes and stays; member {leader} leads"));
    let term = world.newest_led();
    let follower = (leader + 1) % size;
    let damage_links_of = |from, defect| (0..size).for_each(|to| world.links.damage(from, to, defect));
    match fault {
        Fault::NarrowLinks => {
            (0..size).for_each(|from| damage_links_of(from, Defect::Narrow { rate: NARROW_RATE }));
            let crossing = Duration::from_secs(
                (u64::from(LARGE_BYTES) * (size as u64 - 1)).div_ceil(NARROW_RATE.into()),
            );
            phase.commit(fault, LARGE_BYTES, COMMIT + crossing);
        }
        Fault::LossyLinks => (0..size).for_each(|from| damage_links_of(from, Defect::Lossy { share: 0.05 })),
        Fault::LeaderSendsOnlySmallPackets => damage_links_of(leader, Defect::SmallPackets),
        Fault::FollowerGetsOnlySmallPackets => {
            world.links.damage(leader, follower, Defect::SmallPackets);
            phase.commit(fault, USUAL_BYTES, COMMIT);
            if !phase.until(UNREADY, || world.members()[follower].is_some_and(|seen| seen.is_impaired)) {
                world.judge(Err(format!("L10: a follower is ready {UNREADY:?} after it missed an entry")));
            }
        }
        Fault::LeaderDiskHangs => world.disks[leader].hold_flushes(),
        Fault::AllDisksStall => {
            world.disks.iter().for_each(|disk| disk.hold_flushes());
            world.wanted_write.set(Some(USUAL_BYTES));
            phase.until(SHARED_STALL, || false);
            world.disks.iter().for_each(|disk| disk.release_flushes());
        }
        Fault::CloneBesideOriginal | Fault::CloneInPlace => {
            let is_in_place = matches!(fault, Fault::CloneInPlace);
            let original = if rng.chance(0.5) { leader } else { follower };
            let copy = world.disks[original].copy();
            let last_shared = world.members()[original].map_or(0, |seen| seen.stored);
            // The real history goes on too.
            phase.commit(fault, USUAL_BYTES, COMMIT);
            clone::start(phase.sim, world, original, copy, is_in_place);
            phase.until(CLONE_RUNS, || false);
            if is_in_place && !can_quorum_see_fork(world, last_shared) {
                // The members cannot tell that they were not restored, so they must wait for an operator.
                return world.count("clones that no quorum can recognise");
            }
        }
    }
    // The first may have been under way before the fault took effect.
    phase.commit(fault, USUAL_BYTES, COMMIT);
    phase.commit(fault, USUAL_BYTES, COMMIT);
    let has_best_leader = matches!(
        fault,
        Fault::NarrowLinks
            | Fault::FollowerGetsOnlySmallPackets
            | Fault::AllDisksStall
            | Fault::CloneBesideOriginal
    );
    if has_best_leader && world.newest_led() > term {
        world.judge(Err(format!("L11: {fault:?} ended term {term}, although no better leader exists")));
    }
}

/// Whether a quorum stores an entry after `last_shared`, where a clone's history forks, and a member has applied it.
fn can_quorum_see_fork(world: &World, last_shared: u64) -> bool {
    let members = world.members();
    let storing = members.iter().flatten().filter(|seen| seen.stored > last_shared).count();
    let is_applied = members.iter().flatten().any(|seen| seen.applied > last_shared);
    is_applied && storing * 2 > members.len()
}

struct Phase<'a, 'sim> {
    sim: &'a mut Sim<'sim>,
    world: &'a World,
}

impl Phase<'_, '_> {
    /// Lets time pass until `is_reached`; false if `limit` is over first, or a rule is broken.
    fn until(&mut self, limit: Duration, mut is_reached: impl FnMut() -> bool) -> bool {
        let end = self.sim.elapsed() + limit;
        while self.world.broken().is_none() && self.sim.elapsed() < end {
            if is_reached() {
                return true;
            }
            run::step(self.sim, self.world);
        }
        false
    }

    fn fall_quiet(&mut self) {
        let links = &self.world.links;
        let end = self.sim.elapsed() + FALLS_QUIET;
        let mut known = links.connections();
        while self.until(QUIET, || links.connections() > known) {
            known = links.connections();
            if self.sim.elapsed() > end {
                self.world
                    .judge(Err(format!("L9: an idle cluster still opens connections after {FALLS_QUIET:?}")));
            }
        }
    }

    /// L8: a write of `bytes` commits within `limit`.
    fn commit(&mut self, fault: Fault, bytes: u32, limit: Duration) {
        let world = self.world;
        world.wanted_write.set(Some(bytes));
        if !self.until(limit, || world.wanted_write.get().is_none()) {
            world.judge(Err(format!(
                "L8: with {fault:?}, no write of {bytes} bytes commits within {limit:?}"
            )));
        }
    }
}

/// Makes the write that the phase waits for, if this member leads. It changes nothing, so the state stays small.
pub(crate) async fn write(world: &World, node: &Node, name: &Name) {
    let leads = node.leadership().borrow().me;
    let Some(bytes) = world.wanted_write.get().filter(|_| leads) else { return };
    let command = Command::ForgetJob { job: JobId(u32::MAX) };
    let envelope = Envelope {
        proposed_at: node.view().now(),
        fence: None,
        actor: Actor::Manager(name.clone()),
        request: None,
        trace: None,
        audit: None,
        command,
    };
    if node.propose(vec![envelope; (bytes / ENVELOPE_BYTES) as usize]).await.is_ok() {
        world.wanted_write.set(None);
    }
}
