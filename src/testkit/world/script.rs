//! A world that its caller drives step by step. It has default settings, exact leader clocks, and no random users or faults.

use quorate_base::time::Timestamp;
use quorate_model::{Name, NodeFacts, TaskId};
use quorate_state::{Command, State};

use super::{Agent, Failure, Workload, World, queue::Event};

/// The job label that says how long a container needs to pass its checks, in milliseconds.
pub(crate) const STARTUP_LABEL: &str = "startup-ms";

impl World {
    /// Boots the machines `n0`, `n1` and so on. A voter with another name has a machine of its own.
    pub(crate) fn scripted(seed: u64, nodes: &[NodeFacts], voters: &[String], has_transcript: bool) -> Self {
        let mut world = Self::new(seed, has_transcript.then(Vec::new));
        world.workload = Workload::Basic;
        world.is_scripted = true;
        world.power.voters = voters.to_vec();
        world.agents.clear();
        for (index, facts) in nodes.iter().enumerate() {
            let mut agent = Agent::new(index, &mut world.rng);
            agent.facts = facts.clone();
            world.agents.push(agent);
            let delay = world.rng.between(1_000, 2_000);
            world.at(delay, Event::AgentStart { agent: index });
        }
        world.at(0, Event::Elect);
        world.at(500, Event::Images);
        world.start_copies();
        world.start_leases();
        world
    }

    /// Lets `span_ms` pass, or stops at the first broken invariant.
    pub(crate) fn advance(&mut self, span_ms: u64) -> Result<(), Failure> {
        let end = self.now + span_ms;
        while let Some((at, event)) = self.queue.pop_until(end) {
            self.now = at;
            self.handle(event);
            self.failure.take().map_or(Ok(()), Err)?;
        }
        self.now = end;
        Ok(())
    }

    /// Sends a user's command, and retries until there is a response.
    pub(crate) fn submit(&mut self, command: Command) {
        let job =
            if let Command::ApplyJob { spec, .. } = &command { spec.name.clone() } else { Name::first() };
        self.request(job, command);
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn agents(&self) -> &[Agent] {
        &self.agents
    }

    /// The time on the leader's clock.
    pub(crate) fn clock(&self) -> Timestamp {
        self.leader_clock(self.term)
    }

    pub(crate) fn take_transcript(&mut self) -> Vec<String> {
        self.transcript.take().unwrap_or_default()
    }

    /// See [`STARTUP_LABEL`].
    pub(super) fn startup_ms(&self, task: TaskId) -> u64 {
        let spec = self.state.task(task).and_then(|task| self.state.spec_of(task));
        spec.and_then(|spec| spec.labels.get(STARTUP_LABEL)?.parse().ok()).unwrap_or(0)
    }
}
