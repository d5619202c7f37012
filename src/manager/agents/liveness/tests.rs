//! Timelines of heartbeats, pauses and verdicts on a manual clock.

use futures::FutureExt as _;
use quorate_base::Timestamp;
use quorate_model::Resources;
use quorate_state::{Command, lab::Lab};

use super::{limit::MAX_LOST, *};

/// The default lease.
const LEASE: Duration = secs(5);

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Liveness {
    /// Acts as if the node had just been proposed as down.
    pub(crate) fn add_verdict(&self, node: NodeId) {
        lock(&self.contacts).verdicts.insert(node);
    }
}

/// A leader whose agents send staggered heartbeats, and whose controller checks leases only when it is asked to.
struct Leader {
    lab: Lab,
    clock: Clock,
    liveness: Arc<Liveness>,
    nodes: Vec<NodeId>,
    ticks: u32,
    check_at: Duration,
    /// When each node was marked down, by index.
    down: BTreeMap<usize, Duration>,
}

impl Leader {
    fn of(nodes: u32) -> Self {
        Self::with(nodes, None)
    }

    fn with(nodes: u32, suspect_for: Option<Duration>) -> Self {
        let mut lab = Lab::new();
        assert_eq!(lab.state.settings().node_lease, LEASE);
        let nodes = (0..nodes).map(|number| lab.node(number, Resources::default()).unwrap()).collect();
        let clock = Clock::manual(Timestamp::EPOCH);
        let liveness = Arc::new(Liveness::new(clock.clone(), suspect_for));
        Self { lab, clock, liveness, nodes, ticks: 0, check_at: Duration::ZERO, down: BTreeMap::new() }
    }

    /// Runs until every node has been heard for a while, and makes that time zero.
    fn settled(mut self) -> Self {
        self.run(secs(10), |_| true);
        self.ticks = 0;
        self.check_at = Duration::ZERO;
        self
    }

    /// Lets time pass without heartbeats or checks.
    fn pass(&self, span: Duration, has_quorum: bool) {
        for _ in 0..span.as_millis() / TICK.as_millis() {
            assert!(self.clock.advance(TICK));
            self.liveness.tick(has_quorum, LEASE);
        }
    }

    /// Lets time pass while the nodes that are `alive`, by index, send a heartbeat every second.
    fn run(&mut self, span: Duration, alive: impl Fn(usize) -> bool) {
        for _ in 0..span.as_millis() / TICK.as_millis() {
            self.pass(TICK, true);
            self.ticks += 1;
            for (index, node) in self.nodes.iter().enumerate() {
                if alive(index) && (self.ticks as usize + 3 * index).is_multiple_of(10) {
                    self.liveness.heard(*node);
                }
            }
            if TICK * self.ticks >= self.check_at || self.liveness.returned().now_or_never().is_some() {
                self.check();
            }
        }
    }

    fn check(&mut self) {
        let now = TICK * self.ticks;
        let silence = self.silence();
        self.check_at = now + silence.next.filter(|_| silence.overdue.is_empty()).unwrap_or_default();
        for node in silence.overdue {
            let down = Command::SetNodeStatus { node, status: NodeStatus::Down, reason: String::new() };
            self.lab.done(down).unwrap();
            self.down.insert(self.nodes.iter().position(|other| *other == node).unwrap(), now);
        }
    }

    fn silence(&self) -> Silence {
        self.liveness.silence(&self.lab.state)
    }

    /// Ends the term, and starts another after `gap`.
    fn elect_again(&mut self, gap: Duration) {
        let unheard = self.liveness.unheard(&self.lab.state);
        assert!(self.clock.advance(gap));
        self.liveness = Arc::new(Liveness::new(self.clock.clone(), None));
        self.liveness.inherit(unheard);
        self.check_at = Duration::ZERO;
    }

    /// Asserts that exactly these nodes went down, each in the second up to its time, as heartbeats are staggered.
    #[track_caller]
    fn assert_down(&self, expected: impl IntoIterator<Item = (usize, u64)>) {
        let seconds = |at: &Duration| at.as_millis().div_ceil(1000) as u64;
        let down: BTreeMap<usize, u64> = self.down.iter().map(|(index, at)| (*index, seconds(at))).collect();
        assert_eq!(down, expected.into_iter().collect(), "{:?}", self.down);
    }
}

#[test]
fn one_dead_node_goes_down_within_its_lease_in_a_cluster_of_any_size() {
    for size in [1, 2, 3, 40] {
        let mut leader = Leader::of(size).settled();
        leader.run(secs(20), |index| index != 0);
        assert_eq!(leader.down, [(0, LEASE)].into(), "{size} nodes");
    }
}

#[test]
fn a_large_cluster_waits_for_its_stretched_heartbeats() {
    let mut leader = Leader::of(2_001).settled();
    leader.run(secs(12), |index| index != 0);
    assert_eq!(leader.down, [(0, LEASE * 2)].into());
}

#[test]
fn unrelated_deaths_are_not_held() {
    let mut leader = Leader::of(3).settled();
    leader.run(secs(3), |index| index > 0);
    leader.run(secs(3), |index| index > 1);
    leader.run(secs(10), |_| false);
    leader.assert_down([(0, 5), (1, 8), (2, 11)]);
}

#[test]
fn nodes_that_fall_silent_together_are_held_for_a_bounded_time() {
    let table = [
        // size, silent, configured wait, down after
        (2, 2, None, 95),
        (3, 2, None, 95),
        (6, 2, None, 35),
        (7, 2, None, 5),
        (20, 20, None, 95),
        (20, 10, None, 35),
        (3, 3, Some(12), 17),
        (3, 3, Some(0), 5),
    ];
    for (size, silent, configured, down_after) in table {
        let mut leader = Leader::with(size, configured.map(secs)).settled();
        leader.run(secs(120), |index| index >= silent);
        leader.assert_down((0..silent).map(|index| (index, down_after)));
    }
}

#[test]
fn held_nodes_go_down_in_one_step_whatever_the_phases_of_their_heartbeats() {
    let mut leader = Leader::of(9).settled();
    leader.run(secs(40), |index| index >= 3);
    assert_eq!(leader.down, BTreeMap::from([0, 1, 2].map(|index| (index, secs(35)))));
}

#[test]
fn a_node_is_not_held_once_a_new_agent_asks_for_its_name() {
    let mut leader = Leader::of(3).settled();
    leader.run(secs(20), |_| false);
    leader.liveness.claimed(leader.nodes[0], "after a reinstallation");
    leader.run(secs(10), |_| false);
    leader.assert_down([(0, 21)]);
}

#[test]
fn a_second_machine_with_the_same_name_does_not_end_a_hold() {
    let mut leader = Leader::of(3).settled();
    leader.liveness.claimed(leader.nodes[0], "namesake");
    leader.run(secs(2), |_| true);
    leader.run(secs(20), |_| false);
    leader.liveness.claimed(leader.nodes[0], "namesake");
    leader.run(secs(20), |_| false);
    leader.assert_down([]);
}

#[test]
fn a_hold_is_reported_until_the_nodes_return() {
    let mut leader = Leader::of(3).settled();
    leader.run(secs(60), |_| false);
    let silence = leader.silence();
    assert_eq!(silence.suspected, leader.nodes);
    let message = silence.hold.unwrap().to_string();
    assert!(message.contains("3 of 3") && message.contains("waiting 35s"), "{message}");
    leader.run(secs(1), |_| true);
    assert_eq!(leader.liveness.hold(), None, "each return wakes the controller");
    assert!(!leader.liveness.is_suspected(leader.nodes[0]));
    leader.assert_down([]);
}

#[test]
fn nodes_may_return_one_after_another_but_not_for_ever() {
    let mut leader = Leader::of(5).settled();
    leader.run(secs(8), |_| false);
    for returned in 1..=4 {
        leader.run(secs(8), |index| index < returned);
    }
    leader.assert_down([]);
    leader.run(secs(60), |index| index < 4);
    leader.assert_down([(4, 43)]);

    let mut leader = Leader::of(20).settled();
    for returned in 0..15 {
        leader.run(secs(8), |index| index < returned);
    }
    leader.assert_down((11..20).map(|index| (index, 95)));
}

#[test]
fn a_single_death_during_a_hold_is_not_held_unless_a_majority_is_silent() {
    let mut leader = Leader::of(9).settled();
    leader.run(secs(10), |index| index >= 3);
    leader.run(secs(100), |index| index >= 4);
    leader.assert_down([(0, 35), (1, 35), (2, 35), (3, 15)]);

    let mut leader = Leader::of(4).settled();
    leader.run(secs(10), |index| index >= 2);
    leader.run(secs(80), |index| index >= 3);
    leader.assert_down([]);
}

#[test]
fn a_new_leader_that_hears_nobody_holds_all_nodes() {
    let mut leader = Leader::of(3);
    leader.run(secs(120), |_| false);
    leader.assert_down((0..3).map(|index| (index, 95)));
}

#[test]
fn repeated_elections_do_not_extend_a_hold_but_each_gives_a_lease() {
    let mut leader = Leader::of(3);
    for _ in 0..3 {
        leader.run(secs(31), |_| false);
        leader.elect_again(secs(60));
    }
    leader.run(secs(31), |_| false);
    leader.assert_down((0..3).map(|index| (index, 98)));

    let mut leader = Leader::of(3);
    leader.run(secs(90), |_| false);
    leader.elect_again(REMEMBERED_FOR + TICK);
    leader.run(secs(90), |_| false);
    leader.assert_down([]);
}

#[test]
fn no_node_is_judged_while_agents_still_come_to_a_new_leader() {
    let mut leader = Leader::with(20, Some(Duration::ZERO));
    for arrived in 1..20 {
        leader.run(secs(2), |index| index < arrived);
    }
    leader.assert_down((15..20).map(|index| (index, LEASE.as_secs() * u64::from(MAX_LEASES))));
}

#[test]
fn the_machine_of_the_former_leader_gets_one_lease_however_late_the_others_come() {
    let mut leader = Leader::with(3, Some(Duration::ZERO));
    leader.liveness.succeed(leader.nodes[2]);
    leader.run(secs(2), |_| false);
    leader.run(secs(10), |index| index < 2);
    leader.assert_down([(2, LEASE.as_secs())]);
}

#[test]
fn a_pause_does_not_count_even_before_the_timer_notices_it() {
    let leader = Leader::of(1).settled();
    leader.pass(secs(3), true);
    assert!(leader.clock.advance(secs(10)));
    assert!(leader.liveness.quiet(leader.nodes[0]) < secs(4));
    assert_eq!(leader.silence().overdue, []);
    leader.liveness.tick(true, LEASE);
    leader.pass(LEASE - TICK, true);
    assert_eq!(leader.silence().overdue, [], "a resumed leader gives a full lease");
    leader.pass(TICK, true);
    assert_eq!(leader.silence().overdue, leader.nodes);
}

#[test]
fn a_starved_leader_counts_only_the_time_in_which_it_ran() {
    let leader = Leader::of(1).settled();
    let starve = |ticks| {
        for _ in 0..ticks {
            assert!(leader.clock.advance(secs(1)));
            leader.liveness.tick(true, LEASE);
        }
    };
    starve(40);
    assert_eq!(leader.silence().overdue, []);
    starve(2);
    assert_eq!(leader.silence().overdue, leader.nodes, "a dead node is still found");
}

#[test]
fn time_without_a_quorum_does_not_count() {
    let leader = Leader::of(1).settled();
    leader.pass(secs(60), false);
    assert_eq!(leader.liveness.quiet(leader.nodes[0]), TICK);
}

#[test]
fn an_unread_stream_suspends_the_lease_without_renewing_it() {
    let leader = Leader::of(1).settled();
    let node = leader.nodes[0];
    leader.pass(secs(2), true);
    let guards = [leader.liveness.unread(node), leader.liveness.unread(node)];
    for guard in guards {
        leader.pass(LEASE * 3, true);
        assert_eq!(leader.silence().overdue, []);
        drop(guard);
    }
    assert_eq!(leader.liveness.quiet(node), secs(2));
    leader.pass(secs(3), true);
    assert_eq!(leader.silence().overdue, [node]);
}

#[test]
fn a_verdict_is_checked_again_and_then_stands_until_it_is_applied() {
    let leader = Leader::with(2, Some(Duration::ZERO)).settled();
    let [late, dead] = leader.nodes[..] else { panic!("two nodes") };
    leader.pass(LEASE, true);
    let planned = leader.silence().overdue.into_iter().collect();
    assert_eq!(planned, BTreeSet::from([late, dead]));
    leader.liveness.heard(late);
    assert_eq!(leader.liveness.confirm(&leader.lab.state, &planned), [dead].into());
    leader.liveness.heard(dead);
    assert!(leader.liveness.has_verdict(dead) && !leader.liveness.has_verdict(late));
    assert_eq!(leader.silence().overdue, [dead]);
    leader.liveness.settle(dead);
    assert_eq!(leader.silence().overdue, []);
}

#[test]
fn of_very_many_dead_nodes_the_longest_silent_go_down_first_and_the_rest_are_suspected() {
    let mut leader = Leader::of(10 * MAX_LOST as u32).settled();
    leader.run(secs(1), |index| index >= MAX_LOST);
    leader.run(secs(6), |index| index >= 2 * MAX_LOST);
    leader.assert_down((0..MAX_LOST).map(|index| (index, 5)));
    let silence = leader.silence();
    assert_eq!(silence.suspected, leader.nodes[MAX_LOST..2 * MAX_LOST]);
    assert_eq!(silence.hold, None);
    leader.run(secs(4), |index| index >= 2 * MAX_LOST);
    assert_eq!(leader.down.len(), 2 * MAX_LOST);
}

#[test]
fn a_leader_that_moved_waits_only_for_the_nodes_that_have_not_found_it() {
    let mut leader = Leader::of(5);
    leader.liveness.await_nodes(&leader.lab.state);
    // Node 3 is given the new address late, and node 4 never.
    leader.run(secs(300), |index| index < 3);
    assert!(leader.down.is_empty(), "{:?}", leader.down);
    leader.run(secs(60), |index| index < 4);
    leader.run(secs(60), |index| index < 3);
    assert_eq!(Vec::from_iter(leader.down.keys()), [&3], "a node that was heard has an ordinary lease");
    leader.run(secs(190), |index| index < 3);
    assert!(leader.down[&4] >= AFTER_MOVE, "{:?}", leader.down);
}

#[test]
fn a_leader_notices_within_a_lease_that_it_hears_only_its_own_machine() {
    let mut leader = Leader::of(3).settled();
    let own = leader.lab.state.node(leader.nodes[0]).unwrap().name.to_string();
    let hears_others = |leader: &Leader| leader.liveness.hears_other_machines(&leader.lab.state, &own);
    assert!(hears_others(&leader));
    leader.run(secs(3), |index| index == 0);
    assert!(!hears_others(&leader));
    leader.run(secs(1), |index| index == 1);
    assert!(hears_others(&leader));
}
