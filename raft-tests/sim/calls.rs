//! The history of client calls, and its verification.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_raft_tests::rules::{
    Act, Call, Effects, Order, Session, Verdict, Watched, kept, linearizable, refused,
};
use quorate_wire::api::ApplyJobRequest;

use crate::world::{Rules, World};

/// A write's outcome as reported to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Nobody knows yet, or ever.
    Unknown,
    /// Acknowledged at an index.
    Done(u64),
    /// Certainly not done.
    Refused,
    /// Not done, because the job did not hold what the write was to replace.
    Differs,
}

/// A write by its value, which no other write has.
struct Write {
    request: ApplyJobRequest,
    /// The value that it replaces, if it says so.
    replaces: Option<u32>,
    /// The highest index in any response when it was first sent.
    min_index: u64,
    begins: u64,
    ends: u64,
    fate: Fate,
}

/// A reader that moves from one manager to another.
#[derive(Default)]
pub(crate) struct Reader {
    pub(crate) session: Session,
    pub(crate) token: String,
}

#[derive(Default)]
pub(crate) struct Calls {
    order: RefCell<Order>,
    writes: RefCell<BTreeMap<u32, Write>>,
    /// Writes of unknown outcome that may be sent again.
    open: RefCell<BTreeSet<u32>>,
    /// Linearizable reads, by job.
    reads: RefCell<Vec<(u64, Call)>>,
    /// What any read saw: job, index, value.
    seen: RefCell<Vec<(u64, u64, u32)>>,
    /// The highest index in any response, by simulated time.
    reported: RefCell<BTreeMap<Duration, u64>>,
    newest_value: Cell<u32>,
    pub(crate) readers: RefCell<Vec<Reader>>,
    /// How many watches run now.
    pub(crate) watching: Cell<usize>,
    /// Watches that go on at the next manager.
    pub(crate) watches: RefCell<Vec<Watched>>,
    /// Those that had to begin again.
    pub(crate) ended_watches: RefCell<Vec<Watched>>,
}

/// Jobs that are written to: few, so that writes meet.
const JOBS: u64 = 4;

/// The job that a value is written to.
pub(crate) fn job_of(value: u32) -> u64 {
    u64::from(value) % JOBS
}

impl Calls {
    /// The newest index in any answer so far: what a read that begins now has to see.
    pub(crate) fn min_index(&self) -> u64 {
        self.order.borrow().min_index()
    }

    /// The highest index in any response as of `ago`.
    pub(crate) fn min_index_as_of(&self, ago: Duration) -> u64 {
        let Some(then) = turmoil::sim_elapsed().and_then(|now| now.checked_sub(ago)) else { return 0 };
        self.reported.borrow().range(..=then).next_back().map_or(0, |(_, index)| *index)
    }

    /// Records the current highest index.
    fn note(&self) {
        self.reported.borrow_mut().insert(turmoil::sim_elapsed().unwrap_or_default(), self.min_index());
    }

    /// Any read saw `value` in a job, in the state at `index`.
    pub(crate) fn saw(&self, job: u64, index: u64, value: u32) {
        self.seen.borrow_mut().push((job, index, value));
    }

    /// A value that was never written.
    pub(crate) fn invent(&self) -> u32 {
        self.newest_value.set(self.newest_value.get() + 1);
        self.newest_value.get()
    }

    /// A write is sent for the first time.
    pub(crate) fn sends(&self, world: &World, value: u32, request: ApplyJobRequest, replaces: Option<u32>) {
        let min_index = self.min_index();
        let begins = world.moment();
        let write = Write { request, replaces, min_index, begins, ends: 0, fate: Fate::Unknown };
        self.writes.borrow_mut().insert(value, write);
    }

    /// A write of unknown outcome, to be sent again.
    pub(crate) fn take_open(&self) -> Option<(u32, ApplyJobRequest)> {
        let value = self.open.borrow_mut().pop_first()?;
        Some((value, self.writes.borrow().get(&value)?.request.clone()))
    }

    /// Records the response to a write.
    pub(crate) fn reported(&self, world: &World, value: u32, fate: Fate) {
        world.note(u64::from(value));
        world.say(|| format!("the write of {value} is {fate:?}"));
        let mut writes = self.writes.borrow_mut();
        let Some(write) = writes.get_mut(&value) else { return };
        match fate {
            Fate::Unknown => {
                world.count("unknown");
                if !write.request.request_id.is_empty() {
                    self.open.borrow_mut().insert(value);
                }
                return;
            }
            Fate::Done(index) => {
                world.count("acknowledged");
                world.judge(self.order.borrow_mut().write(write.min_index, index));
                self.note();
            }
            Fate::Refused => world.count("refused"),
            Fate::Differs => world.count("lost races"),
        }
        if write.fate != Fate::Unknown && write.fate != fate {
            let first = write.fate;
            world.judge(Err(format!("C3: the write of {value} was answered {first:?}, then {fate:?}")));
        }
        write.fate = fate;
        write.ends = world.moment();
    }

    /// A linearizable read that began at `min_index` and `begins` saw `value` in a job, and the state at `index` unless there
    /// was no such job.
    pub(crate) fn read(
        &self,
        world: &World,
        job: u64,
        value: u32,
        (min_index, begins): (u64, u64),
        index: Option<u64>,
    ) {
        world.count("reads");
        if let Some(index) = index {
            world.judge(self.order.borrow_mut().read(min_index, index));
            self.note();
            self.saw(job, index, value);
        }
        let call = Call { begins, ends: world.moment(), act: Act::Read(value) };
        self.reads.borrow_mut().push((job, call));
    }

    /// The verdict, once all members are the same at `newest` and the jobs hold what was read last.
    pub(crate) fn conclude(&self, world: &World, newest: u64) -> Verdict {
        let Rules { effects, replay, without, .. } = &*world.rules.borrow();
        let judged = replay.judge(self.seen.borrow().iter().copied())?;
        (0..judged).for_each(|_| world.count("replayed reads"));
        let writes = self.writes.borrow();
        let done = writes.iter().filter_map(|(value, write)| match write.fate {
            Fate::Done(index) => Some((*value, index)),
            _ => None,
        });
        kept(done, effects, without, newest)?;
        let not_done = writes.iter().filter(|(_, write)| matches!(write.fate, Fate::Refused | Fate::Differs));
        refused(not_done.map(|(value, _)| *value), effects)?;
        let indexes = effects.indexes();
        let watches = self.watches.borrow();
        let ended = self.ended_watches.borrow();
        watches.iter().chain(&*ended).try_for_each(|watched| watched.complete(&indexes))?;
        (0..JOBS).try_for_each(|job| linearizable(&self.on(job, effects)))
    }

    /// All calls on a job.
    fn on(&self, job: u64, effects: &Effects) -> Vec<Call> {
        let reads = self.reads.borrow();
        let mut calls: Vec<Call> = reads.iter().filter(|(on, _)| *on == job).map(|(_, call)| *call).collect();
        // A read of its value proves that a write with an unknown outcome took effect.
        let read =
            |value| calls.iter().filter(|call| call.act == Act::Read(value)).map(|call| call.ends).min();
        let writes = self.writes.borrow();
        let written: Vec<Call> = writes
            .iter()
            .filter(|(value, _)| job_of(**value) == job)
            .filter_map(|(value, write)| {
                let act = match write.replaces {
                    Some(old) if write.fate == Fate::Differs => Act::Differs(old),
                    Some(old) => Act::Swap(old, *value),
                    None => Act::Write(*value),
                };
                let ends = match write.fate {
                    Fate::Refused => return None,
                    Fate::Done(_) | Fate::Differs => write.ends,
                    Fate::Unknown => effects.of(*value).map(|done| done.seen).or_else(|| read(*value))?,
                };
                Some(Call { begins: write.begins, ends, act })
            })
            .collect();
        calls.extend(written);
        calls
    }
}
