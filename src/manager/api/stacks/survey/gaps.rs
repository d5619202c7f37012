//! Warns of the data that a job's backups and standby copies leave out.

use quorate_model::protection::standby_interval;
use quorate_orchestrator::volumes::coverage;
use quorate_state::{
    State,
    volume::{
        groups::{self, Group},
        policies,
    },
};

use crate::api::stacks::draft::Step;

/// Adds the warnings to the step of each job that is protected in `state`, also if the job does not change.
pub(in crate::api::stacks) fn warn_of_gaps(state: &State, steps: &mut [Step]) {
    let mut all_groups = None;
    for step in steps {
        let Some(job) = step.spec.as_ref().and_then(|spec| state.job_named(&spec.namespace, &spec.name))
        else {
            continue;
        };
        let namespace = job.namespace.as_str();
        let left_out = coverage::left_out(state, namespace, &[job.as_ref()]);
        if left_out.is_empty() {
            continue;
        }
        let is_protected = |group: &Group<'_>| {
            let backup = policies::backup(state, namespace, group);
            let has_backups = !backup.target.is_empty() && !backup.disabled;
            has_backups || standby_interval(&policies::standby(state, namespace, group)).is_some()
        };
        // A job whose data is all left out is in no group.
        let alone = Group { jobs: vec![job.as_ref()], ..Group::default() };
        let all = all_groups.get_or_insert_with(|| groups::of_namespace(state, namespace));
        let own = all.iter().filter(|group| group.jobs.iter().any(|other| other.id == job.id));
        if own.chain([&alone]).any(is_protected) {
            step.change.warnings.extend(left_out.iter().map(ToString::to_string));
        }
    }
}
