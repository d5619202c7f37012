//! The cluster as it will be once the machines that are down or drained have returned.

use std::sync::Arc;

use quorate_model::{Node, NodeCondition, NodeStatus};
use quorate_state::{
    Command, State,
    pb::{DeviceOperation, DevicePath, NodeUndrain, rollout_operation::Kind},
};

use crate::{dry_run::Simulation, survival::Inputs};

/// Whether a node or a manager is missing for now.
pub(super) fn is_machine_away(view: &State, inputs: &Inputs) -> bool {
    view.nodes().any(|node| is_away(node)) || inputs.members.iter().any(|member| !member.is_healthy)
}

fn is_away(node: &Node) -> bool {
    node.status == NodeStatus::Down
        || node.drain.is_some()
        || node.facts.conditions.contains_key(&NodeCondition::ShuttingDown)
}

/// The state `after` a change, and its inputs, with every machine back.
pub(super) fn with_all_machines(before: &State, after: &State, inputs: &Inputs) -> (State, Inputs) {
    let mut commands: Vec<Command> = vec![assumed_devices(before, after).into()];
    for node in after.nodes().filter(|node| is_away(node)) {
        let mut facts = node.facts.clone();
        // They describe how the machine went down.
        facts.conditions.clear();
        commands.push(Command::RegisterNode {
            name: node.name.clone(),
            agent: node.agent.clone(),
            facts: Arc::new(facts),
        });
        if node.drain.is_some() {
            commands.push(Kind::Undrain(NodeUndrain { node: node.name.to_string() }).into());
        }
    }
    let mut simulation = Simulation::new(after, inputs.now);
    for command in commands {
        // A machine that cannot return closes no gap.
        let _refused = simulation.run(command);
    }
    let mut inputs = inputs.clone();
    inputs.members.iter_mut().for_each(|member| member.is_healthy = true);
    (simulation.state, inputs)
}

/// A node that is down could not be asked for the devices that the change adds, so it may have them.
fn assumed_devices(before: &State, after: &State) -> DeviceOperation {
    let added =
        after.list::<DevicePath>("").filter(|record| before.get::<DevicePath>(&record.path).is_none());
    let mut paths: Vec<DevicePath> = added.cloned().collect();
    for record in &mut paths {
        record
            .nodes
            .extend(after.nodes().filter(|node| node.status == NodeStatus::Down).map(|node| node.id.0));
        record.nodes.sort_unstable();
    }
    DeviceOperation { paths }
}
