//! No node exceeds its resources, host ports or per-node replica limit.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Resources;

use super::{Invariant, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("no node is over its capacity", "no node above capacity in any applied state")
};

fn check(step: &Step<'_>) -> Verdict {
    let state = step.after;
    for node in state.nodes() {
        let mut sum = Resources::default();
        let mut ports = BTreeSet::new();
        let mut copies: BTreeMap<_, (u32, u32)> = BTreeMap::new();
        for task in state.tasks().filter(|t| t.node == Some(node.id) && t.holds_resources()) {
            let Some(spec) = state.spec_of(task) else { continue };
            sum = sum.plus(spec.reserve());
            for port in spec.host_ports() {
                ensure(ports.insert(port), || format!("port {} of {} is taken twice", port.0, node.name))?;
            }
            // A later version may have raised the limit.
            if state.job(task.job).is_some_and(|job| job.version != task.version) {
                continue;
            }
            let (count, max) = copies.entry((task.job, task.version)).or_default();
            *count += 1;
            *max = spec.placement.max_per_node;
        }
        let room = node.facts.allocatable();
        ensure(sum.fits(room), || format!("{} reserves {sum} of {room}", node.name))?;
        let crowd = copies.iter().find(|(_, (count, max))| *max > 0 && count > max);
        ensure(crowd.is_none(), || format!("{} has {crowd:?} (job, version), (copies, most)", node.name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_model::{Job, JobId, JobSpec, NodeId, Port, TaskId};
    use quorate_state::{Command, Record};

    use super::*;
    use crate::invariants::fixture::{Case, rebuilt, service};

    /// Two copies of a job on a node, whose specification is bent afterwards.
    fn verdict(modify: impl Fn(&mut JobSpec)) -> Verdict {
        let mut case = Case::new();
        case.lab.job(service(2)).unwrap();
        case.create(JobId(0), 0, 2);
        case.start(TaskId(0), NodeId(0));
        case.start(TaskId(1), NodeId(0));
        case.step(Command::AssignTasks { placements: vec![] }, INVARIANT.step, |parts| {
            parts.after.state = rebuilt(&parts.after.state, |record| match record {
                Record::Job(job) => {
                    let mut spec = (**job.spec().unwrap()).clone();
                    modify(&mut spec);
                    let specs = [(job.version, Arc::new(spec))].into();
                    Record::Job(Arc::new(Job { specs, ..(*job).clone() }))
                }
                other => other,
            });
        })
    }

    #[test]
    fn trips_on_room_ports_and_copies() {
        assert_eq!(verdict(|_| {}), Ok(()));
        let big = Resources { cpu_millis: 600, memory_bytes: 1 };
        let room = verdict(|spec| spec.containers.values_mut().for_each(|c| c.reserve = big));
        assert!(room.unwrap_err().contains("reserves 1.2 CPU"));
        let port = Port { container: 80, host: Some(8080), udp: false, options: Default::default() };
        let ports = verdict(|spec| spec.ports = [("http".parse().unwrap(), port.clone())].into());
        assert!(ports.unwrap_err().contains("port 8080"));
        assert!(verdict(|spec| spec.placement.max_per_node = 1).unwrap_err().contains("copies, most"));
    }
}
