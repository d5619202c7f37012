//! Grants nodes to the global jobs of namespaces with a quota.

use quorate_state::{Command, State, pb::quota_operation::Action};

use crate::{Outcome, Reconciler, Tick};

/// Follows nodes that join or leave, and quota that becomes free.
pub(crate) struct Grants;

impl Reconciler for Grants {
    fn name(&self) -> &'static str {
        "quota"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let outdated = tick.jobs(view).filter(|job| view.next_grant(job).is_some());
        let commands = outdated.map(|job| Command::from(Action::Grant(job.id.0))).collect();
        Outcome { commands, ..Outcome::default() }
    }
}
