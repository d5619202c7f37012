//! Endpoints on nodes that are marked down.

use std::time::Duration;

use quorate_model::{NodeStatus, TaskState};
use quorate_wire::agent::{NetworkMap, network_map, network_update};

use super::*;

fn serve(lab: &mut Lab, key: &str, node: NodeId) -> u64 {
    let task = place(lab, key, node).unwrap();
    lab.report(task, TaskState::Running).unwrap();
    task.0
}

fn mark_down(lab: &mut Lab, node: NodeId) {
    lab.done(Command::SetNodeStatus { node, status: NodeStatus::Down, reason: String::new() }).unwrap();
}

/// Follows the state by updates, as a node does.
struct Follower {
    map: NetworkMap,
    state: State,
}

impl Follower {
    fn of(lab: &Lab) -> Self {
        Self { map: network_map(&lab.state), state: lab.state.clone() }
    }

    fn ready(&mut self, lab: &Lab) -> Vec<u64> {
        self.map.apply(network_update(&self.state, &lab.state).unwrap_or_default());
        self.state = lab.state.clone();
        assert_eq!(self.map.endpoints, network_map(&lab.state).endpoints);
        self.map.endpoints.iter().filter(|(_, endpoint)| endpoint.ready).map(|(id, _)| *id).collect()
    }
}

#[test]
fn a_service_keeps_its_last_endpoints_until_another_is_ready() {
    let lab = &mut cluster(json!({"mode": "overlay"}));
    let nodes = [1, 2, 3, 4].map(|number| join(lab, number));
    expect(lab, run("a/web", ""), "");
    let tasks = [0, 1, 2].map(|index| serve(lab, "a/web", nodes[index]));
    let mut follower = Follower::of(lab);

    mark_down(lab, nodes[0]);
    assert_eq!(follower.ready(lab), tasks[1..]);
    lab.pass(Duration::from_secs(60));
    mark_down(lab, nodes[1]);
    assert_eq!(follower.ready(lab), tasks[2..]);
    mark_down(lab, nodes[2]);
    assert_eq!(follower.ready(lab), tasks[1..], "those that were lost last");
    assert_eq!(follower.map.peers.len(), nodes.len(), "down nodes keep their tunnels");
    assert!(tasks.iter().all(|task| !follower.map.endpoints[task].address.is_empty()));

    let replacement = place(lab, "a/web", nodes[3]).unwrap();
    assert_eq!(follower.ready(lab), tasks[1..]);
    lab.report(replacement, TaskState::Running).unwrap();
    assert_eq!(follower.ready(lab), [replacement.0]);
    join(lab, 1);
    assert_eq!(follower.ready(lab), [tasks[0], replacement.0], "a returning node serves again");
}

#[test]
fn a_task_that_is_being_stopped_or_was_never_ready_is_not_kept() {
    let lab = &mut cluster(json!({"mode": "overlay"}));
    let node = join(lab, 1);
    expect(lab, run("a/web", ""), "");
    let task = serve(lab, "a/web", node);
    place(lab, "a/web", node).unwrap();
    let mut follower = Follower::of(lab);
    mark_down(lab, node);
    assert_eq!(follower.ready(lab), [task]);
    lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![TaskId(task)] }).unwrap();
    assert_eq!(follower.ready(lab), [0; 0]);
}
