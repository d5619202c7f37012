//! Keeps each job's charge and each quota's total current. A namespace without a quota stores neither.

use quorate_model::{
    Job, JobSpec, JobStatus, Name,
    quota::{Amounts, add, amount, demand},
};

use crate::{Resource, State, pb::QuotaCharge};

impl Resource for QuotaCharge {
    const KIND: u32 = 76;

    fn key(&self) -> String {
        key(&self.namespace, self.global, self.job)
    }
}

fn key(namespace: &str, global: bool, job: u32) -> String {
    format!("{namespace}/{}/{job:010}", if global { "global" } else { "replicated" })
}

pub(super) fn is_global(job: &Job) -> bool {
    job.spec().is_some_and(|spec| spec.kind.is_global())
}

pub(super) fn is_stopped(job: &Job) -> bool {
    matches!(job.status, JobStatus::Stopped | JobStatus::Purging)
}

/// What an active job counts. `nodes` matters only if it is global.
pub(super) fn active_demand(spec: &JobSpec, nodes: usize) -> Amounts {
    let tasks = if spec.kind.is_global() { nodes as u64 } else { u64::from(spec.kind.width()) };
    demand(spec, if spec.is_template() { 0 } else { tasks })
}

fn no_charge(job: &Job) -> QuotaCharge {
    QuotaCharge {
        namespace: job.namespace.to_string(),
        job: job.id.0,
        global: is_global(job),
        ..Default::default()
    }
}

/// The charge of a job. A global batch that has ended counts again once it is granted a node.
pub(super) fn charge_of(job: &Job, nodes: Vec<u32>, waiting: usize) -> QuotaCharge {
    let Some(spec) = job.spec().filter(|_| !is_stopped(job)) else { return no_charge(job) };
    let active = job.status.wants_tasks() || !nodes.is_empty();
    let amounts = if active { active_demand(spec, nodes.len()) } else { Amounts::new() };
    QuotaCharge {
        amounts,
        nodes,
        waiting_nodes: u32::try_from(waiting).unwrap_or(u32::MAX),
        ..no_charge(job)
    }
}

/// The total after one of its parts changes from `old` to `new`.
pub(super) fn replaced(total: &Amounts, old: Option<&QuotaCharge>, new: &Amounts) -> Amounts {
    let mut total = total.clone();
    total.retain(|resource, sum| {
        *sum = sum.saturating_sub(old.map_or(0, |old| amount(&old.amounts, resource)));
        *sum > 0
    });
    add(&mut total, new);
    total
}

impl State {
    /// What a job counts against its namespace's quota, if there is one.
    #[must_use]
    pub fn quota_charge(&self, job: &Job) -> Option<&QuotaCharge> {
        self.quota(job.namespace.as_str())?;
        self.get(&key(job.namespace.as_str(), is_global(job), job.id.0))
    }

    /// What the jobs of a namespace count, or would count if it had a quota.
    #[must_use]
    pub fn quota_charges(&self, namespace: &Name) -> Vec<QuotaCharge> {
        let counts = |charge: &QuotaCharge| !charge.amounts.is_empty();
        if self.quota(namespace.as_str()).is_some() {
            return self
                .list::<QuotaCharge>(&format!("{namespace}/"))
                .filter(|one| counts(one))
                .cloned()
                .collect();
        }
        let jobs = self.jobs_by_name(Some(namespace), None);
        jobs.map(|job| charge_of(job, self.wanted_nodes(job), 0)).filter(counts).collect()
    }

    /// The charges of the global jobs that the namespace's quota keeps off some nodes.
    pub fn waiting_for_quota<'a>(
        &'a self,
        namespace: &str,
    ) -> impl Iterator<Item = &'a QuotaCharge> + use<'a> {
        self.list::<QuotaCharge>(&format!("{namespace}/global/")).filter(|charge| charge.waiting_nodes > 0)
    }

    /// Accounts for a job that was written. A snapshot has its jobs before its quotas, so loading one charges nothing.
    pub(crate) fn charge_quota(&mut self, job: &Job) {
        if self.quota(job.namespace.as_str()).is_some() {
            let old = self.quota_charge(job).map(|old| (old.nodes.clone(), old.waiting_nodes as usize));
            let (nodes, waiting) = old.unwrap_or_default();
            self.put_charge(charge_of(job, nodes, waiting));
        }
    }

    /// Accounts for a job that was deleted.
    pub(crate) fn release_quota(&mut self, job: &Job) {
        if self.quota_charge(job).is_some() {
            self.put_charge(no_charge(job));
        }
    }

    pub(super) fn put_charge(&mut self, charge: QuotaCharge) {
        let key = charge.key();
        let empty = charge.amounts.is_empty() && charge.waiting_nodes == 0;
        let old = self.get::<QuotaCharge>(&key);
        if old.map_or(empty, |old| *old == charge) {
            return;
        }
        let Some(mut quota) = self.quota(&charge.namespace).cloned() else { return };
        let saturated = quota.used.values().any(|sum| *sum == u64::MAX);
        quota.used = replaced(&quota.used, old, &charge.amounts);
        if empty {
            self.delete_unwatched::<QuotaCharge>(&key);
        } else {
            self.put_unwatched(charge);
        }
        if saturated {
            // Subtracting from a saturated sum would lose the other jobs' amounts.
            quota.used.clear();
            for one in self.list::<QuotaCharge>(&format!("{}/", quota.namespace)) {
                add(&mut quota.used, &one.amounts);
            }
        }
        self.put_unwatched(quota);
    }
}
