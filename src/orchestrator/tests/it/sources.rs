//! The planner, state, drift and alerts of a source.

mod runs;

use std::time::Duration;

use quorate_model::{JobKind, JobSpec, Name, Resources, options::DataReference};
use quorate_orchestrator::{
    alerts::{Observations, transitions},
    source::{
        Detail, describe,
        plan::{Head, Planner, PollKind, Step},
    },
};
use quorate_state::{
    Command,
    lab::{Lab, facts, shop_service},
    pb::{self, secret_operation::Action as Secret},
    source::{Action, MAX_INTERRUPTIONS},
};
use quorate_wire::api::{
    SourceRunState::{Failed, Interrupted, Succeeded, Superseded},
    SourceSettings, SourceState,
};

const HOUR: Duration = Duration::from_secs(3600);

fn web(tag: &str) -> JobSpec {
    shop_service("web", &format!("web:{tag}")).unwrap()
}

struct Leader {
    lab: Lab,
    planner: Planner,
    now: Duration,
    followed: Option<u64>,
}

impl Leader {
    fn elected(lab: Lab) -> Self {
        Self { planner: Planner::new(&lab.source(), lab.now), lab, now: Duration::ZERO, followed: None }
    }

    /// With commit `a` deployed.
    fn synced() -> Self {
        let mut lab = Lab::new();
        lab.add_source(SourceSettings::default()).unwrap();
        lab.deploy_commit("a", web("a")).unwrap();
        Self::elected(lab)
    }

    fn step(&mut self) -> Step {
        let source = self.lab.source();
        self.planner.step(&source, self.followed, self.now).unless_futile(&self.lab.state, &source)
    }

    /// Lets time pass, takes all steps with this response of the forge, and returns the number of writes.
    fn after(&mut self, span: Duration, forge: Result<&str, &str>) -> u64 {
        self.now += span;
        let before = self.lab.at.index.0;
        for _ in 0..10 {
            let action = match self.step() {
                Step::Wait(_) => return self.lab.at.index.0 - before,
                Step::Poll(_) => {
                    let head =
                        forge.map(|commit| Head { commit: commit.into(), node: "n1".parse().unwrap() });
                    self.planner.polled(&self.lab.source(), head.map_err(str::to_owned), self.now);
                    continue;
                }
                Step::Report(problem) => Action::Problem(problem),
                Step::Begin(begin) => Action::Begin(begin),
                Step::End(end) => Action::End(end),
            };
            self.lab.on_source(action).unwrap();
            self.followed = self.lab.origin().map(|origin| origin.run_id);
        }
        panic!("the planner does not come to rest");
    }

    fn prompt(&mut self) {
        self.lab.on_source(Action::Prompt(pb::SourcePrompt {})).unwrap();
    }

    fn push(&mut self, commit: &str) -> u64 {
        self.prompt();
        self.after(Duration::ZERO, Ok(commit))
    }

    fn sync(&mut self) {
        self.lab.on_source(Action::Sync(pb::SourceSync {})).unwrap();
        assert_eq!(self.state(), SourceState::Pending);
    }

    fn state(&self) -> SourceState {
        describe(&self.lab.state, &self.lab.source(), Detail::Summary).state()
    }

    /// The subject and occurrence of each alert that would open after `span`.
    fn alerts(&self, span: Duration) -> Vec<String> {
        let seen = Observations { now: self.lab.now.saturating_add(span), ..Default::default() };
        let all =
            transitions(&self.lab.state, &seen).into_iter().map(|one| (one.alert.unwrap(), one.occurrence));
        let own = all.filter(|(alert, _)| alert.kind == "source-failed");
        own.map(|(alert, occurrence)| format!("{}/{occurrence}", alert.subject)).collect()
    }
}

#[test]
fn a_poll_that_finds_nothing_new_writes_nothing() {
    let mut leader = Leader::synced();
    let responses = [Ok("a"), Err("refused\nafter 3 ms"), Err("refused\nafter 12 ms"), Ok("a"), Ok("a")];
    assert_eq!(responses.map(|forge| leader.after(HOUR, forge)), [0, 1, 0, 1, 0]);
    assert_eq!(leader.state(), SourceState::Synced);
}

#[test]
fn a_webhook_replaces_a_routine_poll_and_follows_a_requested_one() {
    let mut leader = Leader::synced();
    leader.now = HOUR;
    assert_eq!(leader.step(), Step::Poll(PollKind::Routine));
    leader.prompt();
    assert_eq!(leader.step(), Step::Poll(PollKind::Requested));
    leader.prompt();
    assert_eq!(leader.step(), Step::Wait(None));
    leader.planner.polled(&leader.lab.source(), Err("refused".into()), HOUR);
    assert_eq!(leader.step(), Step::Poll(PollKind::Requested));
    assert_eq!(Leader::elected(leader.lab).step(), Step::Poll(PollKind::Requested));
}

#[test]
fn a_failed_commit_waits_for_a_sync_or_another_commit() {
    let mut leader = Leader::synced();
    assert_eq!(leader.push("b"), 1);
    leader.lab.end_run(Failed).unwrap();
    assert_eq!((leader.push("b"), leader.state()), (0, SourceState::Failed));
    leader.sync();
    assert_eq!(leader.after(Duration::ZERO, Ok("b")), 1);
    assert_eq!(leader.alerts(Duration::ZERO), ["source shop/b"]);
    leader.lab.end_run(Failed).unwrap();
    assert_eq!(leader.push("a"), 1);
    leader.lab.end_run(Succeeded).unwrap();
    assert_eq!((leader.state(), leader.alerts(HOUR).len()), (SourceState::Synced, 0));
}

#[test]
fn quick_pushes_end_at_the_last_across_an_election() {
    let mut leader = Leader::synced();
    assert_eq!([leader.push("b"), leader.push("c")], [1, 0]);
    let origin = leader.lab.origin();
    leader.lab.apply_shop(web("b"), origin, 0).unwrap();
    assert_eq!(leader.after(Duration::ZERO, Ok("c")), 1);
    let mut leader = Leader::elected(leader.lab);
    assert_eq!(leader.after(Duration::ZERO, Ok("d")), 2);
    let source = leader.lab.source();
    assert_eq!(
        (source.runs[0].commit.as_str(), source.fallback_revision, source.is_unsettled),
        ("d", 1, true)
    );
    assert_eq!([source.runs[1].state(), source.runs[2].state()], [Interrupted, Superseded]);
}

#[test]
fn a_commit_that_fails_while_its_data_is_away_is_retried_when_that_is_back() {
    use quorate_model::{NodeId, NodeStatus};

    use crate::{conditions::in_shop, volume_copies::running, volumes::database};

    let spec = in_shop(database(1, 1));
    let mut cluster = running(spec.clone()).cluster;
    cluster.lab.add_source(SourceSettings::default()).unwrap();
    cluster.judge(NodeId(0), NodeStatus::Down);
    cluster.lab.begin_run("invalid").unwrap();
    cluster.lab.end_run(Failed).unwrap();
    let origin = cluster.lab.begin_run("b").unwrap();
    cluster.lab.apply_shop(spec, origin, 0).unwrap();
    cluster.lab.end_run(Failed).unwrap();
    let runs = cluster.lab.source().runs;
    assert_eq!([runs[0].state(), runs[1].state()], [Interrupted, Failed]);

    let writes = |lab: &Lab, commit: &str| Leader::elected(lab.clone()).after(HOUR, Ok(commit));
    assert_eq!([writes(&cluster.lab, "b"), writes(&cluster.lab, "c")], [0, 1]);
    cluster.judge(NodeId(0), NodeStatus::Ready);
    assert_eq!(writes(&cluster.lab, "b"), 1);
}

#[test]
fn interrupted_runs_back_off_and_never_stop() {
    let mut leader = Leader::synced();
    leader.push("b");
    for count in 1..=3 * MAX_INTERRUPTIONS {
        leader.lab.end_run(Interrupted).unwrap();
        let expected = match count {
            1 => [1, 0, 0],
            MAX_INTERRUPTIONS.. => [0, 0, 1],
            _ => [0, 1, 0],
        };
        let writes = [0, 299, 1].map(|seconds| leader.after(Duration::from_secs(seconds), Ok("b")));
        assert_eq!(writes, expected, "{count}");
    }
    leader.lab.end_run(Interrupted).unwrap();
    assert_eq!(leader.state(), SourceState::Unavailable);
    assert_eq!(leader.alerts(Duration::ZERO), ["source shop/b"]);
    assert_eq!((leader.push("c"), leader.lab.source().interruptions), (1, 0));
}

#[test]
fn a_sync_against_a_broken_forge_gets_its_own_result() {
    let mut leader = Leader::synced();
    leader.after(HOUR, Err("refused"));
    leader.sync();
    assert_eq!((leader.after(Duration::ZERO, Err("refused")), leader.state()), (1, SourceState::Unavailable));
    assert!(leader.alerts(Duration::ZERO).is_empty());
    assert_eq!(leader.alerts(HOUR), ["repository of source shop/"]);
    leader.after(Duration::from_secs(5), Ok("a"));
    assert_eq!(leader.state(), SourceState::Deploying);
}

#[test]
fn a_source_keeps_its_node_until_that_fails_and_skips_old_agents() {
    let Leader { mut lab, mut planner, .. } = Leader::synced();
    for number in 1..=3 {
        let mut facts = facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        if number == 3 {
            facts.capabilities.clear();
        }
        lab.node_with(number, facts).unwrap();
    }
    let order = |planner: &Planner| -> Vec<String> {
        planner.nodes(&lab.state, &lab.source()).iter().map(|node| node.name.to_string()).collect()
    };
    assert_eq!(order(&planner), ["n1", "n2"]);
    planner.avoid("n1".parse().unwrap());
    planner.run_ended(Interrupted);
    assert_eq!(order(&planner), ["n2", "n1"]);
    planner.run_ended(Succeeded);
    assert_eq!(order(&planner), ["n1", "n2"]);
}

fn drift(lab: &Lab) -> String {
    describe(&lab.state, &lab.source(), Detail::Runs).drift.join("; ")
}

#[test]
fn changes_by_hand_are_drift() {
    let apply = |spec: JobSpec| Command::ApplyJob { spec: spec.into(), expect: None };
    let delete = |purge| Command::DeleteJob {
        namespace: Name::default_namespace(),
        name: "web".parse().unwrap(),
        purge,
        expect: None,
    };
    for (command, expected) in [
        (apply(web("other")), "job web was changed"),
        (
            apply(JobSpec { kind: JobKind::Service { replicas: 3 }, ..web("a") }),
            "job web was scaled from 1 to 3",
        ),
        (apply(shop_service("db", "db:1").unwrap()), "job db was added"),
        (delete(false), "job web was stopped"),
        (delete(true), "job web was removed"),
    ] {
        let mut leader = Leader::synced();
        leader.lab.done(command).unwrap();
        assert_eq!((drift(&leader.lab).as_str(), leader.state()), (expected, SourceState::Drifted));
    }
}

#[test]
fn a_secret_has_drifted_while_its_value_differs() {
    let write = |value: &'static str| pb::SecretWrite {
        id: Some(pb::SecretName { config: false, namespace: "default".into(), name: "db".into() }),
        content: Some(pb::SecretContent {
            data: "sealed".into(),
            fingerprint: value.into(),
            size: 1,
            fits_env: true,
        }),
        key_id: "k".into(),
        ..Default::default()
    };
    let mut lab = Lab::new();
    lab.add_source(SourceSettings::default()).unwrap();
    lab.done(Secret::Create(write("one")).into()).unwrap();
    let mut spec = web("a");
    let reference = DataReference { name: "db".into(), env: "DB".into(), ..Default::default() };
    spec.containers.values_mut().next().unwrap().options.secrets.push(reference);
    lab.deploy_commit("a", spec).unwrap();
    for (value, expected) in [("two", "secret db was rotated"), ("one", "")] {
        lab.done(Secret::Rotate(write(value)).into()).unwrap();
        assert_eq!(drift(&lab), expected);
    }
}
