//! Which jobs belong to which stack. A stack exists for as long as a job names it.

use std::{ops::Bound, sync::Arc};

use quorate_model::{Job, JobStatus, Name};

use super::history;
use crate::State;

fn stack_of(job: &Job) -> Option<(Name, String)> {
    let stack = &job.spec()?.job_options.stack;
    (!stack.is_empty()).then(|| (job.namespace.clone(), stack.clone()))
}

impl State {
    /// Accounts for a job that is created, changed or deleted.
    pub(crate) fn index_stack(&mut self, old: Option<&Job>, new: Option<&Job>) {
        let left = old.and_then(stack_of);
        let joined = new.and_then(stack_of);
        let Some(job) = new.or(old).filter(|_| left != joined) else { return };
        if let Some(stack) = joined {
            self.stacks.entry(stack).or_default().insert(job.name.clone(), job.id);
        }
        if let Some(stack) = left
            && let Some(members) = self.stacks.get_mut(&stack)
        {
            members.remove(&job.name);
            // A stack can be removed job by job, and then no command says that it is gone.
            if members.is_empty() {
                self.stacks.remove(&stack);
                history::forget(self, &stack.0, &stack.1);
                crate::promise::forget_stack(self, stack.0.as_str(), &stack.1);
            }
        }
    }

    /// All jobs of a stack, by name.
    pub fn stack_jobs<'a>(
        &'a self,
        namespace: &Name,
        stack: &str,
    ) -> impl Iterator<Item = &'a Arc<Job>> + use<'a> {
        let members = self.stacks.get(&(namespace.clone(), stack.to_owned()));
        members.into_iter().flatten().filter_map(|(_, id)| self.job(*id))
    }

    /// A job and the others of its stack, if it has one.
    #[must_use]
    pub fn with_stack_jobs<'a>(&'a self, job: &'a Job) -> Vec<&'a Job> {
        match stack_of(job) {
            Some((namespace, stack)) => self.stack_jobs(&namespace, &stack).map(AsRef::as_ref).collect(),
            None => vec![job],
        }
    }

    /// The jobs that a stack declares: not its one-off commands, the runs of its batches, or jobs that are being purged.
    pub fn stack_services<'a>(
        &'a self,
        namespace: &Name,
        stack: &str,
    ) -> impl Iterator<Item = &'a Arc<Job>> + use<'a> {
        self.stack_jobs(namespace, stack).filter(|job| {
            let is_one_off = job.spec().is_some_and(|spec| spec.task_options.one_off.is_some());
            !is_one_off && job.status != JobStatus::Purging && self.run(job.id).is_none()
        })
    }

    /// The stacks after `after`, in one namespace or in all, ordered by namespace and name.
    pub fn stack_names<'a>(
        &'a self,
        namespace: Option<&Name>,
        after: Option<(Name, String)>,
    ) -> impl Iterator<Item = (Name, String)> + use<'a> {
        let namespace = namespace.cloned();
        let before_first = namespace.clone().map(|namespace| (namespace, String::new()));
        let from = after.max(before_first).map_or(Bound::Unbounded, Bound::Excluded);
        let names = self.stacks.range((from, Bound::Unbounded)).map(|(name, _)| name.clone());
        names.take_while(move |(found, _)| namespace.as_ref().is_none_or(|wanted| wanted == found))
    }
}
