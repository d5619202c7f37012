//! Simulated tenants. They compete for devices and quota, and run periodic, indexed and rebalanced jobs.

use std::sync::Arc;

use quorate_base::rand::Rng;
use quorate_model::Name;
use quorate_state::{
    Command,
    pb::{self, batch_operation, quota_operation, rollout_operation::Kind},
    preemption,
};

use super::{SAFETY_MS, World, queue::Event};
use crate::{
    generate::pick,
    tenant_jobs::{self, BALANCED, PERIODIC},
};

/// When schedules are paused so that the cluster can come to rest. A stable leader has caught up by then.
const PAUSE_MS: u64 = SAFETY_MS + 15_000;

impl World {
    pub(super) fn tenant_acts(&mut self) {
        let delay = self.rng.between(200, 2_500);
        self.at(delay, Event::Tenant);
        if self.healed() {
            self.pause_schedules();
        } else if self.is_upgraded() {
            let name = pick(&mut self.rng, &tenant_jobs::NAMES, PERIODIC);
            let command =
                if self.rng.chance(0.25) { Some(policy(&mut self.rng)) } else { self.tenant_command(name) };
            if let Some(command) = command {
                self.request_for(name, command);
            }
        }
    }

    /// Pauses the schedules once that is due.
    pub(super) fn pause_schedules(&mut self) {
        if self.now >= PAUSE_MS && self.state.list::<pb::BatchTemplate>("").any(|template| !template.paused) {
            self.request_for(PERIODIC, pause(true));
        }
    }

    fn request_for(&mut self, job: &str, command: Command) {
        if let Ok(job) = job.parse() {
            self.request(job, command);
        }
    }

    fn tenant_command(&mut self, job: &str) -> Option<Command> {
        let rng = &mut self.rng;
        let namespace = Name::default_namespace();
        let name = job.parse::<Name>().ok()?;
        let stored = self.state.job_named(&namespace, &name).filter(|stored| stored.status.wants_tasks());
        Some(match (job, stored.map(|_| rng.below(12))) {
            (_, Some(0)) => Command::DeleteJob { namespace, name, purge: rng.chance(0.5), expect: None },
            (PERIODIC, Some(1..=4)) => pause(rng.chance(0.25)),
            (PERIODIC, Some(5..=8)) => batch_operation::Action::Dispatch(pb::BatchDispatch {
                namespace: namespace.to_string(),
                job: name.to_string(),
                ..Default::default()
            })
            .into(),
            (BALANCED, Some(1..=9)) => {
                let jobs = self.state.jobs().map(|job| job.id.0).collect();
                Kind::Rebalance(pb::RebalanceControl { jobs, cancel: rng.chance(0.15) }).into()
            }
            _ => Command::ApplyJob { spec: Arc::new(tenant_jobs::job(rng, job).ok()?), expect: None },
        })
    }
}

fn pause(paused: bool) -> Command {
    let namespace = Name::default_namespace().to_string();
    let job = PERIODIC.to_owned();
    batch_operation::Action::Pause(pb::BatchPause { namespace, job, paused }).into()
}

/// Turns preemption on or off, or changes the quota.
fn policy(rng: &mut Rng) -> Command {
    let namespace = Name::default_namespace().to_string();
    let (resource, limit) = match rng.below(12) {
        0 => ("cpu", rng.between(4, 16) * 1_000),
        1 => ("memory", rng.between(1, 3) << 30),
        2 => ("tasks", rng.between(15, 40)),
        3 => ("jobs", rng.between(5, 12)),
        4 => ("device/gpu", rng.between(4, 12)),
        5..=6 => return quota_operation::Action::Delete(namespace).into(),
        _ => return preemption::configure(rng.chance(0.85)),
    };
    let limits = [(resource.to_owned(), limit)].into();
    quota_operation::Action::Set(pb::QuotaSet { namespace, limits, remove: Vec::new() }).into()
}
