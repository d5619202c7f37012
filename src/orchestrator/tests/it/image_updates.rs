//! Services that follow their tags: lookups, alerts, backups, deployments and rollbacks.

use std::time::Duration;

use quorate_model::{
    JobSpec, Name, batch::Schedule, image_update::ImageUpdateOptions, options::BackupOptions,
    recorded::errors::Phrase,
};
use quorate_orchestrator::image_updates::{self, Checks, Found};
use quorate_state::{
    image::pins,
    lab,
    pb::{self, ImageUpdatePhase as Phase, TransferStepKind, stack_operation, volume_operation},
    stack::{is_recorded, rollback_target, write_of},
    volume::transfers,
};

use crate::{
    alerts::{add_webhook, pass},
    backups::{create_secret, set_target},
    cluster::{batch, service},
    conditions::{in_shop, summary},
    scenario::{Scenario, apply, control},
    volume_copies::{DATA, running, state},
    volumes::database,
};

const TAG: &str = "docker.io/library/app:1";
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

/// A service of the stack `shop` at the digest `a`. An empty action leaves the setting out.
fn following(spec: JobSpec, action: &str) -> JobSpec {
    let mut spec = in_shop(spec).with_digest(TAG, &digest("a"));
    let options = ImageUpdateOptions { action: action.into(), ..Default::default() };
    spec.job_options.image_updates = (!action.is_empty()).then(|| Box::new(options));
    spec
}

fn worker(action: &str) -> JobSpec {
    JobSpec { name: "worker".parse().unwrap(), ..following(service(1), action) }
}

/// A cluster, its leader's memory and a registry. The clock starts at 01:00, and the default schedule is at 04:00.
struct Bench {
    s: Scenario,
    checks: Checks,
    answer: Result<Found, String>,
    lookups: usize,
}

impl Bench {
    fn new(action: &str) -> Self {
        let mut bench = Self::on(Scenario::new(2, following(service(1), action)));
        add_webhook(&mut bench.s.cluster);
        bench.up(following(service(1), action));
        bench
    }

    fn on(s: Scenario) -> Self {
        let mut bench = Self { s, checks: Checks::default(), answer: Ok(Found::default()), lookups: 0 };
        bench.publish("b");
        bench
    }

    fn up(&mut self, spec: JobSpec) {
        let writes = Vec::from_iter(write_of(&apply(spec), None));
        let change = pb::StackApply {
            namespace: "default".into(),
            stack: "shop".into(),
            writes,
            ..Default::default()
        };
        self.s.run(stack_operation::Action::Apply(change), 20);
    }

    fn publish(&mut self, digit: &str) {
        self.answer = Ok(Found { digest: digest(digit), platforms: Vec::new() });
    }

    /// One pass of the duty after `seconds`, in which no task changes.
    fn after(&mut self, seconds: u64) {
        let lab = &mut self.s.cluster.lab;
        lab.pass(Duration::from_secs(seconds));
        if let Some(lookup) = self.checks.due(&lab.state, lab.now) {
            self.lookups += 1;
            for update in self.checks.finish(&lab.state, &lookup, &self.answer, lab.now) {
                lab.done(image_updates::command(&lab.state, update)).unwrap();
            }
        }
        for update in image_updates::steps(&lab.state, lab.now) {
            lab.done(image_updates::command(&lab.state, update)).unwrap();
        }
        for command in image_updates::abandoned(&lab.state) {
            lab.done(command).unwrap();
        }
    }

    /// Lets deployments end, and the duty see that.
    fn settle(&mut self) {
        self.s.wait(30);
        self.after(0);
    }

    fn phase(&self) -> Option<Phase> {
        state(&self.s).list::<pb::ImageUpdate>("").next().map(pb::ImageUpdate::phase)
    }

    /// The last digit of each job's digest.
    fn digits(&self) -> String {
        let specs = state(&self.s).jobs().map(|job| job.spec().unwrap());
        specs.flat_map(|spec| spec.digests_of(TAG)).filter_map(|digest| digest.chars().next_back()).collect()
    }

    fn alerts(&mut self) -> String {
        let lines = pass(&mut self.s.cluster);
        let kinds = lines.iter().filter_map(|line| line.split(' ').next());
        kinds.filter(|kind| kind.contains("image-update")).collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    fn assert_stack(&self, digit: &str, revision: u32) {
        let view = state(&self.s);
        let namespace = Name::default_namespace();
        assert_eq!(pins::get(view, &namespace, "shop", TAG), Some(digest(digit).as_str()));
        assert_eq!(view.stack_revision(&namespace, "shop").unwrap().number, revision);
        assert!(is_recorded(view, &namespace, "shop"));
    }

    fn end_backup(&mut self, kind: TransferStepKind) {
        let transfer = transfers::active(state(&self.s), "default", DATA).unwrap();
        let step = pb::TransferStep {
            namespace: "default".into(),
            id: transfer.id.clone(),
            phase_revision: transfer.phase_revision,
            kind: kind.into(),
            saved: Some(pb::SavedBackup::default()),
            ..Default::default()
        };
        self.s.run(volume_operation::Action::Step(step), 0);
        self.after(0);
    }
}

#[test]
fn only_a_service_with_a_tag_and_a_valid_schedule_is_accepted() {
    let by_digest = lab::with_image(service(1), &format!("app@{}", digest("a")));
    for spec in [by_digest, batch(1, 1)] {
        assert_eq!(following(spec, "deploy").validate().unwrap_err().0[0].path, "imageUpdates");
    }
    let mut spec = following(service(1), "deploy");
    spec.job_options.image_updates.as_mut().unwrap().schedule = "nightly".into();
    assert_eq!(Schedule::check(&spec).unwrap_err().invalid.path, "imageUpdates.schedule");
}

#[test]
fn a_namespace_asks_once_for_each_tag_and_writes_nothing_if_it_has_not_moved() {
    let mut bench = Bench::new("deploy");
    let mut alone = worker("notify");
    alone.job_options.stack.clear();
    bench.s.run(apply(alone), 20);
    bench.publish("a");
    let before = state(&bench.s).applied();
    for (seconds, lookups) in [(3 * HOUR, 1), (60, 1), (12 * HOUR, 1), (12 * HOUR, 2)] {
        bench.after(seconds);
        assert_eq!(bench.lookups, lookups);
    }
    assert_eq!(state(&bench.s).applied(), before);
}

#[test]
fn each_new_digest_is_announced_once_until_a_user_deploys_it() {
    let mut bench = Bench::new("notify");
    bench.after(3 * HOUR);
    assert_eq!(bench.alerts(), "+image-update");
    assert_eq!(summary(&bench.s.cluster), "Healthy image-update/available");
    bench.after(DAY);
    assert_eq!(bench.alerts(), "");
    bench.publish("c");
    bench.after(DAY);
    assert_eq!(bench.alerts(), "+image-update");
    assert_eq!(bench.digits(), "a");

    let digests = [("app".to_owned(), digest("c"))].into();
    let pull = pb::RolloutRestart { namespace: "default".into(), job: "web".into(), expect: None, digests };
    bench.s.run(pb::rollout_operation::Kind::Restart(pull), 0);
    bench.settle();
    assert_eq!(bench.alerts(), "-image-update");
    bench.up(following(service(1), ""));
    bench.after(0);
    assert_eq!(bench.phase(), None);
}

#[test]
fn an_update_is_a_revision_and_is_not_repeated_after_a_rollback() {
    let mut bench = Bench::new("deploy");
    bench.after(3 * HOUR);
    bench.settle();
    assert_eq!(bench.phase(), Some(Phase::Deployed));
    bench.assert_stack("b", 2);
    assert_eq!(rollback_target(state(&bench.s), &Name::default_namespace(), "shop").unwrap().number, 1);
    assert_eq!(bench.alerts(), "");

    bench.s.run(control(pb::RolloutVerb::Rollback), 0);
    bench.settle();
    assert_eq!(bench.alerts(), "+image-update-failed");
    bench.after(DAY);
    bench.assert_stack("a", 3);
    assert_eq!(bench.alerts(), "");

    bench.publish("c");
    bench.after(DAY);
    bench.settle();
    assert_eq!(bench.alerts(), "-image-update-failed");
    bench.publish("b");
    bench.after(DAY);
    bench.assert_stack("c", 4);
}

#[test]
fn a_digest_that_a_source_has_taken_back_is_deployed_again() {
    let mut bench = Bench::new("deploy");
    bench.after(3 * HOUR);
    bench.settle();
    let digests = [("app".to_owned(), digest("a"))].into();
    let pull = pb::RolloutRestart { namespace: "default".into(), job: "web".into(), expect: None, digests };
    let envelope = quorate_state::Envelope {
        proposed_at: bench.s.cluster.lab.now,
        fence: None,
        actor: quorate_state::Actor::User("source:default/shop".into()),
        request: None,
        trace: None,
        audit: None,
        command: pb::rollout_operation::Kind::Restart(pull).into(),
    };
    bench.s.cluster.lab.push(&envelope).outcome.unwrap();
    bench.settle();
    assert_eq!(bench.digits(), "a");
    assert_eq!(bench.alerts(), "");
    bench.after(DAY);
    assert_eq!(bench.digits(), "b");
}

#[test]
fn services_that_share_a_tag_move_together_or_not_at_all() {
    let mut bench = Bench::new("deploy");
    bench.up(worker(""));
    bench.after(3 * HOUR);
    assert_eq!(bench.alerts(), "+image-update");
    bench.up(worker("deploy"));
    bench.after(0);
    bench.after(600);
    assert_eq!(bench.digits(), "aa", "a scheduled time from before the setting does not count");
    bench.after(DAY);
    assert_eq!(bench.digits(), "bb");

    let failure = pb::RolloutAssessment {
        job: bench.s.job.0,
        seen: state(&bench.s).applied().index.0,
        status: pb::DeploymentStatus::Failed.into(),
        ..Default::default()
    };
    bench.s.cluster.lab.done(pb::rollout_operation::Kind::Assessment(failure).into()).unwrap();
    bench.after(0);
    assert_eq!(bench.digits(), "aa");
    bench.settle();
    bench.after(DAY);
    assert_eq!(bench.phase(), Some(Phase::Refused));
    bench.assert_stack("a", 5);
}

#[test]
fn a_late_leader_makes_up_the_check_but_deploys_only_on_schedule() {
    let mut bench = Bench::new("deploy");
    bench.after(9 * HOUR);
    assert_eq!(bench.lookups, 0);
    bench.after(600);
    assert_eq!(summary(&bench.s.cluster), "Healthy image-update/scheduled");
    bench.checks = Checks::default();
    bench.after(18 * HOUR);
    assert_eq!(bench.digits(), "b");
}

#[test]
fn a_stopped_or_deploying_service_is_left_alone() {
    let mut bench = Bench::new("deploy");
    bench.s.cluster.delete("web", false);
    bench.after(3 * HOUR);
    assert_eq!(bench.lookups, 0);
    bench.s.cluster.scale(1);
    bench.after(0);
    assert_eq!(bench.phase(), Some(Phase::Waiting));
    bench.after(HOUR);
    assert_eq!(bench.phase(), Some(Phase::Blocked));
    assert_eq!(bench.digits(), "a");
}

#[test]
fn a_rate_limit_pauses_the_whole_registry_for_longer_each_time() {
    let mut bench = Bench::new("notify");
    bench.up(lab::with_image(worker("notify"), "other:1"));
    bench.answer = Err(format!("image app:1: {}", Phrase::RateLimited));
    for (seconds, lookups) in [(3 * HOUR, 1), (899, 1), (1, 2), (1799, 2), (1, 3)] {
        bench.after(seconds);
        assert_eq!(bench.lookups, lookups);
    }
    assert_eq!(bench.alerts(), "+image-update-failed");
    bench.publish("a");
    bench.after(HOUR);
    assert_eq!(bench.alerts(), "-image-update-failed");
}

#[test]
fn an_update_waits_for_its_backup_and_a_failed_one_blocks_it() {
    let mut spec = following(database(1, 1), "deploy");
    spec.job_options.backup =
        Some(Box::new(BackupOptions { schedule: "@yearly".into(), ..Default::default() }));
    let mut bench = Bench::on(running(spec));
    bench.after(3 * HOUR);
    assert_eq!(bench.phase(), Some(Phase::Blocked), "it has no target");

    create_secret(&mut bench.s);
    set_target(&mut bench.s, "/backups");
    bench.after(DAY);
    bench.end_backup(TransferStepKind::Fail);
    assert_eq!(bench.phase(), Some(Phase::Blocked));

    bench.after(DAY);
    bench.checks = Checks::default();
    bench.after(2 * HOUR);
    assert_eq!(bench.digits(), "a");
    bench.end_backup(TransferStepKind::Succeed);
    assert_eq!(bench.digits(), "b");
}

#[test]
fn an_update_waits_for_a_run_of_the_source_and_becomes_its_fallback() {
    let spec = following(service(1), "deploy");
    let mut bench = Bench::on(Scenario::new(2, spec.clone()));
    bench.s.cluster.lab.add_source(Default::default()).unwrap();
    bench.s.cluster.lab.deploy_commit("one", spec).unwrap();
    bench.s.cluster.lab.begin_run("two").unwrap();
    bench.after(3 * HOUR);
    assert_eq!(bench.phase(), Some(Phase::Waiting));

    bench.s.cluster.lab.end_run(quorate_wire::api::SourceRunState::Succeeded).unwrap();
    bench.after(0);
    bench.settle();
    bench.assert_stack("b", 2);
    let source = bench.s.cluster.lab.source();
    assert_eq!((source.deployed_revision, source.fallback_revision), (2, 2));
}
