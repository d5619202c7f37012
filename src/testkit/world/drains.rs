//! The drain workload: operators empty several nodes at once, under services of which only some replicas can move.

use std::{collections::BTreeSet, sync::Arc};

use quorate_base::rand::Rng;
use quorate_model::{Constraint, Invalid, JobKind, JobSpec, Name, SlotRole, Task, options::UpdateOptions};
use quorate_state::{
    Command, State, lab,
    pb::{self, rollout_operation::Kind},
};

use super::{AGENTS, World, combined::WARM_UP_MS, queue::Event};
use crate::{
    application::{deadlines, quick_retries, sized},
    counters::Sometimes,
    generate::{RACK, SERVICES, pick},
};

/// With one replica per rack, that of the last rack has nowhere to go.
const RACKS: [&str; AGENTS] = ["a", "a", "b", "b", "c"];
/// The label of a node that every service must leave.
const RETIRED: &str = "retired";
/// When the operators stop, in milliseconds. Broken tasks recover with the heal, so a wait must begin long before that to show.
const LAST_OPERATION_MS: u64 = 25_000;
/// The most nodes that are emptied at a time.
const MAX_CLOSED: usize = 3;

impl World {
    pub(super) fn assign_racks(&mut self) {
        let racks = RACKS.iter().cycle().skip(self.rng.below(AGENTS as u64) as usize);
        for (agent, rack) in self.agents.iter_mut().zip(racks) {
            agent.facts.labels.insert(RACK.to_owned(), (*rack).to_owned());
        }
    }

    pub(super) fn drainer_acts(&mut self) {
        if self.now >= LAST_OPERATION_MS {
            return;
        }
        let pause = self.rng.between(1_500, 3_500);
        self.at(pause, Event::Drainer);
        if !self.is_upgraded() {
            return;
        }
        for name in SERVICES {
            if let Some(spec) = self.next_spec(name) {
                self.request(spec.name.clone(), Command::ApplyJob { spec: Arc::new(spec), expect: None });
            }
        }
        if self.now >= WARM_UP_MS {
            let command = self.close_or_open_node().into();
            self.request(Name::first(), command);
        }
    }

    /// The first version of a service, or sometimes an update.
    fn next_spec(&mut self, name: &str) -> Option<JobSpec> {
        let Some(job) = self.state.job_named(&Name::default_namespace(), &name.parse().ok()?) else {
            return service(&mut self.rng, name, self.now).ok();
        };
        let spec = job.spec().filter(|_| self.now >= WARM_UP_MS && self.rng.chance(0.08))?;
        let releases = [("good", 100), ("good", 1_500), ("unready", 100), ("missing", 100)];
        let (quality, cpu_millis) = pick(&mut self.rng, &releases, releases[0]);
        Some(lab::with_image(sized(JobSpec::clone(spec), cpu_millis), &format!("app:{quality}-{}", self.now)))
    }

    fn close_or_open_node(&mut self) -> Kind {
        let closed = self.state.nodes().filter(|node| node.drain.is_some() || node.label(RETIRED).is_some());
        let node = format!("n{}", self.rng.below(AGENTS as u64));
        if closed.count() >= MAX_CLOSED {
            Kind::Undrain(pb::NodeUndrain { node })
        } else if self.rng.chance(0.2) {
            let set = [(RETIRED.to_owned(), "yes".to_owned())].into();
            Kind::Label(pb::NodeLabel { node, set, remove: Vec::new() })
        } else {
            Kind::Drain(pb::NodeDrain { node, ..Default::default() })
        }
    }

    /// Counts the moves that an entry begins beside a stuck one.
    pub(super) fn observe_drains(&mut self, before: &State) {
        let created = self.state.tasks_changed_since(before).filter(|id| before.task(*id).is_none());
        let mut reached = BTreeSet::new();
        for new in created.filter_map(|id| self.state.task(id)).filter(|task| task.attempt == 0) {
            let is_original = |old: &Task| {
                let is_draining = before.node_of(old).is_some_and(|node| node.drain.is_some());
                is_draining && old.version == new.version && before.is_ready(old)
            };
            if before.tasks_of_slot(new.job, new.slot).any(|old| is_original(old)) {
                let live = before.tasks_of(new.job).filter(|task| task.is_live());
                reached.extend(live.filter_map(|other| passed(before, new, other)));
            }
        }
        reached.into_iter().for_each(|situation| self.counters.record(situation));
    }
}

/// The kind of stuck task that a move's `new` task has passed, if `other` is one.
fn passed(before: &State, new: &Task, other: &Task) -> Option<Sometimes> {
    let has_no_room = other.explanation.is_some();
    let was_skipped = other.slot < new.slot && before.node_of(other).is_some_and(|node| node.drain.is_some());
    match (new.tracking.role, other.tracking.role) {
        (SlotRole::Primary, SlotRole::Primary) if was_skipped => Some(Sometimes::SingleInstancePassed),
        (_, SlotRole::Surge) if other.slot == new.slot => Some(Sometimes::SuccessorGaveWay),
        (_, SlotRole::Surge) if has_no_room => Some(Sometimes::PassedMoveWithoutRoom),
        (_, SlotRole::Surge) if !other.status.is_ready() => Some(Sometimes::PassedFailingMove),
        _ => None,
    }
}

/// A service that moves one replica at a time. It has one replica per rack, or copies that fail in some slots.
fn service(rng: &mut Rng, name: &str, tag: u64) -> Result<JobSpec, Invalid> {
    // The name decides this, because a request that is made twice must not change it.
    let is_single_instance = name == SERVICES[0];
    let is_distinct = is_single_instance || rng.chance(0.5);
    let replicas = if is_distinct { rng.between(3, 4) } else { rng.between(4, 7) } as u32;
    let mut spec = quick_retries(lab::spec(name, JobKind::Service { replicas })?);
    let mut constraints = vec![format!("node.labels.{RETIRED} != yes")];
    constraints.extend(is_distinct.then(|| format!("distinct node.labels.{RACK}")));
    for text in constraints {
        spec.placement.constraints.push(Constraint::parse("constraint", &text)?);
    }
    let mut update = UpdateOptions {
        parallelism: pick(rng, &["1", "2"], "1").to_owned(),
        on_failure: pick(rng, &["pause", "continue"], "pause").to_owned(),
        ..deadlines()
    };
    if is_single_instance {
        spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    } else {
        "start-first".clone_into(&mut update.order);
    }
    spec.job_options.update = Some(Box::new(update));
    "1s".clone_into(&mut spec.job_options.migrate.get_or_insert_default().min_healthy);
    let quality = if is_distinct { "good" } else { "immobile" };
    Ok(lab::with_image(spec, &format!("app:{quality}-{tag}")))
}
