//! Deployments: budgets, failures, canaries and versions.

use std::time::Duration;

use quorate_model::{HealthState, JobSpec, TaskHealth, TaskState, TaskStatus};
use quorate_orchestrator::Passes;
use quorate_state::{
    Receipt,
    lab::with_image,
    pb::{
        self,
        RolloutVerb::{Pause, Promote, Resume, Rollback},
        rollout_operation::Kind,
    },
};

use crate::{
    cluster::service,
    scenario::{Scenario, apply, control, release, reserving},
};

#[test]
fn an_update_takes_exactly_its_configured_waits() {
    for (order, fewest) in [("", 4), ("start-first", 6)] {
        let mut s = Scenario::new(3, service(6));
        s.run(
            apply(release(service(6), "app:2", |u| {
                u.order = order.into();
                u.parallelism = "2".into();
                u.delay = "5s".into();
            })),
            39,
        );
        assert_eq!(s.status(2), "running");
        s.wait(1);
        assert_eq!(
            (s.status(2), s.serving("app:2"), s.ready().len(), s.fewest),
            ("successful", 6, 6, fewest)
        );
    }
}

#[test]
fn a_bad_version_is_rolled_back_without_touching_the_other_slots() {
    for (image, reason) in [("missing", "failed"), ("crash", "failed"), ("unready", "is unhealthy: HTTP 503")]
    {
        for (order, canary, fewest) in [("", "", 3), ("start-first", "", 4), ("", "1", 4)] {
            let mut s = Scenario::new(2, service(4));
            let before = s.ids();
            s.run(
                apply(release(service(4), image, |u| {
                    u.order = order.into();
                    u.canary = canary.into();
                    u.on_failure = "rollback".into();
                })),
                320,
            );
            assert_eq!(
                (s.status(2), s.status(3), s.serving("app:1"), s.fewest),
                ("rolled back", "successful", 4, fewest)
            );
            assert!(s.deployment(2).reason.contains(reason), "{:?}", s.deployment(2));
            assert_eq!(s.ids().iter().filter(|id| before.contains(id)).count(), fewest);
            assert!(s.refused(control(Rollback)).contains("a rollback itself"));
        }
    }
}

#[test]
fn a_slot_keeps_its_version_until_its_turn() {
    for (order, serving) in [("", 2), ("start-first", 3)] {
        let mut s = Scenario::new(2, service(3));
        s.run(apply(release(service(3), "missing", |u| u.order = order.into())), 1);
        s.ids().into_iter().for_each(|task| s.cluster.end(task, TaskState::Failed));
        s.wait(5);
        assert_eq!((s.status(2), s.serving("app:1")), ("failed", serving));
        s.cluster.scale(5);
        s.wait(0);
        assert_eq!(s.serving("app:1"), serving + 2, "new slots get the stable version");
        s.run(control(Rollback), 10);
        assert_eq!(s.serving("app:1"), 5, "a rollback keeps the later scaling");
    }
}

#[test]
fn a_crash_after_min_healthy_fails_a_running_deployment_unless_tolerated() {
    for (ratio, status) in [("", "failed"), ("0.25", "successful")] {
        let mut s = Scenario::new(2, service(4));
        s.run(apply(release(service(4), "app:2", |u| u.max_failure_ratio = ratio.into())), 15);
        s.cluster.wait_for_restart(s.ids()[0]);
        s.wait(60);
        assert_eq!(s.status(2), status);
        if status == "failed" {
            s.run(control(Resume), 20);
        }
        assert_eq!((s.status(2), s.serving("app:2")), ("successful", 4));
    }
}

#[test]
fn continuing_and_superseding_stay_within_the_budget() {
    let mut s = Scenario::new(2, service(4));
    s.run(apply(release(service(4), "crash", |u| u.on_failure = "continue".into())), 100);
    s.run(apply(release(service(4), "unready", |u| u.on_failure = "continue".into())), 100);
    s.run(apply(with_image(service(4), "app:2")), 40);
    assert_eq!(
        (s.status(3), s.status(4), s.deployment(4).from_version, s.fewest),
        ("cancelled", "successful", 1, 3)
    );
}

#[test]
fn canaries_and_pauses_wait_without_a_deadline() {
    let mut s = Scenario::new(2, service(4));
    s.run(apply(release(service(4), "app:2", |u| u.canary = "1".into())), 5);
    assert!(s.refused(control(Promote)).contains("not healthy yet"));
    s.wait(700);
    assert_eq!(
        (s.status(2), s.serving("app:1"), s.serving("app:2"), s.fewest),
        ("awaiting promotion", 4, 1, 4)
    );
    s.run(control(Promote), 1);
    s.run(control(Pause), 700);
    assert_eq!((s.status(2), s.serving("app:2")), ("paused", 2));
    s.run(control(Resume), 20);
    assert_eq!((s.status(2), s.serving("app:2")), ("successful", 4));
}

#[test]
fn two_plans_in_flight_begin_no_more_canaries_than_one() {
    for (canary, expected) in [("1", 1), ("2", 2), ("100%", 4)] {
        let mut s = Scenario::new(2, service(4));
        s.cluster.lab.done(apply(release(service(4), "app:2", |u| u.canary = canary.into()))).unwrap();
        let first_plan = s.cluster.commands("service").remove(0);
        // A slot that is not ready goes first, so the second plan chooses another one.
        let last = s.ids()[3];
        s.cluster.wait_for_restart(last);
        let second_plan = s.cluster.commands("service").remove(0);
        s.cluster.lab.done(first_plan).unwrap();
        s.run(second_plan, 1);
        assert_eq!(s.serving("app:2"), expected, "canary: {canary}");
    }
}

#[test]
fn blue_green_switches_all_slots_at_once() {
    let mut s = Scenario::new(2, service(4));
    s.run(apply(release(service(4), "app:2", |u| (u.canary, u.auto_promote) = ("100%".into(), true))), 9);
    assert_eq!((s.serving("app:1"), s.serving("app:2")), (4, 4));
    s.wait(1);
    assert_eq!((s.status(2), s.serving("app:1"), s.fewest), ("successful", 0, 4));
}

#[test]
fn a_lapse_between_two_reports_restarts_min_healthy() {
    let mut s = Scenario::new(1, service(1));
    s.run(apply(with_image(service(1), "app:2")), 9);
    let health = Some(TaskHealth { state: HealthState::Healthy, output: "".into(), lapses: 1 }.into());
    s.cluster.tell(s.ids()[0], TaskStatus { health, ..s.ready()[0].status.clone() });
    s.wait(9);
    assert_eq!(s.status(2), "running");
    s.wait(1);
    assert_eq!(s.status(2), "successful");
}

#[test]
fn a_paused_task_misses_no_deadline_of_its_update() {
    use quorate_model::control::Suspension;
    use quorate_state::pb::{ControlAction, ControlOperation};
    let mut s = Scenario::new(1, service(1));
    s.run(apply(with_image(service(1), "app:2")), 3);
    let task = s.ready().remove(0);
    for (action, suspension, seconds, expected) in [
        (ControlAction::Pause, Suspension::Paused, 700, "running"),
        (ControlAction::Unpause, Suspension::Unspecified, 11, "successful"),
    ] {
        s.run(ControlOperation { tasks: vec![task.id.0], action: action.into(), ..Default::default() }, 0);
        s.cluster.tell(task.id, TaskStatus { suspension, ..task.status.clone() });
        s.wait(seconds);
        assert_eq!(s.status(2), expected);
    }
}

#[test]
fn time_without_a_leader_proves_nothing_and_misses_no_deadline() {
    let mut s = Scenario::new(2, service(2));
    s.run(apply(with_image(service(2), "app:2")), 1);
    s.cluster.lab.pass(Duration::from_secs(3600));
    s.passes = Passes::default();
    s.wait(4);
    assert_eq!(s.serving("app:1"), 1);
    s.wait(11);
    assert_eq!(s.status(2), "successful");
}

#[test]
fn the_state_machine_refuses_a_step_that_no_longer_fits_the_budget() {
    let mut s = Scenario::new(2, service(4));
    s.cluster.submit(with_image(service(4), "app:2"));
    let step = s.cluster.commands("service").remove(0);
    let tasks = s.ids();
    s.cluster.tell(tasks[3], TaskStatus { unknown: true, ..s.ready()[3].status.clone() });
    assert_eq!(s.cluster.lab.done(step).unwrap(), Receipt::Changed { changed: 0, refused: vec![tasks[0]] });
}

#[test]
fn freed_capacity_is_kept_for_the_successor_and_the_rollback() {
    for (image, cpu, ends_on) in [("app:2", 750, "app:2"), ("crash", 750, "app:1"), ("app:2", 2000, "app:1")]
    {
        let mut s = Scenario::new(1, reserving(service(1), 750));
        s.run(
            apply(JobSpec { name: "other".parse().unwrap(), priority: 100, ..reserving(service(1), 750) }),
            1,
        );
        s.run(apply(release(reserving(service(1), cpu), image, |u| u.on_failure = "rollback".into())), 320);
        assert_eq!(s.serving(ends_on), 1, "{image} {cpu}");
    }
}

#[test]
fn a_first_deployment_keeps_trying_after_its_deadline() {
    let mut s = Scenario::new(0, service(2));
    s.wait(300);
    assert!(s.deployment(1).reason.contains("no node has joined"), "{:?}", s.deployment(1));
    s.cluster.join();
    s.wait(4);
    assert_eq!(s.status(1), "successful");
}

#[test]
fn restarts_and_reverts_make_versions_and_the_history_is_bounded() {
    let mut s = Scenario::new(1, service(2));
    let namespace = || "default".to_owned();
    let job = || "web".to_owned();
    let digest = format!("sha256:{:064}", 7);
    let revert = |version| {
        Kind::Revert(pb::RolloutRevert { namespace: namespace(), job: job(), version, expect: None })
    };
    for _ in 0..12 {
        let before = s.ids();
        let digests = [("app".to_owned(), digest.clone())].into();
        s.run(
            Kind::Restart(pb::RolloutRestart { namespace: namespace(), job: job(), expect: None, digests }),
            20,
        );
        assert!(s.ids().iter().all(|id| !before.contains(id)));
    }
    let before = s.ids();
    s.run(apply(JobSpec { priority: 70, ..service(2) }), 20);
    s.run(revert(12), 20);
    let record = s.cluster.lab.job_record(s.job).unwrap();
    let last = record.history.last().unwrap();
    assert_eq!((s.ids(), s.fewest, &*last.cause, last.stable), (before, 1, "reverted to version 12", true));
    assert_eq!(record.spec().unwrap().containers["app"].digest, Some(digest));
    assert!(s.refused(revert(1)).contains("has no version 1: its history has 6, 7"));
    assert_eq!((record.history.len(), s.cluster.lab.state.count::<pb::Deployment>()), (10, 10));
    s.cluster.delete("web", true);
    s.wait(0);
    assert_eq!(s.cluster.lab.state.count::<pb::Deployment>(), 0);
}

#[test]
fn an_overlap_that_can_never_fit_is_refused() {
    let mut s = Scenario::new(2, reserving(service(2), 600));
    let mut next = release(reserving(service(2), 600), "app:2", |u| u.order = "start-first".into());
    let error = s.refused(apply(next.clone()));
    assert!(error.contains("update.order: start-first can never fit") && error.contains("CPU"), "{error}");
    s.cluster.join();
    assert!(s.refused(apply(release(next.clone(), "app:2", |u| u.canary = "2".into()))).contains("1 of 2"));
    s.run(apply(next.clone()), 20);
    assert_eq!((s.status(2), s.fewest), ("successful", 2));
    next.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    assert!(s.refused(apply(next)).contains("singleInstance forbids"));
}

#[test]
fn a_late_digest_is_stored_without_replacing_tasks() {
    let mut s = Scenario::new(1, service(1));
    let mut spec = service(2);
    let first = s.ids()[0];
    spec.containers.values_mut().for_each(|c| c.digest = Some(format!("sha256:{:064}", 7)));
    s.run(apply(spec.clone()), 30);
    assert_eq!(**s.cluster.lab.job_record(s.job).unwrap().spec().unwrap(), spec);
    assert_eq!(s.ids()[0], first);
}

#[test]
fn a_rollback_follows_its_own_settings() {
    let version = |image| {
        release(service(4), image, |u| {
            let rollback = u.rollback.get_or_insert_default();
            rollback.parallelism = "all".into();
            rollback.min_healthy = "1s".into();
        })
    };
    let mut s = Scenario::new(2, version("app:1"));
    s.run(apply(version("app:2")), 35);
    assert_eq!((s.status(2), s.serving("app:2"), s.fewest), ("running", 4, 3));
    s.run(control(Rollback), 1);
    assert_eq!((s.status(3), s.serving("app:1"), s.fewest), ("successful", 4, 0));
}
