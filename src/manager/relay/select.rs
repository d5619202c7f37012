//! Selects the tasks for a log request. Pure logic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_base::time::Timestamp;
use quorate_model::{Invalid, Job, JobId, Name, Task, TaskId, TaskState, group};
use quorate_state::State;
use quorate_wire::{
    agent::LogOrder,
    api::{self as pb, namespace},
    common::{moment, timestamp},
    status::{ApiError, Reason},
};

use crate::request::{invalid, lookup::find_task, name};

/// Maximum concurrent logs for one request.
pub(super) const MAX_TASKS: usize = 256;
/// Maximum resume positions, which include ended tasks. This many cursors of maximum length still fit in a request.
pub(super) const MAX_POSITIONS: usize = 16_384;
/// Maximum cursor length.
const MAX_CURSOR: usize = 128;
/// The cursor of an unread log whose tail was requested. No runtime produces this value.
pub(super) const TAIL: &str = "tail";

/// A validated log request.
#[derive(Debug, Clone)]
pub(super) struct Query {
    target: Target,
    pub(super) follow: bool,
    since: Option<Timestamp>,
    tail: Option<u32>,
    previous: bool,
    resume: BTreeMap<TaskId, String>,
    stream: pb::LogStream,
    include_ended: bool,
    container: String,
}

#[derive(Debug, Clone)]
enum Target {
    Task(String),
    Job(Name, Name),
}

/// One task to read, and how.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) task: Arc<Task>,
    pub(super) order: LogOrder,
}

impl Query {
    /// Checks a request.
    ///
    /// # Errors
    /// `ARGUMENT_INVALID` with the fields that are wrong.
    pub(super) fn read(request: &pb::ReadLogsRequest) -> Result<Self, ApiError> {
        let wrong = |path: &str, why: &str| invalid(Invalid::new(path, why));
        let target = match (request.task.as_str(), request.job.as_str()) {
            ("", "") => return Err(wrong("task", "specify a task, or a job to read all of its tasks")),
            ("", job) => Target::Job(namespace(&request.namespace)?, name("job", job)?),
            (task, "") => Target::Task(task.to_owned()),
            _ => return Err(wrong("job", "specify a task or a job, not both")),
        };
        if request.previous && request.follow {
            return Err(wrong("previous", "cannot be combined with follow"));
        }
        if request.resume.len() > MAX_POSITIONS {
            return Err(wrong("resume", &format!("more than {MAX_POSITIONS} positions")));
        }
        let mut resume = BTreeMap::new();
        for (i, position) in request.resume.iter().enumerate() {
            let task: TaskId = position.task.parse().map_err(invalid)?;
            if position.cursor.len() > MAX_CURSOR {
                return Err(wrong(&format!("resume[{i}].cursor"), "use a cursor returned with a log line"));
            }
            resume.insert(task, position.cursor.clone());
        }
        let stream = pb::LogStream::try_from(request.stream)
            .map_err(|_| wrong("stream", &format!("unknown value {}", request.stream)))?;
        Ok(Self {
            target,
            follow: request.follow,
            since: request.since.as_ref().map(moment),
            tail: request.tail,
            previous: request.previous,
            resume,
            stream,
            include_ended: request.include_ended,
            container: request.container.clone(),
        })
    }

    /// Whether the request names one task, whose errors then fail the whole call.
    pub(super) fn is_single(&self) -> bool {
        matches!(self.target, Target::Task(_))
    }

    /// The tasks to read now, ordered by slot and age.
    ///
    /// # Errors
    /// The job or task is unknown, or has nothing to read.
    pub(super) fn sources(&self, view: &State) -> Result<Vec<Source>, ApiError> {
        let tasks = match &self.target {
            Target::Task(text) => {
                let task = find_task(view, text)?;
                self.check_container(view, &task)?;
                if self.previous && never_restarted(&task, &self.container) {
                    return Ok(vec![self.source(predecessor(view, &task)?, false, self.tail)]);
                }
                vec![task]
            }
            Target::Job(namespace, name) => {
                let job = view.job_named(namespace, name).ok_or_else(|| {
                    ApiError::new(Reason::JobNotFound, format!("there is no job {namespace}/{name}"))
                        .with("job", format_args!("{namespace}/{name}"))
                })?;
                let placed = |run: &&Arc<Job>| view.tasks_of(run.id).any(|task| task.node.is_some());
                let template = job.spec().is_some_and(|spec| spec.is_template());
                let job = view.runs_of(job.id).rfind(placed).filter(|_| template).unwrap_or(job);
                // During an update, only some tasks may have the container.
                let (tasks, others): (Vec<_>, Vec<_>) = self
                    .tasks_of(view, job)
                    .into_iter()
                    .partition(|task| self.check_container(view, task).is_ok());
                if let (None, Some(other)) = (tasks.first(), others.first()) {
                    self.check_container(view, other)?;
                }
                tasks
            }
        };
        // The tail applies only to the original tasks. Newer ones are read from the start.
        let tail = |task: &Task| self.tail.filter(|_| !self.is_later(task.id));
        let source = |task: Arc<Task>| {
            let tail = tail(&task);
            self.source(task, self.previous, tail)
        };
        Ok(tasks.into_iter().map(source).collect())
    }

    /// What a request for a job's past output does not get, each with the task that it is said of.
    pub(super) fn omissions(&self, view: &State, sources: &[Source]) -> Vec<(TaskId, String)> {
        // A request without a range is about the present, and one that resumes has had the notice.
        let asks_for_past = self.since.is_some() || self.include_ended;
        let Some(job) = self.job(view).filter(|_| asks_for_past && !self.follow && self.resume.is_empty())
        else {
            return Vec::new();
        };
        let since = self.since.unwrap_or_default();
        let read: BTreeSet<TaskId> = sources.iter().map(|source| source.task.id).collect();
        let ended =
            || view.tasks_of(job.id).filter(|task| task.node.is_some() && task.status.state.is_terminal());
        let unread: Vec<TaskId> = ended()
            .filter(|task| task.status.at >= since && !read.contains(&task.id))
            .map(|task| task.id)
            .collect();
        if let Some(newest) = unread.iter().max() {
            let text = format!(
                "ended tasks that ran in that time are not shown ({}): --all includes them",
                unread.len()
            );
            return vec![(*newest, text)];
        }
        let limit = view.settings().task_history as usize;
        let mut histories = BTreeMap::<_, Vec<&Arc<Task>>>::new();
        ended().for_each(|task| histories.entry(task.slot).or_default().push(task));
        let full = histories.values().filter(|tasks| tasks.len() >= limit).filter_map(|tasks| tasks.first());
        let trimmed = full.filter(|oldest| oldest.created_at > since && oldest.created > job.created);
        let text = format!(
            "the output of any earlier task is gone, because a replica keeps {limit} that have ended"
        );
        trimmed.map(|oldest| (oldest.id, text.clone())).take(1).collect()
    }

    /// The job's tasks that are not yet `known`, including ended ones. They are read from the start.
    pub(super) fn later(&self, view: &State, known: impl Fn(TaskId) -> bool) -> Vec<Source> {
        let fresh = self.job_and_runs(view).flat_map(|job| view.tasks_of(job.id));
        let fresh = fresh.filter(|task| task.node.is_some() && !known(task.id));
        let fresh = fresh.filter(|task| self.check_container(view, task).is_ok());
        fresh.map(|task| self.source(task.clone(), false, None)).collect()
    }

    fn check_container(&self, view: &State, task: &Task) -> Result<(), ApiError> {
        check_container(view, task, &self.container)
    }

    /// The tasks of a whole job that ended already.
    pub(super) fn ended(&self, view: &State) -> Vec<TaskId> {
        let tasks = self.job_and_runs(view).flat_map(|job| view.tasks_of(job.id));
        tasks.filter(|task| task.status.state.is_terminal()).map(|task| task.id).collect()
    }

    fn job_and_runs<'a>(&self, view: &'a State) -> impl Iterator<Item = &'a Arc<Job>> {
        self.job(view).into_iter().flat_map(move |job| std::iter::once(job).chain(view.runs_of(job.id)))
    }

    fn job<'a>(&self, view: &'a State) -> Option<&'a Arc<Job>> {
        match &self.target {
            Target::Task(_) => None,
            Target::Job(namespace, name) => view.job_named(namespace, name),
        }
    }

    /// Selects live tasks (or the newest in each slot if none is live) and tasks with resume positions. Following
    /// also selects relevant ended tasks, which are read again if the client evicted their positions.
    fn tasks_of(&self, view: &State, job: &Job) -> Vec<Arc<Task>> {
        let all = || view.tasks_of(job.id).filter(|task| task.node.is_some());
        let lives = |task: &Arc<Task>| !task.status.state.is_terminal();
        let any = all().any(lives);
        // Ordered by slot, then by age: the last of each slot stays.
        let newest: BTreeMap<_, _> = all().map(|task| (task.slot, task.id)).collect();
        let wanted = |task: &&Arc<Task>| {
            let newest = newest.get(&task.slot) == Some(&task.id);
            let ended =
                self.include_ended || !any && newest || self.follow && self.belongs(job, task, newest);
            lives(task) || self.resume.contains_key(&task.id) || ended
        };
        all().filter(wanted).cloned().collect()
    }

    /// Whether following includes this ended task: any task of the current batch run, or the newest in a service's
    /// slot unless it was stopped.
    fn belongs(&self, job: &Job, task: &Task, newest: bool) -> bool {
        let batch = job.spec().is_some_and(|spec| spec.kind.is_batch());
        let part =
            if batch { job.is_current(task.version) } else { newest && task.desired <= TaskState::Running };
        part || self.is_later(task.id)
    }

    /// Whether the task is newer than every task with a resume position.
    fn is_later(&self, task: TaskId) -> bool {
        self.resume.last_key_value().is_some_and(|(newest, _)| task > *newest)
    }

    fn source(&self, task: Arc<Task>, previous: bool, tail: Option<u32>) -> Source {
        let cursor = self.resume.get(&task.id).filter(|cursor| *cursor != TAIL);
        let order = LogOrder {
            task_id: task.id.0,
            follow: self.follow && !previous,
            since: self.since.map(timestamp),
            // A resuming client has already received the tail.
            tail: tail.filter(|_| cursor.is_none()),
            previous,
            cursor: cursor.cloned().unwrap_or_default(),
            without_stdout: self.stream == pb::LogStream::Stderr,
            without_stderr: self.stream == pb::LogStream::Stdout,
            container: self.container.clone(),
        };
        Source { task, order }
    }

    /// Whether the job may still produce tasks to follow.
    pub(super) fn awaits_more(&self, view: &State) -> bool {
        self.job(view).is_some_and(|job| job.status.wants_tasks() || has_live(view, job.id))
    }
}

fn has_live(view: &State, job: JobId) -> bool {
    view.tasks_of(job).any(|t| !t.status.state.is_terminal())
}

/// Checks that the task has the container.
pub(super) fn check_container(view: &State, task: &Task, name: &str) -> Result<(), ApiError> {
    let Some(spec) = view.spec_of(task) else { return Ok(()) };
    group::select(&spec.containers, name).map(drop).map_err(|why| invalid(Invalid::new("container", why)))
}

fn never_restarted(task: &Task, container: &str) -> bool {
    let mut all = task.status.containers.iter();
    let own = all.find(|one| if container.is_empty() { one.hook.is_empty() } else { one.name == container });
    // Restarts through the task's control are not counted. A fence changes the control too, but is no user's edit.
    let is_controlled = task.control().generation() > 0 && task.edit.is_some();
    own.map_or(task.status.restarts, |one| one.restarts) == 0 && task.restarts_asked == 0 && !is_controlled
}

fn predecessor(view: &State, task: &Task) -> Result<Arc<Task>, ApiError> {
    let before = |t: &&Arc<Task>| t.id < task.id && t.node.is_some() && t.status.state != TaskState::Orphaned;
    view.tasks_of_slot(task.job, task.slot).rev().find(before).cloned().ok_or_else(|| {
        let text =
            format!("task {} has no previous log: it never restarted and is the first in its slot", task.id);
        ApiError::new(Reason::LogNotFound, text).with("task", task.id)
    })
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_base::time::Timestamp;
    use quorate_model::JobKind;
    use quorate_model::{JobVersion, NodeId, Resources, Revision, Slot, TaskStatus};
    use quorate_state::{
        Command, NewTasks,
        lab::{Lab, spec},
    };

    use super::*;

    /// A task with that number on that node.
    pub(in crate::relay) fn source(task: u64, node: u32) -> Source {
        let status = TaskStatus::by_manager(TaskState::Running, Timestamp::EPOCH);
        let task = Task {
            id: TaskId(task),
            job: JobId(1),
            version: JobVersion(1),
            slot: Slot(0),
            attempt: 0,
            node: Some(NodeId(node)),
            desired: TaskState::Running,
            restarts_asked: 0,
            tracking: Default::default(),
            not_before: Timestamp::EPOCH,
            status,
            explanation: None,
            created: Revision(1),
            created_at: Timestamp::EPOCH,
            changed: Revision(1),
            edit: None,
        };
        Source { task: Arc::new(task), order: LogOrder::default() }
    }

    /// Job `web` with tasks in these slots and states, in this order.
    fn job(kind: JobKind, tasks: &[(u32, TaskState)]) -> Lab {
        let mut lab = Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 64_000, memory_bytes: 64 << 30 }).unwrap();
        let job = lab.job(spec("web", kind).unwrap()).unwrap();
        let version = lab.job_record(job).unwrap().version;
        for (slot, state) in tasks {
            let group = NewTasks { first: Slot(*slot), count: 1, attempt: 0, not_before: Timestamp::EPOCH };
            lab.done(Command::CreateTasks { job, version, groups: vec![group] }).unwrap();
            let task = lab.state.tasks_of(job).map(|task| task.id).max().unwrap();
            lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
            lab.report(task, *state).unwrap();
        }
        lab
    }

    fn query(request: pb::ReadLogsRequest) -> Query {
        Query::read(&pb::ReadLogsRequest { job: "web".to_owned(), ..request }).unwrap()
    }

    /// The chosen tasks by their order of creation, each with its tail.
    fn chosen(lab: &Lab, request: pb::ReadLogsRequest) -> Vec<(u64, Option<u32>)> {
        let first = lab.state.tasks().map(|task| task.id.0).min().unwrap();
        let sources = query(request).sources(&lab.state).unwrap();
        let mut all: Vec<_> = sources.iter().map(|s| (s.task.id.0 - first, s.order.tail)).collect();
        all.sort_unstable();
        all
    }

    fn resume(lab: &Lab, tasks: impl IntoIterator<Item = u64>) -> Vec<pb::LogPosition> {
        let first = lab.state.tasks().map(|task| task.id.0).min().unwrap();
        let position = |task| pb::LogPosition { task: format!("t{}", first + task), cursor: String::new() };
        tasks.into_iter().map(position).collect()
    }

    const SERVICE: JobKind = JobKind::Service { replicas: 2 };
    const BATCH: JobKind = JobKind::Batch { completions: 3, parallelism: 2 };

    #[test]
    fn follow_includes_relevant_ended_tasks() {
        use TaskState::{Complete, Failed, Running};
        let follow = || pb::ReadLogsRequest { follow: true, ..Default::default() };
        let ids = |lab: &Lab, request| chosen(lab, request).into_iter().map(|(id, _)| id).collect::<Vec<_>>();
        let batch = job(BATCH, &[(0, Failed), (0, Complete), (1, Complete), (2, Running)]);
        assert_eq!(ids(&batch, follow()), [0, 1, 2, 3], "a run is all of its tasks");
        assert_eq!(ids(&batch, Default::default()), [3]);
        let service = job(SERVICE, &[(0, Failed), (0, Running), (1, Failed), (1, Failed)]);
        assert_eq!(ids(&service, follow()), [1, 3], "of each slot the last one");
        let over = job(SERVICE, &[(0, Failed), (0, Failed), (1, Complete)]);
        assert_eq!(ids(&over, Default::default()), [1, 2]);
    }

    #[test]
    fn a_tail_is_that_of_the_tasks_that_were_there_at_first() {
        use TaskState::{Complete, Running};
        let lab = job(BATCH, &[(0, Running), (1, Running), (2, Complete), (3, Running)]);
        let request = pb::ReadLogsRequest { follow: true, tail: Some(0), ..Default::default() };
        assert_eq!(chosen(&lab, request.clone()), [0, 1, 2, 3].map(|task| (task, Some(0))));
        let resumed = pb::ReadLogsRequest { resume: resume(&lab, [1]), ..request.clone() };
        let tails = [(0, Some(0)), (1, None), (2, None), (3, None)];
        assert_eq!(chosen(&lab, resumed), tails, "what came later is read from its start");
        let later = query(request).later(&lab.state, |task| task.0 % 2 == 0);
        assert!(later.len() == 2 && later.iter().all(|source| source.order.tail.is_none()));
    }

    #[test]
    fn an_ended_task_without_a_position_was_not_read_however_many_have_one() {
        let ended = (0..300).map(|slot| (slot, TaskState::Complete));
        let lab = job(BATCH, &ended.collect::<Vec<_>>());
        let request = |resume| pb::ReadLogsRequest { follow: true, resume, ..Default::default() };
        assert_eq!(chosen(&lab, request(resume(&lab, 30..300))).len(), 300);
        assert_eq!(chosen(&lab, request(resume(&lab, 0..300))).len(), 300, "a reader may have so many");
    }

    #[test]
    fn queued_task_keeps_its_tail_limit() {
        let lab = job(BATCH, &[0, 1, 2, 3].map(|slot| (slot, TaskState::Running)));
        let mut resume = resume(&lab, [0, 2]);
        resume[1].cursor = TAIL.to_owned();
        let request = pb::ReadLogsRequest { follow: true, tail: Some(9), resume, ..Default::default() };
        assert_eq!(chosen(&lab, request.clone()), [(0, None), (1, Some(9)), (2, Some(9)), (3, None)]);
        let sources = query(request).sources(&lab.state).unwrap();
        assert!(sources.iter().all(|source| source.order.cursor.is_empty()), "no agent knows the word");
    }
}
