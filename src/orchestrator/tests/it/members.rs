//! Software that replicates its own data, and volumes that must show one moment.

use quorate_model::{JobSpec, Name, NodeId, NodeStatus, TaskStatus, Volume, VolumeOptions};
use quorate_orchestrator::{
    survival::{Inputs, Scope, fail_if_down, report},
    volumes::standby::warnings,
};
use quorate_state::{
    pb::{self, volume_operation::Action},
    volume::{groups::Group, standby::sets},
};
use quorate_wire::api::{StackHealth, SurvivalReport, SurvivalVerdict};

use crate::{
    cluster::{Cluster, service},
    conditions::in_shop,
    image_copies::keep,
    paths::{mount, named, only_on},
    scenario::Scenario,
    volume_copies::{lead, obey, state},
    volumes::has,
};

/// A protected service with a volume of the same name.
fn stateful(name: &str, replication: &str) -> JobSpec {
    let options = VolumeOptions { managed: true, replication: replication.into(), ..Default::default() };
    let mut spec =
        in_shop(mount(named(name, service(1)), Volume::Named { source: name.into(), options }, false));
    spec.job_options.survive = "node-loss".into();
    spec.containers.values_mut().for_each(|main| main.digest = Some(format!("sha256:{:064}", 1)));
    spec
}

fn etcd(name: &str, replication: &str) -> JobSpec {
    let mut spec = stateful(name, replication);
    let command = "etcd --initial-cluster e1=http://e1:2380,e2=http://e2:2380,e3=http://e3:2380";
    spec.containers.values_mut().for_each(|main| main.args = command.split(' ').map(str::to_owned).collect());
    spec
}

fn grouped(data_group: &str, mut spec: JobSpec) -> JobSpec {
    spec.job_options.placement.get_or_insert_default().data_group = data_group.into();
    spec
}

fn deploy(s: &mut Scenario, specs: impl IntoIterator<Item = JobSpec>) {
    for spec in specs {
        s.job = s.cluster.submit(spec);
    }
    lead(s, 20);
    keep(&mut s.cluster, None);
}

fn deployed(specs: impl IntoIterator<Item = JobSpec>) -> Scenario {
    let mut cluster = Cluster::preparing(3);
    let job = cluster.submit(service(0));
    let mut s = Scenario { cluster, job, passes: Default::default(), fewest: 0, broken_copy: None };
    obey(&mut s);
    deploy(&mut s, specs);
    s
}

fn check(s: &Scenario) -> SurvivalReport {
    let scope = Scope::Stack { namespace: &Name::default_namespace(), name: "shop" };
    let mut report = report(state(s), &Inputs::new(state(s), s.cluster.lab.now), scope);
    fail_if_down(&mut report, state(s), scope, |_, _| Some(crate::conditions::report(&s.cluster)));
    report
}

fn warned(s: &Scenario) -> String {
    warnings::of_stack(state(s), &Name::default_namespace(), "shop").join("\n")
}

fn home<'a>(s: &'a Scenario, volume: &str) -> &'a str {
    state(s).volume("default", volume).unwrap().home().unwrap()
}

fn lose_home_of(s: &mut Scenario, volume: &str) {
    let node = NodeId(home(s, volume)[1..].parse().unwrap());
    s.cluster.judge(node, NodeStatus::Down);
    lead(s, 60);
}

#[test]
fn members_that_would_be_rolled_back_are_named_with_the_setting() {
    let s = deployed(["e1", "e2", "e3"].map(|name| etcd(name, "")));
    has(&warned(&s), "e1, e2, e3 back to older data, which can break a member of an etcd cluster");
    has(&warned(&s), "{replication: synchronous}");
    let report = check(&s);
    assert_eq!((report.verdict(), report.gaps.len()), (SurvivalVerdict::Survives, 1), "{:?}", report.gaps);
    has(&report.summary, "; a failover can break a service that replicates its own data");
}

#[test]
fn declared_members_get_a_node_each_and_wait_for_it() {
    let mut s = deployed(["e1", "e2", "e3"].map(|name| etcd(name, "synchronous")));
    let homes = |s: &Scenario| ["e1", "e2", "e3"].map(|name| home(s, name).to_owned());
    let before = homes(&s);
    assert_eq!(std::collections::BTreeSet::from(before.clone()).len(), 3);
    assert_eq!(state(&s).list::<pb::VolumeRecord>("").count(), 3, "there is no copy");
    let report = check(&s);
    assert_eq!(
        (report.verdict(), report.gaps.as_slice(), warned(&s).as_str()),
        (SurvivalVerdict::Survives, &[][..], "")
    );
    has(&report.scenarios[0].impacts[0].message, "2 of 3 members");

    lose_home_of(&mut s, "e3");
    assert_eq!((homes(&s), s.ready().len()), (before, 0));
}

#[test]
fn the_stack_is_down_only_once_too_few_members_serve() {
    let mut s = deployed(["e1", "e2", "e3"].map(|name| etcd(name, "synchronous")));
    let health = |s: &Scenario| crate::conditions::report(&s.cluster).status.health();
    lose_home_of(&mut s, "e3");
    assert_eq!(health(&s), StackHealth::Degraded);
    let report = check(&s);
    assert_eq!(report.verdict(), SurvivalVerdict::Fails);
    has(&report.gaps.iter().find(|gap| gap.service == "e1").unwrap().remedy, "bring back the members");
    lose_home_of(&mut s, "e2");
    assert_eq!(health(&s), StackHealth::Down);
}

#[test]
fn a_majority_of_the_members_on_one_machine_fails_the_check() {
    let on = |(name, node)| only_on(node, etcd(name, "synchronous"));
    let report = check(&deployed([("e1", "n0"), ("e2", "n0"), ("e3", "n1")].map(on)));
    has(&report.summary, "Does not survive the loss of n0 (e1: only 1 of 3 members would remain)");
}

#[test]
fn a_member_with_further_data_is_still_rolled_back_and_says_so() {
    let logs = Volume::Named {
        source: "logs".into(),
        options: VolumeOptions { managed: true, ..Default::default() },
    };
    let [e1, e2, e3] = ["e1", "e2", "e3"].map(|name| stateful(name, "synchronous"));
    let s = deployed([mount(e1, logs, false), e2, e3]);
    has(&warned(&s), "takes e1 back to older data");
    has(&warned(&s), "keep all that it writes in volumes with replication");
}

#[test]
fn a_service_that_is_ready_between_its_crashes_fails_the_check() {
    let mut s = deployed([stateful("db", "")]);
    for restarts in 1..=2 {
        assert_eq!(check(&s).verdict(), SurvivalVerdict::Survives);
        let task = s.ready().remove(0);
        let running_since = Some(s.cluster.lab.now);
        s.cluster.tell(task.id, TaskStatus { restarts, running_since, ..task.status });
    }
    let report = check(&s);
    assert_eq!(report.verdict(), SurvivalVerdict::Fails);
    has(&report.summary, "db keeps crashing");
    lead(&mut s, 60);
    assert_eq!(check(&s).verdict(), SurvivalVerdict::Survives);
}

#[test]
fn volumes_that_can_disagree_are_named_unless_the_user_has_decided() {
    for (groups, is_warned) in
        [(["", ""], true), (["main", ""], true), (["main", "main"], false), (["a", "b"], false)]
    {
        let s = deployed([grouped(groups[0], stateful("db", "")), grouped(groups[1], stateful("git", ""))]);
        assert_eq!(warned(&s).contains("placement: {dataGroup: main}"), is_warned, "{groups:?}");
        assert_eq!(check(&s).summary.contains("different moments"), is_warned, "{groups:?}");
    }
    assert_eq!(warned(&deployed([stateful("db", "")])), "");
}

#[test]
fn a_data_group_is_placed_copied_and_promoted_as_one() {
    let mut s = deployed(["db", "git"].map(|name| grouped("main", stateful(name, ""))));
    let before = home(&s, "db").to_owned();
    let copies = sets(state(&s), &Group::containing(state(&s), "default", "db"));
    assert_eq!(Vec::from_iter(copies.iter().map(|set| set.copies.len())), [2]);
    lose_home_of(&mut s, "git");
    assert!(home(&s, "db") == home(&s, "git") && home(&s, "db") != before);
    assert_eq!(s.ready().len(), 1);
}

#[test]
fn a_data_group_on_two_machines_stays_protected_until_it_is_moved_together() {
    let mut s = deployed(["db", "git"].map(|name| stateful(name, "")));
    let before = s.ids();
    let node = home(&s, "db").to_owned();
    assert_ne!(home(&s, "git"), node);
    deploy(&mut s, ["db", "git"].map(|name| grouped("main", stateful(name, ""))));
    assert_eq!((s.ids(), check(&s).verdict()), (before, SurvivalVerdict::Survives));
    has(&warned(&s), &format!("quorate volume move git {node}"));

    s.run(
        Action::StartMove(pb::MoveStart {
            namespace: "default".into(),
            name: "git".into(),
            node,
            limit_rate: 0,
            conversion: None,
        }),
        0,
    );
    lead(&mut s, 60);
    keep(&mut s.cluster, None);
    let copies = sets(state(&s), &Group::containing(state(&s), "default", "db"));
    assert_eq!(Vec::from_iter(copies.iter().map(|set| set.copies.len())), [2]);
    assert_eq!((check(&s).verdict(), warned(&s).as_str()), (SurvivalVerdict::Survives, ""));
}
