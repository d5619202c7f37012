//! Carries a state into a new epoch, after disaster recovery or a restore.

use quorate_base::id::ClusterId;
use quorate_model::{Epoch, Revision, Term};

use crate::{Position, State};

/// Skips the revisions and ids that the lost tail of the old epoch may have allocated, so that none is reused: old
/// etags, watches, tokens and containers cannot match anything new.
///
/// The gap is a fixed step plus an amount per second since the state's last change. An earlier restore of the same
/// state started lower and cannot have caught up.
struct Skip {
    step: u64,
    each_second: u64,
}

const REVISIONS: Skip = Skip { step: 1_000_000_000, each_second: 10_000 };
const TASKS: Skip = Skip { step: 1_000_000, each_second: 1_000 };
const JOBS_AND_NODES: Skip = Skip { step: 10_000, each_second: 10 };

impl State {
    /// This state as the first of `epoch`, at an entry of `term`. Jobs, tasks and nodes stay as they are.
    #[must_use]
    pub fn renewed(mut self, cluster: ClusterId, epoch: Epoch, term: Term) -> Self {
        self.forget_running_intents();
        // An epoch's number is the second in which it starts.
        let age = epoch.0.saturating_sub(self.meta.now.as_millis() / 1000);
        let meta = &mut self.meta;
        let small = |past: u32| u32::try_from(JOBS_AND_NODES.beyond(past.into(), age)).unwrap_or(u32::MAX);
        meta.cluster = Some(cluster);
        meta.epoch = epoch;
        meta.applied = Position { term, index: Revision(REVISIONS.beyond(meta.applied.index.0, age)) };
        meta.next_task = TASKS.beyond(meta.next_task, age);
        meta.next_job = small(meta.next_job);
        meta.next_node = small(meta.next_node);
        self.skip_network_cursors();
        let revision = self.meta.applied.index.0;
        crate::volume::disks::distrust_all(&mut self, revision);
        self
    }
}

impl Skip {
    /// A value at least one step above `past`, which is `age` seconds old.
    fn beyond(&self, past: u64, age: u64) -> u64 {
        let round = (past / self.step).saturating_add(2).saturating_mul(self.step);
        round.saturating_add(age.saturating_mul(self.each_second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_epoch_repeats_no_number_and_keeps_what_there_is() {
        let mut old = State::new();
        old.meta.next_task = 1_999_999;
        old.advance(Position { term: Term(7), index: Revision(48_213) });
        let cluster = ClusterId::from_u128(5);
        let new = old.clone().renewed(cluster, Epoch(0), Term(8));
        assert_eq!((new.cluster(), new.epoch()), (Some(cluster), Epoch(0)));
        assert_eq!(new.applied(), Position { term: Term(8), index: Revision(2_000_000_000) });
        assert_eq!((new.meta.next_task, new.meta.next_job), (3_000_000, 20_000));
        let again = new.renewed(cluster, Epoch(0), Term(9));
        assert_eq!(again.applied().index, Revision(4_000_000_000));
    }

    #[test]
    fn a_second_attempt_with_the_same_state_repeats_no_number_of_the_first() {
        let old = State::new();
        let began = |second| {
            let new = old.clone().renewed(ClusterId::from_u128(5), Epoch(second), Term(1));
            (new.applied().index.0, new.meta.next_task, new.meta.next_job, new.meta.next_node)
        };
        let first = began(100);
        let second = began(160);
        assert_eq!((second.0 - first.0, second.1 - first.1), (600_000, 60_000));
        assert_eq!((second.2 - first.2, second.3 - first.3), (600, 600));
    }
}
