//! Synchronous standby copies: what the leader does about them, and what it says. The simulator has their faults.

use quorate_model::{
    JobSpec, Name, NodeId, NodeStatus,
    disk::{DiskClaim, DiskFault, DiskStamp},
};
use quorate_orchestrator::{
    promises::admission,
    volumes::{ideal_disks, moves, standby::problems},
};
use quorate_state::{
    pb::{
        DiskPair, DiskReport, NodeStorage, StackApply, StorageReport, stack_operation,
        volume_operation::Action,
    },
    stack::write_of,
    volume::{VolumeTransfer, VolumeTransferPhase as Phase, disks::orders, groups::Group},
};
use quorate_wire::{
    agent::{DiskStatus, VolumeStatus},
    api::{IMPORTING, SurvivalVerdict},
};

use crate::{
    cluster::service,
    conditions::{in_shop, summary},
    image_copies::keep,
    paths::{named, only_on},
    scenario::{Scenario, apply},
    survival::{check, inputs, machines, pinned, promised},
    volume_copies::{self, DATA, at, last, move_to, places, state},
    volumes::{create, database, delete, has},
};

const PROTECTED: &str = "Standby@n1 web.data.0@n0";
const NO_MODULE: &str = "its kernel has no DRBD module: install one";

fn spec(sync: bool) -> JobSpec {
    let mut spec = in_shop(pinned(promised(database(1, 0))));
    if sync {
        spec.job_options.standby.get_or_insert_default().sync = true;
    }
    spec
}

fn report_obstacle(s: &mut Scenario, node: &str, obstacle: &str) {
    s.run(
        Action::ReportDisks(DiskReport {
            node: node.into(),
            obstacle: obstacle.into(),
            ..Default::default()
        }),
        0,
    );
}

fn lead(s: &mut Scenario, seconds: u64) {
    for _ in 0..seconds {
        ideal_disks::reports(state(s)).into_iter().for_each(|report| s.run(report, 0));
        volume_copies::lead(s, 1);
    }
}

fn deployed(sync: bool) -> Scenario {
    let mut s = machines();
    ["n0", "n1", "n2"].into_iter().for_each(|node| report_obstacle(&mut s, node, ""));
    s.job = s.cluster.submit(spec(sync));
    lead(&mut s, 20);
    if sync {
        build_standby(&mut s);
        lead(&mut s, 1);
    }
    keep(&mut s.cluster, None);
    assert_eq!(places(&s), PROTECTED);
    s
}

fn pairs(s: &Scenario) -> Vec<&DiskPair> {
    state(s).list::<DiskPair>("").collect()
}

fn statement(s: &Scenario) -> String {
    let report = check(s);
    let gaps = report.gaps.iter().map(|gap| gap.message.as_str());
    format!("{:?}: {}", report.verdict(), Vec::from_iter(gaps).join("; "))
}

#[test]
fn a_new_volume_starts_on_its_disk_and_fails_over_with_no_stated_loss() {
    let mut s = deployed(true);
    assert_eq!(state(&s).tasks_of(s.job).count(), 1);
    assert!(s.ready()[0].control().has_brief_fence());
    assert_eq!(summary(&s.cluster), "Healthy");
    let report = check(&s);
    assert_eq!(report.verdict(), SurvivalVerdict::Survives, "{report:?}");
    assert_eq!(report.max_lost_writes.unwrap_or_default().seconds, 0, "{report:?}");

    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 4);
    assert_eq!(places(&s), "Standby@n0 web.data.0@n1");
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn a_node_whose_standby_is_still_connected_gets_time_to_restart_its_agent() {
    let mut s = deployed(true);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    volume_copies::lead(&mut s, 12);
    assert_eq!(places(&s), PROTECTED);
    volume_copies::lead(&mut s, 5);
    assert_eq!(places(&s), "Standby@n0 web.data.0@n1");
}

#[test]
fn turning_it_on_and_off_restarts_the_task_once_each_and_leaves_nothing_behind() {
    let mut s = deployed(false);
    for (sync, tasks, disks) in [(true, 2, 1), (false, 3, 0)] {
        s.run(apply(spec(sync)), 0);
        has(&statement(&s), "Pending: ");
        has(&statement(&s), "being converted");
        lead(&mut s, 10);
        let next = moves::next(state(&s), &last(&s), at(&s));
        assert!(matches!(&next, moves::Next::Wait(why) if why.contains("has run for a minute")), "{next:?}");
        lead(&mut s, 60);
        assert_eq!(last(&s).phase(), Phase::Succeeded, "{:?}", last(&s));
        assert_eq!(places(&s), PROTECTED);
        assert_eq!((state(&s).tasks_of(s.job).count(), pairs(&s).len()), (tasks, disks));
        assert_eq!(summary(&s.cluster), "Healthy");
    }
}

#[test]
fn a_volume_can_be_deleted_while_its_conversion_waits() {
    let mut s = deployed(false);
    s.run(apply(spec(true)), 0);
    lead(&mut s, 10);
    assert!(last(&s).is_active());
    has(&s.refused(delete(DATA, false)), "stop the job first");
    s.cluster.scale(0);
    s.wait(20);
    assert!(last(&s).is_active());

    s.run(delete(DATA, false), 0);
    lead(&mut s, 10);
    assert_eq!(last(&s).phase(), Phase::Failed);
    assert_eq!((places(&s).as_str(), pairs(&s).len()), ("", 0));
}

fn apply_stack(s: &mut Scenario, front: JobSpec) {
    let writes = [spec(true), front].into_iter().filter_map(|spec| write_of(&apply(spec), None)).collect();
    let change =
        StackApply { namespace: "default".into(), stack: "shop".into(), writes, ..Default::default() };
    s.run(stack_operation::Action::Apply(change), 0);
}

fn sync_problem(s: &Scenario) -> Option<String> {
    let group = Group::containing(state(s), "default", DATA);
    problems::of_sync(state(s), "default", &group, at(s).now).map(|(_, message)| message)
}

/// A takeover fills ordinary volumes, and must find them there if it has to give the data back.
#[test]
fn a_new_stack_is_converted_only_once_it_has_been_healthy_or_has_run_for_long() {
    for is_repaired in [true, false] {
        let mut s = machines();
        ["n0", "n1", "n2"].into_iter().for_each(|node| report_obstacle(&mut s, node, ""));
        s.run(create(DATA, 0, "n0"), 0);
        let front = in_shop(pinned(named("front", service(1))));
        apply_stack(&mut s, only_on("n9", front.clone()));
        lead(&mut s, 90);
        assert_eq!(state(&s).count::<VolumeTransfer>(), 0);
        has(&sync_problem(&s).unwrap(), "once stack shop is healthy, or has run for 11m");

        if is_repaired {
            apply_stack(&mut s, front);
            keep(&mut s.cluster, None);
            has(&statement(&s), "Pending: ");
        }
        lead(&mut s, if is_repaired { 40 } else { 600 });
        assert_eq!(last(&s).phase(), Phase::Succeeded);
        assert!(pairs(&s)[0].is_in_sync());
        assert_eq!(sync_problem(&s), None);
    }
}

#[test]
fn a_standby_that_stays_away_is_replaced_and_one_that_returns_is_not() {
    let mut s = deployed(true);
    let standby_id = |s: &Scenario| pairs(s)[0].standby.clone().unwrap().id;
    let first = standby_id(&s);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    lead(&mut s, 50);
    has(&summary(&s.cluster), "stale");
    s.cluster.judge(NodeId(1), NodeStatus::Ready);
    lead(&mut s, 3);
    assert!(pairs(&s)[0].is_in_sync() && standby_id(&s) == first);

    s.cluster.judge(NodeId(1), NodeStatus::Down);
    lead(&mut s, 70);
    assert_eq!(places(&s), "Standby@n2 web.data.0@n0");
    assert_eq!(orders::of_node(state(&s), "n1").delete, [first]);
}

#[test]
fn a_standby_that_is_up_but_out_of_reach_is_replaced_too() {
    let mut s = deployed(true);
    report_primary(&mut s, DiskStatus { claim: DiskClaim::Alone.into(), ..Default::default() });
    volume_copies::lead(&mut s, 55);
    assert_eq!(places(&s), PROTECTED);
    volume_copies::lead(&mut s, 10);
    lead(&mut s, 5);
    assert_eq!(places(&s), "Standby@n2 web.data.0@n0");
}

#[test]
fn a_standby_that_is_still_being_prepared_gets_its_minute_only_afterwards() {
    let mut s = deployed(true);
    report_standby(&mut s, DiskStatus { fault: DiskFault::Removed.into(), ..Default::default() });
    report_primary(&mut s, DiskStatus::default());
    volume_copies::lead(&mut s, 200);
    assert_eq!(places(&s), PROTECTED);

    build_standby(&mut s);
    volume_copies::lead(&mut s, 55);
    assert_eq!(places(&s), PROTECTED);
    volume_copies::lead(&mut s, 10);
    has(&places(&s), "Standby@n2");
}

/// Reports this about the disk on a node.
fn report_disk(s: &mut Scenario, node: &str, status: DiskStatus) {
    let order = orders::of_node(state(s), node).keep.remove(0);
    let status = DiskStatus { id: order.id, namespace: order.namespace, session: order.session, ..status };
    s.run(
        Action::ReportDisks(DiskReport { node: node.into(), disks: vec![status], ..Default::default() }),
        0,
    );
}

/// For the mounted primary on n0.
fn report_primary(s: &mut Scenario, status: DiskStatus) {
    report_disk(s, "n0", DiskStatus { is_mounted: true, ..status });
}

/// For the standby on n1.
fn report_standby(s: &mut Scenario, status: DiskStatus) {
    report_disk(s, "n1", status);
}

/// Has the primary propose a seed, and the standby report that it was built from that.
fn build_standby(s: &mut Scenario) {
    report_primary(s, DiskStatus { secret: "c0ffee".into(), ..Default::default() });
    let seed = pairs(s)[0].seed.as_ref().unwrap().id;
    let stamp = Some(DiskStamp { number: 1, doubted: 0, seed });
    report_standby(s, DiskStatus { stamp, ..Default::default() });
}

#[test]
fn an_incomplete_standby_stays_only_until_its_replacement_is_linked() {
    let mut s = deployed(true);
    let proposal = DiskStatus { secret: "c0ffee".into(), ..Default::default() };
    report_primary(&mut s, DiskStatus { claim: DiskClaim::Alone.into(), ..proposal.clone() });
    report_primary(&mut s, DiskStatus { percent: Some(35), ..Default::default() });
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    volume_copies::lead(&mut s, 70);
    assert_eq!(places(&s), "Standby@n1 Standby@n2 web.data.0@n0");

    report_primary(&mut s, proposal);
    volume_copies::lead(&mut s, 2);
    assert_eq!(places(&s), "Standby@n2 web.data.0@n0");
}

#[test]
fn a_copy_that_catches_up_is_shown_with_its_progress_and_never_promoted() {
    let mut s = deployed(true);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    lead(&mut s, 2);
    s.cluster.judge(NodeId(1), NodeStatus::Ready);
    report_primary(&mut s, DiskStatus { is_connected: true, percent: Some(35), ..Default::default() });
    has(&statement(&s), "Pending: ");
    has(&statement(&s), "on n1 is catching up: 35%");

    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 100);
    assert_eq!(places(&s), PROTECTED);
}

#[test]
fn a_move_to_the_standby_swaps_the_roles_and_one_elsewhere_fills_a_new_disk() {
    let mut s = deployed(true);
    let standby_id = pairs(&s)[0].standby.clone().unwrap().id;
    s.run(move_to("n1"), 0);
    lead(&mut s, 40);
    assert_eq!(places(&s), "Standby@n0 web.data.0@n1");
    assert_eq!(pairs(&s)[0].primary().id, standby_id);

    s.run(move_to("n2"), 0);
    lead(&mut s, 40);
    assert_eq!(places(&s), "Standby@n0 web.data.0@n2");
    assert!(matches!(pairs(&s)[..], [only] if only.is_in_sync()), "{:?}", pairs(&s));
}

/// A takeover applies the stack while its volumes are still being filled.
#[test]
fn a_stack_on_a_volume_that_is_being_imported_is_admitted() {
    for (sync, error, is_admitted) in
        [(false, IMPORTING, true), (true, IMPORTING, true), (true, "the disk is gone", false)]
    {
        let mut s = machines();
        ["n0", "n1", "n2"].into_iter().for_each(|node| report_obstacle(&mut s, node, ""));
        s.run(create(DATA, 0, "n0"), 0);
        let volume = state(&s).volume("default", DATA).unwrap().volume.clone();
        let volumes = vec![VolumeStatus { volume, error: error.into(), ..Default::default() }];
        let classes = state(&s).get::<NodeStorage>("n0").unwrap().classes.clone();
        s.run(Action::Report(StorageReport { node: "n0".into(), classes, volumes, ..Default::default() }), 0);
        assert_eq!(state(&s).volume("default", DATA).unwrap().nodes["n0"].error, error);

        let mut after = s.cluster.lab.clone();
        after.job(spec(sync)).unwrap();
        let namespace = Name::default_namespace();
        let gaps =
            admission::judge(state(&s), &after.state, &inputs(&s), &namespace, "stack shop").introduced;
        assert_eq!(gaps.is_empty(), is_admitted, "{sync}, {error}: {gaps:?}");
    }
}

#[test]
fn machines_without_the_module_are_named_before_anything_changes() {
    for (is_new, lacking) in
        [(true, &["n0", "n1", "n2"][..]), (true, &["n1", "n2"]), (false, &["n0"]), (false, &["n1", "n2"])]
    {
        let mut s = if is_new { machines() } else { deployed(false) };
        for node in ["n0", "n1", "n2"] {
            report_obstacle(&mut s, node, if lacking.contains(&node) { NO_MODULE } else { "" });
        }
        let mut after = s.cluster.lab.clone();
        let refusal = match after.job(spec(true)) {
            Err(rejection) => format!("{rejection:?}"),
            Ok(_) => {
                let namespace = Name::default_namespace();
                format!(
                    "{:?}",
                    admission::judge(state(&s), &after.state, &inputs(&s), &namespace, "stack shop")
                        .introduced
                )
            }
        };
        has(&refusal, NO_MODULE);
        has(&refusal, lacking[0]);
    }
}
