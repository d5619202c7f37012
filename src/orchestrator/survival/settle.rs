//! Lets the cluster finish what it is doing: rollouts, spreading, moves, and the copies of volumes and images.
//!
//! All that the leader orders succeeds at once, unless the state shows that it keeps failing.

use std::{collections::BTreeSet, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{NodeId, NodeStatus, Task, TaskState};
use quorate_state::{
    Command, State,
    image::copies,
    pb::{
        DeploymentStatus, ImageCopy, ImageOperation, NodeStorage, StorageReport, TransferStepKind,
        VolumeRecord, volume_operation::Action,
    },
    volume::{self, VolumeTransfer},
};
use quorate_wire::{
    agent::{CopyResult, VolumeStatus},
    api::IMPORTING,
};

use super::{Inputs, data, losses, startup};
use crate::{
    dry_run::promote_canaries,
    image_copies::{self, Wanted},
    timeline::{Budget, Timeline, Unfinished},
    volumes::{
        ideal_disks,
        mirror::Ending,
        moves::synchronous::FIRST_MINUTE,
        orders::{Order, Runner, Work},
        standby::confirmations::LastConfirmed,
    },
};

/// What would begin only after this long without a change is not work in progress.
const MAX_IDLE: Duration = Duration::from_secs(120);
/// The planner of copies sets no timers. It waits for less than this before it replaces one.
const COPY_WAIT: Duration = Duration::from_secs(15);
/// The work of planning the copies of one volume, in visited tasks.
const VOLUME_WORK: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Check,
    /// A change is judged before it is made. Its canaries get promoted, and whether its programs work is not the question.
    Forecast,
}

pub(super) struct Settled {
    pub(super) view: State,
    pub(super) inputs: Inputs,
    /// Whether there was anything to finish.
    pub(super) has_changed: bool,
    pub(super) is_finished: bool,
}

pub(super) fn settle(view: &State, inputs: &Inputs, purpose: Purpose) -> Settled {
    let budget = Budget::default();
    // A schedule never comes to rest.
    let jobs = view.jobs().filter(|job| job.spec().is_some_and(|spec| !spec.is_template())).map(|job| job.id);
    let mut timeline = Timeline::new(view, inputs.now, jobs.collect(), &budget);
    timeline.fails_deployments = purpose == Purpose::Check;
    let mut settling =
        Settling { timeline, runner: Runner::default(), purpose, began: inputs.now, changed_at: None };
    let is_finished = settling.run(&budget).is_ok();
    let members = losses::with_spares_voting(&inputs.members);
    Settled {
        view: settling.timeline.state().clone(),
        has_changed: settling.changed_at.is_some() || members != inputs.members,
        inputs: Inputs { now: settling.timeline.now(), members, ..inputs.clone() },
        is_finished,
    }
}

struct Settling<'a> {
    timeline: Timeline<'a>,
    runner: Runner,
    purpose: Purpose,
    began: Timestamp,
    changed_at: Option<Timestamp>,
}

impl Settling<'_> {
    fn run(&mut self, budget: &Budget) -> Result<(), Unfinished> {
        let purpose = self.purpose;
        loop {
            if self.timeline.come_to_rest(&|view, task| outcome(view, task, purpose))? {
                self.changed_at = Some(self.timeline.now());
            }
            let view = self.timeline.state();
            budget.spend(view.task_count() + VOLUME_WORK * view.count::<VolumeRecord>())?;
            if self.carry_out_duties() {
                self.changed_at = Some(self.timeline.now());
                continue;
            }
            let idle_since = self.changed_at.unwrap_or(self.began);
            let timer = self.timeline.next_timer().filter(|at| at.since(idle_since) <= MAX_IDLE);
            let is_converting = self
                .timeline
                .state()
                .list::<VolumeTransfer>("")
                .any(|one| one.is_active() && one.is_conversion());
            let wait = if is_converting { FIRST_MINUTE + COPY_WAIT } else { COPY_WAIT };
            let last_look = Some(idle_since.saturating_add(wait)).filter(|at| *at > self.timeline.now());
            let Some(next) = timer.or(last_look) else { return Ok(()) };
            self.timeline.advance(next);
        }
    }

    /// Takes the next step of all that the leader does outside its passes. Returns whether that was progress.
    fn carry_out_duties(&mut self) -> bool {
        let view = self.timeline.state().clone();
        let at = self.timeline.moment();
        let mut is_progress = false;
        let mut commands: Vec<Command> =
            created_volumes(&view, self.purpose).into_iter().map(Command::from).collect();
        commands.extend(ideal_disks::reports(&view).into_iter().map(Command::from));
        commands.extend(copied_images(&view, self.began, at.now));
        if self.purpose == Purpose::Forecast {
            let waiting = view.jobs().filter(|job| {
                view.deployment(job)
                    .is_some_and(|latest| latest.status() == DeploymentStatus::AwaitingPromotion)
            });
            commands.extend(waiting.map(|job| promote_canaries(job)));
        }
        for command in commands {
            is_progress |= self.timeline.propose(command);
        }
        let mut orders = self.runner.plan_moves(&view, at);
        orders.extend(self.runner.plan_copies(&view, at, &|_, _| LastConfirmed::Never));
        for Order { key, work } in orders {
            is_progress |= self.execute(work);
            self.runner.release(&key);
        }
        is_progress
    }

    /// Returns whether that was progress.
    fn execute(&mut self, work: Work) -> bool {
        let mut is_catching_up = false;
        let proposal = match work {
            Work::Propose(proposal) => proposal,
            Work::Mirror(mirror) => {
                let schedule =
                    mirror.update.as_ref().filter(|_| mirror.pass.is_none()).map(|one| one.schedule);
                if schedule.is_some_and(|schedule| data::keeps_failing(&schedule, self.began)) {
                    return false;
                }
                is_catching_up = schedule.is_some_and(|one| one.late_at.is_none_or(|at| at < self.began));
                let done = CopyResult { unwritten: mirror.pass.is_some(), ..CopyResult::default() };
                let ending = Ending::Ran(Ok(done), schedule.map(|one| one.last_update).unwrap_or_default());
                self.runner.conclude(self.timeline.state(), self.timeline.moment(), &mirror, ending)
            }
        };
        let mut is_progress = false;
        for action in proposal.actions {
            let counts = match &action {
                // Updates that are on schedule never end.
                Action::StandbyReport(_) => is_catching_up,
                Action::Step(step) => step.kind() != TransferStepKind::Progress,
                _ => true,
            };
            is_progress |= self.timeline.propose(action) && counts;
        }
        is_progress
    }
}

fn outcome(view: &State, task: &Task, purpose: Purpose) -> Option<TaskState> {
    let spec = view.spec_of(task)?;
    if purpose == Purpose::Check && startup::is_failing(view, task) {
        return None;
    }
    // A stack's one-shot services end, and others wait for that. Any other batch may keep its room for days.
    let is_one_shot =
        spec.kind.is_batch() && !spec.job_options.stack.is_empty() && view.run(task.job).is_none();
    let is_awaited = || {
        let mut specs = view.jobs_by_name(Some(&spec.namespace), None).filter_map(|job| job.spec());
        specs.any(|other| other.job_options.depends_on.iter().any(|one| one.job == spec.name.as_str()))
    };
    let ends = is_one_shot || (spec.kind.is_batch() && purpose == Purpose::Forecast && is_awaited());
    // It runs first, so that its volumes and images come into being.
    Some(if ends && task.is_up() { TaskState::Complete } else { TaskState::Running })
}

/// The reports of the nodes that have volumes to create, or to fill.
fn created_volumes(view: &State, purpose: Purpose) -> Vec<Action> {
    let is_due = |record: &VolumeRecord, node: &str| {
        record.nodes.get(node).is_some_and(|one| {
            // The import of a takeover ends only after the stack is applied.
            let is_filled_later = purpose == Purpose::Forecast && one.error == IMPORTING;
            is_filled_later || (!one.created && one.error.is_empty())
        })
    };
    let mut nodes = BTreeSet::new();
    for record in view.list::<VolumeRecord>("") {
        nodes.extend(record.nodes.keys().filter(|node| is_due(record, node)));
    }
    let report = |node: &String| {
        let storage = view.get::<NodeStorage>(node).filter(|_| volume::is_ready(view, node))?;
        let ordered = volume::orders(view, node).keep.into_iter().filter_map(|status| status.volume);
        let due = ordered
            .filter(|one| view.volume(&one.namespace, &one.name).is_some_and(|record| is_due(record, node)));
        let report = StorageReport {
            node: node.clone(),
            classes: storage.classes.clone(),
            volumes: due
                .map(|one| VolumeStatus { volume: Some(one), created: true, ..VolumeStatus::default() })
                .collect(),
            ..StorageReport::default()
        };
        volume::changes(view, report).filter(|report| !report.volumes.is_empty()).map(Action::Report)
    };
    nodes.into_iter().filter_map(report).collect()
}

/// Whether the job or the node of a copy has only just started. A spare may be asked before the image has a source.
fn is_early(view: &State, wanted: &Wanted, began: Timestamp) -> bool {
    let job = view.job_named(&wanted.spec.namespace, &wanted.spec.name);
    let tasks =
        job.into_iter().flat_map(|job| view.tasks_of(job.id)).map(|task| task.tracking.running_changed);
    let node = view.node(NodeId(wanted.copy.node)).map(|node| node.status_since);
    tasks.chain(node).chain(job.map(|job| job.changed_at)).any(|at| began.since(at) <= data::FAILURE_PATIENCE)
}

/// Records the wanted copies of images, except for those that had failed for a while when the simulation `began`.
fn copied_images(view: &State, began: Timestamp, now: Timestamp) -> Option<Command> {
    if !view.nodes().any(|node| node.status == NodeStatus::Ready) {
        return None;
    }
    let mut wanted = image_copies::plan(view, now).wanted;
    wanted.retain(|key, one| {
        view.get::<ImageCopy>(key).is_none_or(|copy| !copy.problem.is_empty() && is_early(view, one, began))
    });
    let copied = |copy: ImageCopy| {
        // Copies count as sources only if they agree on this.
        let known =
            view.list::<ImageCopy>(&copies::image_key(&copy)).find(|one| !one.configuration.is_empty());
        ImageCopy { configuration: known.map_or("simulated", |one| &one.configuration).to_owned(), ..copy }
    };
    let put_copies: Vec<ImageCopy> = wanted.into_values().map(|one| copied(one.copy)).collect();
    (!put_copies.is_empty()).then(|| ImageOperation { put_copies, ..ImageOperation::default() }.into())
}
