//! The operators of the combined workload. They use every feature on one application, whatever state it is in.

use std::sync::Arc;

use quorate_model::{Job, JobKind, JobSpec, Name, secret::DataKind};
use quorate_state::{
    Command,
    pb::{
        self, DeploymentStatus, RolloutVerb, operation::Area, rollout_operation::Kind,
        secret_operation::Action,
    },
    preemption,
    secret::DataId,
};

use super::{World, operators::control, queue::Event};
use crate::{
    application::{self, DATA, DEPLOYED, MIGRATION, URGENT},
    generate::pick,
};

/// The time that the application gets to start before anything is changed, in milliseconds.
pub(super) const WARM_UP_MS: u64 = 8_000;
const KEY_ID: &str = "key";

impl World {
    pub(super) fn combined_acts(&mut self) {
        let pause = self.rng.between(200, 1_400);
        self.at(pause, Event::Combined);
        if self.healed() {
            return self.pause_schedules();
        }
        let mut commands = self.missing_setup();
        if commands.is_empty() && self.now >= WARM_UP_MS {
            commands.extend(self.operation());
        }
        for command in commands {
            let job = match &command {
                Command::ApplyJob { spec, .. } => spec.name.clone(),
                Command::DeleteJob { name, .. } | Command::ScaleJob { name, .. } => name.clone(),
                Command::Operation(operation) => rollout_job(operation.area()).unwrap_or_else(Name::first),
                _ => Name::first(),
            };
            self.request(job, command);
        }
    }

    /// The next commands that install the application. Each stage needs the one before.
    fn missing_setup(&mut self) -> Vec<Command> {
        if !self.is_upgraded() {
            return Vec::new();
        }
        if self.state.keyring().is_none() {
            let init = pb::SecretKeyringInit { key_id: KEY_ID.to_owned(), ..Default::default() };
            return vec![Action::InitKeyring(init).into(), preemption::configure(true)];
        }
        let kinds = [DataKind::Secret, DataKind::Config].into_iter();
        let missing = kinds.filter(|kind| data_id(*kind).record(&self.state).is_err());
        let data: Vec<Command> = missing.map(|kind| Action::Create(data_write(kind, 0)).into()).collect();
        if !data.is_empty() {
            return data;
        }
        let mut specs = Vec::new();
        for name in DEPLOYED {
            if self.job(name).is_none() {
                specs.extend(application::first_release(&mut self.rng, name, self.now));
            }
        }
        if !specs.is_empty() {
            specs.extend(application::migration());
        }
        let create = |spec| Command::ApplyJob { spec: Arc::new(spec), expect: Some(Default::default()) };
        specs.into_iter().map(create).collect()
    }

    fn job(&self, name: &str) -> Option<Arc<Job>> {
        self.state.job_named(&Name::default_namespace(), &name.parse().ok()?).cloned()
    }

    fn operation(&mut self) -> Option<Command> {
        let tag = self.now;
        Some(match self.rng.below(30) {
            0..=1 => {
                let kind = pick(&mut self.rng, &[DataKind::Secret, DataKind::Config], DataKind::Config);
                Action::Rotate(data_write(kind, tag)).into()
            }
            2..=4 => self.node_operation().into(),
            5..=6 => submit(application::schedule(&mut self.rng, tag).ok()?),
            7..=8 => match self.job(URGENT) {
                Some(job) if self.rng.chance(0.5) => delete(&job, true),
                _ => submit(application::urgent(&mut self.rng, tag).ok()?),
            },
            9 if self.job(MIGRATION).is_none() && self.rng.chance(0.3) => {
                submit(application::migration().ok()?)
            }
            _ => {
                let name = pick(&mut self.rng, &DEPLOYED, DEPLOYED[0]);
                let job = self.job(name)?;
                self.job_operation(&job)?
            }
        })
    }

    /// Halted deployments are mostly left as they are, so that other operations meet them.
    fn job_operation(&mut self, job: &Job) -> Option<Command> {
        use DeploymentStatus::{AwaitingPromotion, Failed, Paused, Running, Successful};
        let deployment = self.state.deployment(job)?;
        let namespace = job.namespace.to_string();
        let name = job.name.to_string();
        let spec = job.spec()?;
        Some(match (self.rng.below(20), deployment.status()) {
            (0..=4, _) | (13..=16, Failed) if !spec.kind.is_global() => self.scale(job, spec.kind),
            (5, _) => Kind::Restart(pb::RolloutRestart { namespace, job: name, ..Default::default() }).into(),
            (6, _) => control(&job.name, RolloutVerb::Rollback),
            (7, _) if self.rng.chance(0.5) => {
                let version = job.version.0 - 1;
                Kind::Revert(pb::RolloutRevert { namespace, job: name, version, expect: None }).into()
            }
            (7, _) if self.rng.chance(0.3) => delete(job, false),
            (8..=12, Running) if !deployment.initial => control(&job.name, RolloutVerb::Pause),
            (8..=10, AwaitingPromotion) => control(&job.name, RolloutVerb::Promote),
            (8..=10, Paused | Failed) => control(&job.name, RolloutVerb::Resume),
            (18.., _) | (_, Successful) => {
                submit(application::next_release(&mut self.rng, JobSpec::clone(spec), self.now).ok()?)
            }
            _ => return None,
        })
    }

    fn scale(&mut self, job: &Job, kind: JobKind) -> Command {
        let step = self.rng.between(1, 2) as u32;
        let grows = kind.width() <= 1 || (kind.width() < 5 && self.rng.chance(0.45));
        let replicas = if grows { kind.width() + step } else { (kind.width() - step).max(1) };
        Command::ScaleJob { namespace: job.namespace.clone(), name: job.name.clone(), replicas, expect: None }
    }

    /// At most two nodes are drained at a time, so that the others have work to do.
    fn node_operation(&mut self) -> Kind {
        let drained = self.state.nodes().filter(|node| node.drain.is_some());
        let drained: Vec<String> = drained.map(|node| node.name.to_string()).collect();
        let undrains = drained.len() >= 2 || self.rng.chance(0.4);
        if let Some(node) = self.rng.pick(&drained).filter(|_| undrains) {
            return Kind::Undrain(pb::NodeUndrain { node: node.clone() });
        }
        let node = format!("n{}", self.rng.below(self.agents.len() as u64));
        if self.rng.chance(0.15) {
            let zone = pick(&mut self.rng, &["a", "b"], "a");
            let set = [("zone".to_owned(), zone.to_owned())].into();
            return Kind::Label(pb::NodeLabel { node, set, remove: Vec::new() });
        }
        let deadline_ms = pick(&mut self.rng, &[None, None, None, Some(10_000)], None);
        Kind::Drain(pb::NodeDrain { node, deadline_ms, ..Default::default() })
    }
}

/// The job that a rollout operation names.
fn rollout_job(area: &Area) -> Option<Name> {
    let Area::Rollout(rollout) = area else { return None };
    match rollout.kind.as_ref()? {
        Kind::Control(control) => control.job.parse().ok(),
        Kind::Restart(restart) => restart.job.parse().ok(),
        Kind::Revert(revert) => revert.job.parse().ok(),
        _ => None,
    }
}

fn submit(spec: JobSpec) -> Command {
    Command::ApplyJob { spec: Arc::new(spec), expect: None }
}

fn delete(job: &Job, purge: bool) -> Command {
    Command::DeleteJob { namespace: job.namespace.clone(), name: job.name.clone(), purge, expect: None }
}

fn data_id(kind: DataKind) -> DataId<'static> {
    DataId { kind, namespace: "default", name: DATA }
}

fn data_write(kind: DataKind, value: u64) -> pb::SecretWrite {
    let bytes = value.to_le_bytes().to_vec();
    let content =
        pb::SecretContent { data: bytes.clone().into(), fingerprint: bytes.into(), size: 8, fits_env: false };
    pb::SecretWrite {
        id: Some(data_id(kind).stored()),
        content: Some(content),
        key_id: KEY_ID.to_owned(),
        ..Default::default()
    }
}
