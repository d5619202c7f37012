//! A phase near the end of a seed: every disk turns slow. The leader must stay, and once it is killed or
//! frozen, its successor must commit within a second plus ten flushes.

use std::time::Duration;

use turmoil::Sim;

use crate::host::name;
use crate::world::World;

/// The mean flush times to choose from. A simulated flush takes 50 % to 150 % of that, so at most 2 s.
const FLUSHES: [Duration; 4] = [
    Duration::from_millis(110),
    Duration::from_millis(250),
    Duration::from_millis(600),
    Duration::from_millis(1330),
];
/// How long the first leader must stay, in flushes.
const KEPT_FLUSHES: u32 = 4;
/// How long a new leader may take: this, and [`ELECTION_FLUSHES`].
const ELECTION: Duration = Duration::from_secs(1);
const ELECTION_FLUSHES: u32 = 10;
/// The time after which timers have forgotten the delays of earlier faults.
pub(crate) const CALM: Duration = Duration::from_secs(11);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) enum SlowDisks {
    #[default]
    Waiting,
    /// The disks are slow and `leader` must keep its term.
    Slow {
        flush: Duration,
        leader: usize,
        term: u64,
        since: Duration,
    },
    /// `leader` is gone. The cluster had applied `applied`.
    Electing {
        flush: Duration,
        leader: usize,
        term: u64,
        applied: u64,
        frozen: bool,
        since: Duration,
    },
    Over,
}

impl SlowDisks {
    pub(crate) const fn new(world: &World) -> Self {
        if world.ends_with_slow_disks { Self::Waiting } else { Self::Over }
    }

    /// Advances the phase; true when it is over. `calm_for` is the time since the faults ended.
    pub(crate) fn act(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        now: Duration,
        calm_for: Duration,
    ) -> bool {
        match *self {
            Self::Waiting if calm_for >= CALM => self.slow_down(world, now),
            Self::Waiting => {}
            Self::Slow { flush, leader, term, since } => {
                if world.newest_led() > term {
                    world.judge(Err(format!("L5: the leader was replaced because flushes take {flush:?}")));
                } else if now > since + ELECTION + flush * KEPT_FLUSHES {
                    let frozen = remove(sim, world, leader);
                    let applied = world.members().iter().flatten().map(|seen| seen.applied).max();
                    let applied = applied.unwrap_or_default();
                    *self = Self::Electing { flush, leader, term, applied, frozen, since: now };
                }
            }
            Self::Electing { flush, leader, term, applied, frozen, since } => {
                let limit = ELECTION + flush * ELECTION_FLUSHES;
                let has_committed = world
                    .members()
                    .iter()
                    .flatten()
                    .any(|seen| seen.leads && seen.applied > applied && seen.applied_term > term);
                if has_committed {
                    world.count("elections on slow disks");
                    world.say(|| format!("a new leader after {:?}, with flushes of {flush:?}", now - since));
                    restore(sim, world, leader, frozen);
                    *self = Self::Over;
                } else if now > since + limit {
                    world
                        .judge(Err(format!("L6: no new leader within {limit:?}, with flushes of {flush:?}")));
                }
            }
            Self::Over => return true,
        }
        false
    }

    fn slow_down(&mut self, world: &World, now: Duration) {
        let Some(leader) = world.leader() else {
            return world.judge(Err("L5: the leader was lost without any fault".to_owned()));
        };
        let flush = *world.rng("slow disks").pick(&FLUSHES).unwrap();
        world.disks.iter().for_each(|disk| disk.slow_flushes(flush));
        world.say(|| format!("{now:?}: flushes take {flush:?}"));
        world.asks_for_write.set(true);
        *self = Self::Slow { flush, leader, term: world.newest_led(), since: now };
    }

    /// Whether it is under way, so that the members need not be the same.
    pub(crate) const fn is_active(&self) -> bool {
        matches!(self, Self::Slow { .. } | Self::Electing { .. })
    }
}

/// Kills or freezes the leader, and returns whether it froze.
fn remove(sim: &mut Sim<'_>, world: &World, leader: usize) -> bool {
    world.asks_for_write.set(false);
    let frozen = world.rng("slow leader").chance(0.5);
    if frozen {
        others(world, leader).for_each(|other| sim.hold(name(leader), name(other)));
    } else {
        sim.crash(name(leader));
        world.sees(leader, None);
    }
    frozen
}

fn restore(sim: &mut Sim<'_>, world: &World, leader: usize, frozen: bool) {
    world.disks.iter().for_each(|disk| disk.slow_flushes(world.flush));
    if frozen {
        others(world, leader).for_each(|other| sim.release(name(leader), name(other)));
    } else {
        sim.bounce(name(leader));
    }
}

fn others(world: &World, member: usize) -> impl Iterator<Item = usize> + use<> {
    (0..world.disks.len()).filter(move |other| *other != member)
}
