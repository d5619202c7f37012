//! Simulated leaders: elections, leases and reconciler passes. Each starts without its predecessor's memory.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Name, NodeId, NodeStatus, Revision, Settings, Term};
use quorate_orchestrator::{
    Outcome, Passes,
    silence::{Counts, Policy},
    stack,
};
use quorate_state::{Applied, Command, Receipt, State};

use super::{
    Workload, World,
    dispatcher::Link,
    queue::{Event, ReplyTo},
};
use crate::{
    counters::{Operation, Sometimes},
    generate,
};

/// The lease check interval, in milliseconds.
const LEASE_CHECK_MS: u64 = 250;
/// How long the combined workload's leaders hold back their verdict on nodes that fall silent together, in milliseconds. Some
/// blips are shorter, and some longer.
const HOLD_MS: u64 = 3_000;
/// A short orphan timeout, used by some seeds.
const ORPHAN_AFTER: Duration = Duration::from_secs(10);

/// The ready nodes whose lease has expired.
struct Silence {
    /// To be marked down.
    overdue: Vec<NodeId>,
    /// Not yet.
    suspected: Vec<NodeId>,
}

/// A manager that considers itself the leader.
pub struct Leader {
    /// Its term.
    pub term: Term,
    /// When it was elected, or last woke from a pause.
    pub(super) since: u64,
    /// The revision at its election.
    pub(super) elected_at: Revision,
    /// Its last view before it was partitioned. `None` for the real leader.
    pub(super) stale: Option<State>,
    /// The number of commands in flight.
    busy: usize,
    pass_due: Option<u64>,
    passes: Passes,
    /// Whether its last pass had suspected nodes.
    suspects: bool,
    pub(super) dispatch_due: bool,
    /// The time of each agent's last message.
    pub(super) heard: BTreeMap<usize, u64>,
    pub(super) links: BTreeMap<usize, Link>,
    /// Number of the last assignment set per agent, over all its sessions with this leader.
    pub(super) numbers: BTreeMap<usize, u64>,
}

impl Leader {
    fn new(term: Term, since: u64, elected_at: Revision) -> Self {
        Self {
            term,
            since,
            elected_at,
            stale: None,
            busy: 0,
            pass_due: None,
            passes: Passes::default(),
            suspects: false,
            dispatch_due: false,
            heard: BTreeMap::new(),
            links: BTreeMap::new(),
            numbers: BTreeMap::new(),
        }
    }

    /// Whether it really leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.stale.is_none()
    }
}

impl World {
    /// The real leader.
    pub(super) fn leader(&self) -> Option<&Leader> {
        self.leaders.iter().find(|l| l.leads() && l.term == self.term)
    }

    pub(super) fn leader_of(&mut self, term: Term) -> Option<&mut Leader> {
        self.leaders.iter_mut().find(|l| l.term == term)
    }

    /// What a leader of that term sees.
    pub(super) fn view(&mut self, term: Term) -> State {
        let stale = self.leader_of(term).and_then(|l| l.stale.clone());
        stale.unwrap_or_else(|| self.state.clone())
    }

    pub(super) fn elect(&mut self) {
        if self.leader().is_some() || !self.has_powered_quorum() {
            return;
        }
        self.term = Term(self.term.0 + self.rng.between(1, 2));
        let term = self.term;
        self.torn = false;
        self.locate_leader();
        self.observe_election();
        self.meet_every_job(Operation::LeaderChange);
        self.journal.stable_since = Some(self.now);
        if self.entries == 0 && !self.is_scripted {
            self.choose_settings(term);
        }
        self.leaders.push(Leader::new(term, self.now, self.state.applied().index));
        self.ask_pass(term, 1);
        self.at(LEASE_CHECK_MS, Event::Lease { term });
    }

    /// Some seeds use a short orphan timeout and keep little or no task history.
    fn choose_settings(&mut self, term: Term) {
        let orphan_after = if self.rng.chance(0.5) { ORPHAN_AFTER } else { Settings::default().orphan_after };
        let task_history = generate::pick(&mut self.rng, &[5, 1, 0], 5);
        let settings = Settings { orphan_after, task_history, ..Settings::default() };
        let view = Box::new(self.state.clone());
        self.propose(term, 1, Command::UpdateSettings { settings }, ReplyTo::Controller { view });
    }

    /// Kills the leader, or partitions it so that it keeps acting for a while.
    pub(super) fn lose_leader(&mut self, cut_off: bool) {
        let Some(term) = self.leader().map(|l| l.term) else { return };
        let view = self.state.clone();
        self.journal.stable_since = None;
        let busy = self.leader_of(term).is_some_and(|l| l.busy > 0);
        self.counters.record_if(busy, Sometimes::LeaderChangedMidPlan);
        if cut_off {
            if let Some(leader) = self.leader_of(term) {
                leader.stale = Some(view);
                leader.busy = 0;
            }
            self.ask_pass(term, 5);
            let knows = self.rng.between(200, 3_000);
            self.at(knows, Event::StepDown { term });
        } else {
            self.step_down(term);
        }
        let gap = self.rng.between(50, 2_500);
        self.at(gap, Event::Elect);
    }

    pub(super) fn step_down(&mut self, term: Term) {
        self.leaders.retain(|l| l.term != term);
        for agent in 0..self.agents.len() {
            let session = self.agents[agent].session;
            let conn = self.agents[agent].conn;
            if session == Some(term) && conn != 0 {
                let notices = self.rng.between(1, 200);
                self.at(notices, Event::Broken { agent, conn });
            }
        }
    }

    /// Restarts the controller within its term, losing track of commands in flight.
    pub(super) fn forget_plan(&mut self) {
        let Some(term) = self.leader().map(|l| l.term) else { return };
        self.journal.stable_since = self.journal.stable_since.map(|_| self.now);
        let busy = self.leader_of(term).map_or(0, |l| {
            l.passes = Passes::default();
            std::mem::take(&mut l.busy)
        });
        self.counters.record_if(busy > 0, Sometimes::AmnesiaPlanned);
        self.ask_pass(term, 1);
    }

    /// Schedules a pass within `delay`. Requests are coalesced.
    pub(super) fn ask_pass(&mut self, term: Term, delay: u64) {
        let at = self.now + delay;
        let Some(leader) = self.leader_of(term) else { return };
        if leader.pass_due.is_none_or(|due| at < due) {
            leader.pass_due = Some(at);
            self.at(delay, Event::Pass { term });
        }
    }

    pub(super) fn pass(&mut self, term: Term) {
        let now = self.now;
        let Some(leader) = self.leader_of(term) else { return };
        if leader.pass_due.is_some_and(|due| due > now) {
            return;
        }
        leader.pass_due = None;
        if leader.busy > 0 {
            return;
        }
        let stale = leader.stale.is_some();
        let view = self.view(term);
        let Silence { overdue, suspected } = self.silence(term, &view);
        let clock = self.leader_clock(term);
        // Only a scripted world has images.
        let has_images = self.is_scripted;
        let Some(leader) = self.leader_of(term) else { return };
        leader.passes.assume_prepared(!has_images);
        leader.passes.suspect(&suspected);
        leader.suspects = !suspected.is_empty();
        let Outcome { mut commands, wake_at, .. } = leader.passes.pass(&view, clock, &overdue);
        let leading_since = Timestamp::from_millis(clock.as_millis() - now.saturating_sub(leader.since));
        commands.extend(stack::reconcile(&view, clock, leading_since));
        if stack::has_work(&view) {
            self.ask_pass(term, stack::POLL.as_millis() as u64);
        }
        self.counters.record_if(!suspected.is_empty(), Sometimes::NodesSuspected);
        self.counters.record_if(stale && !commands.is_empty(), Sometimes::CutOffLeaderPlanned);
        if let Some(leader) = self.leader_of(term) {
            leader.busy = commands.len();
        }
        if let Some(wake) = wake_at {
            let delay = wake.as_millis().saturating_sub(clock.as_millis());
            self.ask_pass(term, delay.max(1));
        }
        let delay = self.rng.between(2, 40);
        self.line(|| format!("{term:?} plans for in {delay} ms: {commands:?}"));
        for command in commands {
            self.propose(term, delay, command, ReplyTo::Controller { view: Box::new(view.clone()) });
        }
    }

    pub(super) fn plan_answered(&mut self, term: Term, applied: &Applied) {
        if let Some(leader) = self.leader_of(term) {
            leader.busy = leader.busy.saturating_sub(1);
            if applied.outcome.as_ref().is_ok_and(Receipt::is_whole) {
                return;
            }
            leader.passes.retry();
        }
    }

    pub(super) fn watch_leases(&mut self, term: Term) {
        let view = self.view(term);
        let Some(suspects) = self.leader_of(term).map(|leader| leader.suspects) else { return };
        let silence = self.silence(term, &view);
        if suspects || !silence.overdue.is_empty() || !silence.suspected.is_empty() {
            self.ask_pass(term, 1);
        }
        self.close_silent_sessions(term, &view);
        self.at(LEASE_CHECK_MS, Event::Lease { term });
    }

    fn silence(&self, term: Term, view: &State) -> Silence {
        let lease = view.settings().node_lease;
        let expired = self.silent_nodes(term, view, lease);
        let hold = match self.workload {
            Workload::Combined if expired.len() >= 2 => Duration::from_millis(HOLD_MS),
            Workload::Basic if self.is_scripted && !expired.is_empty() => self.default_hold(term, view),
            _ => return Silence { overdue: expired, suspected: Vec::new() },
        };
        let overdue = self.silent_nodes(term, view, lease + hold);
        let suspected = expired.into_iter().filter(|node| !overdue.contains(node)).collect();
        Silence { overdue, suspected }
    }

    /// How long a manager holds back its verdict, if all the silent nodes fell silent together.
    fn default_hold(&self, term: Term, view: &State) -> Duration {
        let policy = Policy::new(view.settings().node_lease, None);
        let ready = view.nodes().filter(|node| node.status == NodeStatus::Ready).count();
        let mut silences = Vec::from_iter(self.silences(term, view).map(|(_, silence)| silence));
        silences.retain(|silence| *silence > policy.silent_after());
        silences.sort_unstable();
        let wait = policy.wait(Counts { ready, silent: silences.len(), together: silences.len() });
        let longest = silences.last().copied().unwrap_or_default();
        let is_group_due = policy.shared_silence(&silences, longest) > policy.lease + wait;
        // Until then, no member of the group may be overdue.
        if wait.is_zero() || is_group_due { wait } else { wait + policy.stagger() }
    }

    /// Ready nodes that have been silent for longer than `span`.
    fn silent_nodes(&self, term: Term, view: &State, span: Duration) -> Vec<NodeId> {
        self.silences(term, view).filter(|(_, silence)| *silence > span).map(|(node, _)| node).collect()
    }

    /// How long each ready node has been silent. Every lease restarts at the election.
    fn silences(&self, term: Term, view: &State) -> impl Iterator<Item = (NodeId, Duration)> {
        let leader = self.leaders.iter().find(|l| l.term == term);
        let silence_of = move |name: &Name| {
            let leader = leader?;
            let heard = self.agents.iter().position(|a| a.name == *name).and_then(|a| leader.heard.get(&a));
            let since = heard.copied().unwrap_or(0).max(leader.since);
            Some(Duration::from_millis(self.now.saturating_sub(since)))
        };
        let ready = view.nodes().filter(|node| node.status == NodeStatus::Ready);
        ready.filter_map(move |node| Some((node.id, silence_of(&node.name)?)))
    }
}
