//! Plays out every loss, and collects its impact on each service.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::{JobId, NodeId, NodeStatus, Task, TaskId, TaskState};
use quorate_state::{State, fencing};
use quorate_wire::api::{GapSeverity, LossEffect};

use super::{
    Inputs,
    baseline::{Baseline, Service},
    caveats, data,
    entry::{Entries, Ways},
    gap::{Gap, Kind},
    impact::{Aftermath, Impact},
    losses::{self, Loss},
    settle::Purpose,
    startup::{self, Start},
};
use crate::{
    outage::Playout,
    stack::service_name,
    timeline::{Budget, Unfinished},
};

/// How many nodes may reject a replacement before it counts as unable to start.
const MAX_REJECTIONS: u32 = 3;

pub(super) struct Scenario {
    pub(super) loss: Loss,
    /// The services that are affected or have a gap. `None` if the simulation has not finished.
    pub(super) impacts: Option<BTreeMap<JobId, Impact>>,
}

pub(super) struct Evaluation {
    /// Each service that is meant to run, with the gaps that it has whichever machine is lost.
    pub(super) standing: BTreeMap<JobId, Vec<Gap>>,
    pub(super) scenarios: Vec<Scenario>,
}

impl Evaluation {
    pub(super) fn of(view: &State, inputs: &Inputs, jobs: &[JobId], zones: bool, purpose: Purpose) -> Self {
        let baseline = Baseline::new(view, inputs, jobs);
        let entries = Entries::new(&baseline);
        let ways: Vec<Ways<'_>> =
            baseline.services.iter().map(|service| entries.ways(service.spec)).collect();
        let mut standing = BTreeMap::<JobId, Vec<Gap>>::new();
        for (service, ways) in baseline.services.iter().zip(&ways) {
            let gaps = [
                baseline.task_gap(service, purpose),
                baseline.dependency_gap(service),
                data::outside_storage(view, service),
                entries.unmanaged(service.spec, ways),
            ];
            standing.insert(service.job.id, gaps.into_iter().flatten().collect());
        }
        for (job, gap) in caveats::of_services(&baseline) {
            standing.entry(job).or_default().push(gap);
        }
        let evaluator = Evaluator {
            jobs: standing.keys().copied().collect(),
            baseline,
            entries,
            ways,
            budget: Budget::default(),
        };
        let scenario = |loss: Loss| Scenario { impacts: evaluator.impacts(&loss).ok(), loss };
        Self { standing, scenarios: losses::all(view, inputs, zones).into_iter().map(scenario).collect() }
    }

    /// The jobs with a gap that the cluster may be about to close.
    pub(super) fn doubtful_jobs(&self) -> Vec<JobId> {
        let impacts = self.scenarios.iter().flat_map(|scenario| scenario.impacts.iter().flatten());
        let all = impacts.map(|(job, impact)| (job, &impact.gaps)).chain(&self.standing);
        let doubtful = all.filter(|(_, gaps)| gaps.iter().any(|gap| gap.is_awaited));
        Vec::from_iter(doubtful.map(|(job, _)| *job).collect::<BTreeSet<_>>())
    }

    /// Marks the gaps as pending that `future` no longer has, and adds those that will then need a user.
    pub(super) fn anticipate(&mut self, future: &Self) {
        let doubtful = self.doubtful_jobs();
        let lasting = |job: &JobId| future.standing.get(job).map_or(&[][..], Vec::as_slice);
        for (job, gaps) in self.standing.iter_mut().filter(|(job, _)| doubtful.binary_search(job).is_ok()) {
            anticipate(gaps, lasting(job));
        }
        // No machine comes or goes meanwhile, so the scenarios are the same.
        for (present, future) in self.scenarios.iter_mut().zip(&future.scenarios) {
            let Some((present, future)) = present.impacts.as_mut().zip(future.impacts.as_ref()) else {
                continue;
            };
            // A service that will not be running has no impacts, which closes no gap.
            for job in doubtful.iter().filter(|job| !lasting(job).iter().any(Gap::is_fatal)) {
                let later = future.get(job).map_or(&[][..], |impact| &impact.gaps);
                if present.contains_key(job) || !later.is_empty() {
                    anticipate(&mut present.entry(*job).or_default().gaps, later);
                }
            }
        }
    }

    /// Forgets what was found in a state that had not come to rest.
    pub(super) fn discard_results(&mut self) {
        self.standing.values_mut().for_each(Vec::clear);
        self.scenarios.iter_mut().for_each(|scenario| scenario.impacts = None);
    }
}

fn anticipate(gaps: &mut Vec<Gap>, later: &[Gap]) {
    if later.iter().any(Gap::is_fatal) {
        // The obstacle that lasts says more than one that hides it for now.
        gaps.retain(|gap| gap.severity == GapSeverity::Warning);
        gaps.extend(later.iter().filter(|gap| gap.is_fatal()).cloned());
        return;
    }
    for gap in gaps.iter_mut().filter(|gap| gap.is_awaited) {
        if gap.is_fatal() || !later.iter().any(|other| gap.goes_on_as(other)) {
            *gap = gap.being_closed();
        }
    }
}

struct Evaluator<'a> {
    baseline: Baseline<'a>,
    jobs: BTreeSet<JobId>,
    entries: Entries<'a>,
    /// In the order of the baseline's services.
    ways: Vec<Ways<'a>>,
    budget: Budget,
}

impl Evaluator<'_> {
    fn impacts(&self, loss: &Loss) -> Result<BTreeMap<JobId, Impact>, Unfinished> {
        let Baseline { view, inputs, services, groups } = &self.baseline;
        self.budget
            .spend(groups.len() + services.iter().map(|service| 1 + service.ready.len()).sum::<usize>())?;
        let mut playout = Playout::begin(view, groups, &loss.nodes, inputs.now, loss.detection, &self.budget);
        if loss.quorum_gap.is_none() && self.is_concerned(loss) {
            playout.repair(&|after, task| self.outcome(after, task))?;
        }
        let after = playout.state();
        let stopped = playout.stopped();
        let victims =
            stopped.iter().filter(|task| !after.is_lost(task)).filter_map(|task| view.spec_of(task));
        let graces = victims.flat_map(|spec| spec.containers.values()).map(|container| container.stop.grace);
        let aftermath = Aftermath {
            baseline: &self.baseline,
            loss,
            after,
            ended: playout.moment(),
            stopped: stopped.iter().map(|task| task.id).chain(self.fenced(loss, after)).collect(),
            victim_grace: graces.max().unwrap_or_default(),
        };
        let mut impacts = BTreeMap::new();
        for service in services {
            let mut impact = aftermath.impact(service);
            self.add_dependencies(service, &impacts, &mut impact);
            impacts.insert(service.job.id, impact);
        }
        // Only now, because services reach each other without their entries.
        let dns_after = OnceCell::new();
        for (service, ways) in services.iter().zip(&self.ways) {
            if let Some(impact) = impacts.get_mut(&service.job.id).filter(|_| !service.ready.is_empty()) {
                self.entries.judge(&aftermath, &dns_after, service.spec, ways, impact);
            }
        }
        self.budget.spend(dns_after.get().map_or(0, |_| view.node_count()))?;
        // Last, because this is no interruption, neither for a service's entries nor for its dependents.
        impacts.values_mut().for_each(Impact::note_idle_promotion);
        impacts.retain(|_, impact| impact.effect != LossEffect::Unspecified || !impact.gaps.is_empty());
        Ok(impacts)
    }

    /// Whether the repairs after a loss can matter to the services. In a large cluster, few do to one stack.
    fn is_concerned(&self, loss: &Loss) -> bool {
        let view = self.baseline.view;
        let specs = || self.baseline.services.iter().map(|service| service.spec);
        let lowest = specs().map(|spec| spec.priority).min().filter(|_| view.preemption_enabled());
        let may_preempt = |task: &Task| lowest.is_some_and(|lowest| view.priority_of(task) > lowest);
        let mut lost = loss.nodes.iter().flat_map(|node| view.tasks_on(*node)).filter(|task| task.is_live());
        let mut groups = self.baseline.services.iter().flat_map(|service| self.baseline.groups_of(service));
        lost.any(|task| self.jobs.contains(&task.job) || may_preempt(task))
            || groups.any(|group| group.node().is_some_and(|home| loss.machines.contains(home)))
            || specs().any(|spec| spec.is_template())
    }

    /// What a task does on a node that has survived.
    fn outcome(&self, after: &State, task: &Task) -> Option<TaskState> {
        let before = self.baseline.view;
        if before.task(task.id).is_some_and(|old| startup::is_failing(before, old)) {
            return None;
        }
        // Other jobs matter only for the room that they take, so they are assumed to start.
        if task.is_up() || !self.jobs.contains(&task.job) {
            return Some(TaskState::Running);
        }
        let start = Start {
            before,
            after,
            inputs: self.baseline.inputs,
            spec: after.spec_of(task)?,
            node: after.node_of(task)?,
        };
        if start.obstacle().is_none() {
            return Some(TaskState::Running);
        }
        // The last attempt stays on its node, where the report finds its obstacle.
        let is_retried =
            start.spec.restart.covers(true) && start.spec.reschedule.allows(task.attempt.saturating_add(1));
        (is_retried && task.attempt < MAX_REJECTIONS).then_some(TaskState::Rejected)
    }

    /// The tasks that their agents stop because no leader renews their lease.
    fn fenced(&self, loss: &Loss, after: &State) -> Vec<TaskId> {
        if loss.quorum_gap.is_none() {
            return Vec::new();
        }
        let tasks = self.baseline.services.iter().flat_map(|service| &service.ready);
        let is_alive = |node: NodeId| after.node(node).is_some_and(|node| node.status == NodeStatus::Ready);
        tasks
            .filter(|task| !fencing::outlasts_quorum(self.baseline.view, task, is_alive))
            .map(|task| task.id)
            .collect()
    }

    /// A service is interrupted for as long as those that it requires. `impacts` has theirs.
    fn add_dependencies(
        &self,
        service: &Service<'_>,
        impacts: &BTreeMap<JobId, Impact>,
        impact: &mut Impact,
    ) {
        if service.ready.is_empty() {
            return;
        }
        for id in &service.dependencies {
            let Some((theirs, job)) = impacts.get(id).zip(self.baseline.view.job(*id)) else { continue };
            let name = service_name(job);
            match theirs.effect {
                LossEffect::Unspecified => continue,
                LossEffect::Continues => {
                    impact.worsen(theirs.effect, theirs.interruption, format!("{name} loses a replica"));
                }
                LossEffect::Recovers => {
                    impact.gaps.extend(startup::limited_restarts(service.spec, name));
                    let own = startup::reconnection_time(self.baseline.view, service.spec, &service.ready);
                    if impact.worsen(
                        theirs.effect,
                        theirs.interruption.saturating_add(own),
                        format!("waits for {name}"),
                    ) {
                        impact.start_time = theirs.start_time.saturating_add(own);
                    }
                }
                LossEffect::StaysDown => {
                    impact.worsen(
                        theirs.effect,
                        Duration::ZERO,
                        format!("it needs {name}, which stays down"),
                    );
                }
            }
            if theirs.gaps.iter().any(Gap::is_fatal) {
                let message = format!("it needs {name}, which does not survive");
                let remedy = format!("protect {name} too, or make the dependency optional");
                impact.gaps.push(Gap { follows: Some(*id), ..Gap::fatal(Kind::Dependency, message, remedy) });
            }
            impact.waits_for.push(*id);
        }
    }
}
