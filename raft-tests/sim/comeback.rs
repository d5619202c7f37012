//! The last phase of a seed: a leader or follower is partitioned and then reconnected. Its return must not
//! start a term or depose the leader.

use std::time::Duration;

use turmoil::Sim;

use crate::host::name;
use crate::world::World;

/// Within this another one has to lead.
const REPLACED: Duration = Duration::from_secs(15);
/// How long a follower is away.
const AWAY: Duration = Duration::from_secs(1);
/// How long nobody may be elected from then on: many elections would fit.
const REST: Duration = Duration::from_secs(2);
/// The time after the faults by which every connection works again. turmoil never retransmits, so one that lost
/// a segment stays silent until the peer keepalive closes it, which takes up to 3 s.
const RECONNECTED: Duration = Duration::from_secs(4);

/// A member that was away.
#[derive(Debug, Default)]
pub(crate) enum Comeback {
    #[default]
    None,
    /// A follower is cut off once the leader's heartbeats must reach all the others. Equal logs do not show
    /// that, because entries use another connection. Any earlier, the leader could lose its quorum, and would
    /// rightly be replaced. A leader is cut off at once: its successor's votes prove the connections it needs.
    Reconnecting,
    Away {
        member: usize,
        led: bool,
        term: u64,
        since: Duration,
    },
    Back {
        term: u64,
        since: Duration,
    },
    Over,
}

impl Comeback {
    /// Goes on with it once all members are the same; true when it is over. `calm_for` is the time since the
    /// faults ended.
    pub(crate) fn act(
        &mut self,
        sim: &mut Sim<'_>,
        world: &World,
        now: Duration,
        calm_for: Duration,
        same: bool,
    ) -> bool {
        let leader = world.leader();
        let newest = world.newest_led();
        match *self {
            Self::None => {
                if let Some(leader) = leader.filter(|_| same) {
                    let cuts_leader = world.rng("who").chance(0.5);
                    if cuts_leader {
                        away(sim, world, leader);
                        *self = Self::Away { member: leader, led: true, term: newest, since: now };
                    } else {
                        *self = Self::Reconnecting;
                    }
                }
            }
            Self::Reconnecting => {
                let has_reconnected = calm_for >= RECONNECTED;
                if let Some(leader) = leader.filter(|_| same && has_reconnected) {
                    let member = (leader + 1) % world.disks.len();
                    away(sim, world, member);
                    *self = Self::Away { member, led: false, term: newest, since: now };
                }
            }
            Self::Away { member, led, term, since } => {
                let over = if led { newest > term } else { now > since + AWAY };
                if over {
                    back(sim, world, member);
                    world.say(|| format!("member {member} is back, in term {newest}"));
                    *self = Self::Back { term: newest, since: now };
                } else if now > since + REPLACED {
                    world.judge(Err(format!("L3: nobody leads {REPLACED:?} after the leader was cut off")));
                }
            }
            Self::Back { term, since } => {
                if newest > term {
                    world.judge(Err(format!(
                        "L4: a member that was cut off came back in term {term}, and term {newest} began"
                    )));
                }
                if now > since + REST {
                    *self = Self::Over;
                }
            }
            Self::Over => return same,
        }
        false
    }

    /// Whether it waits for the members to be the same.
    pub(crate) const fn waits(&self) -> bool {
        matches!(self, Self::None | Self::Reconnecting | Self::Over)
    }
}

/// What is on the way waits, as for a process that stands still, or is lost.
fn away(sim: &mut Sim<'_>, world: &World, member: usize) {
    let frozen = world.rng("comeback").chance(0.5);
    world.say(|| format!("member {member} is cut off; frozen: {frozen}"));
    for other in (0..world.disks.len()).filter(|other| *other != member) {
        if frozen {
            sim.hold(name(member), name(other));
        } else {
            sim.partition(name(member), name(other));
        }
    }
}

fn back(sim: &mut Sim<'_>, world: &World, member: usize) {
    for other in (0..world.disks.len()).filter(|other| *other != member) {
        sim.repair(name(member), name(other));
        sim.release(name(member), name(other));
    }
}
