//! Fault injection. Each seed has its own mix of faults.

use quorate_base::rand::Rng;

use super::{World, queue::Event};

/// The fault weights of one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Profile {
    leader_dies: u64,
    leader_cut_off: u64,
    controller_forgets: u64,
    agent_dies: u64,
    link_breaks: u64,
    disk_emptied: u64,
    /// Probability that a step of a container fails.
    pub(super) failing: f64,
    /// Mean time between faults, in milliseconds.
    pause_ms: u64,
    /// Probability that the leader is lost right after a rollout step.
    pub(super) step_kills_leader: f64,
    /// When the cluster version is raised, in milliseconds.
    pub(super) upgrade_ms: u64,
}

impl Profile {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut weight = |max| if rng.chance(0.35) { 0 } else { rng.between(1, max) };
        Self {
            leader_dies: weight(6),
            leader_cut_off: weight(6),
            controller_forgets: weight(6),
            agent_dies: weight(6),
            link_breaks: weight(6),
            disk_emptied: weight(1),
            failing: weight(3) as f64 * 0.05,
            pause_ms: 500 + weight(6) * 600,
            step_kills_leader: weight(3) as f64 * 0.03,
            upgrade_ms: weight(12).saturating_sub(7) * 12_000,
        }
    }

    /// The same mix with fewer faults, at the newest cluster version. Deadlines need undisturbed time to pass.
    pub(super) fn calmer(self) -> Self {
        Self {
            failing: self.failing / 5.0,
            pause_ms: self.pause_ms * 4,
            step_kills_leader: self.step_kills_leader / 8.0,
            upgrade_ms: 0,
            ..self
        }
    }
}

impl World {
    pub(super) fn fault(&mut self) {
        if self.healed() {
            return;
        }
        let pause = self.rng.between(self.profile.pause_ms / 2, self.profile.pause_ms * 2);
        self.at(pause, Event::Fault);
        let Profile {
            leader_dies,
            leader_cut_off,
            controller_forgets,
            agent_dies,
            link_breaks,
            disk_emptied,
            ..
        } = self.profile;
        let weights =
            [leader_dies, leader_cut_off, controller_forgets, agent_dies, link_breaks, disk_emptied];
        let mut drawn = self.rng.below(weights.iter().sum());
        let agent = self.rng.below(self.agents.len() as u64) as usize;
        let kind = weights.iter().position(|weight| {
            let hit = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            hit
        });
        match kind {
            Some(0) => self.lose_leader(false),
            Some(1) => self.lose_leader(true),
            Some(2) => self.forget_plan(),
            Some(3) => {
                self.crash_agent(agent);
                let back = self.rng.between(100, 9_000);
                self.at(back, Event::AgentStart { agent });
            }
            Some(4) => {
                self.link(agent, false);
                let back = self.rng.between(300, 12_000);
                self.at(back, Event::LinkUp { agent });
            }
            Some(5) => {
                self.empty_disk(agent);
                let back = self.rng.between(500, 5_000);
                self.at(back, Event::AgentStart { agent });
            }
            Some(_) | None => {}
        }
    }

    /// Heals all faults for the rest of the run.
    pub(super) fn heal(&mut self) {
        for agent in 0..self.agents.len() {
            self.link(agent, true);
            self.start_agent(agent);
        }
        if self.leader().is_none() {
            self.at(500, Event::Elect);
        }
    }
}
