//! Compares the states that two leaders have shown to an agent.

use crate::generated::agent::StatePosition;

/// Whether `leader` leads the cluster that grew out of the single voter that showed `seen`.
///
/// That cluster is right even if it lacks `seen`: the voter may have been rolled back to when it was alone, and have
/// counted terms and revisions of its own since.
#[must_use]
pub fn has_outgrown(leader: &StatePosition, seen: &StatePosition) -> bool {
    let has_gained_voters = seen.sole_voter && !leader.sole_voter;
    leader.epoch == seen.epoch && has_gained_voters && leader.membership_index > seen.membership_index
}

/// Whether the numbers alone show that the state of `leader` lacks `seen`. Its log can show that in more cases.
#[must_use]
pub fn is_older_state(leader: &StatePosition, seen: &StatePosition) -> bool {
    if leader.epoch != seen.epoch {
        return leader.epoch < seen.epoch;
    }
    let are_runs_known = leader.leader_run != 0 && seen.leader_run != 0;
    let is_term_repeated = are_runs_known && leader.term == seen.term && leader.leader_run != seen.leader_run;
    let is_behind = leader.term < seen.term || leader.revision < seen.revision;
    (is_behind || is_term_repeated) && !has_outgrown(leader, seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEN: StatePosition = StatePosition {
        epoch: 5,
        term: 2,
        revision: 50,
        leader_run: 7,
        membership_index: 10,
        sole_voter: false,
    };

    #[test]
    fn only_a_continuation_or_a_later_epoch_is_not_older() {
        for (leader, is_older, what) in [
            (SEEN, false, "the same leader"),
            (StatePosition { term: 3, revision: 51, leader_run: 8, ..SEEN }, false, "the next leader"),
            (StatePosition { epoch: 6, term: 1, revision: 1, ..SEEN }, false, "a restore"),
            (StatePosition { epoch: 4, term: 9, revision: 99, ..SEEN }, true, "before a restore"),
            (StatePosition { term: 3, revision: 49, leader_run: 8, ..SEEN }, true, "a shorter log"),
            (StatePosition { term: 1, revision: 99, leader_run: 8, ..SEEN }, true, "an earlier term"),
            (StatePosition { revision: 99, leader_run: 8, ..SEEN }, true, "a second leader of the term"),
        ] {
            assert_eq!(is_older_state(&leader, &SEEN), is_older, "{what}");
        }
    }

    #[test]
    fn a_grown_cluster_overrules_its_first_manager() {
        let alone = StatePosition { term: 9, revision: 99, membership_index: 0, sole_voter: true, ..SEEN };
        assert!(!is_older_state(&SEEN, &alone));
        let shrunk = StatePosition { membership_index: 60, ..alone };
        assert!(is_older_state(&SEEN, &shrunk), "it became the only voter later");
    }
}
