//! The nodes that a global job may use. Its size follows the cluster's, so a quota grants it nodes one by one.

use std::collections::BTreeSet;

use quorate_model::{Job, JobId, Node, NodeStatus, Slot, TaskState};

use super::{
    admission::exceeded,
    charges::{active_demand, charge_of, is_global, is_stopped, replaced},
};
use crate::{
    Replacement, State,
    feature::Feature,
    pb::{QuotaCharge, QuotaRecord},
};

impl State {
    /// The IDs of the nodes for which a global job is charged, in ascending order. Empty without a quota.
    #[must_use]
    pub fn granted_nodes(&self, job: &Job) -> &[u32] {
        self.quota_charge(job).map(|charge| charge.nodes.as_slice()).unwrap_or_default()
    }

    /// Whether the quota, if any, allows a job a new task in a slot.
    pub(crate) fn is_granted(&self, job: &Job, slot: Slot) -> bool {
        self.quota(job.namespace.as_str()).is_none()
            || !is_global(job)
            || self.granted_nodes(job).binary_search(&slot.0).is_ok()
    }

    /// Whether a global batch has succeeded or given up on a node, and so needs no quota for it.
    pub(crate) fn has_finished_on(&self, job: &Job, node: &Node) -> bool {
        let Some(spec) = job.spec().filter(|spec| spec.kind.is_batch()) else { return false };
        let newest = self.tasks_of_slot(job.id, Slot(node.id.0)).next_back();
        newest.filter(|task| !task.is_live() && job.is_current(task.version)).is_some_and(|task| {
            task.status.state == TaskState::Complete || self.sequel(job, spec, task) == Replacement::GivenUp
        })
    }

    /// The nodes that a global job would use without a quota, in ascending order.
    pub(super) fn wanted_nodes(&self, job: &Job) -> Vec<u32> {
        let spec = job.spec().filter(|spec| {
            spec.kind.is_global() && !spec.is_template() && !is_stopped(job) && !self.is_final(job)
        });
        let Some(spec) = spec else { return Vec::new() };
        // These tasks outlast their node's eligibility.
        let is_updating = self.has(Feature::QuotaGrants)
            && self.deployment(job).is_some_and(|one| one.is_open() && !one.initial);
        let lingers = |node: &Node| {
            (spec.kind.is_batch() || is_updating || node.status == NodeStatus::Down)
                && self.tasks_of_slot(job.id, Slot(node.id.0)).any(|task| task.is_live())
        };
        let wanted =
            |node: &Node| (self.could_host(job, node) && !self.has_finished_on(job, node)) || lingers(node);
        self.nodes().filter(|node| wanted(node)).map(|node| node.id.0).collect()
    }

    /// The wanted nodes that are granted, and those that are not.
    pub(super) fn split_wanted_nodes(&self, job: &Job) -> (Vec<u32>, Vec<u32>) {
        let granted = self.granted_nodes(job);
        self.wanted_nodes(job).into_iter().partition(|node| granted.binary_search(node).is_ok())
    }

    /// The new charge of a global job, if it should release nodes or wants further ones.
    #[must_use]
    pub fn next_grant(&self, job: &Job) -> Option<QuotaCharge> {
        let quota = self.quota(job.namespace.as_str())?;
        let spec = job.spec().filter(|spec| spec.kind.is_global())?;
        let old = self.quota_charge(job);
        let (mut nodes, waiting) = self.split_wanted_nodes(job);
        let fits = |count: &usize| {
            let after = replaced(&quota.used, old, &active_demand(spec, nodes.len() + count));
            exceeded(quota, &after).count() == 0
        };
        let added = (1..=waiting.len()).take_while(fits).count();
        nodes.extend(waiting.iter().take(added));
        nodes.sort_unstable();
        let new = charge_of(job, nodes, waiting.len() - added);
        let same = new.nodes == self.granted_nodes(job)
            && new.waiting_nodes == old.map_or(0, |old| old.waiting_nodes);
        (!same).then_some(new)
    }

    pub(crate) fn update_grant(&mut self, job: JobId) {
        if let Some(charge) = self.job(job).and_then(|job| self.next_grant(job)) {
            self.put_charge(charge);
        }
    }

    /// The global jobs whose grants have changed since `before`, or may now grow.
    pub(crate) fn grants_touched_since(&self, before: &Self) -> BTreeSet<JobId> {
        let quotas = self.changed_since::<QuotaRecord>(before);
        let waiting = quotas.into_iter().flat_map(|quota| self.waiting_for_quota(&quota.namespace));
        let changed = self.changed_since::<QuotaCharge>(before).into_iter().filter(|charge| charge.global);
        changed.chain(waiting).map(|charge| JobId(charge.job)).collect()
    }
}
