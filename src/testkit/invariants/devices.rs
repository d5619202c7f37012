//! A task has exactly the devices that it asked for, and shares them with no other, in the state or on its machine.

use std::collections::BTreeMap;

use quorate_model::{Task, TaskState, device::DeviceCounts};

use super::{Invariant, Scene, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check_state),
    always: Some(check_machines),
    at_rest: Some(check_machines),
    ..Invariant::new("devices are exclusive", "a device belongs to one task at a time")
};

/// Checks the tasks of one machine.
fn exclusive<'a>(tasks: impl Iterator<Item = &'a Task>) -> Verdict {
    let mut holders = BTreeMap::new();
    for task in tasks {
        for device in task.tracking.devices() {
            let other = holders.insert((&device.kind, &device.id), task.id);
            ensure(other.is_none(), || format!("{} and {other:?} share {device:?}", task.id))?;
        }
    }
    Ok(())
}

fn check_state(step: &Step<'_>) -> Verdict {
    let state = step.after;
    for task in step.changed_tasks().filter(|task| !task.status.state.is_terminal()) {
        let (Some(node), Some(spec)) = (state.node_of(task), state.spec_of(task)) else { continue };
        let devices = task.tracking.devices();
        if let Some(old) = step.before.task(task.id).filter(|old| old.node.is_some()) {
            ensure(old.tracking.devices() == devices, || format!("the devices of {} changed", task.id))?;
            continue;
        }
        let mut counts = DeviceCounts::new();
        for device in devices {
            let exists = node.facts.devices.iter().any(|one| one.kind == device.kind && one.id == device.id);
            ensure(exists, || format!("{} does not have {device:?}", node.name))?;
            *counts.entry(device.kind.clone()).or_default() += 1;
        }
        ensure(counts == spec.devices(), || {
            format!("{} asked for {:?}, not {counts:?}", task.id, spec.devices())
        })?;
        exclusive(state.tasks_on(node.id).filter(|one| !one.status.state.is_terminal()).map(AsRef::as_ref))?;
    }
    Ok(())
}

fn check_machines(scene: &Scene<'_>) -> Verdict {
    scene.agents.iter().try_for_each(|agent| {
        let running = agent.containers.iter().filter(|(_, container)| container.phase == TaskState::Running);
        exclusive(running.filter_map(|(task, _)| scene.state.task(*task)).map(AsRef::as_ref))
    })
}

#[cfg(test)]
mod tests {
    use quorate_model::{NodeId, TaskId, device::AssignedDevice};
    use quorate_state::Command;

    use super::*;
    use crate::{
        invariants::fixture::{Case, service, with_task},
        tenant_jobs::with_gpus,
    };

    /// Task 0 runs with device 0, and task 1 is pending.
    fn case() -> Case {
        let mut case = Case::new();
        let job = case.lab.job(with_gpus(service(2), 1)).unwrap();
        case.create(job, 0, 2);
        case.start(TaskId(0), NodeId(0));
        case
    }

    fn verdict(modify: fn(&mut Vec<AssignedDevice>)) -> Verdict {
        case().step(
            Command::AssignTasks { placements: vec![(TaskId(1), NodeId(0))] },
            INVARIANT.step,
            |parts| {
                parts.after.state = with_task(&parts.after.state, TaskId(1), |task| {
                    task.tracking = task.tracking.clone().with_hints(|hints| modify(&mut hints.devices));
                });
            },
        )
    }

    #[test]
    fn trips_on_a_shared_unknown_or_missing_device() {
        assert_eq!(verdict(|_| {}), Ok(()));
        assert!(verdict(|devices| devices[0].id = "0".into()).unwrap_err().contains("share"));
        assert!(verdict(|devices| devices[0].id = "9".into()).unwrap_err().contains("does not have"));
        assert!(verdict(Vec::clear).unwrap_err().contains("asked for"));
    }

    #[test]
    fn trips_on_a_device_that_was_released_while_its_container_runs() {
        let mut case = case();
        case.lab.report(TaskId(0), TaskState::Failed).unwrap();
        assert_eq!(case.scene(INVARIANT.always), Ok(()));
        case.start(TaskId(1), NodeId(0));
        assert!(case.scene(INVARIANT.always).unwrap_err().contains("share"));
    }
}
