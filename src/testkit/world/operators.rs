//! Simulated operators. They upgrade the cluster, release good and bad versions, steer deployments and maintain nodes.

use std::sync::Arc;

use quorate_model::{ClusterVersion, JobSpec, Name};
use quorate_state::{
    Command,
    pb::{self, DeploymentStatus, RolloutVerb, rollout_operation::Kind},
};

use super::{SAFETY_MS, World, queue::Event};
use crate::generate::{self, GLOBAL, GLOBAL_BATCH, SERVICES, pick};

/// When the operators resume halted deployments: once the cluster has recovered from its last faults.
pub(super) const RESUME_MS: u64 = SAFETY_MS + 30_000;
/// How often they check on deployments after the faults, in milliseconds.
const ROUND_MS: u64 = 5_000;

impl World {
    pub(super) fn operator_acts(&mut self) {
        let pause = if self.healed() { ROUND_MS } else { self.rng.between(200, 3_000) };
        self.at(pause, Event::Operator);
        if !self.is_upgraded() {
            if self.now >= self.profile.upgrade_ms {
                self.request(Name::first(), Command::RaiseVersion { version: ClusterVersion::NEWEST });
            }
        } else if self.healed() {
            self.finish_deployments();
        } else if self.workload.has_random_jobs() {
            self.operate();
        }
    }

    fn operate(&mut self) {
        if self.rng.chance(0.3) {
            let command = self.maintenance().into();
            self.request(Name::first(), command);
        } else {
            let name =
                pick(&mut self.rng, &[SERVICES[0], SERVICES[0], SERVICES[1], SERVICES[2], GLOBAL], GLOBAL);
            let name = if self.rng.chance(0.05) { GLOBAL_BATCH } else { name };
            if let Ok(name) = name.parse()
                && let Some(command) = self.job_command(&name)
            {
                self.request(name, command);
            }
        }
    }

    fn job_command(&mut self, name: &Name) -> Option<Command> {
        let rng = &mut self.rng;
        let stored = self.state.job_named(&Name::default_namespace(), name);
        let Some(stored) = stored.filter(|_| name.as_str() != GLOBAL_BATCH) else {
            return Some(Command::ApplyJob {
                spec: Arc::new(generate::job(rng, name.as_str()).ok()?),
                expect: None,
            });
        };
        let namespace = stored.namespace.to_string();
        let job = name.to_string();
        Some(match (rng.below(10), self.state.deployment(stored).map(pb::Deployment::status)) {
            (0, _) => {
                control(name, pick(rng, &[RolloutVerb::Pause, RolloutVerb::Rollback], RolloutVerb::Pause))
            }
            (1..=5, Some(DeploymentStatus::AwaitingPromotion)) => control(name, RolloutVerb::Promote),
            (1..=3, Some(DeploymentStatus::Paused | DeploymentStatus::Failed)) => {
                control(name, RolloutVerb::Resume)
            }
            (1, _) => Kind::Restart(pb::RolloutRestart { namespace, job, ..Default::default() }).into(),
            (2, _) => Kind::Revert(pb::RolloutRevert {
                namespace,
                job,
                version: stored.version.0 - 1,
                expect: None,
            })
            .into(),
            _ => Command::ApplyJob {
                spec: Arc::new(generate::release(rng, JobSpec::clone(stored.spec()?))),
                expect: None,
            },
        })
    }

    fn maintenance(&mut self) -> Kind {
        let rng = &mut self.rng;
        let node = format!("n{}", rng.below(self.agents.len() as u64));
        match rng.below(10) {
            0..=1 => Kind::Drain(pb::NodeDrain {
                node,
                deadline_ms: pick(rng, &[None, None, Some(2_000), Some(20_000)], None),
                ignore_global: rng.chance(0.3),
                message: String::new(),
                move_volumes: false,
                move_limit_rate: 0,
            }),
            2 => Kind::Cordon(pb::NodeCordon { node, cordoned: true }),
            3 => {
                let set = [("zone".to_owned(), pick(rng, &["a", "b"], "a").to_owned())].into();
                Kind::Label(pb::NodeLabel { node, set, remove: Vec::new() })
            }
            4..=5 => Kind::RemoveNode(pb::NodeRemove { node, force: false }),
            _ => Kind::Undrain(pb::NodeUndrain { node }),
        }
    }

    /// Resumes each halted deployment once and promotes all canaries, so that only a real obstacle stops a rollout.
    fn finish_deployments(&mut self) {
        let view = self.state.clone();
        let resume = (RESUME_MS..RESUME_MS + ROUND_MS).contains(&self.now);
        for job in view.jobs() {
            let verb = match view.deployment(job).map(pb::Deployment::status) {
                Some(DeploymentStatus::AwaitingPromotion) => RolloutVerb::Promote,
                Some(DeploymentStatus::Paused | DeploymentStatus::Failed) if resume => RolloutVerb::Resume,
                _ => continue,
            };
            self.request(job.name.clone(), control(&job.name, verb));
        }
    }
}

pub(super) fn control(job: &Name, verb: RolloutVerb) -> Command {
    let namespace = Name::default_namespace().to_string();
    let job = job.to_string();
    Kind::Control(pb::RolloutControl { namespace, job, version: 0, verb: verb.into() }).into()
}
