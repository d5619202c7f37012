//! What tasks hold, as opposed to what their jobs declare. The two differ while tasks stop or await their replacement, which
//! a job can prolong at will.

use std::collections::BTreeMap;

use quorate_model::{
    Job, JobSpec, JobVersion, Name, Slot, Task,
    caps::Cap,
    quota::{Amounts, CPU, JOBS, MEMORY, TASKS, add, amount, demand, display},
};

use crate::State;

/// The tasks of a namespace may hold this many times its quota, so that an update of everything at once fits.
const SURGE_FACTOR: u64 = 2;

/// What one task of a spec holds.
fn of_task(spec: &JobSpec) -> Amounts {
    let mut amounts = demand(spec, 1);
    amounts.remove(JOBS);
    amounts
}

/// What the tasks of a namespace with a quota hold, while one pass places more.
#[derive(Debug)]
pub struct Holdings {
    held: Amounts,
    ceilings: Amounts,
}

impl State {
    /// At least what the tasks of a namespace hold of a resource, without a pass over them.
    pub(super) fn held_at_most(&self, namespace: &Name, resource: &str) -> u64 {
        let Some(held) = self.held.get(namespace) else { return 0 };
        match resource {
            CPU => held.reserved.cpu_millis,
            MEMORY => held.reserved.memory_bytes,
            TASKS => held.tasks.into(),
            JOBS => 0,
            _ => u64::MAX,
        }
    }

    /// A task on a node that is down does not count, because it must not keep its replacement from starting.
    fn is_holder(&self, task: &Task) -> bool {
        task.holds_resources() && !self.is_lost(task)
    }

    fn holders<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = (Slot, Amounts)> + 'a {
        let tasks = self.tasks_of(job.id).filter(|task| self.is_holder(task));
        tasks.filter_map(|task| Some((task.slot, of_task(job.specs.get(&task.version)?))))
    }

    /// What the tasks of the `counted` jobs hold beyond their jobs' charges. The second task of a slot is surge, and does
    /// not count.
    pub fn lingering(&self, namespace: &Name, counted: impl Fn(&Job) -> bool) -> Amounts {
        // The tasks of an active job that was never changed hold exactly what it declares.
        let may_linger = |job: &Job| job.specs.len() > 1 || !job.status.wants_tasks();
        let mut total = Amounts::new();
        for job in self.jobs_by_name(Some(namespace), None).filter(|job| may_linger(job) && counted(job)) {
            let mut largest: BTreeMap<(String, Slot), u64> = BTreeMap::new();
            for (slot, amounts) in self.holders(job) {
                for (resource, held) in amounts {
                    let known = largest.entry((resource, slot)).or_default();
                    *known = held.max(*known);
                }
            }
            let mut held = Amounts::new();
            for ((resource, _), part) in largest {
                let sum = held.entry(resource).or_default();
                *sum = sum.saturating_add(part);
            }
            let charge = self.quota_charge(job);
            held.retain(|resource, sum| {
                *sum = sum.saturating_sub(charge.map_or(0, |charge| amount(&charge.amounts, resource)));
                *sum > 0
            });
            add(&mut total, &held);
        }
        total
    }

    /// The holdings of a namespace, unless they are so far below its ceiling that everything its jobs declare would fit.
    #[must_use]
    pub fn holdings(&self, namespace: &Name) -> Option<Holdings> {
        let quota = self.quota(namespace.as_str())?;
        let limits =
            quota.limits.iter().filter(|(resource, _)| *resource != JOBS && Cap::named(resource).is_none());
        // A limit below the usage stops nothing.
        let ceiling = |resource: &str, limit: u64| {
            limit.max(amount(&quota.used, resource)).saturating_mul(SURGE_FACTOR)
        };
        let ceilings: Amounts =
            limits.map(|(resource, limit)| (resource.clone(), ceiling(resource, *limit))).collect();
        let has_room = |(resource, ceiling): (&String, &u64)| {
            self.held_at_most(namespace, resource).saturating_add(amount(&quota.used, resource)) <= *ceiling
        };
        if ceilings.iter().all(has_room) {
            return None;
        }
        let mut held = Amounts::new();
        for job in self.jobs_by_name(Some(namespace), None) {
            self.holders(job).for_each(|(_, amounts)| add(&mut held, &amounts));
        }
        Some(Holdings { held, ceilings })
    }

    /// Whether a pending task only takes the place of one that was admitted: it repairs its slot, or updates it without
    /// growing. Holding it back would cost the job a replica.
    fn takes_a_place(&self, task: &Task, needs: &Amounts) -> bool {
        let Some(job) = self.job(task.job) else { return false };
        let is_as_large = |version: JobVersion| {
            let had = job.specs.get(&version).map(|spec| of_task(spec)).unwrap_or_default();
            needs.iter().all(|(resource, need)| *need <= amount(&had, resource))
        };
        let earlier = || self.tasks_of_slot(job.id, task.slot).filter(|other| other.id < task.id);
        let failed =
            earlier().next_back().filter(|last| last.status.state.is_failure() || self.is_lost(last));
        let update = self.deployment(job).filter(|update| update.is_open() && !update.initial);
        let replaced =
            failed.map(|last| last.version).or(update.map(|update| JobVersion(update.from_version)));
        let has_predecessor = earlier().next().is_some();
        let has_surge = earlier().filter(|other| self.is_holder(other)).count() > 1;
        has_predecessor && !has_surge && replaced.is_some_and(is_as_large)
    }
}

impl Holdings {
    /// Counts a pending task as placed.
    ///
    /// # Errors
    /// Why it must wait.
    pub fn admit(&mut self, state: &State, task: &Task) -> Result<(), String> {
        let needs = state.spec_of(task).map(|spec| of_task(spec)).unwrap_or_default();
        let broken = self.ceilings.iter().find(|(resource, ceiling)| {
            let need = amount(&needs, resource);
            need > 0 && amount(&self.held, resource).saturating_add(need) > **ceiling
        });
        if let Some((resource, ceiling)) = broken.filter(|_| !state.takes_a_place(task, &needs)) {
            return Err(format!(
                "the namespace's tasks may hold {} of {resource}, twice its quota, and old tasks have yet to stop",
                display(resource, *ceiling)
            ));
        }
        add(&mut self.held, &needs);
        Ok(())
    }
}
