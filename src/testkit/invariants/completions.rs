//! An indexed batch counts each index once, so it completes only after all of them have succeeded.

use std::collections::BTreeSet;

use quorate_model::JobKind;

use super::{Invariant, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("indexes count once", "an indexed batch runs every index to completion")
};

fn check(step: &Step<'_>) -> Verdict {
    for job in step.after.jobs() {
        let kind = job.spec().filter(|spec| spec.job_options.indexed).map(|spec| spec.kind);
        let Some(JobKind::Batch { completions, .. }) = kind else { continue };
        let successes = step.journal.successes.get(&job.id).into_iter().flatten();
        let valid = successes.filter(|(version, slot)| job.is_current(*version) && slot.0 < completions);
        let indexes: BTreeSet<u32> = valid.map(|(_, slot)| slot.0).collect();
        ensure(job.succeeded as usize <= indexes.len(), || {
            format!(
                "{} counts {} of {completions} successes for the indexes {indexes:?}",
                job.key(),
                job.succeeded
            )
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobVersion, NodeId, Slot, TaskId, TaskState};
    use quorate_state::{Command, lab};

    use super::*;
    use crate::invariants::fixture::Case;

    #[test]
    fn trips_on_an_index_that_counts_twice() {
        let mut case = Case::new();
        let mut spec = lab::spec("shards", JobKind::Batch { completions: 2, parallelism: 2 }).unwrap();
        spec.job_options.indexed = true;
        let job = case.lab.job(spec).unwrap();
        case.create(job, 0, 2);
        for task in [TaskId(0), TaskId(1)] {
            case.start(task, NodeId(0));
            case.lab.report(task, TaskState::Complete).unwrap();
        }
        let mut verdict = |slots: [u32; 2]| {
            case.journal.successes.insert(job, slots.map(|slot| (JobVersion(1), Slot(slot))).into());
            case.step(Command::AssignTasks { placements: vec![] }, INVARIANT.step, |_| {})
        };
        assert_eq!(verdict([0, 1]), Ok(()));
        assert!(verdict([0, 0]).unwrap_err().contains("counts 2 of 2 successes for the indexes {0}"));
    }
}
