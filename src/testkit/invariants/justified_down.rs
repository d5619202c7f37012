//! A node is marked down only if its agent was unreachable, never because of elections.

use quorate_model::NodeStatus;

use super::{Invariant, Step, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new(
        "only unreachable nodes are marked down",
        "a new leader gives every node a whole lease before it counts anything as lost",
    )
};

/// A judgement made while the node was down may be applied just after it came back.
const CROSSING_MS: u64 = 100;

/// A lease, and the time a plan takes to be applied. A healthy agent finds a new leader within its lease.
const MAX_MS: u64 = 5_500;

fn check(step: &Step<'_>) -> Verdict {
    for node in step.after.nodes().filter(|n| n.status == NodeStatus::Down) {
        let was_ready = step.before.node(node.id).is_some_and(|n| n.status == NodeStatus::Ready);
        let Some(agent) = step.agents.iter().find(|a| a.name == node.name) else { continue };
        let healthy_for = step.now_ms.saturating_sub(agent.healthy_since);
        // An agent with a wiped disk must wait for its old identity to expire.
        let came_back = step.journal.came_back.get(&node.id).copied().unwrap_or(0);
        // A judgement that is in flight when a pause begins is applied after it.
        let pause = &step.journal.last_pause;
        let spans_pause = came_back <= pause.start && pause.end <= step.now_ms;
        let paused_ms = if spans_pause { pause.end - pause.start } else { 0 };
        let crossed = came_back > 0 && came_back + CROSSING_MS + paused_ms >= step.now_ms;
        let wronged = was_ready
            && !crossed
            && agent.healthy()
            && agent.identity() == node.agent
            && healthy_for > MAX_MS;
        ensure(!wronged, || {
            format!("{} is marked down though its agent is healthy for {healthy_for} ms", node.name)
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_model::NodeId;
    use quorate_state::Command;

    use super::*;
    use crate::invariants::fixture::Case;

    #[test]
    fn trips_when_a_healthy_agent_is_given_up() {
        let down =
            || Command::SetNodeStatus { node: NodeId(1), status: NodeStatus::Down, reason: "x".into() };
        let verdict = |modify: &dyn Fn(&mut Case)| {
            let mut case = Case::new();
            modify(&mut case);
            case.step(down(), INVARIANT.step, |_| {})
        };
        assert!(verdict(&|_| {}).unwrap_err().contains("n1 is marked down"));
        let back = |at| move |case: &mut Case| _ = case.journal.came_back.insert(NodeId(1), at);
        assert!(verdict(&back(59_000)).is_err(), "that is long ago");
        assert_eq!(verdict(&back(59_950)), Ok(()));
        assert_eq!(verdict(&|case| case.agents[1].up = false), Ok(()));
        assert_eq!(verdict(&|case| case.agents[1].linked = false), Ok(()));
        assert_eq!(verdict(&|case| case.agents[1].healthy_since = 55_000), Ok(()));
        assert_eq!(verdict(&|case| case.agents[1].disk = 2), Ok(()));
    }
}
