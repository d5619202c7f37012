//! Agent leases, tracked in the leader's memory and never in the log.
//!
//! A node is marked down when it has been silent for a lease, with these exceptions:
//!
//! - Only time in which the leader ran and had a quorum counts (`clock`), and not while it writes the node's record.
//! - For five minutes, no time counts while the other managers cannot connect to the leader's agent port and no other machine is heard.
//! - A new leader, or one that resumes after a long pause, gives every node a full lease. Thousands of agents may take
//!   longer than that to reconnect, so a new leader extends it, up to a limit, while they keep arriving. It does not
//!   for the machine of its predecessor, whose loss is the likely cause of the election.
//! - Nodes that fall silent together are only suspected at first (`hold`), unless a new agent asks for the node's name.
//! - A leader whose address has changed waits for the nodes that do not know the new one yet.
//! - Only a limited number of nodes are marked down per lease (`limit`).
//! - In a cluster of thousands of nodes, heartbeats are rarer and the lease is longer (`stretch`).

mod clock;
mod hold;
mod limit;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{
    sync::lock,
    time::{Clock, Mono, format_duration},
};
use quorate_model::{Node, NodeId, NodeStatus};
pub(crate) use quorate_orchestrator::{BEATS_PER_LEASE, stretch, stretched_lease};
use quorate_state::State;
use tokio::sync::Notify;

use self::{
    clock::{ListeningClock, TICK},
    hold::{Holds, Policy, SilentNode},
    limit::RateLimit,
};

/// Maximum grace period of a new leader, in leases.
const MAX_LEASES: u32 = 6;
/// Checks that cannot mark a node down are at least a lease divided by this apart.
const CHECKS_PER_LEASE: u32 = 20;
/// How long a former leader remembers silent nodes. They may have reported to other leaders since.
const REMEMBERED_FOR: Duration = Duration::from_secs(180);

/// How long an operator has to give the nodes the new addresses of the managers.
pub(crate) const AFTER_MOVE: Duration = Duration::from_secs(600);
/// How long leases wait for a blocked agent port. It may be closed only to the managers, and the silent nodes dead.
const MAX_CUT_OFF: Duration = Duration::from_mins(5);

/// The last contact with each agent in this term.
#[derive(Debug)]
pub(crate) struct Liveness {
    clock: Clock,
    /// See [`crate::ManagerConfig::suspect_for`].
    suspect_for: Option<Duration>,
    contacts: Mutex<Contacts>,
    /// Signals that a suspected node was heard or superseded.
    returned: Notify,
}

/// All times are readings of `clock`.
#[derive(Debug)]
struct Contacts {
    clock: ListeningClock,
    last: BTreeMap<NodeId, Duration>,
    /// Nodes whose leases are suspended.
    unread: BTreeMap<NodeId, Suspension>,
    /// The most recent first contact from any node in this term.
    arrival: Duration,
    /// The node on the machine that led before this term.
    predecessor: Option<NodeId>,
    /// The end of the last interruption that lasted a lease or longer.
    resumed: Duration,
    /// For nodes not heard in this term, their silence in this manager's earlier terms.
    earlier: BTreeMap<NodeId, Duration>,
    holds: Holds,
    /// The nodes not heard since this manager moved, each with the end of the wait for it.
    awaited: BTreeMap<NodeId, Duration>,
    /// The last agent that was refused each node's name.
    claimants: BTreeMap<NodeId, Claimant>,
    limit: RateLimit,
    /// Nodes for which a command that marks them down may still commit.
    verdicts: BTreeSet<NodeId>,
    /// The suspected nodes of the last check.
    suspected: BTreeSet<NodeId>,
    /// The mass silence of the last check.
    hold: Option<Hold>,
}

/// An agent with another identity that wants a node's name.
#[derive(Debug)]
struct Claimant {
    agent: String,
    /// When it first asked.
    since: Duration,
}

#[derive(Debug)]
struct Suspension {
    guards: usize,
    since: Duration,
}

/// The result of checking leases.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Silence {
    /// Ready nodes whose leases have expired and that may be marked down now.
    pub(crate) overdue: Vec<NodeId>,
    /// Ready nodes that have been silent for a lease but must not be marked down yet, in order of ID.
    pub(crate) suspected: Vec<NodeId>,
    /// Set while some of them wait because they fell silent together.
    pub(crate) hold: Option<Hold>,
    /// How long until the next check is due; `None` = no other node is ready.
    pub(crate) next: Option<Duration>,
}

/// A mass silence that the leader is waiting out. It prints as a message for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The held nodes whose leases have expired.
    pub(crate) nodes: usize,
    /// All ready nodes.
    pub(crate) ready: usize,
    /// The time until the first of them is marked down, unless something changes.
    pub(crate) left: Duration,
}

impl std::fmt::Display for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { nodes, ready, left } = self;
        let left = format_duration(Duration::from_secs(left.as_secs().max(1)));
        write!(
            f,
            "many nodes fell silent together ({nodes} of {ready} past their lease); waiting {left} more before \
             marking them down and replacing their tasks: check the network between agents and managers"
        )
    }
}

/// The nodes that were silent when a term ended. Without it, leaders that change faster than a hold lasts would never
/// replace a lost zone.
#[derive(Debug)]
pub(crate) struct Unheard {
    at: Mono,
    silences: BTreeMap<NodeId, Duration>,
    /// What is left of the waits after a move.
    awaited: BTreeMap<NodeId, Duration>,
}

/// Suspends a node's lease until dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Unread {
    liveness: Arc<Liveness>,
    node: NodeId,
}

impl Drop for Unread {
    fn drop(&mut self) {
        let mut contacts = lock(&self.liveness.contacts);
        let now = self.liveness.now(&contacts);
        contacts.resume(self.node, now);
    }
}

impl Liveness {
    /// Starts tracking a new term. Its time stands still unless [`Self::keep_time`] runs.
    #[must_use]
    pub(crate) fn new(clock: Clock, suspect_for: Option<Duration>) -> Self {
        let contacts = Mutex::new(Contacts::new(clock.monotonic()));
        Self { clock, suspect_for, contacts, returned: Notify::new() }
    }

    /// Ticks the clock for as long as it is polled.
    pub(crate) async fn keep_time(&self, node: &quorate_raft::Node) -> Result<(), Infallible> {
        let leadership = node.leadership();
        let own = node.identity().name;
        let mut last_reachable = self.clock.monotonic();
        loop {
            self.clock.sleep(node.until_tick(TICK)).await;
            let has_quorum = leadership.borrow().me;
            let view = node.view();
            let hears_others = self.hears_other_machines(&view, &own);
            let is_expected =
                |other: &Arc<Node>| other.status == NodeStatus::Ready && other.name.as_str() != own;
            if !hears_others && view.nodes().any(is_expected) {
                node.doubt_ports();
            }
            let is_cut_off = !hears_others && node.is_agent_port_failing();
            let now = self.clock.monotonic();
            if !is_cut_off {
                last_reachable = now;
            }
            let waits_for_port = is_cut_off && now.since(last_reachable) < MAX_CUT_OFF;
            self.tick(has_quorum && !waits_for_port, stretched_lease(&view));
        }
    }

    /// Whether a node other than the leader's `own` was heard within half a lease. If so, the agent port works for
    /// agents, even if it is closed to the other managers.
    fn hears_other_machines(&self, view: &State, own: &str) -> bool {
        let contacts = lock(&self.contacts);
        let since = self.now(&contacts).saturating_sub(stretched_lease(view) / 2);
        let is_remote = |node: NodeId| view.node(node).is_some_and(|node| node.name.as_str() != own);
        contacts.last.iter().any(|(node, last)| *last >= since && is_remote(*node))
    }

    fn tick(&self, listening: bool, lease: Duration) {
        let mut contacts = lock(&self.contacts);
        let interruption = contacts.clock.tick(self.clock.monotonic(), listening);
        // After that long, agents have given up their connections.
        if interruption >= lease {
            contacts.resumed = self.now(&contacts);
        }
    }

    fn now(&self, contacts: &Contacts) -> Duration {
        contacts.clock.read(self.clock.monotonic())
    }

    /// Renews the node's lease.
    pub(crate) fn heard(&self, node: NodeId) {
        let mut contacts = lock(&self.contacts);
        let now = self.now(&contacts);
        let is_first_contact = contacts.last.insert(node, now).is_none();
        if is_first_contact {
            contacts.arrival = now;
            contacts.earlier.remove(&node);
        }
        contacts.holds.heard(node, now);
        contacts.awaited.remove(&node);
        if contacts.suspected.remove(&node) {
            self.returned.notify_one();
        }
    }

    /// Records whose machine has led until this term.
    pub(crate) fn succeed(&self, predecessor: NodeId) {
        lock(&self.contacts).predecessor = Some(predecessor);
    }

    /// Gives every ready node [`AFTER_MOVE`] to find this manager at its new address.
    pub(crate) fn await_nodes(&self, view: &State) {
        let mut contacts = lock(&self.contacts);
        let end = self.now(&contacts) + AFTER_MOVE;
        contacts.awaited = ready_nodes(view).map(|node| (node, end)).collect();
    }

    /// Records that another agent was refused the node's name.
    pub(crate) fn claimed(&self, node: NodeId, agent: &str) {
        let mut contacts = lock(&self.contacts);
        if contacts.claimants.get(&node).is_some_and(|known| known.agent == agent) {
            return;
        }
        let since = self.now(&contacts);
        contacts.claimants.insert(node, Claimant { agent: agent.to_owned(), since });
        if contacts.suspected.contains(&node) {
            self.returned.notify_one();
        }
    }

    /// Completes when a suspected node has been heard or superseded.
    pub(crate) async fn returned(&self) {
        self.returned.notified().await;
    }

    /// Suspends the node's lease while the leader keeps its agent waiting.
    pub(crate) fn unread(self: &Arc<Self>, node: NodeId) -> Unread {
        let mut contacts = lock(&self.contacts);
        let since = self.now(&contacts);
        contacts.unread.entry(node).or_insert(Suspension { guards: 0, since }).guards += 1;
        Unread { liveness: self.clone(), node }
    }

    /// Time since the last contact with the node, or since the term began if there was none.
    #[must_use]
    pub(crate) fn quiet(&self, node: NodeId) -> Duration {
        let contacts = lock(&self.contacts);
        contacts.quiet(node, self.now(&contacts))
    }

    /// Checks the lease of every ready node.
    #[must_use]
    pub(crate) fn silence(&self, view: &State) -> Silence {
        let mut contacts = lock(&self.contacts);
        let now = self.now(&contacts);
        contacts.check(view, self.suspect_for, now)
    }

    /// Checks `nodes` again just before they are proposed as down, and returns those that are still overdue. They stay
    /// overdue until [`Self::settle`], since a proposal cannot be withdrawn.
    pub(crate) fn confirm(&self, view: &State, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut contacts = lock(&self.contacts);
        let now = self.now(&contacts);
        let overdue = contacts.check(view, self.suspect_for, now).overdue;
        let confirmed: BTreeSet<NodeId> = overdue.into_iter().filter(|node| nodes.contains(node)).collect();
        contacts.verdicts.extend(&confirmed);
        confirmed
    }

    /// Records that the command that marks the node down has been applied.
    pub(crate) fn settle(&self, node: NodeId) {
        lock(&self.contacts).verdicts.remove(&node);
    }

    /// Whether a command that marks the node down may still commit.
    #[must_use]
    pub(crate) fn has_verdict(&self, node: NodeId) -> bool {
        lock(&self.contacts).verdicts.contains(&node)
    }

    /// Whether the node was suspected at the last check and has not been heard since.
    #[must_use]
    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        lock(&self.contacts).suspected.contains(&node)
    }

    /// All such nodes.
    #[must_use]
    pub(crate) fn suspected(&self) -> Vec<NodeId> {
        lock(&self.contacts).suspected.iter().copied().collect()
    }

    /// The mass silence at the last check, if any.
    #[must_use]
    pub(crate) fn hold(&self) -> Option<Hold> {
        lock(&self.contacts).hold
    }

    /// What the next term of this manager inherits.
    pub(crate) fn unheard(&self, view: &State) -> Unheard {
        let contacts = lock(&self.contacts);
        let now = self.now(&contacts);
        let lease = stretched_lease(view);
        let silences = ready_nodes(view)
            .map(|node| (node, contacts.quiet(node, now) + contacts.earlier(node)))
            .filter(|(_, silence)| *silence >= lease);
        let awaited = contacts.awaited.iter().map(|(node, end)| (*node, end.saturating_sub(now)));
        Unheard { at: self.clock.monotonic(), silences: silences.collect(), awaited: awaited.collect() }
    }

    /// Continues the holds of this manager's previous term, if that was recent. Every node still gets a full lease.
    pub(crate) fn inherit(&self, unheard: Unheard) {
        if self.clock.monotonic().since(unheard.at) <= REMEMBERED_FOR {
            let mut contacts = lock(&self.contacts);
            contacts.earlier = unheard.silences;
            contacts.awaited = unheard.awaited;
        }
    }
}

impl Contacts {
    fn new(now: Mono) -> Self {
        Self {
            clock: ListeningClock::new(now),
            last: BTreeMap::new(),
            unread: BTreeMap::new(),
            arrival: Duration::ZERO,
            predecessor: None,
            resumed: Duration::ZERO,
            earlier: BTreeMap::new(),
            holds: Holds::default(),
            awaited: BTreeMap::new(),
            claimants: BTreeMap::new(),
            limit: RateLimit::default(),
            verdicts: BTreeSet::new(),
            suspected: BTreeSet::new(),
            hold: None,
        }
    }

    fn quiet(&self, node: NodeId, now: Duration) -> Duration {
        let until = self.unread.get(&node).map_or(now, |suspension| suspension.since);
        until.saturating_sub(self.last.get(&node).copied().unwrap_or_default())
    }

    fn earlier(&self, node: NodeId) -> Duration {
        self.earlier.get(&node).copied().unwrap_or_default()
    }

    /// Whether the node's machine seems to have been set up again, so that waiting for its old agent is pointless. A
    /// claimant that ran at the same time as the old agent is a second machine with the same name.
    fn is_superseded(&self, node: NodeId) -> bool {
        let heard_since = |time| self.last.get(&node).is_some_and(|last| *last >= time);
        self.claimants.get(&node).is_some_and(|claimant| !heard_since(claimant.since))
    }

    /// Drops one guard. After the last, the silence continues where it stood: sending to a dead node must not renew it.
    fn resume(&mut self, node: NodeId, now: Duration) {
        let Some(suspension) = self.unread.get_mut(&node) else { return };
        suspension.guards -= 1;
        if suspension.guards > 0 {
            return;
        }
        let quiet = self.quiet(node, now);
        self.unread.remove(&node);
        self.last.entry(node).and_modify(|last| *last = now.saturating_sub(quiet));
    }

    /// What is left of the lease that a new or resumed leader gives every node.
    fn grace_left(&self, node: NodeId, lease: Duration, now: Duration) -> Duration {
        // Each first contact renews it, up to a limit. The end of a long interruption renews it without one.
        let last_arrival = self.arrival.min(lease * (MAX_LEASES - 1));
        let start =
            if self.predecessor == Some(node) { self.resumed } else { last_arrival.max(self.resumed) };
        (start + lease).saturating_sub(now)
    }

    /// What is left of the wait for a node that has not been heard since this manager moved.
    fn move_wait_left(&self, node: NodeId, now: Duration) -> Duration {
        let end = self.awaited.get(&node).filter(|_| !self.is_superseded(node));
        end.map_or(Duration::ZERO, |end| end.saturating_sub(now))
    }

    fn check(&mut self, view: &State, suspect_for: Option<Duration>, now: Duration) -> Silence {
        let lease = stretched_lease(view);
        let policy = Policy::new(lease, suspect_for);
        let mut next = NextCheck::new(lease);

        // A node counts as silent before its lease ends, so that a group is complete when its first lease does.
        let mut ready = 0;
        let mut silent = Vec::new();
        for node in ready_nodes(view) {
            ready += 1;
            let quiet = self.quiet(node, now);
            if quiet >= policy.silent_after() {
                silent.push(SilentNode { node, quiet, earlier: self.earlier(node) });
            } else {
                next.about(policy.silent_after().saturating_sub(quiet));
            }
        }

        let mut held = self.holds.review(policy, ready, &silent, now);
        // After the review, so that a superseded node still counts towards the size of its group.
        held.retain(|node, _| !self.is_superseded(*node));

        // A node expires when the longest of its four waits is over.
        let mut expired = Vec::new();
        for &SilentNode { node, quiet, .. } in &silent {
            let lease_left = lease.saturating_sub(quiet);
            let grace_left = self.grace_left(node, lease, now);
            let hold_left = held.get(&node).copied().unwrap_or_default();
            let move_wait_left = self.move_wait_left(node, now);
            let left = lease_left.max(grace_left).max(hold_left).max(move_wait_left);
            if left.is_zero() {
                expired.push((quiet, node));
                continue;
            }
            next.exactly(left);
            if !lease_left.is_zero() {
                // It becomes suspected then.
                next.about(lease_left);
            }
        }

        let (admitted, more_in) = self.limit.admit(expired, now, view.settings().node_lease, ready);
        if let Some(delay) = more_in {
            next.exactly(delay);
        }
        // A proposed verdict cannot be withdrawn, so its node stays overdue even if it has been heard since.
        let is_ready = |node: &NodeId| view.node(*node).is_some_and(|node| node.status == NodeStatus::Ready);
        self.verdicts.retain(is_ready);
        let overdue: BTreeSet<NodeId> = admitted.into_iter().chain(self.verdicts.iter().copied()).collect();

        let past_lease = silent.iter().filter(|one| one.quiet >= lease).map(|one| one.node);
        self.suspected = past_lease.filter(|node| !overdue.contains(node)).collect();
        // The notice for operators counts only the held nodes whose leases have ended.
        let hold_waits: Vec<Duration> =
            self.suspected.iter().filter_map(|node| held.get(node).copied()).collect();
        self.hold = hold_waits.iter().min().map(|&left| Hold { nodes: hold_waits.len(), ready, left });
        Silence {
            overdue: overdue.into_iter().collect(),
            suspected: self.suspected.iter().copied().collect(),
            hold: self.hold,
            next: next.delay,
        }
    }
}

/// Lists nodes for a message. Only the first few are named.
pub(crate) fn node_names<'a>(view: &State, nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    const MAX_NAMES: usize = 10;
    let mut known = nodes.into_iter().filter_map(|node| view.node(*node));
    let names: Vec<&str> = known.by_ref().take(MAX_NAMES).map(|node| node.name.as_str()).collect();
    match known.count() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

fn ready_nodes(view: &State) -> impl Iterator<Item = NodeId> + '_ {
    view.nodes().filter(|node| node.status == NodeStatus::Ready).map(|node| node.id)
}

/// The delay until the next check: the shortest that any node asks for.
struct NextCheck {
    delay: Option<Duration>,
    min_interval: Duration,
}

impl NextCheck {
    fn new(lease: Duration) -> Self {
        Self { delay: None, min_interval: lease / CHECKS_PER_LEASE }
    }

    /// For a check that may mark a node down.
    fn exactly(&mut self, delay: Duration) {
        self.delay = Some(self.delay.map_or(delay, |known| known.min(delay)));
    }

    /// For a check that cannot. It may be late, so that thousands of nodes do not cause a check each.
    fn about(&mut self, delay: Duration) {
        self.exactly(delay.max(self.min_interval));
    }
}
