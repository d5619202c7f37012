//! The simulated log. A proposal can be delayed, lost or committed in another term.

use quorate_base::time::Timestamp;
use quorate_model::{Name, Task, Term};
use quorate_state::{
    Actor, Applied, Command, Envelope, Object, Position, apply,
    pb::{operation::Area, volume_operation::Action},
};

use super::{
    Workload, World,
    queue::{Event, ReplyTo},
};
use crate::{
    counters::Sometimes,
    invariants::{self, Step},
};

impl World {
    /// Proposes a control-plane command.
    pub(super) fn propose(&mut self, term: Term, delay: u64, command: Command, reply_to: ReplyTo) {
        let envelope = Box::new(Envelope {
            proposed_at: self.leader_clock(term),
            fence: Some(term),
            actor: Actor::Manager(Name::default_namespace()),
            request: None,
            trace: None,
            audit: None,
            command,
        });
        self.at(delay, Event::Commit { term, envelope, reply_to });
    }

    /// Proposes a command whose result nobody awaits.
    pub(super) fn propose_for_duty(&mut self, term: Term, command: Command) {
        let delay = self.rng.between(2, 30);
        self.propose(term, delay, command, ReplyTo::Duty);
    }

    /// A leader's clock is off by up to two seconds, in each term by another amount.
    pub(super) fn leader_clock(&self, term: Term) -> Timestamp {
        if self.is_scripted {
            return self.wall();
        }
        let skew = term.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) % 4_000;
        Timestamp::from_millis(self.wall().as_millis() + skew - 2_000)
    }

    /// Handles a proposal reaching the log.
    ///
    /// A dead leader's proposal is lost, committed in its own term, or appended by the new leader, where its fence
    /// must reject it. The log has no gaps: once a proposal is lost, so are all later ones of that term.
    pub(super) fn commit(&mut self, term: Term, envelope: &Envelope, reply_to: &ReplyTo) {
        let led = self.leader().is_some();
        if term == self.term && led {
            self.append(term, envelope, reply_to, true);
        } else if term == self.term {
            self.torn |= self.rng.chance(0.4);
            if !self.torn {
                self.counters.record(Sometimes::OldTermCommitted);
                self.append(term, envelope, reply_to, false);
            }
        } else if led && self.rng.chance(0.5) {
            self.append(self.term, envelope, reply_to, true);
        }
    }

    fn append(&mut self, term: Term, envelope: &Envelope, reply_to: &ReplyTo, responds: bool) {
        let at = Position { term, index: self.state.applied().index.next() };
        let before = self.state.clone();
        let applied = apply(&mut self.state, at, envelope);
        self.entries += 1;
        self.changes += u64::from(!is_standby_update(&envelope.command));
        self.line(|| format!("{at:?} {:?} => {:?}", envelope.command, applied.outcome));
        for event in &applied.events {
            if let Object::Task(task) = &event.object {
                self.line(|| format!("  {:?} {}", event.change, describe(task)));
            }
        }
        self.trace.word(at.index.0 << 1 | u64::from(applied.outcome.is_ok()));
        self.observe(&before, envelope, &applied);
        match self.workload {
            Workload::Basic | Workload::Fencing => {}
            Workload::Synchronous => self.observe_disks(&before, envelope, &applied),
            Workload::Stacks => self.observe_stacks(&before),
            Workload::Drains => self.observe_drains(&before),
            Workload::Tenants => self.observe_tenants(&before, envelope, &applied),
            Workload::Combined => self.observe_combined(&before, envelope, &applied),
        }
        self.journal.record(self.now, envelope, &applied);
        self.journal.record_states(self.now, &before, &self.state, &envelope.command);
        let step = Step {
            before: &before,
            after: &self.state,
            planned_on: if let ReplyTo::Controller { view } = reply_to { view } else { &before },
            at,
            envelope,
            applied: &applied,
            journal: &self.journal,
            agents: &self.agents,
            now_ms: self.now,
        };
        let broken = invariants::after_step(&step);
        self.fail(broken);
        // Neither a dead leader nor its clients learn of the commit.
        if responds {
            self.answered(term, reply_to, &applied);
        }
        self.wake_leader();
        let step = envelope.fence.is_some() && matches!(envelope.command, Command::Operation(_));
        if step && !self.healed() && self.rng.chance(self.profile.step_kills_leader) {
            self.counters.record(Sometimes::LeaderChangedMidDeployment);
            let cut_off = self.rng.chance(0.3);
            self.lose_leader(cut_off);
        }
    }

    /// Notifies the controller and dispatcher of a new state.
    fn wake_leader(&mut self) {
        let Some(term) = self.leader().map(|l| l.term) else { return };
        self.ask_pass(term, 5);
        self.ask_dispatch(term);
    }

    fn answered(&mut self, term: Term, reply_to: &ReplyTo, applied: &Applied) {
        match *reply_to {
            ReplyTo::Controller { .. } => self.plan_answered(term, applied),
            ReplyTo::Reports { agent, ref marks } => self.acknowledge(term, agent, marks.clone()),
            ReplyTo::Session { agent, conn } => self.session_answered(term, agent, conn, applied),
            ReplyTo::Duty => {}
            ReplyTo::Client { request } => self.client_answered(request, applied),
        }
    }
}

fn is_standby_update(command: &Command) -> bool {
    let Command::Operation(operation) = command else { return false };
    matches!(operation.area(), Area::Volume(volume) if matches!(volume.action, Some(Action::StandbyReport(_))))
}

/// A task's line in the transcript. Commands do not name the tasks that they create.
fn describe(task: &Task) -> String {
    let Task { id, job, slot, version, attempt, node, desired, status, tracking, .. } = task;
    format!(
        "{id} {job:?} slot {slot} version {version} attempt {attempt} on {node:?}: {:?}, desired {desired:?}, ready {}, \
         {tracking:?}",
        status.state,
        status.is_ready()
    )
}
