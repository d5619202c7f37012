//! The restore of a stack that is deployed in the same write.

use quorate_orchestrator::volumes::destination;
use quorate_state::{
    Command,
    pb::{self, RestoreHold, TransferStepKind as Step, stack_operation, volume_operation::Action},
    stack::{awaited_restore, write_of},
    volume::groups::Group,
};

use crate::{
    scenario::{Scenario, apply},
    volume_copies::{DATA, last, places, running, state},
    volumes::{database, has, scenario, sized},
};

fn restore_to(node: &str, name: &str) -> pb::RestoreStart {
    let volume = pb::RestoredVolume {
        name: name.into(),
        name_in_backup: name.into(),
        options: Some(sized(1)),
        ..Default::default()
    };
    pb::RestoreStart {
        namespace: "default".into(),
        volumes: vec![volume],
        node: node.into(),
        ..Default::default()
    }
}

fn start(hold: RestoreHold, restores: Vec<pb::RestoreStart>) -> Command {
    let held = pb::HeldVolume { name: DATA.into(), hold: hold.into(), options: Some(sized(1)), image: None };
    let start = pb::StackTransfers {
        namespace: "default".into(),
        stack: "shop".into(),
        holds: vec![held],
        restores,
        ..Default::default()
    };
    stack_operation::Action::StartTransfers(start).into()
}

/// A new database whose data is being restored to n1.
fn restoring() -> Scenario {
    let mut s = scenario(&[4, 4, 4]);
    let commands = [apply(database(1, 1)), start(RestoreHold::UntilRestored, vec![restore_to("n1", DATA)])];
    let writes = commands.iter().filter_map(|command| write_of(command, None)).collect();
    let change =
        pb::StackApply { namespace: "default".into(), stack: "shop".into(), writes, ..Default::default() };
    s.run(stack_operation::Action::Apply(change), 20);
    s
}

fn end(s: &mut Scenario, kind: Step) {
    let transfer = last(s);
    let step = pb::TransferStep {
        namespace: transfer.namespace,
        id: transfer.id,
        phase_revision: transfer.phase_revision,
        kind: kind.into(),
        ..Default::default()
    };
    s.run(Action::Step(step), 20);
}

fn awaited(s: &Scenario) -> Option<String> {
    awaited_restore(state(s), state(s).volume("default", DATA).unwrap())
}

#[test]
fn a_task_waits_for_its_data_however_long_that_takes() {
    let mut s = restoring();
    s.wait(1800);
    assert!(s.nodes().is_empty());
    has(&awaited(&s).unwrap(), "is being restored");
    end(&mut s, Step::Succeed);
    assert_eq!((s.nodes(), places(&s).as_str()), (vec![1], "web.data.0@n1"));
    assert_eq!(awaited(&s), None);
}

#[test]
fn after_a_failure_a_task_waits_for_another_restore() {
    let mut s = restoring();
    end(&mut s, Step::Fail);
    assert!(s.nodes().is_empty());
    has(&awaited(&s).unwrap(), "has failed");
    s.run(start(RestoreHold::UntilRestored, vec![restore_to("n2", DATA)]), 5);
    end(&mut s, Step::Succeed);
    assert_eq!(s.nodes(), [2]);
}

#[test]
fn deleting_the_volume_gives_up_its_restore() {
    let mut s = restoring();
    end(&mut s, Step::Fail);
    s.run(
        Action::Delete(pb::VolumeDelete { namespace: "default".into(), name: DATA.into(), force: true }),
        20,
    );
    assert_eq!(s.nodes().len(), 1);
}

#[test]
fn a_volume_with_data_is_held_only_during_its_restore() {
    let mut s = running(database(1, 1));
    s.run(start(RestoreHold::WhileActive, vec![restore_to("n0", DATA)]), 0);
    assert!(awaited(&s).is_some());
    end(&mut s, Step::Fail);
    assert_eq!((awaited(&s), s.nodes()), (None, vec![0]));
}

#[test]
fn one_refused_restore_starts_none() {
    let mut s = scenario(&[4, 4, 4]);
    let restores = vec![restore_to("n1", DATA), restore_to("n9", "files")];
    has(&s.refused(start(RestoreHold::UntilRestored, restores)), "n9");
    assert_eq!(places(&s), "");
}

#[test]
fn a_hold_rules_out_no_node_for_the_next_restore() {
    let mut s = restoring();
    end(&mut s, Step::Fail);
    let group = Group::containing(state(&s), "default", DATA);
    assert_eq!(destination::obstacle(state(&s), &group, state(&s).nodes().next().unwrap()), None);
}
