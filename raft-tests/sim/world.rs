//! What all hosts of a simulation share: disks, random numbers, what is known of the members, and the rules.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::Rng;
use quorate_raft::{RaftStatus, Role};
use quorate_raft_tests::rules::{
    Durable, Effects, Entries, Identities, Leaders, Memory, Obeyed, Replay, States, Verdict, Watermarks,
    planned,
};
use quorate_state::{Event, Object, State};
use quorate_storage::MemoryDisk;
use quorate_wire::agent::Fence;
use quorate_wire::store::digest;
use tokio::sync::watch;

use crate::calls::{Calls, job_of};
use crate::host::member_named;
use crate::links::Links;
use crate::rollback::Rollbacks;
use crate::{clone, firewall};

/// The whole state is compared at each index that this divides; entries are compared one by one.
const DIGEST_EVERY: u64 = 32;

/// What a member says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) applied: u64,
    /// The term of that entry.
    pub(crate) applied_term: u64,
    /// The index of the last entry in its log.
    pub(crate) stored: u64,
    pub(crate) leads: bool,
    /// It is not ready, although it runs.
    pub(crate) is_impaired: bool,
    /// It votes, and so do all others that there are, and nobody else; and it knows that.
    pub(crate) settled: bool,
    /// Its whole state was compared, since clients came to their end.
    pub(crate) compared: bool,
}

/// The rules of the members.
#[derive(Default)]
pub(crate) struct Rules {
    leaders: Leaders,
    entries: Entries<Arc<[Event]>>,
    durable: Durable,
    states: States,
    identities: Identities,
    agent: Obeyed,
    pub(crate) effects: Effects,
    pub(crate) replay: Replay,
    /// Indexes at which a member applied an entry that changed nothing.
    pub(crate) without: BTreeSet<u64>,
    /// The last log index of each member.
    ends: BTreeMap<u64, u64>,
}

pub(crate) struct World {
    pub(crate) disks: Vec<MemoryDisk>,
    pub(crate) firewalls: Vec<watch::Sender<firewall::Rule>>,
    pub(crate) links: Links,
    pub(crate) clone_to_start: clone::Pending,
    /// How long a sound disk takes to flush. What it loses at a power cut is what came in meanwhile.
    pub(crate) flush: Duration,
    /// The Raft id on each disk.
    pub(crate) ids: RefCell<Vec<u64>>,
    /// Every third seed does, because that phase takes as long as all others together.
    pub(crate) ends_with_slow_disks: bool,
    pub(crate) has_start_grace: bool,
    /// Which members come and go in this seed.
    pub(crate) churns: bool,
    /// The leader that shall lose what only one other member has.
    pub(crate) abandoned: Cell<Option<usize>>,
    /// The leader shall keep the disks busy, although the clients have ended.
    pub(crate) asks_for_write: Cell<bool>,
    /// The leader shall commit a write of so many bytes, and then clear this.
    pub(crate) wanted_write: Cell<Option<u32>>,
    /// The member that a client calls once, although the clients have ended.
    pub(crate) called: Cell<Option<usize>>,
    /// Faults are over.
    pub(crate) peace: Cell<bool>,
    /// Clients have to come to their end.
    pub(crate) over: Cell<bool>,
    /// Which members have served a write, and which a linearizable read, since the faults are over.
    served: RefCell<Vec<[bool; 2]>>,
    pub(crate) calls: Calls,
    pub(crate) rollbacks: Rollbacks,
    pub(crate) rules: RefCell<Rules>,
    /// What an agent obeys.
    obeyed: Cell<Fence>,
    /// How many disks there ever were in a member's place, the present one included.
    replaced: RefCell<Vec<u64>>,
    /// Whether the cluster has begun to record steps of its time.
    pub(crate) records_leaps: Cell<bool>,
    /// How far clocks leap at the next look, by member.
    pub(crate) leaps: RefCell<Vec<Option<crate::clock::Leap>>>,
    members: RefCell<Vec<Option<Seen>>>,
    moments: Cell<u64>,
    rng: RefCell<Rng>,
    counts: RefCell<BTreeMap<&'static str, u64>>,
    /// A running hash of everything that happened, to compare two runs of a seed.
    trace: Cell<u64>,
    broken: RefCell<Option<String>>,
    /// Whether to trace every event to standard error.
    loud: bool,
    /// Rules that are left out, for the same.
    skips: Vec<String>,
}

impl World {
    pub(crate) fn new(seed: u64, size: usize, churns: bool) -> Self {
        let mut rng = Rng::seeded(seed);
        Self {
            flush: Duration::from_millis(rng.below(10).saturating_sub(2)),
            disks: (0..size).map(|_| MemoryDisk::new()).collect(),
            firewalls: (0..size).map(|_| watch::Sender::new(firewall::Rule::default())).collect(),
            links: Links::new(rng.fork("links")),
            clone_to_start: clone::Pending::default(),
            ids: RefCell::new(vec![0; size]),
            churns,
            abandoned: Cell::default(),
            asks_for_write: Cell::new(false),
            wanted_write: Cell::default(),
            called: Cell::default(),
            peace: Cell::new(false),
            over: Cell::new(false),
            served: RefCell::new(vec![[false; 2]; size]),
            calls: Calls::default(),
            rollbacks: Rollbacks::default(),
            rules: RefCell::default(),
            obeyed: Cell::default(),
            replaced: RefCell::new(vec![0; size]),
            records_leaps: Cell::new(false),
            leaps: RefCell::new(vec![None; size]),
            members: RefCell::new(vec![None; size]),
            moments: Cell::new(0),
            rng: RefCell::new(rng),
            counts: RefCell::default(),
            trace: Cell::new(seed),
            ends_with_slow_disks: seed.is_multiple_of(3),
            has_start_grace: seed.is_multiple_of(5),
            broken: RefCell::new(None),
            loud: std::env::var_os("SIM_TRACE").is_some(),
            skips: std::env::var("SIM_SKIP")
                .map(|rules| rules.split(',').map(str::to_owned).collect())
                .unwrap_or_default(),
        }
    }

    /// A member served a write, or else a linearizable read.
    pub(crate) fn serves(&self, member: &str, write: bool) {
        let member = member_named(member);
        let mut served = self.served.borrow_mut();
        if let Some([read, wrote]) =
            member.and_then(|member| served.get_mut(member)).filter(|_| self.peace.get())
        {
            *(if write { wrote } else { read }) = true;
        }
    }

    /// Whether every member serves reads and writes again.
    pub(crate) fn all_serve(&self) -> bool {
        self.served.borrow().iter().flatten().all(|served| *served)
    }

    /// A stream of random numbers of its own.
    pub(crate) fn rng(&self, purpose: &str) -> Rng {
        self.rng.borrow_mut().fork(purpose)
    }

    /// The present moment: no two are the same.
    pub(crate) fn moment(&self) -> u64 {
        self.moments.set(self.moments.get() + 1);
        self.moments.get()
    }

    /// Traces an event, if enabled.
    pub(crate) fn say(&self, what: impl FnOnce() -> String) {
        if self.loud {
            eprintln!("{:?} {}", turmoil::sim_elapsed().unwrap_or_default(), what());
        }
    }

    pub(crate) fn count(&self, what: &'static str) {
        *self.counts.borrow_mut().entry(what).or_default() += 1;
    }

    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counts.borrow().clone()
    }

    pub(crate) fn note(&self, what: u64) {
        self.trace.set((self.trace.get() ^ what).wrapping_mul(0x0100_0000_01b3).rotate_left(23));
    }

    pub(crate) fn trace(&self) -> u64 {
        self.trace.get()
    }

    /// Records a check's result. The first violation wins.
    pub(crate) fn judge(&self, verdict: Verdict) {
        if let Err(how) = verdict
            && !self.skips.iter().any(|rule| how.starts_with(rule.as_str()))
        {
            self.say(|| how.clone());
            self.broken.borrow_mut().get_or_insert(how);
        }
    }

    pub(crate) fn broken(&self) -> Option<String> {
        self.broken.borrow().clone()
    }

    /// A member starts on its disk.
    pub(crate) fn starts(&self, member: usize, id: u64) {
        self.say(|| format!("member {member} starts as {id:016x}"));
        self.ids.borrow_mut()[member] = id;
        let disk = self.replaced.borrow()[member] * self.disks.len() as u64 + member as u64;
        if !self.rollbacks.was_restored(id) {
            self.judge(self.rules.borrow_mut().identities.starts(id, disk));
        }
    }

    /// A member gets another disk, an empty one.
    pub(crate) fn replace_disk(&self, member: usize) {
        self.count("replaced disks");
        self.disks[member].wipe();
        self.replaced.borrow_mut()[member] += 1;
    }

    /// R1, R3 and R5: what a member says of itself.
    pub(crate) fn says(&self, status: &RaftStatus) {
        let index = |mark: Option<quorate_model::Revision>| mark.map_or(0, |revision| revision.0);
        let term = status.term.0;
        let id = status.id.0;
        let rules = &mut *self.rules.borrow_mut();
        if status.role == Role::Leader {
            match rules.leaders.leads(term, id) {
                Ok(true) => {
                    self.count("elections");
                    self.say(|| format!("{id:016x} leads term {term}"));
                }
                other => self.judge(other.map(drop)),
            }
        }
        let watermarks = Watermarks {
            purged: index(status.purged),
            snapshot: index(status.snapshot),
            applied: index(status.applied),
            committed: index(status.committed),
            last: index(status.last_log),
        };
        self.judge(watermarks.in_order().map_err(|how| format!("{how} on {id:016x}")));
        let known = |mark: u64| Some(mark).filter(|mark| *mark > 0);
        let vote = Some((status.vote.0.0, status.vote.1)).filter(|_| term > 0);
        let memory = Memory { term: known(term), vote, snapshot: known(watermarks.snapshot) };
        if rules
            .ends
            .insert(id, watermarks.last)
            .is_some_and(|before| before > watermarks.last && watermarks.last > 0)
        {
            self.count("cut logs");
        }
        if !self.rollbacks.was_restored(id) {
            self.judge(rules.durable.knows(id, memory));
        }
    }

    /// R6: a member has this state. Not each index is worth the encoding.
    pub(crate) fn has(&self, member: usize, state: &State, always: bool) {
        let index = state.applied().index.0;
        if always || index.is_multiple_of(DIGEST_EVERY) {
            let digest = digest(state);
            self.say(|| format!("member {member} has index {index}, state {digest:016x}"));
            self.judge(self.rules.borrow_mut().states.has(index, digest));
        }
    }

    /// Records that no entry between `last` and `next` changed anything.
    pub(crate) fn skips(&self, last: u64, next: u64) {
        self.rules.borrow_mut().without.extend(last + 1..next);
    }

    /// R2, C3 and O2: what an entry did.
    pub(crate) fn applied(&self, member: usize, events: Arc<[Event]>, state: &State) {
        let index = state.applied().index.0;
        let term = state.applied().term.0;
        self.note(index ^ term << 24 ^ (member as u64) << 56);
        self.note(turmoil::sim_elapsed().unwrap_or_default().as_nanos() as u64);
        let edited = |event: &Event| match &event.object {
            Object::Job(job) if job.edited == event.revision => job.spec().cloned(),
            _ => None,
        };
        let rules = &mut *self.rules.borrow_mut();
        let specs: Vec<_> = events.iter().filter_map(edited).collect();
        let label = |name: &'static str| {
            specs.iter().filter_map(move |spec| spec.labels.get(name)?.parse::<u64>().ok())
        };
        for plan in label("term") {
            self.judge(planned(index, plan, term));
        }
        let values: Vec<u32> = label("value").filter_map(|value| u32::try_from(value).ok()).collect();
        values.iter().for_each(|value| rules.replay.wrote(job_of(*value), index, *value));
        self.judge(rules.effects.entry(index, self.moment(), &values));
        self.judge(
            rules.entries.applied(index, term, events).map_err(|how| format!("{how}, on member {member}")),
        );
    }

    /// The newest term that is known to have a leader.
    pub(crate) fn newest_led(&self) -> u64 {
        self.rules.borrow().leaders.newest()
    }

    /// O2: an agent hears a leader, and does what it says unless it has obeyed a newer one.
    pub(crate) fn orders(&self, fence: Fence) {
        if fence >= self.obeyed.get() {
            self.obeyed.set(fence);
            self.judge(self.rules.borrow_mut().agent.obeys(fence.epoch, fence.term));
        } else {
            self.count("refused orders");
        }
    }

    pub(crate) fn sees(&self, member: usize, seen: Option<Seen>) {
        self.members.borrow_mut()[member] = seen;
    }

    /// The first member that takes itself for the leader.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.members.borrow().iter().position(|seen| seen.is_some_and(|seen| seen.leads))
    }

    pub(crate) fn members(&self) -> Vec<Option<Seen>> {
        self.members.borrow().clone()
    }
}
