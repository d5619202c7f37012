//! Faults: what, when and for how long comes from the seed. Each seed draws its own mix, so that rare combinations meet.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_base::Rng;
use quorate_wire::agent::Fence;
use turmoil::Sim;

use crate::clock::{self, Leap};
use crate::correction;
use crate::host::name;
use crate::links::Defect;
use crate::rollback;
use crate::world::World;

/// What can go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A process dies; its disk has all that was written.
    Kill,
    /// A machine loses its power, and what was not flushed.
    PowerCut,
    /// All machines lose their power at once.
    Blackout,
    /// A member is cut off from all others.
    Cut,
    /// A member hears and is not heard, or the other way round.
    OneWay,
    /// What is on the way between two members waits.
    Hold,
    /// A member stands still: nothing gets in or out, and its disk does not move.
    Freeze,
    /// Messages take long.
    Jam,
    /// The links from a member are narrow, lose packets, or carry only small ones.
    BadLinks,
    /// Flushes of a disk take long.
    SlowDisk,
    /// A disk hangs.
    Hang,
    /// A disk fails a flush: its member has to end.
    FailedFlush,
    /// The leader is cut off while the others lose their power again and again.
    Storm,
    /// A wall clock is set.
    WallClock,
    /// All wall clocks are far off together, and are then corrected.
    ClockCorrection,
    /// A machine wakes from a sleep that nobody else noticed: all its timers are late.
    Sleep,
    /// A leader of before a disaster recovery, with a high term, speaks to an agent.
    Revenant,
    /// A disk is replaced by an empty one.
    NewDisk,
    /// A disk is replaced by an earlier copy of it.
    RollBack,
}

const FAULTS: [Fault; 19] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::Blackout,
    Fault::Cut,
    Fault::OneWay,
    Fault::Hold,
    Fault::Freeze,
    Fault::Jam,
    Fault::BadLinks,
    Fault::SlowDisk,
    Fault::Hang,
    Fault::FailedFlush,
    Fault::Storm,
    Fault::WallClock,
    Fault::ClockCorrection,
    Fault::Sleep,
    Fault::Revenant,
    Fault::NewDisk,
    Fault::RollBack,
];

const CALM_LATENCY: Duration = Duration::from_millis(3);
/// Wall clocks are off by less than answers are remembered, or a retry could be done again.
const MAX_SKEW: u64 = 1200;

/// The end of a fault.
#[derive(Clone, Copy, Debug)]
enum End {
    Start(usize),
    Mend,
    Quick,
    CorrectClocks,
    SoundDisk(usize),
    /// Its power, with all that its disk did not flush.
    Power(usize),
    Shake {
        rounds: u32,
    },
}

pub(crate) struct Nemesis {
    world: Rc<World>,
    rng: Rng,
    mix: Vec<Fault>,
    /// The longest time between two faults.
    pause: Duration,
    next: Duration,
    ends: BTreeMap<(Duration, u64), End>,
    order: u64,
    down: Vec<bool>,
}

impl Nemesis {
    pub(crate) fn new(world: Rc<World>) -> Self {
        let mut rng = world.rng("nemesis");
        let mut mix = FAULTS.to_vec();
        // A removed member takes a replica away, so disks must not be lost as well.
        mix.retain(|fault| !matches!(fault, Fault::NewDisk | Fault::RollBack) || !world.churns);
        rng.shuffle(&mut mix);
        mix.truncate(usize::try_from(rng.between(3, 10)).unwrap_or(5));
        let pause = rng.duration_between(Duration::from_millis(400), Duration::from_millis(2000));
        let next = Duration::from_millis(600);
        let down = vec![false; world.disks.len()];
        Self { world, rng, mix, pause, next, ends: BTreeMap::new(), order: 0, down }
    }

    /// Does what is due at `now`.
    pub(crate) fn act(&mut self, sim: &mut Sim<'_>, now: Duration) {
        self.due(sim, now);
        // One that ended by itself is started again, as by any supervisor.
        for member in 0..self.down.len() {
            if !self.down[member] && !sim.is_host_running(name(member)) {
                self.down[member] = true;
                self.world.sees(member, None);
                self.after(now, Duration::from_millis(300), End::Start(member));
            }
        }
        if let Some(leader) = self.world.abandoned.take().filter(|_| !self.world.peace.get()) {
            self.world.count("abandoned members");
            self.world.disks[leader].hold_flushes();
            self.after(now, Duration::from_millis(30), End::Power(leader));
        }
        if now >= self.next {
            self.next = now + self.rng.duration_between(Duration::from_millis(50), self.pause);
            if let Some(fault) = self.rng.pick(&self.mix).copied() {
                self.world.note(now.as_millis() as u64);
                self.world.say(|| format!("{now:?}: {fault:?}"));
                self.begin(sim, now, fault);
            }
        }
    }

    fn due(&mut self, sim: &mut Sim<'_>, now: Duration) {
        while let Some(first) = self.ends.first_entry().filter(|end| end.key().0 <= now) {
            let end = first.remove();
            self.end(sim, now, end);
        }
    }

    fn after(&mut self, now: Duration, wait: Duration, end: End) {
        self.order += 1;
        self.ends.insert((now + wait, self.order), end);
    }

    fn some_member(&mut self) -> usize {
        // Prefer the leader as the target.
        let leader = self.world.leader();
        match leader.filter(|_| self.rng.chance(0.5)) {
            Some(leader) => leader,
            None => usize::try_from(self.rng.below(self.down.len() as u64)).unwrap_or(0),
        }
    }

    fn begin(&mut self, sim: &mut Sim<'_>, now: Duration, fault: Fault) {
        let member = self.some_member();
        let spell = self.rng.duration_between(Duration::from_millis(20), Duration::from_millis(1500));
        match fault {
            Fault::Kill => self.crash(sim, now, member, spell, false),
            Fault::PowerCut => self.crash(sim, now, member, spell, true),
            Fault::Blackout => {
                self.world.count("blackouts");
                for member in 0..self.down.len() {
                    let wait =
                        self.rng.duration_between(Duration::from_millis(1), Duration::from_millis(500));
                    self.crash(sim, now, member, wait, true);
                }
            }
            Fault::Cut | Fault::OneWay | Fault::Hold | Fault::Freeze | Fault::Jam => {
                self.disturb(sim, fault, member);
                if fault == Fault::Freeze {
                    // All its timers are late as well, once anybody hears of it.
                    self.world.leaps.borrow_mut()[member] = Some(Leap::Still(spell));
                }
                self.after(now, spell, if fault == Fault::Jam { End::Quick } else { End::Mend });
                self.after(now, spell, End::SoundDisk(member));
            }
            Fault::BadLinks => {
                self.world.count("bad links");
                let defect = Defect::random(&mut self.rng);
                self.others(member).for_each(|other| self.world.links.damage(member, other, defect));
                // Often long enough for a transfer to be given up.
                self.after(now, spell * 3, End::Mend);
            }
            Fault::SlowDisk => {
                self.world.count("slow disks");
                // Often longer than the election timeout.
                let longest = Duration::from_millis(if self.rng.chance(0.5) { 60 } else { 600 });
                let delay = self.rng.duration_between(Duration::from_millis(10), longest);
                self.world.disks[member].slow_flushes(delay);
                self.after(now, spell, End::SoundDisk(member));
            }
            Fault::Hang => {
                self.world.disks[member].hold_flushes();
                self.after(now, spell, End::SoundDisk(member));
            }
            Fault::FailedFlush => self.world.disks[member].fail_next_flush(std::io::ErrorKind::Other),
            Fault::Storm => {
                self.world.count("storms");
                self.others(member).for_each(|other| sim.partition(name(member), name(other)));
                self.after(now, Duration::from_millis(1500), End::Mend);
                self.after(now, Duration::ZERO, End::Shake { rounds: 25 });
            }
            Fault::WallClock => {
                self.world.count("set clocks");
                let off = self.rng.below(2 * MAX_SKEW) as i64 - MAX_SKEW as i64;
                self.world.leaps.borrow_mut()[member] = Some(Leap::Wall(off));
            }
            Fault::ClockCorrection => {
                correction::begin(&self.world, &mut self.rng);
                // Often long enough for the managers to learn that their clocks agree.
                self.after(now, spell * 3, End::CorrectClocks);
            }
            Fault::Sleep => {
                self.world.count("sleeps");
                self.world.leaps.borrow_mut()[member] = Some(Leap::Still(spell));
            }
            Fault::Revenant => self.world.orders(Fence { epoch: 0, term: self.rng.between(1, 1000) }),
            Fault::RollBack => {
                if self.can_spare_a_disk() && self.world.rollbacks.is_detectable(member) {
                    self.crash(sim, now, member, spell, false);
                    rollback::restore(&self.world, member);
                }
            }
            Fault::NewDisk => {
                if self.can_spare_a_disk() {
                    self.crash(sim, now, member, spell, false);
                    self.world.replace_disk(member);
                }
            }
        }
    }

    /// Whether all members have a copy of everything, and know each other.
    fn can_spare_a_disk(&self) -> bool {
        self.world.members().iter().all(|seen| seen.is_some_and(|seen| seen.settled))
    }

    /// Disturbs the network of a member.
    fn disturb(&mut self, sim: &mut Sim<'_>, fault: Fault, member: usize) {
        let one = name(member);
        match fault {
            Fault::Cut => {
                self.world.count("partitions");
                self.others(member).for_each(|other| sim.partition(one.as_str(), name(other)));
            }
            Fault::OneWay => {
                self.world.count("one-way partitions");
                let mute = self.rng.chance(0.5);
                for other in self.others(member).map(name) {
                    let (from, to) = if mute { (&one, &other) } else { (&other, &one) };
                    sim.partition_oneway(from.as_str(), to.as_str());
                }
            }
            Fault::Freeze => {
                self.world.count("pauses");
                self.others(member).for_each(|other| sim.hold(one.as_str(), name(other)));
                self.world.disks[member].hold_flushes();
            }
            Fault::Jam => {
                let latency = self.rng.duration_between(Duration::from_millis(8), Duration::from_millis(240));
                sim.set_max_message_latency(latency);
            }
            _ => self.others(member).take(1).for_each(|other| sim.hold(one.as_str(), name(other))),
        }
    }

    fn end(&mut self, sim: &mut Sim<'_>, now: Duration, end: End) {
        match end {
            End::Start(member) => {
                self.down[member] = false;
                sim.bounce(name(member));
            }
            End::Mend => {
                self.world.links.repair_all();
                for one in 0..self.down.len() {
                    for other in one + 1..self.down.len() {
                        sim.repair(name(one), name(other));
                        sim.release(name(one), name(other));
                    }
                }
            }
            End::CorrectClocks => clock::set_all(0),
            End::Quick => sim.set_max_message_latency(CALM_LATENCY),
            End::SoundDisk(member) => {
                self.world.disks[member].slow_flushes(self.world.flush);
                self.world.disks[member].release_flushes();
            }
            End::Power(member) => {
                self.crash(sim, now, member, Duration::from_millis(300), true);
                self.end(sim, now, End::SoundDisk(member));
            }
            End::Shake { rounds } => {
                let member = usize::try_from(self.rng.below(self.down.len() as u64)).unwrap_or(0);
                let wait = self.rng.duration_between(Duration::from_millis(1), Duration::from_millis(30));
                self.crash(sim, now, member, wait, true);
                if rounds > 0 {
                    self.after(now, Duration::from_millis(60), End::Shake { rounds: rounds - 1 });
                }
            }
        }
    }

    fn others(&self, member: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.down.len()).filter(move |other| *other != member)
    }

    fn crash(&mut self, sim: &mut Sim<'_>, now: Duration, member: usize, wait: Duration, power: bool) {
        if self.down[member] {
            return;
        }
        self.down[member] = true;
        if power {
            self.world.count("power cuts");
            self.world.disks[member].power_cut(self.rng.next_u64());
        } else {
            self.world.count("kills");
        }
        sim.crash(name(member));
        self.world.sees(member, None);
        self.after(now, wait, End::Start(member));
    }

    /// Ends all faults.
    pub(crate) fn rest(&mut self, sim: &mut Sim<'_>, now: Duration) {
        self.ends.retain(|_, end| matches!(end, End::Start(_)));
        for end in [End::Mend, End::Quick].into_iter().chain((0..self.down.len()).map(End::SoundDisk)) {
            self.end(sim, now, end);
        }
        clock::correct_for_good();
        self.next = Duration::MAX;
    }
}
