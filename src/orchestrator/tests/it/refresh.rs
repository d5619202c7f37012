//! Rotations and restarts while a deployment is held back, and dependencies that are gone.

use quorate_model::{
    JobSpec, TaskState,
    options::{DataReference, Dependency},
    secret::DataKind,
};
use quorate_orchestrator::Passes;
use quorate_state::{
    Command,
    lab::with_image,
    pb::{self, RolloutVerb, rollout_operation::Kind, secret_operation::Action},
    secret::DataId,
};

use crate::{
    cluster::{Cluster, batch, service},
    scenario::{Scenario, apply, control, release},
};

fn config(value: &'static str) -> pb::SecretWrite {
    let id = DataId { kind: DataKind::Config, namespace: "default", name: "c" };
    let content = pb::SecretContent { data: value.into(), size: 1, ..Default::default() };
    pb::SecretWrite { id: Some(id.stored()), content: Some(content), ..Default::default() }
}

fn rotate(value: &'static str) -> Command {
    Action::Rotate(config(value)).into()
}

fn web() -> JobSpec {
    let mut spec = service(4);
    let reference = DataReference { name: "c".into(), ..DataReference::default() };
    spec.containers.values_mut().for_each(|container| container.options.configs.push(reference.clone()));
    spec
}

fn running(spec: JobSpec) -> Scenario {
    let mut cluster = Cluster::new(2);
    cluster.lab.done(Action::Create(config("a")).into()).unwrap();
    let job = cluster.submit(spec);
    let mut s = Scenario { cluster, job, passes: Passes::default(), fewest: 0, broken_copy: None };
    s.wait(20);
    Scenario { fewest: s.ready().len(), ..s }
}

/// The version of the config in each ready task.
fn values(s: &Scenario) -> String {
    let pin = |task| {
        let spec = s.cluster.lab.state.spec_of(task).unwrap();
        spec.containers["app"].options.pinned_versions.values().next().unwrap().clone()
    };
    s.ready().iter().map(pin).collect()
}

fn latest(s: &Scenario) -> &'static str {
    s.status(s.cluster.lab.job_record(s.job).unwrap().version.0)
}

fn paused() -> Scenario {
    let mut s = running(web());
    s.run(apply(with_image(web(), "app:2")), 1);
    s.run(control(RolloutVerb::Pause), 20);
    s
}

#[test]
fn a_rotation_reaches_every_slot_of_a_paused_deployment_at_its_own_version() {
    let mut s = paused();
    s.run(rotate("b"), 5);
    s.run(rotate("c"), 60);
    assert_eq!((values(&s).as_str(), s.serving("app:2"), latest(&s), s.fewest), ("3333", 1, "paused", 3));
    s.run(control(RolloutVerb::Resume), 60);
    assert_eq!((values(&s).as_str(), s.serving("app:2"), latest(&s)), ("3333", 4, "successful"));
}

#[test]
fn scaling_up_and_rolling_back_after_a_rotation_use_the_new_value() {
    let mut s = paused();
    s.run(rotate("b"), 60);
    s.cluster.scale(5);
    s.wait(1);
    assert_eq!((values(&s).as_str(), s.serving("app:1")), ("22222", 4));
    s.run(control(RolloutVerb::Rollback), 60);
    assert_eq!((values(&s).as_str(), s.serving("app:1")), ("22222", 5));
}

#[test]
fn a_restart_does_not_spread_a_paused_version() {
    let mut s = paused();
    let before = s.ids();
    let restart = pb::RolloutRestart { namespace: "default".into(), job: "web".into(), ..Default::default() };
    s.run(Kind::Restart(restart), 60);
    assert!(s.ids().iter().all(|id| !before.contains(id)));
    assert_eq!((s.serving("app:1"), s.serving("app:2"), latest(&s)), (3, 1, "paused"));
}

#[test]
fn a_restart_after_a_failed_rotation_keeps_the_pause() {
    let mut s = paused();
    s.run(rotate("b"), 1);
    let newest = s.ids().into_iter().max().unwrap();
    s.cluster.end(newest, TaskState::Failed);
    s.wait(30);
    assert_eq!(latest(&s), "failed");
    let restart = pb::RolloutRestart { namespace: "default".into(), job: "web".into(), ..Default::default() };
    s.run(Kind::Restart(restart), 90);
    assert_eq!((s.serving("app:2"), latest(&s)), (1, "paused"));
}

#[test]
fn a_rotation_passes_the_broken_slot_of_a_failed_deployment() {
    let mut s = running(web());
    s.run(apply(with_image(web(), "missing")), 5);
    s.run(rotate("b"), 60);
    assert_eq!((values(&s).as_str(), s.serving("app:1"), latest(&s), s.fewest), ("222", 3, "failed", 3));
    assert!(s.deployment(4).refresh.as_ref().unwrap().finished);
}

#[test]
fn a_pause_during_one_rotation_outlasts_the_next() {
    let mut s = running(web());
    s.run(apply(release(web(), "app:2", |u| u.canary = "1".into())), 20);
    s.run(rotate("b"), 1);
    s.run(control(RolloutVerb::Pause), 1);
    s.run(rotate("c"), 80);
    assert_eq!((values(&s).as_str(), s.serving("app:2"), latest(&s)), ("3333", 0, "paused"));
}

#[test]
fn a_rotation_promotes_no_canary() {
    let mut s = running(web());
    s.run(apply(release(web(), "app:2", |u| u.canary = "1".into())), 20);
    s.run(rotate("b"), 80);
    assert_eq!((values(&s).as_str(), s.serving("app:1"), latest(&s)), ("22222", 4, "awaiting promotion"));
}

fn after(mut spec: JobSpec, job: &str, condition: &str) -> JobSpec {
    spec.job_options.depends_on.push(Dependency {
        job: job.into(),
        condition: condition.into(),
        ..Dependency::default()
    });
    spec
}

#[test]
fn a_purged_migration_still_counts_as_completed() {
    let spec = after(web(), "import", "completed");
    let mut s = running(spec.clone());
    let mut migration = batch(1, 1);
    migration.job_options.keep_finished = "5s".into();
    let import = s.cluster.submit(migration);
    s.wait(1);
    s.cluster.end(s.cluster.live(import)[&0].id, TaskState::Complete);
    s.wait(20);
    assert!(s.cluster.lab.state.job(import).is_none());
    s.run(rotate("b"), 60);
    assert_eq!(values(&s), "2222");
    s.run(apply(with_image(spec, "app:2")), 60);
    assert_eq!((s.serving("app:2"), latest(&s)), (4, "successful"));
}

#[test]
fn an_update_that_waits_for_a_dependency_lets_a_rotation_pass_and_fails_at_its_deadline() {
    let mut s = running(web());
    s.run(apply(after(with_image(web(), "app:2"), "db", "healthy")), 5);
    s.run(rotate("b"), 60);
    assert_eq!((values(&s).as_str(), s.serving("app:1"), latest(&s)), ("2222", 4, "running"));
    s.wait(600);
    assert_eq!((s.serving("app:1"), latest(&s)), (4, "failed"));
    assert!(s.deployment(4).reason.contains("db to be healthy"));
}

#[test]
fn a_dependency_with_a_paused_deployment_is_healthy() {
    let mut s = paused();
    let client = JobSpec { name: "client".parse().unwrap(), ..after(service(1), "web", "healthy") };
    let client = s.cluster.submit(client);
    s.wait(1);
    assert_eq!(s.cluster.count(client, TaskState::Running), 1);
}

#[test]
fn updating_a_job_that_waits_to_start_again_revives_no_stopped_version() {
    let mut s = running(web());
    s.cluster.delete("web", false);
    s.wait(1);
    for image in ["app:2", "app:3"] {
        s.run(apply(after(with_image(web(), image), "db", "running")), 1);
        assert_eq!(s.ids(), [], "{image}");
    }
    s.run(apply(JobSpec { name: "db".parse().unwrap(), ..service(1) }), 10);
    assert_eq!(s.serving("app:3"), 4);
}
