use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::{
    ClusterVersion, JobKind, JobSpec, Name, Resources, Slot, TaskState, options::Dependency,
};

use super::*;
use crate::{
    NewTasks,
    lab::{self, Lab},
    pb::{self, SealedSources, StackApply, StackSkip},
};

fn namespace() -> Name {
    Name::default_namespace()
}

fn service(name: &str, image: &str) -> JobSpec {
    let mut spec = lab::with_image(lab::spec(name, JobKind::Service { replicas: 1 }).unwrap(), image);
    spec.job_options.stack = "shop".to_owned();
    spec
}

fn plan(lab: &Lab, specs: &[JobSpec]) -> StackApply {
    let commands = specs.iter().map(|spec| Command::ApplyJob { spec: Arc::new(spec.clone()), expect: None });
    StackApply {
        namespace: namespace().to_string(),
        stack: "shop".to_owned(),
        basis: Some(basis(&lab.state, &namespace(), "shop", Vec::new())),
        writes: commands.filter_map(|command| write_of(&command, None)).collect(),
        ..StackApply::default()
    }
}

fn up(lab: &mut Lab, specs: &[JobSpec]) {
    lab.done(Action::Apply(plan(lab, specs)).into()).unwrap();
}

fn numbers(lab: &Lab) -> Vec<u32> {
    lab.state.stack_revisions(&namespace(), "shop").map(|revision| revision.number).collect()
}

fn target(lab: &Lab) -> Option<u32> {
    rollback_target(&lab.state, &namespace(), "shop").map(|revision| revision.number)
}

/// Gives a job its first task, and reports that in `state`.
fn run_task(lab: &mut Lab, name: &str, state: TaskState) {
    let node = lab.node(1, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
    let job = find_job(&lab.state, "default", name).unwrap();
    let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: Timestamp::EPOCH }];
    lab.done(Command::CreateTasks { job: job.id, version: job.version, groups }).unwrap();
    let task = lab.state.tasks_of(job.id).next().unwrap().id;
    lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
    lab.report(task, state).unwrap();
}

fn waits(lab: &Lab, name: &str) -> bool {
    !lab.state.unmet_dependencies(&find_job(&lab.state, "default", name).unwrap()).is_empty()
}

#[test]
fn a_rejected_write_undoes_the_earlier_ones() {
    let mut lab = Lab::new();
    let change = plan(&lab, &[service("db", "db:1"), service("web", "")]);
    let applied = lab.apply(Action::Apply(change).into());
    assert!(matches!(applied.outcome, Err(Rejection::JobInvalid(_))));
    assert!(applied.events.is_empty() && numbers(&lab).is_empty());
    assert_eq!(lab.state.jobs().count(), 0);
}

#[test]
fn of_two_plans_on_one_state_the_second_is_stale_even_if_they_write_different_jobs() {
    let mut lab = Lab::new();
    up(&mut lab, &[service("db", "db:1"), service("web", "web:1")]);
    let second = plan(&lab, &[service("db", "db:2")]);
    up(&mut lab, &[service("web", "web:2")]);
    assert_eq!(lab.apply(Action::Apply(second).into()).outcome, Err(STALE_BASIS));
    assert!(!STALE_BASIS.is_remembered());
    assert_eq!(lab.state.stack_revision(&namespace(), "shop").unwrap().changed_jobs, ["web"]);
}

#[test]
fn an_upgrade_adopts_a_stack_and_its_last_job_takes_the_history_along() {
    let mut lab = Lab::at_version(ClusterVersion::V3);
    let jobs = ["db", "web"].map(|name| {
        let id = lab.job(service(name, "app:1")).unwrap();
        lab.job_record(id).unwrap()
    });
    assert!(numbers(&lab).is_empty());
    lab.done(Command::RaiseVersion { version: ClusterVersion::V4 }).unwrap();
    assert!(lab.state.stack_revision(&namespace(), "shop").unwrap().adopted);
    assert!(lab.state.stack_jobs(&namespace(), "shop").eq(&jobs));
    assert!(is_recorded(&lab.state, &namespace(), "shop"));

    for job in jobs {
        assert_eq!(numbers(&lab), [1]);
        lab.done(Command::DeleteJob {
            namespace: namespace(),
            name: job.name.clone(),
            purge: true,
            expect: None,
        })
        .unwrap();
        lab.done(Command::ForgetJob { job: job.id }).unwrap();
    }
    assert!(numbers(&lab).is_empty());
    assert_eq!(lab.state.stack_names(None, None).count(), 0);
}

#[test]
fn failed_attempts_do_not_push_out_the_revision_that_worked() {
    let mut lab = Lab::new();
    up(&mut lab, &[service("web", "web:1")]);
    assert_eq!(target(&lab), None);
    up(&mut lab, &[service("web", "web:2")]);
    assert_eq!(target(&lab), Some(1));
    run_task(&mut lab, "web", TaskState::Running);
    for attempt in 3..=15 {
        up(&mut lab, &[service("web", &format!("web:{attempt}"))]);
    }
    assert_eq!(numbers(&lab), [2, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
    assert_eq!(target(&lab), Some(2));

    let rollback = StackApply { restores: 2, ..plan(&lab, &[service("web", "web:2")]) };
    lab.done(Action::Apply(rollback).into()).unwrap();
    assert_eq!(target(&lab), Some(2));
}

#[test]
fn a_full_history_loses_old_revisions_and_then_sources_but_refuses_nothing() {
    let mut lab = Lab::new();
    let limits = [("history-bytes".to_owned(), 25_000)].into();
    let change = pb::QuotaSet { namespace: "default".to_owned(), limits, ..Default::default() };
    lab.done(pb::QuotaOperation { action: Some(pb::quota_operation::Action::Set(change)) }.into()).unwrap();
    let steps = [(10_000, vec![1]), (10_001, vec![1, 2]), (10_002, vec![2, 3]), (30_000, vec![4])];
    for (bytes, kept) in steps {
        let sources = Some(SealedSources { data: vec![0; bytes].into(), ..Default::default() });
        let change = StackApply { sources, ..plan(&lab, &[service("web", &format!("web:{bytes}"))]) };
        lab.done(Action::Apply(change).into()).unwrap();
        assert_eq!(numbers(&lab), kept);
        assert_eq!(lab.state.stack_revision(&namespace(), "shop").unwrap().sources.is_some(), bytes < 25_000);
    }
}

#[test]
fn a_pull_without_files_keeps_the_files_and_leaves_changes_by_hand_out_of_its_revision() {
    let mut lab = Lab::new();
    let sources = Some(SealedSources { data: vec![1].into(), ..Default::default() });
    let first = plan(&lab, &[service("web", "web:1"), service("db", "db:1")]);
    lab.done(Action::Apply(StackApply { sources: sources.clone(), ..first }).into()).unwrap();
    lab.done(Command::ApplyJob { spec: Arc::new(service("db", "db:2")), expect: None }).unwrap();

    let digest = format!("sha256:{:064}", 1);
    let restart = pb::RolloutRestart {
        namespace: namespace().to_string(),
        job: "web".to_owned(),
        expect: None,
        digests: service("web", "")
            .containers
            .keys()
            .map(|name| (name.to_string(), digest.clone()))
            .collect(),
    };
    let writes = Vec::from_iter(write_of(&pb::rollout_operation::Kind::Restart(restart).into(), None));
    let pull = StackApply { writes, ..plan(&lab, &[]) };
    lab.done(Action::Apply(pull).into()).unwrap();
    let newest = lab.state.stack_revision(&namespace(), "shop").unwrap();
    assert_eq!(
        (newest.number, &newest.changed_jobs, &newest.sources),
        (2, &vec!["web".to_owned()], &sources)
    );
    assert!(!is_recorded(&lab.state, &namespace(), "shop"));
}

#[test]
fn a_revision_keeps_an_upload_that_no_job_version_has_any_more() {
    let mut lab = Lab::new();
    let built = format!("{}default/web:1", quorate_model::image::PREFIX);
    up(&mut lab, &[service("web", &built)]);
    for version in 2..20 {
        lab.job(service("web", &format!("web:{version}"))).unwrap();
    }
    assert!(crate::volume::images::in_use(&lab.state).contains(built.as_str()));
}

#[test]
fn a_dependency_is_skipped_for_one_update() {
    let mut lab = Lab::new();
    let mut web = service("web", "web:1");
    web.job_options.depends_on.push(Dependency { job: "db".to_owned(), ..Dependency::default() });
    lab.job(web.clone()).unwrap();
    assert!(waits(&lab, "web"));
    let skip = StackSkip {
        namespace: "default".to_owned(),
        job: "web".to_owned(),
        dependencies: vec!["db".to_owned()],
    };
    lab.done(Action::SkipDependencies(skip).into()).unwrap();
    assert!(!waits(&lab, "web"));
    lab.job(lab::with_image(web, "web:2")).unwrap();
    assert!(waits(&lab, "web"));
}

#[test]
fn an_optional_dependency_is_awaited_only_while_it_may_come_up() {
    let mut lab = Lab::new();
    let mut web = service("web", "web:1");
    web.job_options.depends_on.push(Dependency {
        job: "cache".to_owned(),
        optional: true,
        ..Dependency::default()
    });
    lab.job(web).unwrap();
    assert!(!waits(&lab, "web"));
    lab.job(service("cache", "cache:1")).unwrap();
    assert!(waits(&lab, "web"));
    run_task(&mut lab, "cache", TaskState::Failed);
    assert!(!waits(&lab, "web"));
}

#[test]
fn a_service_that_exits_cleanly_has_worked_and_is_recorded_as_stopped() {
    let mut lab = Lab::new();
    let mut seed = service("seed", "seed:1");
    seed.restart.condition = quorate_model::RestartCondition::Never;
    up(&mut lab, std::slice::from_ref(&seed));
    run_task(&mut lab, "seed", TaskState::Complete);
    up(&mut lab, &[lab::with_image(seed, "seed:2")]);
    let first = rollback_target(&lab.state, &namespace(), "shop").unwrap();
    assert!(first.was_healthy && first.jobs[0].stopped);
}
