//! Grants nodes to the global jobs of namespaces with a quota, and holds back tasks beyond its allowance for surge.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{Explanation, Filter, Reason, TaskId};
use quorate_state::{
    Command, State,
    pb::{QuotaRecord, quota_operation::Action},
};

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

/// Removes the tasks from `due` that would make their namespace hold more than its quota allows, and returns them by
/// explanation.
pub(crate) fn hold_back(view: &State, due: &mut Vec<TaskId>) -> Vec<(Arc<Explanation>, Vec<TaskId>)> {
    if view.count::<QuotaRecord>() == 0 {
        return Vec::new();
    }
    let mut by_namespace = BTreeMap::new();
    let mut waiting: BTreeMap<String, Vec<TaskId>> = BTreeMap::new();
    due.retain(|id| {
        let Some((task, job)) = view.task(*id).and_then(|task| Some((task, view.job(task.job)?))) else {
            return true;
        };
        let holdings = by_namespace.entry(&job.namespace).or_insert_with(|| view.holdings(&job.namespace));
        let Some(Err(why)) = holdings.as_mut().map(|holdings| holdings.admit(view, task)) else {
            return true;
        };
        waiting.entry(why).or_default().push(*id);
        false
    });
    let explain = |(detail, tasks)| {
        let total = u32::try_from(view.nodes().count()).unwrap_or(u32::MAX);
        let reasons = vec![Reason { filter: Filter::Tasks, nodes: total, detail }];
        (Arc::new(Explanation { total, reasons }), tasks)
    };
    waiting.into_iter().map(explain).collect()
}
