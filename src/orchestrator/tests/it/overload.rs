//! Jobs that are too large, or too many, for one pass.

use quorate_base::time::Timestamp;
use quorate_model::{
    JobId, JobKind, JobSpec, NodeFacts, NodeId, NodeStatus, Resources, Slot, TaskId, TaskState,
};
use quorate_orchestrator::{BULK_TASKS, MAX_TASKS, Passes, Track, dry_run};
use quorate_state::{
    Command, NewTasks, Receipt,
    lab::{self, Lab},
};

const MILLION: u32 = 1_000_000;

/// A leader with both tracks.
struct Leader {
    lab: Lab,
    prompt: Passes,
    bulk: Passes,
    nodes: u32,
}

impl Leader {
    fn new() -> Self {
        Self { lab: Lab::new(), prompt: Passes::new(Track::Prompt), bulk: Passes::new(Track::Bulk), nodes: 0 }
    }

    fn node_for(&mut self, tasks: u64) -> NodeId {
        let facts = lab::facts(Resources { cpu_millis: tasks * 100, memory_bytes: 8 << 40 });
        self.nodes += 1;
        self.lab.node_with(self.nodes, NodeFacts { max_tasks: 0, ..facts }).unwrap()
    }

    fn service(&mut self, name: &str, replicas: u32, priority: u8) -> JobId {
        self.lab.job(JobSpec { priority, ..lab::spec(name, JobKind::Service { replicas }).unwrap() }).unwrap()
    }

    fn passes(&mut self, track: Track) -> &mut Passes {
        if track == Track::Bulk { &mut self.bulk } else { &mut self.prompt }
    }

    fn plan(&mut self, track: Track, overdue: &[NodeId]) -> Vec<Command> {
        let view = self.lab.state.clone();
        let now = self.lab.now;
        self.passes(track).assume_prepared(true);
        self.passes(track).pass(&view, now, overdue).commands
    }

    fn apply(&mut self, track: Track, commands: &[Command]) {
        for command in commands {
            if !self.lab.apply(command.clone()).outcome.as_ref().is_ok_and(Receipt::is_whole) {
                self.passes(track).retry();
            }
        }
    }

    fn pass(&mut self, track: Track) -> Vec<Command> {
        let commands = self.plan(track, &[]);
        self.apply(track, &commands);
        commands
    }

    /// Runs both tracks, each unaware of the other's plan, until neither has work. Returns their commands.
    fn settle(&mut self) -> Vec<Command> {
        let mut all = Vec::new();
        for _ in 0..500 {
            let prompt = self.plan(Track::Prompt, &[]);
            let bulk = self.plan(Track::Bulk, &[]);
            let is_waiting = self.prompt.waiting_since().or(self.bulk.waiting_since()).is_some();
            if prompt.is_empty() && bulk.is_empty() && !is_waiting {
                return all;
            }
            self.apply(Track::Prompt, &prompt);
            self.apply(Track::Bulk, &bulk);
            all.extend(prompt.into_iter().chain(bulk));
        }
        panic!("the passes do not settle");
    }

    /// The job's placed and pending tasks.
    fn census(&self, job: JobId) -> (usize, usize) {
        let live = || self.lab.state.tasks_of(job).filter(|task| task.is_live());
        (live().filter(|task| task.node.is_some()).count(), live().filter(|task| task.is_unplaced()).count())
    }

    fn start_tasks(&mut self, job: JobId) {
        let tasks: Vec<TaskId> = self.lab.state.tasks_of(job).map(|task| task.id).collect();
        for task in tasks {
            self.lab.report(task, TaskState::Running).unwrap();
        }
    }
}

fn explained(commands: &[Command]) -> usize {
    let tasks = |command: &Command| match command {
        Command::ExplainTasks { groups } => groups.iter().map(|(_, tasks)| tasks.len()).sum(),
        _ => 0,
    };
    commands.iter().map(tasks).sum()
}

#[test]
fn replicas_that_fit_nowhere_cost_one_task() {
    let batch = JobKind::Batch { completions: MILLION, parallelism: MILLION };
    for kind in [JobKind::Service { replicas: MILLION }, batch] {
        let mut leader = Leader::new();
        leader.node_for(40);
        let job = leader.lab.job(lab::spec("big", kind).unwrap()).unwrap();
        assert_eq!(explained(&leader.settle()), 1);
        assert_eq!(leader.census(job), (40, 1));

        leader.node_for(3_000);
        assert_eq!(explained(&leader.settle()), 1);
        assert_eq!(leader.census(job), (3_040, 1));
    }
}

#[test]
fn an_ordinary_job_has_a_task_for_each_replica() {
    let mut leader = Leader::new();
    leader.node_for(40);
    let job = leader.service("web", JobKind::MAX_EAGER_REPLICAS, 50);
    leader.settle();
    assert_eq!(leader.census(job), (40, 960));
}

#[test]
fn a_deferred_batch_runs_to_completion() {
    let mut leader = Leader::new();
    leader.node_for(400);
    let kind = JobKind::Batch { completions: 1_500, parallelism: 1_500 };
    let job = leader.lab.job(lab::spec("import", kind).unwrap()).unwrap();
    for _ in 0..4 {
        leader.settle();
        let running = leader.lab.state.tasks_of(job).filter(|task| task.holds_resources());
        for task in running.map(|task| task.id).collect::<Vec<_>>() {
            leader.lab.report(task, TaskState::Complete).unwrap();
        }
    }
    leader.settle();
    assert_eq!(leader.lab.job_record(job).unwrap().status, quorate_model::JobStatus::Complete);
}

#[test]
fn a_plan_of_a_million_replicas_stops_at_what_fits() {
    let mut leader = Leader::new();
    leader.node_for(40);
    let spec = lab::spec("big", JobKind::Service { replicas: MILLION }).unwrap();
    let plan = dry_run(&leader.lab.state, spec.into(), leader.lab.now).unwrap();
    assert_eq!((plan.slots.len(), plan.settled), (41, true));
}

#[test]
fn a_joining_node_rewrites_one_of_the_pending_tasks_that_an_earlier_release_created() {
    let mut leader = Leader::new();
    leader.node_for(1);
    let job = leader.service("big", 5_000, 50);
    let version = leader.lab.job_record(job).unwrap().version;
    let groups = vec![NewTasks { first: Slot(0), count: 5_000, attempt: 0, not_before: Timestamp::EPOCH }];
    leader.lab.done(Command::CreateTasks { job, version, groups }).unwrap();
    assert_eq!(explained(&leader.settle()), 4_999);
    leader.node_for(1);
    assert_eq!(explained(&leader.settle()), 1);
    assert_eq!(leader.census(job), (2, 4_998));
}

#[test]
fn new_capacity_goes_to_deferred_replicas_of_higher_priority() {
    // The second size puts the two jobs on different tracks.
    for placed in [10, BULK_TASKS] {
        let mut leader = Leader::new();
        leader.node_for(placed as u64);
        let high = leader.service("high", placed as u32 + 1_500, 51);
        leader.settle();
        let low = leader.service("low", 100, 50);
        leader.settle();

        leader.node_for(1_000);
        leader.settle();
        assert_eq!((leader.census(high), leader.census(low)), ((placed + 1_000, 1), (0, 100)));

        leader.node_for(550);
        leader.settle();
        leader.lab.pass(std::time::Duration::from_secs(1));
        leader.settle();
        assert_eq!((leader.census(high), leader.census(low)), ((placed + 1_500, 0), (50, 50)));
    }
}

#[test]
fn a_repair_needs_no_pass_over_a_large_job() {
    let mut leader = Leader::new();
    let lost = leader.node_for(1);
    let web = leader.service("web", 1, 100);
    leader.settle();
    leader.start_tasks(web);
    leader.node_for(30_000);
    let big = leader.service("big", MILLION, 1);
    while !leader.pass(Track::Prompt).is_empty() {}
    let before = leader.census(big);
    assert_eq!(before.0 + before.1, BULK_TASKS, "the prompt track hands it over");

    let verdict = leader.plan(Track::Prompt, &[lost]);
    assert!(matches!(verdict[..], [Command::SetNodeStatus { status: NodeStatus::Down, .. }]), "{verdict:?}");
    leader.apply(Track::Prompt, &verdict);
    leader.pass(Track::Prompt);
    leader.pass(Track::Prompt);
    assert!(leader.lab.state.tasks_of(web).any(|task| task.node.is_some_and(|node| node != lost)));
    assert_eq!(leader.census(big), before);

    leader.settle();
    assert_eq!(leader.census(big), (29_999, 1));
}

#[test]
fn a_large_job_is_purged_across_both_tracks() {
    let mut leader = Leader::new();
    let job = leader.service("big", 12_000, 50);
    let record = leader.lab.job_record(job).unwrap();
    let groups = vec![NewTasks { first: Slot(0), count: 12_000, attempt: 0, not_before: Timestamp::EPOCH }];
    leader.lab.done(Command::CreateTasks { job, version: record.version, groups }).unwrap();
    leader.settle();
    let namespace = record.namespace.clone();
    let name = record.name.clone();
    leader.lab.done(Command::DeleteJob { namespace, name, purge: true, expect: None }).unwrap();
    leader.settle();
    assert!(leader.lab.state.job(job).is_none());
}

#[test]
fn a_repair_goes_before_a_flood_of_new_jobs_of_equal_priority() {
    let mut leader = Leader::new();
    leader.node_for(10_000);
    let web = leader.service("web", 1, 50);
    leader.settle();
    leader.start_tasks(web);
    leader.lab.pass(quorate_model::update::FIRST_MIN_HEALTHY);
    leader.settle();
    let flood: Vec<JobId> = (0..3_000).map(|number| leader.service(&format!("job{number}"), 1, 50)).collect();
    leader.pass(Track::Prompt);
    let created = leader.lab.state.task_count() - 1;
    assert!((1..1_000).contains(&created), "one pass took {created} jobs");

    leader.lab.report(TaskId(0), TaskState::Failed).unwrap();
    leader.pass(Track::Prompt);
    assert_eq!(leader.lab.state.tasks_of(web).count(), 2);
    leader.settle();
    assert!(flood.iter().all(|job| leader.census(*job) == (1, 0)));
}

#[test]
fn a_steady_flood_of_higher_priority_does_not_starve_a_job() {
    let mut leader = Leader::new();
    leader.node_for(10_000);
    leader.settle();
    let low = leader.service("low", 1, 1);
    for round in 0..4 {
        assert_eq!(leader.lab.state.tasks_of(low).count(), 0, "round {round}");
        for number in 0..600 {
            leader.service(&format!("job{round}-{number}"), 1, 50);
        }
        leader.pass(Track::Prompt);
    }
    assert_eq!(leader.lab.state.tasks_of(low).count(), 1);
}

#[test]
fn a_large_backlog_is_placed_again_in_bounded_passes_by_priority() {
    let mut leader = Leader::new();
    leader.node_for(0);
    let jobs: Vec<JobId> =
        (1..=30).map(|number| leader.service(&format!("job{number}"), 1_000, 45 + number / 10)).collect();
    leader.settle();
    leader.node_for(1_000);
    let first = leader.pass(Track::Prompt);
    assert!(explained(&first) <= BULK_TASKS + MAX_TASKS, "{}", explained(&first));
    leader.settle();
    assert_eq!(leader.census(jobs[29]), (1_000, 0));
    let is_current = |why: &quorate_model::Explanation| why.total == 2;
    assert!(leader.lab.state.unplaced().all(|task| task.explanation.as_deref().is_some_and(is_current)));
}

#[test]
fn a_waiting_task_does_not_give_way_in_ample_room() {
    let mut leader = Leader::new();
    leader.service("high", MILLION, 51);
    let low = leader.service("low", 1, 50);
    leader.settle();
    leader.node_for(100_000);
    leader.pass(Track::Prompt);
    assert_eq!(leader.census(low), (1, 0));
}

#[test]
fn the_two_tracks_together_respect_a_nodes_task_limit() {
    let mut leader = Leader::new();
    leader.node_for(BULK_TASKS as u64);
    let big = leader.service("big", MILLION, 50);
    leader.settle();
    leader.service("small", 10, 50);
    leader.settle();
    let facts = lab::facts(Resources { cpu_millis: 1_000_000, memory_bytes: 8 << 40 });
    let node = leader.lab.node_with(9, NodeFacts { max_tasks: 10, ..facts }).unwrap();
    leader.settle();
    assert_eq!(leader.lab.state.active_task_count(node), 10);
    assert!(leader.census(big).1 > 0);
}

/// Starts whatever is assigned and stops whatever should stop, once a minute.
fn run_for(leader: &mut Leader, job: JobId, minutes: u32) {
    for _ in 0..minutes {
        leader.settle();
        let tasks: Vec<_> =
            leader.lab.state.tasks_of(job).filter(|task| task.holds_resources()).cloned().collect();
        for task in tasks.iter().filter(|task| !task.is_live() || !task.is_up()) {
            let state = if task.is_live() { TaskState::Running } else { TaskState::Shutdown };
            leader.lab.report(task.id, state).unwrap();
        }
        leader.lab.pass(std::time::Duration::from_secs(60));
    }
}

#[test]
fn deferred_replicas_count_as_failed_once_their_task_is_overdue() {
    let mut leader = Leader::new();
    leader.node_for(1_090);
    let job = leader.service("web", 1_100, 50);
    run_for(&mut leader, job, 10);
    let record = leader.lab.job_record(job).unwrap();
    let deployment = leader.lab.state.deployment(&record).unwrap();
    assert_eq!(
        deployment.progress.as_ref().map(|progress| (progress.healthy, progress.failed)),
        Some((1_090, 10))
    );
}

#[test]
fn a_crashed_successors_room_is_kept_from_the_other_track() {
    let mut leader = Leader::new();
    leader.node_for(BULK_TASKS as u64 + 1);
    let web = leader.service("web", 1, 50);
    run_for(&mut leader, web, 2);
    let big = leader.service("big", MILLION, 50);
    leader.settle();
    leader
        .lab
        .job(lab::with_image(lab::spec("web", JobKind::Service { replicas: 1 }).unwrap(), "app:2"))
        .unwrap();
    run_for(&mut leader, web, 1);
    leader.settle();
    let successor = leader.lab.state.tasks_of(web).find(|task| task.version.0 == 2 && task.node.is_some());
    leader.lab.report(successor.unwrap().id, TaskState::Failed).unwrap();
    leader.pass(Track::Bulk);
    assert_eq!(leader.census(big), (BULK_TASKS, 1));
}

#[test]
fn a_large_job_leaves_freed_room_to_a_small_one_of_higher_priority() {
    let mut leader = Leader::new();
    leader.node_for(BULK_TASKS as u64);
    let huge = leader.service("huge", MILLION, 1);
    leader.settle();
    let api = leader.service("api", 3, 100);
    leader.settle();

    leader.node_for(5);
    for _ in 0..3 {
        leader.pass(Track::Bulk);
    }
    leader.settle();
    assert_eq!((leader.census(api), leader.census(huge).0), ((3, 0), BULK_TASKS + 2));
}
