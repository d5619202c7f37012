//! Operations on a stack, from their plans to their ends.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    HealthState, JobId, JobKind, JobSpec, JobStatus, Name, NodeStatus, RestartCondition, Task, TaskHealth,
    TaskState, TaskStatus, control::Suspension, options::Dependency, stack::CONTAINER_SERVICE_LABEL,
};
use quorate_orchestrator::stack::{self, Deletions, FollowUp, Refusal, Request, SignalOutcome, Verb};
use quorate_state::{
    Command, Receipt, Rejection, lab,
    pb::{self, intent_operation::Action, volume_operation},
    stack_intent::{FailureKind, IntentState},
};

use crate::{cluster::Cluster, scenario::release};

const START: Verb = Verb::Start { no_deps: false };
const RESTART: Verb = Verb::Restart { no_deps: false };

fn service(name: &str, replicas: u32, dependencies: &[&str]) -> JobSpec {
    let mut spec = lab::spec(name, JobKind::Service { replicas }).unwrap();
    spec.job_options.stack = "shop".to_owned();
    let dependency = |job: &&str| Dependency { job: (*job).to_owned(), ..Default::default() };
    spec.job_options.depends_on = dependencies.iter().map(dependency).collect();
    spec
}

fn down(volumes: &[&str]) -> Verb {
    let deletions =
        Deletions { volumes: volumes.iter().map(ToString::to_string).collect(), ..Default::default() };
    Verb::Down { waves: ["web", "api", "db"].map(|job| vec![job.to_owned()]).into(), deletions }
}

struct Shop(Cluster);

impl Shop {
    /// `web` depends on `api`, and that on `db`. There is a volume `data`.
    fn new() -> Self {
        let mut shop =
            Self::of([service("db", 1, &[]), service("api", 1, &["db"]), service("web", 2, &["api"])]);
        shop.create_volume();
        shop
    }

    fn of(specs: impl IntoIterator<Item = JobSpec>) -> Self {
        let mut cluster = Cluster::new(2);
        specs.into_iter().for_each(|spec| _ = cluster.submit(spec));
        cluster.wait_out();
        Self(cluster)
    }

    fn create_volume(&mut self) {
        let create =
            pb::VolumeCreate { namespace: "default".into(), name: "data".into(), ..Default::default() };
        self.0.lab.done(volume_operation::Action::Create(create).into()).unwrap();
    }

    fn has_volume(&self) -> bool {
        self.0.lab.state.volume("default", "data").is_some()
    }

    fn plan(&self, verb: Verb, services: &[&str]) -> Result<pb::IntentRecord, Refusal> {
        let services = services.iter().map(ToString::to_string).collect();
        let namespace = Name::default_namespace();
        let request = Request { namespace, stack: "shop".parse().unwrap(), services, grace_ms: None, verb };
        stack::plan(&self.0.lab.state, &request)
    }

    fn plan_follow_up(&self, follow_up: &FollowUp) -> Option<pb::IntentRecord> {
        stack::plan_follow_up(
            &self.0.lab.state,
            &Name::default_namespace(),
            &"shop".parse().unwrap(),
            follow_up,
        )
    }

    fn record(&mut self, record: pb::IntentRecord) -> u64 {
        let receipt = self.0.lab.done(Action::Record(record).into()).unwrap();
        let Receipt::Resource { version, .. } = receipt else { panic!("{receipt:?}") };
        version
    }

    fn ask(&mut self, verb: Verb, services: &[&str]) -> u64 {
        self.record(self.plan(verb, services).unwrap())
    }

    fn commands(&self) -> Vec<Command> {
        stack::reconcile(&self.0.lab.state, self.0.lab.now, Timestamp::EPOCH)
    }

    /// Lets the leader work for some seconds, while the agents do nothing.
    fn lead(&mut self, seconds: u64) {
        for _ in 0..seconds * 4 {
            self.0.lab.pass(stack::POLL);
            self.0.settle();
            self.commands().into_iter().for_each(|command| self.0.run(command));
        }
    }

    fn intent(&self, id: u64) -> pb::StackIntent {
        self.0.lab.state.intent("default", "shop", id).unwrap().clone()
    }

    /// Lets the leader and the agents work until the operation has ended.
    fn finish(&mut self, id: u64, expected: IntentState) -> pb::StackIntent {
        for _ in 0..60 {
            if self.intent(id).state() != IntentState::Running {
                break;
            }
            self.0.step_agents();
            self.lead(1);
        }
        let intent = self.intent(id);
        assert_eq!(intent.state(), expected, "{intent:?}");
        intent
    }

    fn succeed(&mut self, verb: Verb, services: &[&str]) -> pb::StackIntent {
        let id = self.ask(verb, services);
        self.finish(id, IntentState::Succeeded)
    }

    fn id(&self, job: &str) -> JobId {
        self.0.lab.state.job_named(&Name::default_namespace(), &job.parse().unwrap()).unwrap().id
    }

    fn tasks(&self, job: &str) -> Vec<Task> {
        self.0.live(self.id(job)).into_values().collect()
    }

    /// The names of the active jobs.
    fn active(&self) -> String {
        let jobs = self.0.lab.state.jobs_by_name(None, None).filter(|job| job.status == JobStatus::Active);
        jobs.map(|job| job.name.as_str()).collect::<Vec<_>>().join(" ")
    }

    fn restarts_asked(&self, job: &str) -> Vec<u32> {
        self.tasks(job).iter().map(|task| task.restarts_asked).collect()
    }

    /// Reports a new run of a replica.
    fn rerun(&mut self, job: &str, replica: usize, health: Option<HealthState>) {
        let Task { id, status, .. } = self.tasks(job).remove(replica);
        let health = health.map(|state| TaskHealth { state, output: "".into(), lapses: 0 }.into());
        self.0.tell(
            id,
            TaskStatus {
                restarts: status.restarts + 1,
                running_since: Some(self.0.lab.now),
                health,
                ..status
            },
        );
    }

    /// Reports that the agents have carried out what was asked of the containers.
    fn confirm(&mut self, job: &str) {
        for task in self.tasks(job) {
            let control_done = task.control().generation();
            let suspension = task.control().suspension_of("app");
            self.0.tell(task.id, TaskStatus { control_done, suspension, ..task.status });
        }
    }
}

#[test]
fn a_stop_keeps_the_order_across_a_service_that_is_not_named_and_a_start_brings_the_dependencies() {
    let mut shop = Shop::new();
    let id = shop.ask(Verb::Stop, &["db", "web"]);
    shop.lead(60);
    assert_eq!(shop.active(), "api db");
    assert_eq!(stack::waiting_for(&shop.0.lab.state, &shop.intent(id), shop.0.lab.now), ["web to stop"]);
    shop.finish(id, IntentState::Succeeded);
    assert_eq!(shop.active(), "api");

    let started = shop.succeed(START, &["web"]);
    assert_eq!(started.services, ["db", "web"]);
    assert_eq!(started.unchanged_services, ["api"]);
    assert_eq!(shop.0.count(shop.id("web"), TaskState::Running), 2);
    assert_eq!(shop.commands(), []);
}

#[test]
fn a_start_without_dependencies_does_not_wait_for_them() {
    let mut shop = Shop::new();
    shop.succeed(Verb::Stop, &[]);
    shop.succeed(Verb::Start { no_deps: true }, &["web"]);
    assert_eq!(shop.active(), "web");
}

#[test]
fn a_node_that_is_down_is_reported_and_holds_up_nothing() {
    for (verb, expected) in [(Verb::Stop, IntentState::Failed), (down(&[]), IntentState::Succeeded)] {
        let mut shop = Shop::new();
        let node = shop.tasks("web")[0].node.unwrap();
        let id = shop.ask(verb, &[]);
        shop.0.judge(node, NodeStatus::Down);
        let intent = shop.finish(id, expected);
        assert_eq!(shop.active(), "");
        assert!(intent.failures.iter().all(|failure| failure.kind() == FailureKind::NodeDown));
        let mut reports = intent.failures.iter().map(|failure| &failure.message).chain(&intent.warnings);
        assert!(reports.any(|text| text.contains("web") && text.ends_with("returns")), "{intent:?}");
    }
}

#[test]
fn a_kill_reaches_every_task_in_the_entry_that_records_it_and_lets_an_earlier_stop_succeed() {
    let mut shop = Shop::new();
    let stop = shop.ask(Verb::Stop, &[]);
    let kill = shop.ask(Verb::Kill { signal: "SIGKILL".to_owned() }, &[]);
    assert_eq!(shop.active(), "");
    assert!(
        shop.0
            .lab
            .state
            .tasks()
            .all(|task| !task.is_live() && task.control().of("app").unwrap().signal == "SIGKILL")
    );
    shop.finish(kill, IntentState::Succeeded);
    shop.finish(stop, IntentState::Succeeded);
}

#[test]
fn a_signal_is_repeated_only_for_the_tasks_that_were_not_reached() {
    let mut shop = Shop::new();
    let id = shop.ask(Verb::Kill { signal: "SIGHUP".to_owned() }, &["web"]);
    for outcomes in [&[SignalOutcome::Settled, SignalOutcome::Unreached][..], &[SignalOutcome::Settled]] {
        shop.lead(1);
        let delivery = stack::deliveries(&shop.0.lab.state).remove(0);
        assert_eq!(delivery.tasks.len(), outcomes.len());
        let command = delivery.conclude(outcomes).unwrap();
        shop.0.run(command);
    }
    shop.finish(id, IntentState::Succeeded);
    assert_eq!(shop.active(), "api db web");
}

#[test]
fn a_step_in_flight_is_refused_after_a_later_request_and_the_other_services_go_on() {
    let mut shop = Shop::new();
    let id = shop.ask(Verb::Stop, &[]);
    shop.0.converge();
    shop.0.run(shop.commands().remove(0));
    let stop_of_api = shop.commands().remove(0);
    shop.0.submit(service("api", 1, &["db"]));
    assert!(shop.0.lab.apply(stop_of_api).outcome.is_err());
    assert_eq!(shop.finish(id, IntentState::Superseded).failures[0].service, "api");
    assert_eq!(shop.active(), "api");
}

#[test]
fn a_plan_is_refused_if_the_stack_has_changed_since() {
    let mut shop = Shop::new();
    let planned = shop.plan(down(&["data"]), &[]).unwrap();
    shop.0.submit(service("mail", 1, &[]));
    assert!(matches!(shop.0.lab.apply(Action::Record(planned).into()).outcome, Err(Rejection::Gone { .. })));
}

#[test]
fn data_is_deleted_only_while_that_is_the_last_word() {
    type Later = fn(&mut Shop);
    let cases: [(Later, bool); 7] = [
        (|_| {}, false),
        (|shop| _ = shop.ask(down(&["data"]), &[]), false),
        (|shop| shop.0.delete("db", true), false),
        (|shop| _ = shop.ask(down(&[]), &[]), true),
        (|shop| _ = shop.ask(Verb::Stop, &["db"]), true),
        (
            |shop| {
                shop.0.delete("api", true);
                shop.0.delete("db", true);
                shop.ask(Verb::Stop, &[]);
            },
            true,
        ),
        (|shop| _ = shop.0.submit(service("mail", 1, &[])), true),
    ];
    for (later, is_kept) in cases {
        let mut shop = Shop::new();
        let id = shop.ask(down(&["data"]), &[]);
        later(&mut shop);
        shop.finish(id, if is_kept { IntentState::Superseded } else { IntentState::Succeeded });
        assert_eq!(shop.has_volume(), is_kept);
    }
}

#[test]
fn a_volume_that_has_taken_the_name_since_is_kept() {
    let mut shop = Shop::new();
    let id = shop.ask(down(&["data"]), &[]);
    let delete = pb::VolumeDelete { namespace: "default".into(), name: "data".into(), force: false };
    shop.0.lab.done(volume_operation::Action::Delete(delete).into()).unwrap();
    shop.lead(1);
    shop.create_volume();
    shop.finish(id, IntentState::Failed);
    assert!(shop.has_volume());
}

#[test]
fn a_restored_state_continues_no_operation() {
    let mut shop = Shop::new();
    shop.ask(down(&["data"]), &[]);
    let restored = shop.0.lab.state.renewed(
        quorate_base::id::ClusterId::from_u128(5),
        quorate_model::Epoch(1),
        shop.0.lab.at.term,
    );
    assert_eq!(restored.running_intents().count(), 0);
}

#[test]
fn rm_removes_only_stopped_services() {
    let remove = |require_stopped| Verb::Remove { stop: false, require_stopped, volumes: Vec::new() };
    let mut shop = Shop::new();
    shop.succeed(Verb::Stop, &["web"]);
    assert!(matches!(shop.plan(remove(true), &[]), Err(Refusal::WrongState(_))));
    assert_eq!(shop.succeed(remove(false), &[]).skipped_services, ["api", "db"]);
    assert_eq!(shop.plan(START, &["web"]), Err(Refusal::UnknownService("web".to_owned())));
}

#[test]
fn a_finished_one_shot_service_keeps_its_result_until_it_is_started() {
    let kind = JobKind::Batch { completions: 1, parallelism: 1 };
    let mut shop = Shop::of([JobSpec { kind, ..service("setup", 1, &[]) }]);
    shop.0.end(shop.tasks("setup")[0].id, TaskState::Complete);
    shop.lead(1);
    shop.succeed(Verb::Stop, &[]);
    assert_eq!(shop.0.lab.job_record(shop.id("setup")).unwrap().status, JobStatus::Complete);
    shop.succeed(START, &[]);
    assert!(shop.tasks("setup")[0].is_up());
}

#[test]
fn start_and_up_replace_only_the_replica_that_has_exited() {
    let mut spec = service("web", 3, &[]);
    spec.restart.condition = RestartCondition::OnFailure;
    let mut shop = Shop::of([spec]);
    let up = FollowUp { jobs: vec!["web".parse().unwrap()], start: true, ..Default::default() };
    for is_up in [false, true] {
        assert_eq!(shop.plan_follow_up(&up), None);
        let before = shop.tasks("web");
        shop.0.end(before[0].id, TaskState::Complete);
        shop.lead(5);
        let id = shop.record(if is_up {
            shop.plan_follow_up(&up).unwrap()
        } else {
            shop.plan(START, &[]).unwrap()
        });
        shop.finish(id, IntentState::Succeeded);
        let after = shop.tasks("web");
        assert!(after[0].is_up());
        assert_eq!(after[1..], before[1..]);
    }
}

#[test]
fn renewing_a_volume_starts_its_service_only_afterwards() {
    let mut shop = Shop::new();
    let jobs = vec!["db".parse().unwrap()];
    let deletions = Deletions { volumes: vec!["data".to_owned()], ..Default::default() };
    let up = FollowUp { renewed_jobs: jobs.clone(), jobs, start: true, deletions, ..Default::default() };
    let id = shop.record(shop.plan_follow_up(&up).unwrap());
    shop.lead(5);
    assert!(shop.has_volume() && shop.tasks("db").is_empty());
    shop.finish(id, IntentState::Succeeded);
    assert!(!shop.has_volume() && shop.tasks("db")[0].is_up());
}

#[test]
fn only_an_up_that_works_prunes() {
    for (replicas, expected) in [(1, pb::IntentPhase::Done), (30, pb::IntentPhase::Abandoned)] {
        let mut shop = Shop::new();
        shop.0.submit(service("mail", replicas, &[]));
        let deletions = Deletions { configs: vec!["old".to_owned()], ..Default::default() };
        let id = shop.record(shop.plan_follow_up(&FollowUp { deletions, ..Default::default() }).unwrap());
        assert_eq!(shop.commands(), []);
        assert_eq!(shop.finish(id, IntentState::Succeeded).steps[0].phase(), expected);
    }
}

#[test]
fn cancel_rolls_back_an_update_that_is_stuck_and_keeps_the_old_tasks() {
    let mut shop = Shop::of([service("web", 2, &[]), service("db", 1, &[])]);
    let ids = |shop: &Shop| shop.tasks("web").iter().map(|task| task.id).collect::<Vec<_>>();
    let before = ids(&shop);
    shop.0.submit(release(service("web", 2, &[]), "app:2", |update| update.order = "start-first".to_owned()));
    shop.lead(1);
    assert_eq!(shop.succeed(Verb::Cancel, &[]).services, ["web"]);
    assert_eq!(ids(&shop), before);
    assert_eq!(shop.succeed(Verb::Cancel, &[]).services, [""; 0]);
}

#[test]
fn cancel_spares_what_a_down_or_a_restart_has_not_reached() {
    let mut shop = Shop::new();
    let restart = shop.ask(RESTART, &["web"]);
    shop.lead(1);
    let cancel = shop.succeed(Verb::Cancel, &[]);
    assert_eq!(cancel.warnings, ["one replica of service web has its order already, and restarts"]);
    shop.finish(restart, IntentState::Superseded);
    assert_eq!(shop.restarts_asked("web"), [1, 0]);

    let removal = shop.ask(down(&["data"]), &[]);
    let cancel = shop.succeed(Verb::Cancel, &[]);
    assert_eq!(cancel.services, ["api", "db"]);
    assert_eq!(
        cancel.warnings,
        ["service web is being removed already", "this calls off the deletion of volume data"]
    );
    shop.finish(removal, IntentState::Superseded);
    assert_eq!((shop.active().as_str(), shop.has_volume()), ("api db", true));
}

#[test]
fn cancel_leaves_no_service_stopped_that_an_up_was_renewing() {
    let mut shop = Shop::new();
    let db = vec!["db".parse().unwrap()];
    let deletions = Deletions { volumes: vec!["data".to_owned()], ..Default::default() };
    let renewal =
        FollowUp { jobs: db.clone(), renewed_jobs: db, start: true, deletions, ..Default::default() };
    let up = shop.record(shop.plan_follow_up(&renewal).unwrap());
    shop.succeed(Verb::Cancel, &[]);
    shop.finish(up, IntentState::Superseded);
    assert_eq!((shop.active().as_str(), shop.has_volume()), ("api db web", true));
}

#[test]
fn cancel_says_that_a_start_goes_on() {
    assert_eq!(Shop::of([]).plan(Verb::Cancel, &[]), Err(Refusal::NotDeployed));
    let mut shop = Shop::of([service("web", 1, &[])]);
    shop.succeed(Verb::Stop, &[]);
    shop.ask(START, &[]);
    let cancel = shop.succeed(Verb::Cancel, &[]);
    assert!(cancel.services.is_empty() && cancel.warnings[0].contains("web is left as it is"), "{cancel:?}");
}

#[test]
fn starting_does_not_spread_an_update_that_was_interrupted() {
    let mut shop = Shop::of([service("web", 3, &[])]);
    shop.0.submit(release(service("web", 4, &[]), "app:2", |update| update.parallelism = "1".to_owned()));
    shop.lead(1);
    shop.succeed(Verb::Stop, &[]);
    assert!(shop.succeed(START, &[]).warnings[0].contains("starts with version 1"));
    let image =
        |task: &Task| shop.0.lab.state.spec_of(task).unwrap().containers["app"].image.clone().unwrap();
    assert_eq!(shop.tasks("web").iter().map(image).collect::<Vec<_>>(), ["app:1"; 4]);
}

#[test]
fn scaling_is_all_or_nothing_and_reports_a_lack_of_room() {
    let scale = |web| Verb::Scale {
        replicas: [("api".to_owned(), 2), ("web".to_owned(), web)].into(),
        no_deps: false,
    };
    let mut shop = Shop::new();
    let refused = shop.0.lab.apply(Action::Record(shop.plan(scale(u32::MAX), &[]).unwrap()).into());
    assert!(refused.outcome.is_err() && refused.events.is_empty());
    shop.succeed(scale(1), &[]);
    assert_eq!(["api", "web"].map(|job| shop.0.count(shop.id(job), TaskState::Running)), [2, 1]);
    let id = shop.ask(scale(30), &[]);
    assert_eq!(shop.finish(id, IntentState::Failed).failures[0].kind(), FailureKind::Stalled);
}

#[test]
fn a_restart_takes_one_replica_at_a_time_after_its_dependencies() {
    let mut shop = Shop::new();
    let id = shop.ask(RESTART, &["web", "db"]);
    for (job, replica, asked) in [("db", 0, [0, 0]), ("web", 0, [1, 0]), ("web", 1, [1, 1])] {
        shop.lead(10);
        assert_eq!(shop.restarts_asked("web"), asked);
        shop.rerun(job, replica, None);
    }
    assert_eq!(shop.finish(id, IntentState::Succeeded).notes.len(), 3);
    assert_eq!(shop.restarts_asked("api"), [0]);
}

#[test]
fn a_replica_that_does_not_stay_up_or_healthy_fails_a_restart_and_spares_the_others() {
    for (runs, health, why) in [(4, None, "keeps exiting"), (1, Some(HealthState::Unhealthy), "is unhealthy")]
    {
        let mut shop = Shop::of([service("db", 2, &[]), service("web", 1, &["db"])]);
        let id = shop.ask(RESTART, &[]);
        for _ in 0..runs {
            shop.lead(1);
            shop.rerun("db", 0, health);
        }
        assert!(shop.finish(id, IntentState::Failed).failures[0].message.ends_with(why));
        assert_eq!([shop.restarts_asked("db"), shop.restarts_asked("web")].concat(), [1, 0, 0]);
    }
}

#[test]
fn a_pause_succeeds_only_when_the_agents_confirm_it() {
    let mut shop = Shop::new();
    for verb in [Verb::Pause, Verb::Unpause] {
        let id = shop.ask(verb, &["web"]);
        shop.lead(5);
        assert_eq!(shop.intent(id).state(), IntentState::Running);
        shop.confirm("web");
        assert_eq!(shop.finish(id, IntentState::Succeeded).services, ["web"]);
    }
    let unconfirmed = shop.ask(Verb::Pause, &["web"]);
    shop.finish(unconfirmed, IntentState::Failed);
}

#[test]
fn a_guest_is_stopped_alone_and_its_job_goes_with_the_last_service() {
    let mut spec = service("vpn", 1, &[]);
    let mut guest = spec.containers["app"].clone();
    guest.options.hook = "sidecar".to_owned();
    guest.options.container_labels.insert(CONTAINER_SERVICE_LABEL.to_owned(), "client".to_owned());
    spec.containers.insert("client".parse().unwrap(), guest);
    let mut shop = Shop::of([spec]);
    let id = shop.ask(Verb::Stop, &["client"]);
    shop.confirm("vpn");
    assert_eq!(shop.finish(id, IntentState::Succeeded).services, ["client"]);
    let suspensions = ["app", "client"].map(|name| shop.tasks("vpn")[0].control().suspension_of(name));
    assert_eq!(suspensions, [Suspension::Unspecified, Suspension::Stopped]);
    let remove = Verb::Remove { stop: true, require_stopped: false, volumes: Vec::new() };
    assert!(matches!(shop.plan(remove, &["client"]), Err(Refusal::Invalid(_))));
    shop.succeed(Verb::Stop, &["vpn"]);
    assert_eq!(shop.active(), "");
}

#[test]
fn the_records_of_a_stack_are_bounded_and_outlive_it() {
    let mut shop = Shop::new();
    let mut last = 0;
    for _ in 0..100 {
        last = shop.ask(down(&[]), &[]);
        shop.0.lab.pass(Duration::from_millis(1));
    }
    assert_eq!(shop.0.lab.state.running_intents().count(), 64);
    shop.finish(last, IntentState::Succeeded);
    assert_eq!(shop.0.lab.state.jobs().count(), 0);
    assert_eq!(shop.0.lab.state.count::<pb::StackIntent>(), 32);
}

#[test]
fn a_service_that_had_exited_before_its_stop_runs_again() {
    let mut spec = service("seed", 1, &[]);
    spec.restart.condition = RestartCondition::Never;
    let mut shop = Shop::of([spec]);
    let first = shop.tasks("seed")[0].id;
    shop.0.end(first, TaskState::Complete);
    shop.succeed(Verb::Stop, &[]);
    shop.succeed(START, &[]);
    assert_eq!(shop.0.count(shop.id("seed"), TaskState::Running), 1);
}
