//! Table tests of the membership rules.

use openraft::ChangeMembers as C;

use super::*;
use crate::monitor::reachability::tests::network;

/// Parses members: a one-letter name, then `v` (voter), `w` (awaits promotion), `s` (spare), `l` (learner) or `r` and an
/// id (replaces it). Flags: `-` unreachable, `~` lagging, `!` clock skew, `x` lost, `=` stalled, `#` Raft port
/// blocked, `^` just returned. Ids start at 1; the first member leads.
fn roster(text: &str) -> Roster {
    let member = |word: &str| {
        let (name, rest) = word.split_at(1);
        let desired_role = match rest.as_bytes()[0] {
            b'v' | b'w' => DesiredRole::Voter,
            b's' => DesiredRole::Spare,
            b'l' => DesiredRole::Learner,
            _ => DesiredRole::Replace(rest[1..2].parse().unwrap()),
        };
        Member {
            peer: Peer { desired_role, ..peer(name) },
            votes: rest.starts_with('v'),
            answers: !rest.contains('-'),
            behind: Some(if rest.contains('~') { CAUGHT_UP + 1 } else { 0 }),
            clock: rest.contains('!').then_some(ClockOffset(3_600_000)),
            blocked: rest.contains('#').then_some(Port::Raft).into_iter().collect(),
            stalled: rest.contains('='),
            lost: rest.contains('x'),
            is_steady: !rest.contains('^'),
        }
    };
    Roster { me: 1, members: (1..).zip(text.split(' ').map(member)).collect() }
}

fn peer(name: &str) -> Peer {
    Peer { name: name.to_owned(), addr: format!("{name}:1"), ..Peer::default() }
}

/// Voters after the plan, and the members that are left; or the error's first words.
fn outcome(roster: &Roster, plan: Result<Plan, MembershipError>) -> String {
    let plan = match plan {
        Ok(plan) => plan,
        Err(e) => return format!("{e:?}").split([' ', '(']).next().unwrap().to_owned(),
    };
    let mut voters = roster.voters();
    let mut members = roster.members.clone();
    for step in plan.steps {
        match step {
            C::AddVoterIds(ids) => voters.extend(ids),
            C::RemoveVoters(ids) => {
                voters.retain(|id| !ids.contains(id));
                members.retain(|id, _| plan.retain || !ids.contains(id));
            }
            C::AddNodes(nodes) => {
                members.extend(nodes.into_iter().map(|(id, peer)| (id, Member { peer, ..Member::default() })))
            }
            C::SetNodes(nodes) => {
                nodes.into_iter().for_each(|(id, peer)| members.get_mut(&id).unwrap().peer = peer)
            }
            C::RemoveNodes(ids) => members.retain(|id, _| !ids.contains(id)),
            other => panic!("{other:?}"),
        }
    }
    let word = |(id, m): (&u64, &Member)| {
        let role = match m.peer.desired_role {
            _ if voters.contains(id) => "v".to_owned(),
            DesiredRole::Voter => "w".to_owned(),
            DesiredRole::Spare => "s".to_owned(),
            DesiredRole::Learner => "l".to_owned(),
            DesiredRole::Replace(old) => format!("r{old}"),
        };
        format!("{}{role}", m.peer.name)
    };
    let message: Vec<String> = members.iter().map(word).collect();
    let successors =
        plan.successors.map(|successors| format!(" successors {successors:?}")).unwrap_or_default();
    message.join(" ") + &successors
}

#[test]
fn operators_get_what_they_ask_for_or_the_reason_why_not() {
    use MemberChange::{Demote, Promote, Remove};
    for (members, change, names, even, expected) in [
        // One manager grows by two.
        ("av bw", Promote, "b", false, "EvenVoters"),
        ("av bw", Promote, "b", true, "av bv"),
        ("av bw cl", Promote, "b c", false, "av bv cv"),
        ("av bv cv", Promote, "b", false, "av bv cv"),
        ("av bv cv dw- ew", Promote, "d e", false, "Unreachable"),
        ("av bv cv dw~ ew", Promote, "d e", false, "Lagging"),
        ("av bv cv dw! ew", Promote, "d e", false, "ClockOff"),
        ("av bv cv! dw ew", Promote, "c d e", false, "av bv cv dv ev"),
        ("av bv cv", Promote, "x", false, "NotFound"),
        // The old disk of a manager would keep its vote beside the new one, or stay forever without one.
        ("av bv cv- cw dv", Promote, "c", true, "Refused"),
        ("av bv cv- cw dw", Demote, "c", false, "Refused"),
        ("av bv cv- cw dw", Remove, "c", false, "av bv dv"),
        // It shrinks by two, too; learners go as they like.
        ("av bv cv dv ev", Remove, "d e", false, "av bv cv"),
        ("av bv cv dv ev", Remove, "e", false, "EvenVoters"),
        ("av bv cv dv ev-", Remove, "e", true, "av bv cv dv"),
        ("av bv cv dl", Remove, "d", false, "av bv cv"),
        ("av bv cv dl", Remove, "d c", false, "EvenVoters"),
        // A learner awaiting promotion fills the vacancy.
        ("av bv cv dw", Remove, "c", false, "av bv dv"),
        ("av bv cv dw~", Remove, "c", false, "EvenVoters"),
        ("av bv cv dw!", Remove, "c", false, "EvenVoters"),
        ("av bv cv dl", Demote, "c", false, "EvenVoters"),
        ("av bv cv dw", Demote, "c", false, "av bv cl dv"),
        ("av bv cv dv ev", Demote, "d e", false, "av bv cv dl el"),
        // An even number may become odd, or another even one only if that is said.
        ("av bv-", Remove, "b", false, "av"),
        ("av bv cv dv", Remove, "d", false, "av bv cv"),
        // The only one makes room itself: there is nobody to hand over to.
        ("av bw", Remove, "a", false, "bv"),
        ("av bw", Demote, "a", false, "al bv"),
        // A reachable quorum must remain.
        ("av", Remove, "a", false, "LastVoter"),
        ("av bl", Demote, "a", false, "LastVoter"),
        ("av bv cv", Remove, "a b c", true, "LastVoter"),
        ("av bv cv-", Remove, "b", true, "QuorumLost"),
        ("av bv cv- dv- ev", Remove, "b e", false, "QuorumLost"),
        // One that lags answers, and commits nothing.
        ("av bv cv dv~ ev~", Remove, "b c", false, "QuorumLost"),
        ("av bv cv dv~ ev", Remove, "b c", false, "av dv ev"),
        ("av bv cv- dv- ev", Remove, "c d", false, "av bv ev"),
        // The leader hands over first, to one that stays.
        ("av bv cv- dv ev", Remove, "a c", false, "bv dv ev successors {2, 4, 5}"),
        ("av bv cv dw", Demote, "a", false, "al bv cv dv successors {2, 3}"),
    ] {
        let roster = roster(members);
        let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
        let found = outcome(&roster, roster.plan(change, &names, even));
        assert_eq!(found, expected, "{members}: {change:?} {names:?} {even}");
    }
}

#[test]
fn a_new_manager_comes_under_a_name_of_its_own() {
    let roster = roster("av bv cv dl");
    for (id, name, desired_role, expected) in [
        (9, "e", DesiredRole::Voter, "av bv cv dl ew"),
        (9, "e", DesiredRole::Learner, "av bv cv dl el"),
        (9, "b", DesiredRole::Voter, "NameTaken"),
        // Adding again, with the same or another role.
        (4, "d", DesiredRole::Learner, "av bv cv dl"),
        (4, "d", DesiredRole::Voter, "av bv cv dw"),
    ] {
        assert_eq!(
            outcome(&roster, roster.add(id, &peer(name), desired_role)),
            expected,
            "{id} {name} {desired_role:?}"
        );
    }
}

#[test]
fn a_replacement_is_planned_only_if_it_can_be_done() {
    for (members, old, id, name, expected) in [
        ("av bv cv-", "c", 9, "d", "av bv cv dr3"),
        ("av bv cv- dw", "c", 4, "d", "av bv cv dr3"),
        ("av bv cv- dr3", "c", 4, "d", "av bv cv dr3"),
        ("av bv cv- dr3", "c", 9, "e", "Refused"),
        // No vote, nothing to wait for.
        ("av bv cv dl", "d", 9, "e", "av bv cv el"),
        ("av bv cv-", "x", 9, "d", "NotFound"),
        ("av bv cv-", "c", 9, "a", "NameTaken"),
        ("av bv cv-", "c", 2, "b", "Refused"),
        ("av bv cv-", "c", 3, "c", "Refused"),
        ("av bv- cv-", "a", 9, "d", "QuorumLost"),
        ("av bv~ cv-", "c", 9, "d", "av bv cv dr3"),
    ] {
        let roster = roster(members);
        assert_eq!(
            outcome(&roster, roster.replace(old, id, &peer(name))),
            expected,
            "{members}: {old} {name}"
        );
    }
}

#[test]
fn a_manager_that_asks_gets_the_step_that_fits() {
    let step = |members: &str, id: u64, peer: Peer| {
        let roster = roster(members);
        match roster.step(id, &peer) {
            Step::Promote(plan) => outcome(&roster, Ok(plan)),
            Step::Add { old, desired_role } => {
                let plan = roster.replace_disk(old.clone(), id, &peer, desired_role);
                format!("{} for {old:?}", outcome(&roster, Ok(plan)))
            }
            Step::Wait(_) => "wait".to_owned(),
            other => format!("{other:?}").split('(').next().unwrap().to_owned(),
        }
    };
    for (members, id, name, expected) in [
        ("av bv cv", 2, "b", "Done"),
        ("av bl", 2, "b", "Done"),
        ("av bv cv", 9, "x", "Unknown"),
        // An even number of voters is never made by itself.
        ("av bw", 2, "b", "wait"),
        ("av bw cw", 2, "b", "av bv cv"),
        ("av bw cw~", 2, "b", "wait"),
        ("av bw cw-", 2, "b", "wait"),
        ("av bw cw dw", 3, "c", "av bv cv dw"),
        ("av bw cw dw", 4, "d", "wait"),
        ("av bv cw", 3, "c", "av bv cv"),
        ("av bv cw~", 3, "c", "wait"),
        // A skewed clock prevents promotion but does not cost a vote.
        ("av bv cw!", 3, "c", "wait"),
        ("av bw cw!", 2, "b", "wait"),
        ("av bv cv- dr3!", 4, "d", "wait"),
        ("av bv cv!", 3, "c", "Done"),
        ("av bv cv- cw!", 4, "c", "av bv cv"),
        // A new disk replaces its predecessor once that is gone.
        ("av bv cv-", 9, "c", "av bv cv cw for {3}"),
        ("av bv cv- cw", 4, "c", "av bv cv"),
        ("av bv cv- cw~", 4, "c", "wait"),
        ("av bv cv dl-", 9, "d", "av bv cv dl for {4}"),
        ("av bv cv dw-", 9, "d", "av bv cv dw for {4}"),
        // One step, in which the old one leaves.
        ("av bv cv- dr3", 4, "d", "av bv dv"),
        ("av bv cv dr1", 4, "d", "bv cv dv successors {2, 3}"),
        // Whom it replaces may have got a new disk: both leave, and that one does not take the place.
        ("av bv cv- dr3 cw", 4, "d", "av bv dv"),
        ("av bv cv- dr3 cw", 5, "c", "wait"),
        ("av bv cv- dr3", 9, "c", "wait"),
        ("av bv cv- dr3-", 9, "c", "av bv cv dr3 cw for {3}"),
        // It may have lost two.
        ("av bv cv- cw-", 9, "c", "av bv cv cw cw for {3, 4}"),
        ("av bv cv dl- dl-", 9, "d", "av bv cv dl for {4, 5}"),
        ("av bv dr9", 3, "d", "av bv dv"),
        ("av bv cv dr9", 4, "d", "wait"),
    ] {
        assert_eq!(step(members, id, peer(name)), expected, "{members}: {id} {name}");
    }
    let moved = Peer { addr: "b:2".to_owned(), ..peer("b") };
    assert_eq!(
        roster("av bl").step(2, &moved),
        Step::Move(Peer { desired_role: DesiredRole::Learner, ..moved.clone() })
    );
}

#[test]
fn leadership_goes_to_a_voter_that_is_ready() {
    for (members, to, expected) in [
        ("av bv cv", Some("b"), "Ok(Some(2))"),
        ("av bv cv", Some("a"), "Ok(None)"),
        ("av bv~ cv", None, "Ok(Some(3))"),
        ("av bv- cv-", None, "Err(NoTransferTarget)"),
        ("av bl", None, "Err(NoTransferTarget)"),
        ("av bv~ cv", Some("b"), "Err(Lagging"),
        ("av bv- cv", Some("b"), "Err(Unreachable"),
        ("av bv! cv", Some("b"), "Ok(Some(2))"),
        ("av bv cv dl", Some("d"), "Err(NotAVoter"),
        ("av bv cv", Some("x"), "Err(NotFound"),
    ] {
        let found = format!("{:?}", roster(members).transfer_target(to));
        assert!(found.starts_with(expected), "{members}: {to:?} gives {found}");
    }
}

/// After a quick restart with a new disk, the old id has responded recently. Treating that as alive would
/// remove the new disk permanently.
#[test]
fn only_a_member_that_says_who_it_is_is_known_to_be_alive() {
    let cases = [
        ("av bv cv", Some(2), Liveness::Alive),
        ("av bv- cv", Some(2), Liveness::Alive),
        ("av bv cv", Some(9), Liveness::Gone),
        ("av bv cv", None, Liveness::Unclear),
        ("av bv- cv", None, Liveness::Gone),
    ];
    for (members, found, liveness) in cases {
        assert_eq!(roster(members).liveness(2, found), liveness, "{members} {found:?}");
    }
}

#[test]
fn a_spare_takes_the_place_of_a_lost_voter_only_when_that_is_safe() {
    for (members, expected) in [
        ("av bv cv-x dw", Some("av bv cs dv")),
        ("av bv cv=x ds", Some("av bv cs dv")),
        ("av bv-x cv-x dw ev fv", Some("av bs cv dv ev fv")),
        ("av bv cv- dw", None),
        ("av#x bv cv dw", None),
        // The learner is unfit, or must not vote.
        ("av bv cv-x dl", None),
        ("av bv cv-x dw-", None),
        ("av bv cv-x dw~", None),
        ("av bv cv-x dw=", None),
        ("av bv cv-x dw!", None),
        ("av bv cv-x dw#", None),
        // The change could not commit.
        ("av bv= cv-x dw", None),
        // The place is taken.
        ("av bv cv-x dw cw~", None),
        ("av bv cv-x dw er3~", None),
    ] {
        let roster = roster(members);
        let swapped = roster.swap_in(4).map(|plan| outcome(&roster, Ok(plan)));
        assert_eq!(swapped.as_deref(), expected, "{members}");
    }
}

#[test]
fn a_spare_gets_a_vote_if_that_spreads_the_voters_over_more_zones() {
    for (members, zones, expected) in [
        ("av bv cv ds", "1213", Some("av bv cs dv")),
        ("av bv cv dw", "1112", Some("av bv cs dv")),
        ("av bv cv ds ev fv", "112312", Some("av bv cv dv es fv")),
        ("av bv cv ds", "1231", None),
        ("av bv cv ds", "1212", None),
        ("av bv cv ds", "121 ", None),
        ("av bv cv ds^", "1213", None),
        ("av bv cv dl", "1213", None),
        ("av bv- cv ds", "1213", None),
    ] {
        let roster = roster(members);
        let known = (1..).zip(zones.chars()).filter(|(_, zone)| *zone != ' ');
        let zones = known.map(|(id, zone)| (id, zone.to_string())).collect();
        let swapped = roster.spread_over_zones(4, &zones).map(|plan| outcome(&roster, Ok(plan)));
        assert_eq!(swapped.as_deref(), expected, "{members} in {zones:?}");
    }
}

#[test]
fn an_operator_cannot_make_a_blocked_voter_lead_unless_the_leader_is_blocked_too() {
    let refusal = roster("av bv# cv").transfer_target(Some("b")).unwrap_err().to_string();
    assert!(refusal.contains("cannot connect to its Raft port"), "{refusal}");
    assert_eq!(roster("av# bv# cv").transfer_target(Some("b")).unwrap(), Some(2));
}

#[test]
fn a_successor_needs_a_quorum_that_it_reaches_and_that_keeps_up() {
    for (members, faults, expected) in [
        ("av bv cv", "23>1:r", true),
        ("av bv= cv", "23>1:a", false),
        ("av bv cv-", "2>1:r -3", false),
        ("av bv cv-", "2>1:a -3", true),
    ] {
        assert_eq!(roster(members).can_succeed(2, &network(3, faults)), expected, "{members}, {faults}");
    }
}
