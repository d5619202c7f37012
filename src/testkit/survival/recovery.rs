//! What the reports must say once the lost machines are back.

use std::{collections::BTreeSet, time::Duration};

use quorate_model::{JobId, JobSpec, Name, Node, NodeId, Resources, Task};
use quorate_state::State;
use quorate_wire::api::{SurvivalGap, SurvivalReport, SurvivalVerdict};

use super::{Drill, MAX_SETTLINGS, Mismatch, observation};

/// How long a report may stay pending. That outlasts the deadlines of two deployments, of which one waits for the other.
const MAX_PENDING: Duration = Duration::from_secs(1_200);

/// What becomes of a promise that held before a loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expectation {
    /// With fewer than three managers it holds only while no task is on their machines, and a task that waits for room takes what a
    /// failover frees.
    Nothing,
    /// There is too little room for all promises, so another one may hold in its place.
    HoldsOrLacksRoom,
    /// It holds again, unless other tasks now fill every node that could take over. A database does not move to make room.
    Holds,
}

/// Whether other tasks have what the job would need.
fn is_about_room(gap: &SurvivalGap) -> bool {
    ["capacity", "device", "port"].contains(&gap.kind.as_str())
}

fn breaches(report: &SurvivalReport) -> impl Iterator<Item = &SurvivalGap> {
    report.gaps.iter().filter(|gap| gap.breaks_promise)
}

impl Drill<'_> {
    /// To be asked before a loss.
    pub(super) fn expectation(&self) -> Expectation {
        if self.cluster.voters.len() < 3 || self.world.state().unplaced_count() > 0 {
            Expectation::Nothing
        } else if self.promise_reports().any(|(_, report)| breaches(&report).any(is_about_room)) {
            Expectation::HoldsOrLacksRoom
        } else {
            Expectation::Holds
        }
    }

    /// With all machines back, nothing stays pending, and the `promises` that held before hold again.
    pub(super) fn recover(
        &mut self,
        promises: &BTreeSet<String>,
        expectation: Expectation,
    ) -> Result<(), Mismatch> {
        let began = self.world.clock();
        let mut settlings = 0;
        loop {
            observation::settle(&mut self.world)?;
            let reports: Vec<_> = self.promise_reports().collect();
            if let Some((_, pending)) =
                reports.iter().find(|(_, one)| one.verdict() == SurvivalVerdict::Pending)
            {
                if self.world.clock().since(began) > MAX_PENDING {
                    return Err(Mismatch { rule: "pending ends", detail: pending.summary.clone() });
                }
                self.load_missing_images()?;
                continue;
            }
            let mut held = reports.iter().filter(|(stack, _)| promises.contains(*stack));
            let Some((_, broken)) = held.find(|(_, report)| !self.is_as_expected(report, expectation)) else {
                return Ok(());
            };
            settlings += 1;
            if settlings == MAX_SETTLINGS {
                return Err(Mismatch { rule: "promise holds again", detail: broken.summary.clone() });
            }
        }
    }

    fn promise_reports(&self) -> impl Iterator<Item = (&'static str, SurvivalReport)> {
        let promising = self.cluster.stacks.iter().filter(|stack| stack.is_promised);
        promising.map(|stack| (stack.name, self.stack_report(stack.name)))
    }

    fn is_as_expected(&self, report: &SurvivalReport, expectation: Expectation) -> bool {
        breaches(report).all(|gap| match expectation {
            Expectation::Nothing => true,
            Expectation::HoldsOrLacksRoom => is_about_room(gap),
            Expectation::Holds => is_about_room(gap) && self.fits_nowhere_else(gap),
        })
    }

    /// Whether, for each machine of the gap, no other node has room for the tasks of its job.
    fn fits_nowhere_else(&self, gap: &SurvivalGap) -> bool {
        let view = self.world.state();
        let job =
            gap.job.parse::<Name>().ok().and_then(|name| view.job_named(&Name::default_namespace(), &name));
        let Some((job, spec)) = job.and_then(|job| Some((job.id, job.spec()?))) else { return false };
        let can_take_over = |lost: &Node| {
            // Otherwise the job is preempted, which no placement of its own prevents.
            let is_there = view.tasks_on(lost.id).any(|task| task.job == job && task.is_live());
            let needed = demand(view, lost, job, spec);
            let is_unsuited = |node: &Node| {
                node.id == lost.id || !needed.fits(node.facts.allocatable().minus(view.usage(node.id)))
            };
            let unsuited: Vec<NodeId> =
                view.nodes().filter(|node| is_unsuited(node)).map(|node| node.id).collect();
            is_there && quorate_scheduler::room(view, job, spec, &unsuited, 1) > 0
        };
        let mut lost = view.nodes().filter(|node| gap.machines.iter().any(|name| name == node.name.as_str()));
        !gap.machines.is_empty() && !lost.any(|node| can_take_over(node))
    }
}

/// What a job's tasks on a lost node need, with those that may come first. Room is kept only for jobs with data, and not from a
/// promised service that would otherwise be down (ADR 0065).
fn demand(view: &State, lost: &Node, job: JobId, spec: &JobSpec) -> Resources {
    let comes_first = |task: &Task, other: &JobSpec| {
        let is_only_there = view.tasks_of(task.job).all(|one| !one.is_live() || one.node == Some(lost.id));
        spec.volumes.is_empty() || !other.volumes.is_empty() || (other.survives_node_loss() && is_only_there)
    };
    let tasks = || view.tasks_on(lost.id).filter(|task| task.is_live());
    // Before a rival with `replaceAfter` comes, any task may have filled all but the room that is kept.
    let is_late_rival = |task: &Task, other: &JobSpec| {
        task.job != job
            && !other.kind.is_global()
            && comes_first(task, other)
            && !other.replace_after().is_zero()
    };
    let has_late_rival =
        tasks().any(|task| view.spec_of(task).is_some_and(|other| is_late_rival(task, other)));
    let counts = |task: &Task, other: &JobSpec| {
        task.job == job || (!other.kind.is_global() && (has_late_rival || comes_first(task, other)))
    };
    let specs = tasks().filter_map(|task| view.spec_of(task).filter(|other| counts(task, other)));
    specs.fold(Resources::default(), |sum, other| sum.plus(other.reserve()))
}
