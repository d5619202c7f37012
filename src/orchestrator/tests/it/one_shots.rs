//! One-shot services of a stack whose data has a standby copy.

use std::time::Duration;

use quorate_model::{
    JobId, JobSpec, JobStatus, NodeId, NodeStatus, RestartCondition, TaskState,
    options::{Dependency, OneOffOptions},
};
use quorate_orchestrator::volumes::{
    mirror::{Ending, Mirror, interrupted},
    orders::{Runner, Work},
    standby::confirmations::LastConfirmed,
};
use quorate_state::Command;
use quorate_wire::{agent::CopyResult, api};

use crate::{
    cluster::{batch, service},
    conditions::in_shop,
    paths::{named, only_on},
    scenario::Scenario,
    standby::{automatic, protected},
    volume_copies::{at, lead, promote, running, state, with_standby},
    volumes::has,
};

fn after(job: &str, condition: &str, mut spec: JobSpec) -> JobSpec {
    let dependency = Dependency { job: job.into(), condition: condition.into(), ..Default::default() };
    spec.job_options.depends_on.push(dependency);
    spec
}

/// Starts `import` on n2, after the database `web`.
fn start(s: &mut Scenario) -> JobId {
    let job = s.cluster.submit(in_shop(only_on("n2", after("web", "healthy", batch(1, 1)))));
    s.wait(0);
    job
}

/// The same as `compose run` does it.
fn start_one_off(s: &mut Scenario) -> JobId {
    let mut spec = in_shop(only_on("n2", after("web", "healthy", batch(1, 1))));
    spec.restart.condition = RestartCondition::Never;
    spec.task_options.one_off = Some(OneOffOptions { job: "web".to_owned(), ..OneOffOptions::default() });
    let job = s.cluster.submit(spec);
    s.wait(0);
    job
}

fn finish(s: &mut Scenario, job: JobId) {
    let task = s.cluster.live(job)[&0].id;
    s.cluster.end(task, TaskState::Complete);
    s.wait(0);
}

fn status(s: &Scenario, job: JobId) -> JobStatus {
    state(s).job(job).unwrap().status
}

fn waiting_for(s: &Scenario, job: JobId) -> String {
    api::job(state(s), state(s).job(job).unwrap()).waiting_for.concat()
}

fn due_update(s: &Scenario) -> Option<Box<Mirror>> {
    let orders = Runner::default().plan_copies(state(s), at(s), &|_, _| LastConfirmed::Never);
    orders.into_iter().find_map(|order| match order.work {
        Work::Mirror(mirror) => Some(mirror),
        Work::Propose(_) => None,
    })
}

fn conclude(s: &mut Scenario, mirror: &Mirror, succeeds: bool) {
    let result = succeeds.then(CopyResult::default).ok_or_else(interrupted);
    let proposal = Runner::default().conclude(state(s), at(s), mirror, Ending::Ran(result, Duration::ZERO));
    for action in proposal.actions {
        s.run(action, 1);
    }
}

/// Loses n0, and stops just after the promotion, while the database has yet to start.
fn fail_over(s: &mut Scenario) {
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(30);
    s.cluster.lab.done(promote(false).into()).unwrap();
}

#[test]
fn a_one_shot_is_complete_only_after_an_update_that_began_after_it() {
    let mut s = protected(automatic());
    let job = start(&mut s);
    let dependent = s.cluster.submit(in_shop(after("import", "completed", named("site", service(1)))));
    s.wait(10);
    let earlier = due_update(&s).unwrap();
    finish(&mut s, job);
    conclude(&mut s, &earlier, true);
    assert_eq!((status(&s, job), s.cluster.live(dependent).len()), (JobStatus::Active, 0));
    assert_eq!(waiting_for(&s, job), "the standby copy of web.data.0 on n1 to have its writes");

    let at_once = due_update(&s).unwrap();
    conclude(&mut s, &at_once, true);
    assert_eq!((status(&s, job), s.cluster.live(dependent).len()), (JobStatus::Complete, 1));
    assert!(due_update(&s).is_none());
    fail_over(&mut s);
    assert_eq!(status(&s, job), JobStatus::Complete, "the promoted copy has its writes");
}

#[test]
fn a_one_shot_whose_writes_are_lost_runs_again_once_its_dependencies_are_back() {
    let mut s = protected(automatic());
    let job = start(&mut s);
    finish(&mut s, job);
    fail_over(&mut s);
    has(&waiting_for(&s, job), "web to be healthy");
    let version = state(&s).job(job).unwrap().version;
    has(&s.refused(Command::SetJobStatus { job, version, status: JobStatus::Complete }), "runs again");
    lead(&mut s, 1);
    assert_eq!((s.nodes(), status(&s, job)), (vec![1], JobStatus::Active));
    finish(&mut s, job);
    assert_eq!((status(&s, job), s.cluster.count(job, TaskState::Complete)), (JobStatus::Complete, 2));
}

#[test]
fn a_run_that_spans_a_failover_is_not_stopped_and_does_not_count() {
    let mut s = protected(automatic());
    let job = start(&mut s);
    let first = s.cluster.live(job)[&0].id;
    fail_over(&mut s);
    s.wait(5);
    assert_eq!(s.cluster.live(job)[&0].id, first);
    finish(&mut s, job);
    assert_eq!(status(&s, job), JobStatus::Active);
    finish(&mut s, job);
    assert_eq!(status(&s, job), JobStatus::Complete);
}

#[test]
fn failing_updates_end_the_wait_and_a_later_failover_repeats_the_one_shot() {
    let mut s = protected(automatic());
    let job = start(&mut s);
    finish(&mut s, job);
    let update = due_update(&s).unwrap();
    conclude(&mut s, &update, false);
    s.wait(60);
    has(&waiting_for(&s, job), "to have its writes: the copy was interrupted");
    s.wait(30);
    assert_eq!(status(&s, job), JobStatus::Complete);
    fail_over(&mut s);
    lead(&mut s, 1);
    assert_eq!((status(&s, job), s.cluster.live(job).len()), (JobStatus::Active, 1));
}

#[test]
fn a_promotion_that_goes_back_on_purpose_repeats_nothing() {
    let mut s = protected(automatic());
    let job = start(&mut s);
    finish(&mut s, job);
    s.run(promote(true), 30);
    assert_eq!((status(&s, job), s.cluster.count(job, TaskState::Complete)), (JobStatus::Complete, 1));
}

#[test]
fn nothing_waits_without_a_copy_that_could_take_over() {
    let mut without_standby_node = protected(automatic());
    without_standby_node.cluster.judge(NodeId(1), NodeStatus::Down);
    for mut s in [running(automatic()), without_standby_node, protected(in_shop(with_standby(false)))] {
        let job = start(&mut s);
        finish(&mut s, job);
        assert_eq!(status(&s, job), JobStatus::Complete);
    }
    let mut s = protected(automatic());
    let outside = s.cluster.submit(after("web", "healthy", batch(1, 1)));
    s.wait(0);
    finish(&mut s, outside);
    assert_eq!(status(&s, outside), JobStatus::Complete);
}

#[test]
fn a_one_off_command_is_complete_only_after_an_update() {
    let mut s = protected(automatic());
    let job = start_one_off(&mut s);
    finish(&mut s, job);
    has(&waiting_for(&s, job), "to have its writes");
    let update = due_update(&s).unwrap();
    conclude(&mut s, &update, true);
    fail_over(&mut s);
    assert_eq!(status(&s, job), JobStatus::Complete);
}

#[test]
fn a_one_off_command_whose_writes_are_lost_fails_and_is_not_repeated() {
    for ends_first in [true, false] {
        let mut s = protected(automatic());
        let job = start_one_off(&mut s);
        if ends_first {
            finish(&mut s, job);
        }
        fail_over(&mut s);
        if !ends_first {
            finish(&mut s, job);
        }
        assert_eq!(status(&s, job), JobStatus::Failed, "{ends_first}");
        lead(&mut s, 30);
        assert_eq!((state(&s).tasks_of(job).count(), s.cluster.count(job, TaskState::Complete)), (1, 1));
    }
}

#[test]
fn a_copy_with_a_long_interval_is_awaited_through_a_failover() {
    let mut spec = automatic();
    let standby = spec.job_options.standby.as_mut().unwrap();
    (standby.every, standby.max_age) = ("10m".to_owned(), "1h".to_owned());
    let mut s = protected(spec);
    s.wait(200);
    let job = start_one_off(&mut s);
    finish(&mut s, job);
    fail_over(&mut s);
    assert_eq!(status(&s, job), JobStatus::Failed);
}
