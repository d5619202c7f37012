//! Reads from the state after a loss what has become of a service's own tasks.

use std::{collections::BTreeSet, time::Duration};

use quorate_model::{JobId, Node, Task, TaskId, explain::abbreviate, protection::promotion_limit};
use quorate_state::{
    State,
    volume::{policies, standby::sets},
};
use quorate_wire::api::LossEffect;

use super::{
    baseline::{Baseline, Service, slots},
    data::Data,
    gap::{ADD_PROMISE, Gap, Kind},
    losses::Loss,
    placement,
    startup::{self, IMAGE_TRANSFER, Start},
};
use crate::{
    outage::{Fate, fate},
    volumes::{Moment, standby::lag::PLAN_INTERVAL},
};

/// How long the nodes need to avoid a dead machine and to take over its floating address. They need no manager for that.
pub(super) const REROUTING: Duration = Duration::from_secs(3);
/// The time for committing a decision, sending it to a node, and publishing the result.
pub(super) const PROPAGATION: Duration = Duration::from_secs(2);
/// The time for committing a promotion, and for its node to put the copy in place while it starts other replacements.
const PROMOTION: Duration = Duration::from_secs(5);

/// What a loss does to one service. `ServiceImpact` in `survival.proto` describes the fields.
#[derive(Debug, Clone, Default)]
pub(super) struct Impact {
    pub(super) effect: LossEffect,
    pub(super) task_effect: LossEffect,
    pub(super) interruption: Duration,
    pub(super) start_time: Duration,
    pub(super) replicas: usize,
    pub(super) replicas_lost: usize,
    pub(super) replicas_after: usize,
    pub(super) replacement_nodes: Vec<String>,
    pub(super) data: Vec<Data>,
    /// Whether a replacement starts without data that its predecessor had.
    pub(super) starts_empty: bool,
    /// Whether a replacement runs another image than its predecessor.
    pub(super) changes_image: bool,
    /// Whether the application may not have replicated its last writes.
    pub(super) has_replication_lag: bool,
    pub(super) waits_for: Vec<JobId>,
    pub(super) message: String,
    pub(super) gaps: Vec<Gap>,
}

impl Impact {
    /// Adds a cause of interruption. The message is that of the worst. Returns whether this one lasts longest.
    pub(super) fn worsen(
        &mut self,
        effect: LossEffect,
        interruption: Duration,
        message: impl Into<String>,
    ) -> bool {
        let stays_down = self.effect == LossEffect::StaysDown;
        if !stays_down && (effect, interruption) > (self.effect, self.interruption) {
            self.message = message.into();
        }
        let is_longest = interruption > self.interruption;
        self.effect = self.effect.max(effect);
        self.interruption = self.interruption.max(interruption);
        is_longest
    }

    /// Lists a service that keeps all its running replicas, but loses writes of another one.
    pub(super) fn note_idle_promotion(&mut self) {
        let message = if self.data.iter().any(|data| data.promoted.is_some()) {
            "a replica that is not running starts from its standby copy"
        } else if self.data.iter().any(|data| data.lost_writes.is_some()) {
            "a replica that is not running starts from its standby copy once it can run there"
        } else {
            return;
        };
        self.worsen(LossEffect::Continues, Duration::ZERO, message);
    }

    pub(super) fn stay_down(&mut self, gap: Gap) {
        self.worsen(LossEffect::StaysDown, Duration::ZERO, gap.message.clone());
        self.gaps.push(gap);
    }
}

/// The cluster once it has done what it can about a loss.
pub(super) struct Aftermath<'b, 'a> {
    pub(super) baseline: &'b Baseline<'a>,
    pub(super) loss: &'b Loss,
    pub(super) after: &'b State,
    pub(super) ended: Moment,
    /// The tasks that were lost, preempted, or fenced for lack of a leader.
    pub(super) stopped: BTreeSet<TaskId>,
    /// The longest that a preempted task may take to stop.
    pub(super) victim_grace: Duration,
}

impl Aftermath<'_, '_> {
    pub(super) fn impact(&self, service: &Service<'_>) -> Impact {
        let (stopped, surviving): (Vec<&Task>, Vec<&Task>) =
            service.ready.iter().copied().partition(|task| self.stopped.contains(&task.id));
        let replicas = slots(service.ready.iter().copied()).len();
        let mut impact = Impact { replicas, replicas_after: replicas, ..Impact::default() };
        let Some(first_stopped) = stopped.first() else {
            impact.gaps.extend(self.schedule_gap(service));
            // A service without any running replica has a gap that says so.
            if replicas > 0 {
                impact.data = self.data(service, &mut impact.gaps);
                if self.loses_standby(service) {
                    let message = "its writes wait until its standby copy is recorded as lost".to_owned();
                    impact.worsen(
                        LossEffect::Continues,
                        crate::volumes::standby::synchronous::STALL,
                        message,
                    );
                }
            }
            return impact;
        };
        let serving = self
            .after
            .tasks_of(service.job.id)
            .filter(|task| self.after.is_ready(task) && !self.stopped.contains(&task.id));
        let serving: Vec<&Task> = serving.map(AsRef::as_ref).collect();
        let serving_slots = slots(serving.iter().copied());
        let stopped_slots = &slots(stopped.iter().copied()) - &slots(surviving.iter().copied());
        let replacements = serving.iter().filter(|task| stopped_slots.contains(&task.slot));
        let nodes: BTreeSet<String> =
            replacements.filter_map(|task| Some(self.after.node_of(task)?.name.to_string())).collect();
        impact.replicas_lost = stopped_slots.len();
        impact.replicas_after = serving_slots.len();
        impact.replacement_nodes = Vec::from_iter(nodes);
        impact.data = self.data(service, &mut impact.gaps);
        if !impact.replacement_nodes.is_empty()
            && let Some(gap) = self.left_behind(service)
        {
            impact.starts_empty = true;
            impact.gaps.push(gap);
        }
        let unreplaced: Vec<&Task> =
            stopped.iter().copied().filter(|task| !serving_slots.contains(&task.slot)).collect();
        let is_waiting_member = serving.is_empty() && self.is_member(service);
        if is_waiting_member {
            self.judge_member(service, &mut impact);
        } else if !surviving.is_empty() {
            self.continues(service, &mut impact);
        } else if let Some(first) = serving.iter().min_by_key(|task| task.tracking.ready_changed) {
            self.recovers(service, first, &mut impact);
        } else {
            impact.stay_down(self.why_unreplaced(service, first_stopped));
        }
        impact.task_effect = impact.effect;
        if impact.effect != LossEffect::StaysDown {
            if !is_waiting_member {
                self.shrinks(service, &unreplaced, &mut impact);
            }
            let mut lost = stopped.iter().filter(|task| self.after.is_lost(task));
            impact.gaps.extend(lost.find_map(|task| startup::down_after_reboot(service.spec, task)));
        }
        if let Some(gap) = stopped.iter().find_map(|task| self.different_image(task, &serving)) {
            impact.changes_image = true;
            impact.gaps.push(gap);
        }
        impact
    }

    fn different_image(&self, stopped: &Task, serving: &[&Task]) -> Option<Gap> {
        let successor = serving.iter().find(|task| task.slot == stopped.slot)?;
        let start = self.start(successor, self.after.node_of(successor)?)?;
        start.different_image(self.baseline.view.node_of(stopped)?)
    }

    fn continues(&self, service: &Service<'_>, impact: &mut Impact) {
        let left = impact.replicas - impact.replicas_lost;
        let verb = if left == 1 { "keeps" } else { "keep" };
        let message = format!("{left} of {} replicas {verb} serving", impact.replicas);
        impact.has_replication_lag =
            service.spec.replicated_volumes().any(|volume| !volume.options.is_synchronous());
        // The application may have to elect a new primary, and only it knows how long that takes.
        let failover = service.spec.failover_time().unwrap_or_default();
        impact.worsen(LossEffect::Continues, REROUTING.max(failover), message);
    }

    /// `first` is the first task that serves again.
    fn recovers(&self, service: &Service<'_>, first: &Task, impact: &mut Impact) {
        let Some(node) = self.after.node_of(first) else { return };
        let is_awaited = service.spec.survives_node_loss();
        let is_promoted = impact.data.iter().any(|data| data.promoted.is_some());
        impact.start_time = startup::start_time(self.baseline.view, &service.ready);
        // Simulated tasks start and stop at once, and the simulated leader never sleeps.
        let mut delays = vec![
            first.tracking.ready_changed.since(self.baseline.inputs.now),
            PROPAGATION,
            impact.start_time,
        ];
        delays.extend(is_promoted.then_some(PLAN_INTERVAL.saturating_add(PROMOTION)));
        let is_victim = service.ready.iter().any(|task| !self.after.is_lost(task));
        delays.extend((is_victim || first.tracking.has_preempted()).then_some(self.victim_grace));
        if let Some(start) = self.start(first, node)
            && let Some(image) = start.absent_image()
        {
            delays.push(IMAGE_TRANSFER);
            let message = format!("image {image} must first be copied to {}", node.name);
            let remedy = "leave room on a machine that has it: see quorate image ls";
            impact.gaps.push(Gap { is_awaited, ..Gap::warning(Kind::Image, message, remedy) });
        }
        // Replicas that share a volume have to be on one machine.
        let shares_data = is_promoted && self.lost_groups(service).len() == 1;
        if impact.replicas > 1 && !service.spec.kind.is_batch() {
            let remedy = if shares_data {
                "give the replicas no local volume in common".to_owned()
            } else if self.loss.is_zone {
                "set placement.spread: [node.labels.zone]".to_owned()
            } else if is_awaited {
                "check its volumes and placement rules: see quorate task explain".to_owned()
            } else {
                format!("run quorate rebalance start {}, or {ADD_PROMISE}", service.job.name)
            };
            impact.gaps.push(Gap {
                is_awaited,
                ..Gap::warning(Kind::Spread, "all its replicas stop together", remedy)
            });
        }
        let place = if impact.replacement_nodes.is_empty() {
            node.name.to_string()
        } else {
            abbreviate(&impact.replacement_nodes)
        };
        let source = if is_promoted { " from its standby copy" } else { "" };
        let interruption = delays.into_iter().fold(Duration::ZERO, Duration::saturating_add);
        impact.worsen(LossEffect::Recovers, interruption, format!("restarts on {place}{source}"));
    }

    /// Judges the replicas that a service, which still has others, does not get back.
    fn shrinks(&self, service: &Service<'_>, unreplaced: &[&Task], impact: &mut Impact) {
        let Some(task) = unreplaced.first().filter(|_| !service.spec.kind.is_global()) else { return };
        let before = self.baseline.view;
        let namespace = service.job.namespace.as_str();
        let wants_promotion = self
            .lost_groups(service)
            .iter()
            .any(|group| promotion_limit(&policies::standby(before, namespace, group)).is_some());
        let has_own_data = before.is_bound_to_node(task) && !wants_promotion;
        let desired = before.desired_count(service.job) as usize;
        let is_synchronous = service.spec.replicated_volumes().any(|volume| volume.options.is_synchronous());
        let gap = if has_own_data && is_synchronous && 2 * impact.replicas_after == desired {
            let message = "only half of its replicas remain, which is too few for synchronous writes";
            Gap::fatal(Kind::Spread, message, "run three replicas on three machines")
        } else if has_own_data && 2 * impact.replicas_after < desired {
            let remedy = "keep all replicas running, each on a machine of its own: see quorate volume move";
            Gap::fatal(Kind::Spread, "most of its replicas are lost with their data", remedy)
        } else if service.spec.replicates_data() && 2 * impact.replicas_after > desired {
            // This is how such a service is meant to survive.
            return;
        } else if has_own_data {
            let message = "it runs with fewer replicas, because each has its own data";
            Gap::warning(Kind::Data, message, "make sure that the remaining replicas can serve all data")
        } else if wants_promotion {
            // The other replicas do not have this data.
            self.why_unreplaced(service, task)
        } else {
            self.why_unreplaced(service, task).after("it runs with fewer replicas").tolerated()
        };
        impact.gaps.push(gap);
    }

    fn why_unreplaced(&self, service: &Service<'_>, task: &Task) -> Gap {
        if let Some(gap) = &self.loss.quorum_gap {
            return gap.clone();
        }
        if service.spec.kind.is_global() && self.after.is_lost(task) {
            return Gap::fatal(
                Kind::Constraint,
                "it is global, and runs on no other machine",
                "let its constraints admit another machine",
            );
        }
        let introduction = if self.after.is_lost(task) {
            "no other machine can run it"
        } else {
            "a job of higher priority takes its place"
        };
        match fate(self.after, task.job, task.slot) {
            Fate::Bound(_) => self.why_bound(service, task),
            Fate::Pending(successor) => placement::of_pending(self.after, successor).after(introduction),
            Fate::Placed(successor, node) => {
                self.start(successor, node).and_then(|start| start.obstacle()).unwrap_or_else(|| {
                    Gap::fatal(
                        Kind::Tasks,
                        "its replacement is not ready",
                        format!("see quorate job status {}", service.job.name),
                    )
                })
            }
            Fate::Abandoned => {
                match self.after.job(task.job).and_then(|job| self.after.unmet_dependencies(job).pop()) {
                    Some(awaited) => Gap::fatal(
                        Kind::Dependency,
                        format!("its replacement waits for {awaited}"),
                        "protect that service too",
                    ),
                    None => Gap::fatal(
                        Kind::Policy,
                        "its policies do not run it again",
                        "allow a restart, or exempt it with survive: none",
                    ),
                }
            }
        }
    }

    fn start<'s>(&'s self, task: &Task, node: &'s Node) -> Option<Start<'s>> {
        let spec = self.after.spec_of(task)?;
        Some(Start {
            before: self.baseline.view,
            after: self.after,
            inputs: self.baseline.inputs,
            spec,
            node,
        })
    }

    /// Why a periodic or parameterized batch could start no further run.
    fn schedule_gap(&self, service: &Service<'_>) -> Option<Gap> {
        if !service.spec.is_template() {
            return None;
        }
        let before = self.baseline.view;
        let namespace = service.job.namespace.as_str();
        let fits = |view: &State| quorate_scheduler::room(view, service.job.id, service.spec, &[], 1) > 0;
        let stranded = self.lost_groups(service).into_iter().find(|group| {
            let has_copy = sets(before, group).iter().any(|set| {
                set.copied_ms().is_some() && set.lacks(group).is_none() && set.is_available(self.after)
            });
            // Before the first run, there may be nothing to copy.
            let has_data =
                group.volumes.iter().flat_map(|record| record.nodes.values()).all(|one| one.created);
            (has_data && !has_copy) || promotion_limit(&policies::standby(before, namespace, group)).is_none()
        });
        let gap = match (stranded, &self.loss.quorum_gap) {
            (_, Some(gap)) => gap.clone(),
            (Some(group), None) => self.why_not_promoted(service, group),
            (None, None) if !fits(self.after) && fits(before) => {
                Gap::fatal(Kind::Capacity, "no other machine can run it", "add a machine that suits it")
            }
            (None, None) => return None,
        };
        Some(gap.after("its next runs cannot start"))
    }
}
