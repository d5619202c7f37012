//! Moves, standby copies and restores, with a leader whose copies take no time.

use quorate_base::Timestamp;
use quorate_model::{
    JobKind, JobSpec, NodeId, NodeStatus, Volume, VolumeOptions,
    options::{BackupOptions, StandbyOptions},
    protection::is_scheduled,
};
use quorate_orchestrator::volumes::{Moment, drain, moves, protected, standby};
use quorate_state::{
    Command, State,
    pb::{self, TransferStepKind as Step, rollout_operation::Kind, volume_operation::Action},
    volume::{
        VolumePolicy, VolumeTransfer, VolumeTransferPhase as Phase, groups::Group, orders, policies,
        standby::shutdown,
    },
};
use quorate_wire::agent::VolumeStatus;

use crate::{
    conditions::{in_shop, summary},
    scenario::{Scenario, apply, release},
    volumes::{database, has, scenario, sized, storage},
};

pub(crate) const DATA: &str = "web.data.0";

pub(crate) fn state(s: &Scenario) -> &State {
    &s.cluster.lab.state
}

pub(crate) fn at(s: &Scenario) -> Moment {
    Moment { now: s.cluster.lab.now, takeover: Timestamp::EPOCH }
}

/// Three nodes with 4 GiB each, and the job running on n0.
pub(crate) fn running(spec: JobSpec) -> Scenario {
    let mut s = scenario(&[4, 0, 0]);
    s.run(apply(spec), 20);
    obey(&mut s);
    assert_eq!(s.nodes(), [0]);
    s
}

/// Lets each ready node create and delete its volumes.
pub(crate) fn obey(s: &mut Scenario) {
    obey_with(s, &|_, _| {});
}

/// Changes what a node reports about a volume.
pub(crate) type Fault<'a> = &'a dyn Fn(u32, &mut VolumeStatus);

fn obey_with(s: &mut Scenario, fault: Fault<'_>) {
    for node in 0..3 {
        if state(s).node(NodeId(node)).is_none_or(|node| node.status != NodeStatus::Ready) {
            continue;
        }
        let mut report = storage(node as usize, 4);
        let orders = orders(state(s), &report.node);
        report.volumes = orders.keep;
        report.volumes.iter_mut().for_each(|status| status.created = true);
        report.volumes.iter_mut().for_each(|status| fault(node, status));
        report.deleted = orders.delete;
        s.run(Action::Report(report), 0);
    }
}

pub(crate) fn last(s: &Scenario) -> VolumeTransfer {
    state(s).list::<VolumeTransfer>("").max_by_key(|one| one.phase_revision).unwrap().clone()
}

pub(crate) fn step(transfer: &VolumeTransfer, kind: Step, message: &str) -> Action {
    Action::Step(pb::TransferStep {
        namespace: transfer.namespace.clone(),
        id: transfer.id.clone(),
        phase_revision: transfer.phase_revision,
        kind: kind.into(),
        message: message.into(),
        ..Default::default()
    })
}

fn next_step(s: &Scenario, transfer: &VolumeTransfer) -> Option<Action> {
    let next = match moves::next(state(s), transfer, at(s)) {
        moves::Next::Copy => moves::when_copied(state(s), transfer),
        other => other,
    };
    match next {
        moves::Next::Finish => Some(step(transfer, Step::Switch, "")),
        moves::Next::Step(kind, reason) => Some(step(transfer, kind, &reason)),
        moves::Next::Copy | moves::Next::Wait(_) => None,
    }
}

/// One second of the leader's work, with at most one step of each move.
fn lead_once(s: &mut Scenario) {
    lead_once_with(s, &|_, _| {});
}

pub(crate) fn lead_once_with(s: &mut Scenario, fault: Fault<'_>) {
    obey_with(s, fault);
    let view = state(s);
    let active = view.list::<VolumeTransfer>("").filter(|one| one.is_active());
    let mut actions: Vec<Action> = active.filter_map(|one| next_step(s, one)).collect();
    actions.extend(drain::starts(view, at(s).now).into_iter().map(Action::StartMove));
    for (namespace, group) in protected(view) {
        match standby::next(view, namespace, &group, at(s)) {
            standby::Next::Propose(action) => actions.push(*action),
            standby::Next::Update(set) => {
                let last = shutdown::progress(view, &group, &set);
                actions.push(Action::StandbyReport(pb::StandbyReport {
                    namespace: namespace.into(),
                    copies: set.names(),
                    copied_ms: Some(at(s).now.as_millis()),
                    shutdown_revision: last.map_or(0, |last| last.shutdown_revision),
                    unwritten: last.is_some(),
                    ..Default::default()
                }));
            }
            standby::Next::Rest | standby::Next::Blocked(_) => {}
        }
    }
    actions.into_iter().for_each(|action| s.run(action, 0));
    s.wait(1);
}

pub(crate) fn lead(s: &mut Scenario, seconds: u64) {
    (0..seconds).for_each(|_| lead_once(s));
}

pub(crate) fn lead_to(s: &mut Scenario, phase: Phase) {
    for _ in 0..60 {
        if last(s).phase() == phase {
            return;
        }
        lead_once(s);
    }
    panic!("the transfer did not reach {phase:?}: {:?}", last(s));
}

/// Each volume with its node. A copy goes by its role.
pub(crate) fn places(s: &Scenario) -> String {
    let place = |record: &pb::VolumeRecord| {
        let name = record.spec().role().map_or(record.spec().name.clone(), |role| format!("{role:?}"));
        format!("{name}@{}", record.home().unwrap_or(""))
    };
    let mut all = Vec::from_iter(state(s).list::<pb::VolumeRecord>("").map(place));
    all.sort();
    all.join(" ")
}

pub(crate) fn move_to(node: &str) -> Action {
    Action::StartMove(pb::MoveStart {
        namespace: "default".into(),
        name: DATA.into(),
        node: node.into(),
        limit_rate: 0,
        conversion: None,
    })
}

pub(crate) fn cancel() -> Action {
    Action::Cancel(pb::TransferCancel { namespace: "default".into(), name: DATA.into() })
}

pub(crate) fn promote(force: bool) -> Action {
    Action::Promote(pb::VolumePromote {
        namespace: "default".into(),
        name: DATA.into(),
        force,
        ..Default::default()
    })
}

pub(crate) fn with_standby(auto_promote: bool) -> JobSpec {
    let mut spec = database(1, 1);
    let options =
        StandbyOptions { every: "10s".into(), max_age: "1m".into(), auto_promote, ..Default::default() };
    spec.job_options.standby = Some(StandbyOptions { node: "n1".into(), ..options }.into());
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = auto_promote;
    spec
}

#[test]
fn the_source_of_a_move_is_deleted_only_once_the_task_is_healthy() {
    let mut s = running(database(1, 1));
    let before = s.ids();
    s.run(move_to("n1"), 5);
    assert_eq!((s.ids(), places(&s).as_str()), (before, "Incoming@n1 web.data.0@n0"));
    lead_to(&mut s, Phase::Finishing);
    s.wait(60);
    assert_eq!(s.nodes(), [0; 0], "no task may write between the last pass and the switch");
    lead_to(&mut s, Phase::Starting);
    lead(&mut s, 5);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![1], "Retired@n0 web.data.0@n1"));
    lead_to(&mut s, Phase::Succeeded);
    assert_eq!(places(&s), "web.data.0@n1");
}

pub(crate) fn with_log() -> JobSpec {
    let mut spec = database(1, 1);
    let log = Volume::Named { source: "log".into(), options: VolumeOptions { per_slot: true, ..sized(2) } };
    spec.volumes.insert("log".parse().unwrap(), log);
    spec
}

#[test]
fn all_volumes_of_a_task_move_together_or_not_at_all() {
    let mut s = running(with_log());
    s.run(Action::Report(storage(1, 2)), 0);
    has(&s.refused(move_to("n1")), "n1");
    s.run(move_to("n2"), 0);
    has(&s.refused(move_to("n2")), "move");
    lead_to(&mut s, Phase::Succeeded);
    assert_eq!(places(&s), "web.data.0@n2 web.log.0@n2");
}

#[test]
fn a_move_ends_on_the_destination_whichever_node_fails_in_whichever_phase() {
    for phase in [Phase::Copying, Phase::Finishing, Phase::Starting] {
        for victim in [NodeId(0), NodeId(1)] {
            let mut s = running(database(1, 1));
            s.run(move_to("n1"), 0);
            lead_to(&mut s, phase);
            s.cluster.judge(victim, NodeStatus::Down);
            lead(&mut s, 100);
            if victim == NodeId(1) && phase != Phase::Starting {
                assert_eq!(s.nodes(), [0], "the task runs on the source meanwhile, after {phase:?}");
            }
            s.cluster.judge(victim, NodeStatus::Ready);
            lead(&mut s, 60);
            let outcome = (last(&s).phase(), s.nodes(), places(&s));
            assert_eq!(
                outcome,
                (Phase::Succeeded, vec![1], "web.data.0@n1".into()),
                "{victim:?} in {phase:?}"
            );
        }
    }
}

#[test]
fn a_step_of_an_earlier_phase_is_refused() {
    let mut s = running(database(1, 1));
    s.run(move_to("n1"), 0);
    lead_to(&mut s, Phase::Finishing);
    let late = step(&last(&s), Step::Switch, "");
    s.run(step(&last(&s), Step::Thaw, "test"), 5);
    lead_to(&mut s, Phase::Finishing);
    s.wait(5);
    // The task has written since the pass that this switch follows.
    s.refused(late);
    assert_eq!(places(&s), "Incoming@n1 web.data.0@n0");
}

#[test]
fn cancelling_keeps_the_data_that_was_written_last() {
    for (phase, node, expected) in [
        (Phase::Copying, 0, "web.data.0@n0"),
        (Phase::Finishing, 0, "web.data.0@n0"),
        (Phase::Starting, 1, "Kept@n0 web.data.0@n1"),
    ] {
        let mut s = running(database(1, 1));
        s.run(move_to("n1"), 0);
        lead_to(&mut s, phase);
        s.run(cancel(), 20);
        assert_eq!((last(&s).phase(), s.nodes(), places(&s).as_str()), (Phase::Failed, vec![node], expected));
    }
}

#[test]
fn a_drain_moves_one_replica_at_a_time_and_ends_when_the_node_is_empty() {
    let mut s = scenario(&[4, 0, 0]);
    s.run(apply(database(2, 1)), 20);
    s.fewest = 2;
    let drain = pb::NodeDrain { node: "n0".into(), move_volumes: true, ..Default::default() };
    s.run(Kind::Drain(drain), 60);
    let is_drained =
        |s: &Scenario| state(s).node(NodeId(0)).unwrap().drain.as_ref().unwrap().completed_at.is_some();
    assert_eq!((s.nodes(), is_drained(&s)), (vec![0, 0], false));
    lead(&mut s, 60);
    assert!(is_drained(&s) && !places(&s).contains("n0"), "{}", places(&s));
    assert_eq!((s.nodes().len(), s.fewest), (2, 1));
}

/// Four jobs with a volume each on n0, which is being drained. `web` is the last in turn, and the others are of `kind`.
fn draining_behind(kind: JobKind) -> Scenario {
    let mut s = scenario(&[4, 0, 0]);
    for name in ["a", "b", "c"] {
        let mut spec = quorate_state::lab::spec(name, kind).unwrap();
        spec.volumes
            .insert("data".parse().unwrap(), Volume::Named { source: name.into(), options: sized(1) });
        s.run(apply(spec), 0);
    }
    s.run(apply(database(1, 1)), 20);
    s.run(Kind::Drain(pb::NodeDrain { node: "n0".into(), move_volumes: true, ..Default::default() }), 0);
    s
}

fn active_phases(s: &Scenario) -> Vec<Phase> {
    state(s).list::<VolumeTransfer>("").filter(|one| one.is_active()).map(VolumeTransfer::phase).collect()
}

#[test]
fn moves_that_wait_for_a_batch_lend_their_turn_to_one_that_can_finish() {
    let mut s = draining_behind(JobKind::Batch { completions: 1, parallelism: 1 });
    lead(&mut s, 30);
    assert_eq!((s.nodes(), active_phases(&s)), (vec![1], vec![Phase::Copying; 2]), "{}", places(&s));
}

#[test]
fn moves_whose_destination_is_down_lend_their_turn() {
    let mut s = draining_behind(JobKind::Service { replicas: 1 });
    s.cluster.judge(NodeId(2), NodeStatus::Down);
    lead(&mut s, 8);
    assert_eq!(active_phases(&s), [Phase::Starting; 2]);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    s.cluster.judge(NodeId(2), NodeStatus::Ready);
    lead(&mut s, 30);
    assert_eq!((s.nodes(), active_phases(&s)), (vec![2], vec![Phase::Starting; 2]));
}

#[test]
fn moves_whose_tasks_keep_crashing_lend_their_turn() {
    let mut s = scenario(&[4, 0, 0]);
    for name in ["a", "b"] {
        let spec = quorate_state::lab::spec(name, JobKind::Service { replicas: 1 }).unwrap();
        let mut spec = release(spec, "crash", |_| {});
        spec.volumes
            .insert("data".parse().unwrap(), Volume::Named { source: name.into(), options: sized(1) });
        s.run(apply(spec), 0);
    }
    s.run(apply(database(1, 1)), 5);
    s.run(Kind::Drain(pb::NodeDrain { node: "n0".into(), move_volumes: true, ..Default::default() }), 0);
    lead(&mut s, 5);
    assert_eq!((s.nodes(), active_phases(&s)), (vec![0], vec![Phase::Starting; 2]));
    lead(&mut s, 90);
    assert!(matches!(s.nodes()[..], [1 | 2]), "{}", places(&s));
    assert_eq!(active_phases(&s), [Phase::Starting; 2]);
}

#[test]
fn a_promotion_keeps_the_data_of_the_lost_node() {
    let mut s = running(with_standby(false));
    has(&s.refused(promote(false)), "no complete standby copy");
    lead(&mut s, 5);
    has(&s.refused(promote(false)), "would lose no writes");
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 200);
    assert_eq!(places(&s), "Standby@n1 web.data.0@n0", "nothing is promoted unasked");
    s.run(promote(false), 20);
    assert_eq!(s.nodes(), [1]);
    s.cluster.judge(NodeId(0), NodeStatus::Ready);
    lead(&mut s, 30);
    has(&places(&s), "Kept@n0 Standby@n");
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn an_automatic_promotion_waits_for_the_fence_and_spares_an_old_copy() {
    for (unattended, expected) in [(0, vec![1]), (90, vec![])] {
        let mut s = running(with_standby(true));
        lead(&mut s, 5);
        s.wait(unattended);
        s.cluster.judge(NodeId(0), NodeStatus::Down);
        lead(&mut s, 2);
        assert_eq!(places(&s), "Standby@n1 web.data.0@n0", "the old task may still run");
        lead(&mut s, 200);
        assert_eq!(s.nodes(), expected);
    }
}

#[test]
fn asking_for_a_standby_copy_or_stopping_it_restarts_no_task() {
    let mut s = running(database(1, 1));
    let before = s.ids();
    s.run(apply(with_standby(false)), 0);
    lead(&mut s, 20);
    assert_eq!(places(&s), "Standby@n1 web.data.0@n0");
    s.run(apply(database(1, 1)), 0);
    lead(&mut s, 20);
    assert_eq!((s.ids(), places(&s).as_str()), (before, "web.data.0@n0"));
}

#[test]
fn a_restore_replaces_the_data_only_when_it_is_complete_and_keeps_it() {
    let volume = pb::RestoredVolume { name: DATA.into(), name_in_backup: DATA.into(), ..Default::default() };
    let start = pb::RestoreStart {
        namespace: "default".into(),
        volumes: vec![volume],
        node: "n0".into(),
        ..Default::default()
    };
    let restore = Command::from(Action::StartRestore(start));
    let mut s = running(database(1, 1));
    let before = s.ids();
    s.run(restore.clone(), 5);
    s.run(step(&last(&s), Step::Fail, "damaged"), 5);
    assert_eq!((s.ids(), places(&s).as_str()), (before.clone(), "web.data.0@n0"));

    obey(&mut s);
    s.run(restore, 0);
    obey(&mut s);
    s.run(step(&last(&s), Step::Succeed, ""), 20);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![0], "Kept@n0 web.data.0@n0"));
    assert_ne!(s.ids(), before);
}

#[test]
fn going_back_to_a_kept_copy_takes_all_volumes_of_the_task_back() {
    let mut s = running(with_log());
    s.run(move_to("n1"), 0);
    lead_to(&mut s, Phase::Starting);
    s.run(cancel(), 20);
    let copy = last(&s).volumes[0].copy.clone();
    let back =
        pb::VolumePromote { namespace: "default".into(), name: DATA.into(), copy, ..Default::default() };
    s.run(Action::Promote(back), 20);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![0], "Kept@n1 Kept@n1 web.data.0@n0 web.log.0@n0"));
}

#[test]
fn one_volume_cannot_exempt_the_others_of_its_task() {
    let mut s = running(with_log());
    let set = |s: &mut Scenario, volume: &str, backup: BackupOptions| {
        let policy = VolumePolicy {
            namespace: "default".into(),
            volume: volume.into(),
            backup: Some(backup),
            ..Default::default()
        };
        s.run(Action::SetPolicy(policy), 0);
        is_scheduled(&policies::backup(state(s), "default", &Group::containing(state(s), "default", DATA)))
    };
    let disabled = BackupOptions { disabled: true, ..Default::default() };
    assert!(set(&mut s, "", BackupOptions { schedule: "@daily".into(), ..Default::default() }));
    assert!(set(&mut s, "web.log.0", disabled.clone()));
    assert!(!set(&mut s, DATA, disabled));
}

#[test]
fn a_job_cannot_name_a_backup_secret_that_does_not_exist() {
    let mut spec = database(1, 1);
    let backup =
        BackupOptions { target: "/backups".into(), password_secret: "typo".into(), ..Default::default() };
    spec.job_options.backup = Some(backup.into());
    has(&scenario(&[4]).refused(apply(spec)), "there is no secret default/typo");
}

#[test]
fn a_stack_is_degraded_while_its_standby_copy_is_stale_or_lost() {
    let mut s = running(in_shop(with_standby(false)));
    assert_eq!(summary(&s.cluster), "Progressing standby/copying");
    lead_once(&mut s);
    assert_eq!(summary(&s.cluster), "Progressing standby/copying", "its node has yet to create it");
    lead(&mut s, 5);
    assert_eq!(summary(&s.cluster), "Healthy");
    s.wait(301);
    assert_eq!(summary(&s.cluster), "Degraded standby/stale");
    lead(&mut s, 1);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    assert_eq!(summary(&s.cluster), "Degraded standby/missing");
}
