//! Deployments, job versions and node maintenance. None of it applies at cluster version 1.

mod budget;
mod canaries;
pub(crate) mod dependencies;
pub(crate) mod deployment;
pub(crate) mod mode;
mod node;
mod overlap;
pub(crate) mod rebalance;
pub(crate) mod refresh;
mod rules;
mod slot;
mod step;
pub(crate) mod tracking;
pub(crate) mod version;

use std::sync::Arc;

use quorate_model::{Job, Name};

pub use deployment::{deployment_key, is_automatic_rollback};
pub(crate) use node::refresh_roles;
pub use slot::SlotHeads;

use crate::{
    Command, ErrorKind, Receipt, Rejection, State,
    apply::{Transaction, job},
    pb::{Deployment, RolloutOperation, RolloutVerb, rollout_operation::Kind},
    resource,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[resource::Kind] = &[
    resource::Kind::of::<Deployment>(),
    resource::Kind::of::<crate::pb::Rebalance>(),
    resource::Kind::of::<crate::pb::DependencyProgress>(),
];

impl From<Kind> for Command {
    fn from(kind: Kind) -> Self {
        RolloutOperation { kind: Some(kind) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &RolloutOperation) -> Result<Receipt, Rejection> {
    match operation.kind.as_ref().ok_or_else(unknown_operation)? {
        Kind::Control(control) => deployment::control(tx, control),
        Kind::Revert(revert) => version::revert(tx, revert),
        Kind::Restart(restart) => version::restart(tx, restart),
        Kind::Cordon(cordon) => node::cordon(tx, cordon),
        Kind::Drain(drain) => node::drain(tx, drain),
        Kind::Undrain(undrain) => node::undrain(tx, undrain),
        Kind::Label(label) => node::label(tx, label),
        Kind::RemoveNode(remove) => node::remove(tx, remove),
        Kind::Step(step) => step::apply(tx, step),
        Kind::Assessment(assessment) => deployment::assess(tx, assessment),
        Kind::Reopen(reopen) => version::reopen(tx, reopen),
        Kind::DrainProgress(progress) => node::advance_drain(tx, progress),
        Kind::CollectNode(collect) => node::collect(tx, collect),
        Kind::Rebalance(control) => Ok(rebalance::control(tx, control)),
        Kind::RebalanceStep(step) => rebalance::advance(tx, step),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &RolloutOperation) -> String {
    let Some(kind) = &operation.kind else { return "unknown rollout operation".to_owned() };
    match kind {
        Kind::Control(op) => format!("{} the deployment of job {}/{}", verb(op.verb()), op.namespace, op.job),
        Kind::Revert(op) => format!("revert job {}/{} to version {}", op.namespace, op.job, op.version),
        Kind::Restart(op) => format!("restart job {}/{}", op.namespace, op.job),
        Kind::Cordon(op) => format!("{} node {}", if op.cordoned { "cordon" } else { "uncordon" }, op.node),
        Kind::Drain(op) => format!("drain node {}", op.node),
        Kind::Undrain(op) => format!("undrain node {}", op.node),
        Kind::Label(op) => format!("label node {}", op.node),
        Kind::RemoveNode(op) => format!("remove node {}", op.node),
        Kind::Step(op) => format!("change {} of the slots of job #{}", op.changes.len(), op.job),
        Kind::Assessment(op) => format!("the deployment of job #{} is {}", op.job, op.status().as_str()),
        Kind::Rebalance(op) => format!(
            "{} rebalancing {} of the jobs",
            if op.cancel { "cancel" } else { "start" },
            op.jobs.len()
        ),
        Kind::RebalanceStep(op) if op.moves.is_empty() => format!("end the rebalance of job #{}", op.job),
        Kind::RebalanceStep(op) => format!("move {} of the tasks of job #{}", op.moves.len(), op.job),
        Kind::Reopen(op) => format!("reactivate job #{}", op.job),
        Kind::DrainProgress(op) => format!("advance the drain of node #{}", op.node),
        Kind::CollectNode(op) => format!("remove long-dead node #{}", op.node),
    }
}

fn verb(verb: RolloutVerb) -> &'static str {
    match verb {
        RolloutVerb::Unspecified => "change",
        RolloutVerb::Promote => "promote",
        RolloutVerb::Pause => "pause",
        RolloutVerb::Resume => "resume",
        RolloutVerb::Rollback => "roll back",
    }
}

fn unknown_operation() -> Rejection {
    Rejection::new(ErrorKind::Invalid, "unknown rollout operation")
}

/// Rejects a command of the leader, which then plans again.
fn stale_plan() -> Rejection {
    Rejection::new(ErrorKind::Conflict, "the state changed after this was planned")
}

fn name(path: &str, text: &str) -> Result<Name, Rejection> {
    Name::parse(path, text).map_err(|invalid| Rejection::Invalid(invalid.into()))
}

pub(crate) fn find_job(state: &State, namespace: &str, job: &str) -> Result<Arc<Job>, Rejection> {
    job::find(state, &name("namespace", namespace)?, &name("name", job)?)
}
