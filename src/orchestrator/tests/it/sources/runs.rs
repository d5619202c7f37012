//! What the result of a run means for the next ones: retries, approvals, and the jobs that it has left alone.

use quorate_state::source::jobs_to_restore;
use quorate_wire::{
    agent::SourceResult,
    api::SourceRunState::{self, AwaitingApproval},
    common::{ApprovalRequest, Danger},
};

use super::*;

impl Leader {
    fn end(&mut self, state: SourceRunState, result: SourceResult) {
        let run_id = self.lab.origin().unwrap().run_id;
        let progress = Some(pb::SourceProgress { run_id, ..Default::default() });
        let end =
            pb::SourceEnd { progress, state: state.into(), message: "why".into(), result: Some(result) };
        self.lab.on_source(Action::End(end)).unwrap();
    }

    fn apply(&mut self, job: &str, tag: &str, restores: u32) {
        let spec = shop_service(job, &format!("{job}:{tag}")).unwrap();
        self.lab.apply_shop(spec, self.lab.origin(), restores).unwrap();
    }

    fn drift(&self) -> Vec<String> {
        describe(&self.lab.state, &self.lab.source(), Detail::Summary).drift
    }

    fn approve(&mut self, run: u64) -> bool {
        self.lab.on_source(Action::Approve(pb::SourceApprove { run })).is_ok()
    }
}

fn in_effect(untouched: &[&str]) -> SourceResult {
    let untouched_jobs = untouched.iter().map(ToString::to_string).collect();
    SourceResult { is_in_effect: true, untouched_jobs, ..Default::default() }
}

fn waiting_for(subject: &str) -> SourceResult {
    let dangers = vec![Danger { subject: subject.into(), ..Default::default() }];
    SourceResult { approval: Some(ApprovalRequest { dangers, ..Default::default() }), ..Default::default() }
}

#[test]
fn a_run_that_replaced_nothing_is_retried_ever_more_slowly_and_keeps_the_history() {
    let mut leader = Leader::synced();
    leader.push("b");
    for seconds in [10, 20, 40, 80, 160, 300, 300] {
        leader.end(Failed, SourceResult { is_retryable: true, ..Default::default() });
        assert_eq!(leader.after(Duration::ZERO, Ok("b")), 0);
        assert_eq!(leader.after(Duration::from_secs(seconds - 1), Ok("b")), 0);
        assert_eq!(leader.after(Duration::from_secs(1), Ok("b")), 1);
        assert_eq!(leader.state(), SourceState::Failed);
    }
    assert_eq!(Vec::from_iter(leader.lab.source().runs.iter().map(|run| run.number)), [9, 2, 1]);
    leader.end(Failed, SourceResult::default());
    leader.after(Duration::ZERO, Ok("b"));
    assert_eq!(leader.after(HOUR, Ok("b")), 0);
}

#[test]
fn an_approval_is_for_the_plan_that_was_seen_and_lasts_one_deployment() {
    let mut leader = Leader::synced();
    assert!(!leader.approve(1));
    leader.push("b");
    leader.end(AwaitingApproval, waiting_for("first"));
    assert_eq!(leader.state(), SourceState::AwaitingApproval);
    assert_eq!(leader.alerts(Duration::ZERO), ["approval for source shop/why"]);
    assert_eq!(leader.after(HOUR, Ok("b")), 0);

    leader.push("c");
    leader.end(AwaitingApproval, waiting_for("second"));
    assert!(!leader.approve(2));
    assert!(leader.approve(3));
    assert_eq!(leader.state(), SourceState::Pending);
    assert_eq!(leader.after(Duration::ZERO, Ok("c")), 1);
    assert_eq!(leader.lab.source().approved[0].subject, "second");
    leader.end(Succeeded, in_effect(&[]));
    assert_eq!((leader.state(), leader.lab.source().approved.len()), (SourceState::Synced, 0));
}

#[test]
fn a_change_by_hand_stays_drift_through_the_commits_and_rollbacks_that_leave_its_job_alone() {
    let mut leader = Leader::synced();
    let (namespace, name) = (Name::default_namespace(), "web".parse().unwrap());
    leader.lab.done(Command::ScaleJob { namespace, name, replicas: 3, expect: None }).unwrap();
    leader.push("b");
    leader.apply("db", "b", 0);
    leader.end(Succeeded, in_effect(&["web"]));
    assert_eq!(leader.drift(), ["job web was scaled from 1 to 3"]);

    leader.push("c");
    leader.apply("db", "c", 0);
    let source = leader.lab.source();
    assert_eq!(jobs_to_restore(&leader.lab.state, &source).unwrap(), ["db"]);
    assert_eq!(source.runs[0].changed_jobs, ["db"]);
    leader.apply("db", "b", source.fallback_revision);
    leader.end(Failed, SourceResult::default());
    assert_eq!(leader.drift(), ["job web was scaled from 1 to 3"]);

    leader.sync();
    leader.after(Duration::ZERO, Ok("d"));
    assert!(leader.lab.source().is_requested);
    leader.apply("web", "a", 0);
    leader.end(Succeeded, in_effect(&[]));
    assert_eq!((leader.state(), leader.lab.source().is_requested), (SourceState::Synced, false));
}

#[test]
fn a_run_that_holds_failed_changes_back_keeps_its_own_but_is_not_synced() {
    let mut leader = Leader::synced();
    leader.push("b");
    leader.end(Failed, SourceResult::default());
    leader.push("c");
    leader.apply("web", "c", 0);
    leader.end(Failed, in_effect(&[]));
    let source = leader.lab.source();
    assert_eq!(
        (source.deployed_commit.as_str(), source.fallback_revision, source.is_unsettled),
        ("a", 2, false)
    );
    assert_eq!(leader.state(), SourceState::Failed);
    assert_eq!(leader.alerts(Duration::ZERO), ["source shop/b"]);
}

#[test]
fn a_new_leader_does_not_repeat_a_commit_that_was_rolled_back() {
    let mut leader = Leader::synced();
    leader.push("b");
    leader.apply("web", "b", 0);
    leader.apply("web", "a", 1);
    let mut next = Leader::elected(leader.lab);
    next.after(HOUR, Ok("b"));
    assert_eq!((next.state(), next.lab.source().runs.len()), (SourceState::Failed, 2));
}
