//! Table tests of the rules that follow from probes.

use super::*;

fn ids(digits: &str) -> BTreeSet<u64> {
    digits.chars().map(|digit| u64::from(digit.to_digit(10).unwrap())).collect()
}

/// Parses faults among the voters 1 to `size`. `23>1:ar` means that 2 and 3 cannot connect to the API and Raft
/// ports of 1, and `g` is the agent port. With `?`, only one probe has failed. `-3` means that 3 does not report.
pub(crate) fn network(size: u64, faults: &str) -> Reachability {
    let mut reports: BTreeMap<u64, Report> = (1..=size).map(|id| (id, Report::new())).collect();
    for fault in faults.split_whitespace() {
        if let Some(silent) = fault.strip_prefix('-') {
            reports.retain(|id, _| !ids(silent).contains(id));
            continue;
        }
        let (sources, rest) = fault.split_once('>').unwrap();
        let (targets, letters) = rest.split_once(':').unwrap();
        let failures = if letters.contains('?') { 1 } else { BLOCKED_AFTER };
        for (port, _) in
            Port::ALL.into_iter().zip("agr".chars()).filter(|(_, letter)| letters.contains(*letter))
        {
            for from in ids(sources) {
                let others = ids(targets).into_iter().filter(|to| *to != from);
                reports.entry(from).or_default().extend(others.map(|to| ((to, port), failures)));
            }
        }
    }
    Reachability { configs: vec![(1..=size).collect()], reports }
}

#[test]
fn failures_from_before_a_restart_do_not_lower_the_tolerance() {
    let mut network = network(3, "3>2:agr");
    network.limit_failures(1, 1);
    network.limit_failures(2, BLOCKED_AFTER);
    assert_eq!(network.tolerance(&ids("123")), 0);
    network.limit_failures(2, 1);
    assert_eq!(network.tolerance(&ids("123")), 1);
}

#[test]
fn a_leader_is_replaced_only_by_a_voter_that_would_serve_better() {
    for (size, faults, successors, why) in [
        (3, "", "", "nothing is blocked"),
        (3, "23>1:agr", "23", "all ports"),
        (3, "23>1:a", "23", "the API port"),
        (3, "23>1:g", "23", "the agent port"),
        (3, "23>1:r", "23", "the Raft port"),
        (3, "23>1:agr?", "", "a lost packet"),
        (3, "2>13:agr", "", "one follower cannot dial"),
        (3, "13>2:agr", "", "one follower is blocked"),
        (3, "24>1:agr", "", "a learner is no witness"),
        (3, "123>123:ag", "", "all are equally blocked"),
        (3, "123>23:a? 23>1:a", "", "the rule is reaching the others"),
        (3, "123>123:g 23>1:a", "23", "one port is closed everywhere"),
        (3, "23>1:ar 123>23:g", "", "the others lack a port that the leader has"),
        (3, "123>12:a", "3", "two are blocked"),
        (3, "2>1:a 12>3:agr -3", "2", "one is dead"),
        (3, "2>1:agr 12>3:agr -3", "", "the last follower cannot be elected"),
        (3, "2>1:agr -3", "2", "one is too old to probe"),
        (3, "-23", "", "both are too old"),
        (5, "23>1:agr", "", "half of the followers"),
        (5, "234>1:agr", "2345", "most of the followers"),
    ] {
        let network = network(size, faults);
        assert_eq!(network.better_than(1, &network.blocked(1)), ids(successors), "{why}");
    }
}

#[test]
fn the_tolerance_holds_for_the_worst_choice_of_failures() {
    for (size, healthy, faults, expected) in [
        (1, "1", "", 0),
        (1, "12", "", 0),
        (3, "", "", 0),
        (3, "123", "", 1),
        (3, "124", "", 0),
        (3, "123", "23>1:r", 0),
        (3, "123", "2>3:r", 0),
        (3, "123", "2>3:r?", 1),
        (3, "123", "12>3:ag", 1),
        (3, "123", "123>23:ag", 0),
        (3, "123", "123>123:g", 1),
        (5, "12345", "", 2),
        (5, "1234", "", 1),
        (5, "12345", "4>5:r", 2),
        (5, "12345", "5>1234:r", 1),
        (5, "12345", "23>45:r", 0),
        (7, "1234567", "", 3),
    ] {
        assert_eq!(network(size, faults).tolerance(&ids(healthy)), expected, "{healthy} of {size}, {faults}");
    }
}

#[test]
fn during_a_change_both_sets_of_voters_need_a_quorum() {
    let joint = Reachability { configs: vec![ids("123"), ids("124")], ..network(4, "") };
    assert_eq!(joint.tolerance(&ids("124")), 0);
    assert_eq!(joint.tolerance(&ids("1234")), 1);
}
