//! Faults of the combined workload that break nothing: the containers keep running through blips and pauses.

use quorate_model::Term;

use super::{SAFETY_MS, World, queue::Event};
use crate::counters::{Operation, Sometimes};

/// An interval in which part of the cluster does not run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pause {
    /// The leader that is paused. `None` pauses every machine.
    leader: Option<Term>,
    until: u64,
}

impl World {
    pub(super) fn outage(&mut self) {
        // Longer than a lease, and over before the faults are healed.
        let length = self.rng.between(6_000, 11_000);
        if self.now + length >= SAFETY_MS {
            return;
        }
        let calm = self.rng.between(5_000, 30_000);
        self.at(length + calm, Event::Outage);
        match self.rng.below(8) {
            0..=1 => self.blip(self.agents.len(), length),
            2..=4 => {
                let count = self.rng.between(1, self.agents.len() as u64 - 1);
                self.blip(count as usize, length);
            }
            5 => self.pause(None, length),
            _ => {
                let Some(term) = self.leader().map(|leader| leader.term) else { return };
                self.pause(Some(term), length);
                // With other managers, one of them takes over. The old leader wakes up unaware of that.
                if self.rng.chance(0.5) {
                    self.lose_leader(true);
                }
            }
        }
    }

    /// Cuts `count` agents off. They come back one by one.
    fn blip(&mut self, count: usize, length: u64) {
        self.meet_every_job(Operation::Blip);
        self.counters.record_if(count == self.agents.len(), Sometimes::AllCutOff);
        let mut agents: Vec<usize> = (0..self.agents.len()).collect();
        self.rng.shuffle(&mut agents);
        for agent in agents.into_iter().take(count) {
            self.link(agent, false);
            let back = length + self.rng.below(1_000);
            self.at(back, Event::LinkUp { agent });
        }
    }

    fn pause(&mut self, leader: Option<Term>, length: u64) {
        self.meet_every_job(Operation::Pause);
        self.counters.record(if leader.is_some() { Sometimes::LeaderPaused } else { Sometimes::AllPaused });
        self.journal.stable_since = None;
        self.journal.last_pause = self.now..self.now + length;
        self.pause = Some(Pause { leader, until: self.now + length });
        self.at(length, Event::Wake);
    }

    /// Whether the leader of a term is paused, and so answers no call.
    pub(super) fn is_paused(&self, term: Term) -> bool {
        self.pause.is_some_and(|pause| pause.leader == Some(term))
    }

    /// How long an event has to wait for the end of a pause, if it does.
    pub(super) fn pause_delay(&self, event: &Event) -> Option<u64> {
        let pause = self.pause.filter(|pause| pause.until > self.now)?;
        let waits = pause.leader.is_none() || pause.leader == event.leader();
        waits.then_some(pause.until - self.now)
    }

    /// Ends a pause. The time in which a leader did not run counts against no lease.
    pub(super) fn wake(&mut self) {
        let Some(pause) = self.pause.take() else { return };
        let woken = |term: Term| pause.leader.is_none_or(|paused| paused == term);
        for leader in self.leaders.iter_mut().filter(|leader| woken(leader.term)) {
            leader.since = self.now;
        }
        if self.leader().is_some_and(|leader| woken(leader.term)) {
            self.journal.stable_since = Some(self.now);
        }
    }
}
