//! The simulated container lifecycle.

use quorate_base::time::Timestamp;
use quorate_model::{HealthState, NodeStatus, TaskHealth, TaskId, TaskState, TaskStatus};

use super::{
    Container, TaskEntry, World,
    queue::{Assignment, Defect, Event, Uplink},
};
use crate::counters::Sometimes;

impl World {
    /// Applies one assignment.
    pub(super) fn apply_assignment(&mut self, index: usize, order: Assignment) {
        let now = self.agent_clock(index);
        let agent = &mut self.agents[index];
        // A leader that was cut off may start here what its successor has replaced elsewhere.
        let node = self.state.node_named(&agent.name);
        let node_lost = node.is_none_or(|node| node.status == NodeStatus::Down);
        if order.observed.is_terminal() {
            return self.apply_terminal(index, order);
        }
        if let Some(assigned) = agent.assigned.get_mut(&order.task) {
            if order.desired > assigned.desired {
                assigned.desired = order.desired;
                if order.desired >= TaskState::Shutdown && !assigned.status.state.is_terminal() {
                    self.schedule(index, order.task, 10, 800);
                }
            }
            return self.restart_on_request(index, &order);
        }
        let status = TaskStatus { seq: order.seq, ..TaskStatus::by_manager(TaskState::Assigned, now) };
        let assigned = TaskEntry {
            desired: order.desired,
            status,
            acked: order.seq,
            restarts_asked: order.restarts_asked,
            batch: order.batch,
            defect: order.defect,
        };
        agent.assigned.insert(order.task, assigned);
        let container = Container {
            job: order.job,
            slot: order.slot,
            phase: TaskState::Accepted,
            node_lost,
            crashes: order.defect == Some(Defect::Crashes),
            passed_checks: None,
            token: 0,
        };
        agent.containers.insert(order.task, container);
        self.see(index, order.task, TaskState::Accepted);
        self.schedule(index, order.task, 5, 200);
    }

    /// Restarts a container in place if a user has asked for that since the last assignment.
    fn restart_on_request(&mut self, index: usize, order: &Assignment) {
        let agent = &mut self.agents[index];
        let Some(assigned) = agent.assigned.get_mut(&order.task) else { return };
        let is_new = order.restarts_asked > assigned.restarts_asked;
        assigned.restarts_asked = assigned.restarts_asked.max(order.restarts_asked);
        if is_new && assigned.status.state == TaskState::Running && assigned.desired <= TaskState::Running {
            self.await_restart(index, order.task);
        }
    }

    /// Confirms what was asked of running tasks, such as a fence. The next heartbeat reports it.
    pub(super) fn confirm_controls(&mut self, index: usize) {
        for (task, TaskEntry { status, .. }) in &mut self.agents[index].assigned {
            let generation = self.state.task(*task).map_or(0, |task| task.control().generation());
            if status.state == TaskState::Running && status.control_done < generation {
                status.control_done = generation;
                status.seq += 1;
            }
        }
    }

    /// Applies an assignment that the managers consider terminal: stops its container and starts nothing.
    fn apply_terminal(&mut self, index: usize, order: Assignment) {
        let now = self.agent_clock(index);
        let agent = &mut self.agents[index];
        let assigned = agent.assigned.entry(order.task).or_insert_with(|| {
            let status = TaskStatus { seq: order.seq, ..TaskStatus::by_manager(order.observed, now) };
            TaskEntry {
                desired: order.desired,
                status,
                acked: order.seq,
                restarts_asked: order.restarts_asked,
                batch: order.batch,
                defect: order.defect,
            }
        });
        assigned.desired = assigned.desired.max(order.desired);
        if !assigned.status.state.is_terminal() {
            assigned.status.state = order.observed;
        }
        // The managers accept no further reports for it.
        assigned.acked = assigned.status.seq;
        let Some(container) = agent.containers.get_mut(&order.task) else { return };
        container.token = 0;
        if !container.phase.is_terminal() {
            let ran = std::mem::replace(&mut container.phase, TaskState::Shutdown) == TaskState::Running;
            if ran {
                let name = agent.name.clone();
                self.journal.killed(&self.state, &name, order.task);
            }
        }
    }

    /// Stops and forgets a task that is no longer assigned.
    pub(super) fn drop_task(&mut self, index: usize, task: TaskId) {
        let agent = &mut self.agents[index];
        agent.assigned.remove(&task);
        let Some(container) = agent.containers.remove(&task) else { return };
        if container.phase == TaskState::Running {
            let name = agent.name.clone();
            self.journal.killed(&self.state, &name, task);
        }
    }

    fn schedule(&mut self, index: usize, task: TaskId, min: u64, max: u64) {
        let delay = self.rng.between(min, max);
        self.journal.tokens += 1;
        let token = self.journal.tokens;
        if let Some(container) = self.agents[index].containers.get_mut(&task) {
            container.token = token;
            self.at(delay, Event::Work { agent: index, task, token });
        }
    }

    /// A container's next step is due.
    pub(super) fn work(&mut self, index: usize, task: TaskId, token: u64) {
        let agent = &self.agents[index];
        let Some(container) = agent.containers.get(&task).filter(|c| c.token == token) else { return };
        let phase = container.phase;
        let Some(assigned) = agent.assigned.get(&task).filter(|_| agent.up) else {
            // A container can exit while its agent is down.
            if phase == TaskState::Running && !self.healed() {
                self.set_phase(index, task, TaskState::Failed);
            }
            return self.forget_step(index, task);
        };
        if assigned.desired >= TaskState::Shutdown {
            self.see(index, task, TaskState::Shutdown);
            return;
        }
        let defect = assigned.defect.filter(|_| !self.healed());
        let probing = !assigned.status.is_ready();
        let fails = !self.healed() && self.rng.chance(self.profile.failing);
        let lacks_image = phase == TaskState::Preparing && !self.pull_images(index, task);
        match phase {
            TaskState::Accepted => self.go_on(index, task, TaskState::Preparing),
            TaskState::Preparing if fails || lacks_image || defect == Some(Defect::Missing) => {
                self.see(index, task, TaskState::Rejected)
            }
            TaskState::Preparing => self.go_on(index, task, TaskState::Starting),
            TaskState::Starting if fails => self.see(index, task, TaskState::Failed),
            TaskState::Starting => self.begin_running(index, task),
            TaskState::Running if defect == Some(Defect::NeverReady) => {
                self.schedule(index, task, 500, 1_500)
            }
            TaskState::Running if probing => self.pass_checks(index, task),
            TaskState::Running => self.end(index, task),
            _ => {}
        }
    }

    fn forget_step(&mut self, index: usize, task: TaskId) {
        if let Some(container) = self.agents[index].containers.get_mut(&task) {
            container.token = 0;
        }
    }

    fn go_on(&mut self, index: usize, task: TaskId, phase: TaskState) {
        self.see(index, task, phase);
        self.schedule(index, task, 5, 300);
    }

    fn begin_running(&mut self, index: usize, task: TaskId) {
        if self.is_held_by_lease(index, task) || self.awaits_volume(index, task) {
            return self.schedule(index, task, 200, 200);
        }
        self.see(index, task, TaskState::Running);
        self.mount_volumes(index, task);
        let startup_ms = self.startup_ms(task);
        self.schedule(index, task, startup_ms + 10, startup_ms + 500);
        self.check_scene();
    }

    fn pass_checks(&mut self, index: usize, task: TaskId) {
        if let Some(container) = self.agents[index].containers.get_mut(&task) {
            container.passed_checks = Some(self.now);
        }
        let Some(assigned) = self.agents[index].assigned.get_mut(&task) else { return };
        assigned.status.health = Some(health(HealthState::Healthy).into());
        assigned.status.seq += 1;
        let short = assigned.batch || assigned.defect == Some(Defect::Crashes);
        self.report(index, task);
        if short {
            self.schedule(index, task, 100, 4_000);
        } else if !self.healed() && self.rng.chance(self.profile.failing * 2.0) {
            self.schedule(index, task, 300, 20_000);
        }
    }

    /// A running container ends, or is restarted in place.
    fn end(&mut self, index: usize, task: TaskId) {
        let batch = self.agents[index].assigned.get(&task).is_some_and(|h| h.batch);
        if self.healed() && !batch {
            return;
        }
        if self.healed() {
            return self.see(index, task, TaskState::Complete);
        }
        match self.rng.below(10) {
            0..=2 if !batch => {
                self.counters.record(Sometimes::RestartedInPlace);
                self.await_restart(index, task);
            }
            3..=4 => self.see(index, task, TaskState::Failed),
            5 if !batch => self.see(index, task, TaskState::Shutdown),
            6..=7 if !batch => self.see(index, task, TaskState::Failed),
            _ => self.see(index, task, TaskState::Complete),
        }
    }

    /// Schedules an in-place restart, clearing `running_since` until then.
    pub(super) fn await_restart(&mut self, index: usize, task: TaskId) {
        self.set_phase(index, task, TaskState::Starting);
        let at = self.agent_clock(index);
        if let Some(assigned) = self.agents[index].assigned.get_mut(&task) {
            let seq = assigned.status.seq + 1;
            let restarts = assigned.status.restarts + 1;
            assigned.status =
                TaskStatus { seq, restarts, at, running_since: None, ..assigned.status.clone() };
        }
        self.report(index, task);
        self.schedule(index, task, 50, 3_000);
    }

    /// Reconciles the ledger with the containers after an agent start.
    pub(super) fn adopt(&mut self, index: usize) {
        let agent = &self.agents[index];
        let known: Vec<(TaskId, TaskState, bool)> = agent
            .assigned
            .iter()
            .filter(|(_, assigned)| !assigned.status.state.is_terminal())
            .filter_map(|(task, assigned)| {
                let container = agent.containers.get(task)?;
                let has_missed_checks = container.token == 0 && !assigned.status.is_ready();
                let needs_step = assigned.desired >= TaskState::Shutdown || has_missed_checks;
                Some((*task, container.phase, needs_step))
            })
            .collect();
        let mut adopted = false;
        for (task, phase, needs_step) in known {
            if phase.is_terminal() {
                self.counters.record(Sometimes::EndedUnseen);
                self.see(index, task, phase);
            } else if needs_step || phase < TaskState::Running {
                self.schedule(index, task, 5, 300);
            } else {
                adopted = true;
            }
        }
        self.counters.record_if(adopted, Sometimes::AgentRestarted);
    }

    fn set_phase(&mut self, index: usize, task: TaskId, phase: TaskState) {
        if let Some(container) = self.agents[index].containers.get_mut(&task) {
            container.phase = phase;
            container.passed_checks = None;
        }
    }

    /// Records and reports a state change.
    fn see(&mut self, index: usize, task: TaskId, state: TaskState) {
        self.set_phase(index, task, state);
        let now = self.agent_clock(index);
        let agent = &mut self.agents[index];
        let Some(assigned) = agent.assigned.get_mut(&task) else { return };
        let running_since = match state {
            TaskState::Running => Some(now),
            _ => assigned.status.running_since,
        };
        assigned.status = TaskStatus {
            state,
            seq: assigned.status.seq + 1,
            at: now,
            running_since,
            restarts: assigned.status.restarts,
            control_done: assigned.status.control_done,
            health: (state == TaskState::Running).then(|| health(HealthState::Starting).into()),
            ..TaskStatus::by_manager(state, now)
        };
        self.report(index, task);
    }

    fn report(&mut self, index: usize, task: TaskId) {
        let agent = &self.agents[index];
        let Some(assigned) = agent.assigned.get(&task).filter(|_| agent.welcomed) else { return };
        let reports = vec![quorate_state::Report { task, status: assigned.status.clone() }];
        self.send_to_leader(index, Uplink::Statuses(reports));
    }

    /// An agent's clock is off by up to an hour.
    fn agent_clock(&self, index: usize) -> Timestamp {
        let skew = [0, 5_000, 3_600_000, 1_000, 0][index % 5];
        let ahead = index.is_multiple_of(2);
        let wall = self.wall().as_millis();
        Timestamp::from_millis(if ahead { wall + skew } else { wall - skew })
    }
}

fn health(state: HealthState) -> TaskHealth {
    TaskHealth { state, output: "".into(), lapses: 0 }
}
