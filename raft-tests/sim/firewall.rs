//! Refused inbound connections: a member's ports are blocked while it can still dial out.
//!
//! Rules come and go among the other faults. Near the end of the seed, one is checked alone. A blocked leader must be
//! replaced, once. If a follower is blocked, or all members alike, the leader must stay.

use std::time::Duration;

use quorate_base::Rng;

use crate::host::{API, PEERS};
use crate::slow::CALM;
use crate::world::World;

/// How long a blocked leader may stay.
const REPLACED: Duration = Duration::from_secs(3);
/// How long nobody else may be elected. Another hand-over would fit.
const STABLE: Duration = Duration::from_secs(4);
const PORTS: [&[u16]; 3] = [&[PEERS], &[API], &[PEERS, API]];

/// The firewall of one host. The default blocks nothing.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rule {
    pub(crate) ports: &'static [u16],
    /// Whether a new connection fails at once, instead of hanging.
    pub(crate) rejects: bool,
    pub(crate) cuts_established: bool,
}

impl Rule {
    fn random(rng: &mut Rng) -> Self {
        let ports = *rng.pick(&PORTS).unwrap();
        Self { ports, rejects: rng.chance(0.5), cuts_established: rng.chance(0.5) }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Firewall {
    /// Among the other faults. The rules change at `next`.
    Random {
        next: Duration,
    },
    Waiting,
    /// `leader` is blocked and must be replaced.
    Replacing {
        leader: usize,
        since: Duration,
    },
    /// No term may follow `term`.
    Stable {
        term: u64,
        since: Duration,
    },
    Over,
}

impl Firewall {
    /// A third of the seeds have this fault. None of them ends with slow disks.
    pub(crate) const fn is_in(seed: u64) -> bool {
        seed % 3 == 2
    }

    pub(crate) const fn new(seed: u64) -> Self {
        if Self::is_in(seed) { Self::Random { next: Duration::from_secs(1) } } else { Self::Over }
    }

    /// Changes the rules now and then, until the faults end.
    pub(crate) fn disturb(&mut self, world: &World, now: Duration) {
        let Self::Random { next } = *self else { return };
        if world.peace.get() {
            open_all(world);
            *self = Self::Waiting;
        } else if now >= next {
            let mut rng = world.rng("firewall");
            open_all(world);
            if let Some(leader) = leaders(world).next().filter(|_| rng.chance(0.5)) {
                block(world, leader, Rule::random(&mut rng));
            }
            *self = Self::Random { next: now + rng.duration_between(Duration::from_millis(500), STABLE) };
        }
    }

    /// Runs the check once the cluster `is_settled`; true when it is over and the cluster has settled again.
    /// `calm_for` is the time since the faults ended.
    pub(crate) fn check(
        &mut self,
        world: &World,
        now: Duration,
        calm_for: Duration,
        is_settled: bool,
    ) -> bool {
        match *self {
            Self::Waiting if is_settled && calm_for >= CALM => self.start_check(world, now),
            Self::Random { .. } | Self::Waiting => {}
            Self::Replacing { leader, since } => {
                if leaders(world).any(|member| member != leader) {
                    world.count("replaced blocked leaders");
                    *self = Self::Stable { term: world.newest_led(), since: now };
                } else if now > since + REPLACED {
                    world.judge(Err(format!(
                        "L7: no new leader {REPLACED:?} after the leader's ports were blocked"
                    )));
                }
            }
            Self::Stable { term, since } => {
                if world.newest_led() > term {
                    world.judge(Err(format!(
                        "L7: blocked ports ended term {term}, although no better leader exists"
                    )));
                } else if now > since + STABLE {
                    open_all(world);
                    *self = Self::Over;
                }
            }
            Self::Over => return is_settled,
        }
        false
    }

    fn start_check(&mut self, world: &World, now: Duration) {
        let Some(leader) = leaders(world).next() else { return };
        let mut rng = world.rng("firewall check");
        let rule = Rule::random(&mut rng);
        let size = world.disks.len();
        *self = Self::Stable { term: world.newest_led(), since: now };
        // A blocked port is found only once somebody uses the cluster.
        world.called.set(Some(usize::try_from(rng.below(size as u64)).unwrap()));
        match rng.below(4) {
            0 => block(world, (leader + 1) % size, rule),
            // Without the established connections, there would be no quorum.
            1 => (0..size).for_each(|member| block(world, member, Rule { cuts_established: false, ..rule })),
            _ => {
                block(world, leader, rule);
                *self = Self::Replacing { leader, since: now };
            }
        }
    }
}

fn leaders(world: &World) -> impl Iterator<Item = usize> {
    let members = world.members().into_iter().enumerate();
    members.filter(|(_, seen)| seen.is_some_and(|seen| seen.leads)).map(|(member, _)| member)
}

fn block(world: &World, member: usize, rule: Rule) {
    world.say(|| format!("member {member} gets the firewall {rule:?}"));
    world.firewalls[member].send_replace(rule);
}

fn open_all(world: &World) {
    for firewall in &world.firewalls {
        firewall.send_replace(Rule::default());
    }
}
