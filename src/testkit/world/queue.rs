//! The event queue.

use std::{cmp::Ordering, collections::BinaryHeap};

use quorate_model::{JobId, Slot, TaskId, TaskState, Term};
use quorate_state::{Envelope, Report, State};

/// The recipient of an entry's result.
#[derive(Debug, Clone)]
pub(super) enum ReplyTo {
    /// The controller of the term, which planned on this view.
    Controller { view: Box<State> },
    /// The dispatcher, to acknowledge reports.
    Reports { agent: usize, marks: Vec<(TaskId, u64)> },
    /// The dispatcher, to open a session.
    Session { agent: usize, conn: u64 },
    /// A duty of the leader that plans again from the state.
    Duty,
    /// A client.
    Client { request: usize },
}

/// A message from an agent.
#[derive(Debug, Clone)]
pub(super) enum Uplink {
    Hello,
    /// With the number of the set that is applied; 0 = none.
    Heartbeat {
        applied: u64,
    },
    Statuses(Vec<Report>),
    /// An increment was missed, so the complete set is needed.
    Gap,
}

/// One task of an assignment set.
#[derive(Debug, Clone, Copy)]
pub(super) struct Assignment {
    pub(super) task: TaskId,
    pub(super) job: JobId,
    pub(super) slot: Slot,
    pub(super) desired: TaskState,
    /// Newest state that the managers know.
    pub(super) observed: TaskState,
    /// Number of the newest report that the managers know.
    pub(super) seq: u64,
    pub(super) restarts_asked: u32,
    pub(super) batch: bool,
    pub(super) defect: Option<Defect>,
}

/// What is wrong with an image, until the faults are healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    Missing,
    Crashes,
    NeverReady,
}

/// A message from a leader to an agent.
#[derive(Debug, Clone)]
pub(super) struct Downlink {
    pub(super) conn: u64,
    pub(super) term: Term,
    pub(super) body: Body,
}

#[derive(Debug, Clone)]
pub(super) enum Body {
    Welcome,
    Echo,
    /// `applies_to` 0 = complete.
    Set {
        applies_to: u64,
        results_in: u64,
        orders: Vec<Assignment>,
        removals: Vec<TaskId>,
    },
    Acks(Vec<(TaskId, u64)>),
    Refusal,
}

#[derive(Debug, Clone)]
pub(super) enum Event {
    /// A proposal reaches the log.
    Commit {
        term: Term,
        envelope: Box<Envelope>,
        reply_to: ReplyTo,
    },
    Elect,
    /// A leader that was cut off learns that it no longer leads.
    StepDown {
        term: Term,
    },
    Pass {
        term: Term,
    },
    Lease {
        term: Term,
    },
    Dispatch {
        term: Term,
    },
    ToLeader {
        term: Term,
        agent: usize,
        conn: u64,
        message: Uplink,
    },
    ToAgent {
        agent: usize,
        message: Downlink,
    },
    Dial {
        agent: usize,
        life: u64,
    },
    /// An agent notices that its connection is dead.
    Broken {
        agent: usize,
        conn: u64,
    },
    Beat {
        agent: usize,
        life: u64,
    },
    /// A container's next step.
    Work {
        agent: usize,
        task: TaskId,
        token: u64,
    },
    AgentStart {
        agent: usize,
    },
    LinkUp {
        agent: usize,
    },
    Fault,
    Heal,
    User,
    Operator,
    Tenant,
    /// An operator of the combined workload acts.
    Combined,
    /// An operator of the drain workload acts.
    Drainer,
    /// A user of the stack workload acts.
    StackUser,
    /// A blip or a pause begins.
    Outage,
    /// A pause ends.
    Wake,
    Audit,
    Fencing(Box<super::leases::LeaseEvent>),
    /// The leader plans standby copies.
    Copies,
    /// A mirror ends.
    Copied {
        term: Term,
        copying: Box<super::copies::Copying>,
    },
    /// The leader plans copies of images.
    Images,
    /// A client sends a request, or sends it again.
    Send {
        request: usize,
    },
}

impl Event {
    /// For the trace.
    pub(super) fn number(&self) -> u64 {
        match self {
            Self::Commit { term, envelope, .. } => {
                1000 + term.0 * 100 + u64::from(envelope.command.kind().number())
            }
            Self::Elect => 1,
            Self::StepDown { .. } => 2,
            Self::Pass { .. } => 3,
            Self::Lease { .. } => 4,
            Self::Dispatch { .. } => 5,
            Self::ToLeader { agent, .. } => 100 + *agent as u64,
            Self::ToAgent { agent, .. } => 200 + *agent as u64,
            Self::Dial { agent, .. } => 300 + *agent as u64,
            Self::Broken { agent, .. } => 400 + *agent as u64,
            Self::Beat { agent, .. } => 500 + *agent as u64,
            Self::Work { task, .. } => 1_000_000 + task.0,
            Self::AgentStart { agent } => 600 + *agent as u64,
            Self::LinkUp { agent } => 700 + *agent as u64,
            Self::Fault => 6,
            Self::Heal => 7,
            Self::User => 8,
            Self::Send { .. } => 9,
            Self::Operator => 10,
            Self::Tenant => 11,
            Self::Combined => 12,
            Self::Outage => 13,
            Self::Wake => 14,
            Self::Audit => 15,
            Self::Drainer => 16,
            Self::StackUser => 17,
            Self::Fencing(_) => 20,
            Self::Copies => 30,
            Self::Copied { .. } => 31,
            Self::Images => 32,
        }
    }

    /// The term of the leader that has to run for this to happen.
    pub(super) fn leader(&self) -> Option<Term> {
        match self {
            Self::Commit { term, .. }
            | Self::StepDown { term }
            | Self::Pass { term }
            | Self::Lease { term }
            | Self::Dispatch { term }
            | Self::ToLeader { term, .. } => Some(*term),
            _ => None,
        }
    }
}

/// Events by time, then by the order in which they were put in.
#[derive(Debug, Default)]
pub(super) struct Queue {
    heap: BinaryHeap<Entry>,
    next: u64,
}

#[derive(Debug)]
struct Entry {
    at: u64,
    order: u64,
    event: Event,
}

impl Queue {
    pub(super) fn push(&mut self, at: u64, event: Event) {
        self.heap.push(Entry { at, order: self.next, event });
        self.next += 1;
    }

    /// The next event, unless it is due after `end`.
    pub(super) fn pop_until(&mut self, end: u64) -> Option<(u64, Event)> {
        self.heap.peek().filter(|entry| entry.at <= end)?;
        self.pop()
    }

    pub(super) fn pop(&mut self) -> Option<(u64, Event)> {
        self.heap.pop().map(|entry| (entry.at, entry.event))
    }
}

impl Ord for Entry {
    /// Reversed, because `BinaryHeap` is a max-heap.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Entry {}
