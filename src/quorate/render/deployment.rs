//! Deployments.

use quorate_base::Timestamp;
use quorate_base::time::format_duration;
use quorate_model::JobSpec;
use quorate_model::update::{MIN_HEALTHY, OnFailure, UpdatePolicy};
use quorate_wire::api::{Deployment, DeploymentStatus, Job, Task};
use quorate_wire::common::moment;

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::task::{self, Show};
use super::words::{ago, job_name, printable, since, word};

pub(crate) const COLUMNS: &[Column<Deployment>] = &[
    column("name", "DEPLOYMENT", Align::Left, Keep::Always, |one, _| {
        format!("{}@{}", job_name(&one.namespace, &one.job), one.version).into()
    }),
    column("namespace", "NAMESPACE", Align::Left, Keep::Wide, |one, _| one.namespace.as_str().into()),
    column("job", "JOB", Align::Left, Keep::Wide, |one, _| one.job.as_str().into()),
    column("version", "VER", Align::Right, Keep::Wide, |one, _| Cell::number(one.version)),
    column("status", "STATUS", Align::Left, Keep::Always, |one, _| status_cell(one)),
    column("healthy", "HEALTHY", Align::Right, Keep::Always, |one, _| {
        format!("{}/{}", one.healthy, one.desired).into()
    }),
    column("failed", "FAILED", Align::Right, Keep::Until(2), |one, _| Cell::number(one.failed)),
    column("age", "AGE", Align::Right, Keep::Until(1), |one, now| ago(one.create_time.as_ref(), now)),
    column("reason", "REASON", Align::Left, Keep::Shorten(24), |one, _| reason(one).into()),
];

pub(crate) fn table(deployments: &[Deployment], layout: &Layout, now: Timestamp) -> Result<String, String> {
    let text = draw(COLUMNS, deployments, layout, now)?;
    Ok(if deployments.is_empty() { "no deployments".to_owned() } else { text })
}

/// `default/web@8`
pub(crate) fn name(deployment: &Deployment) -> String {
    format!("{}/{}@{}", deployment.namespace, deployment.job, deployment.version)
}

pub(crate) fn status(deployment: &Deployment) -> String {
    word(deployment.status().as_str_name(), "DEPLOYMENT_STATUS").replace('_', "-")
}

pub(super) fn status_cell(deployment: &Deployment) -> Cell {
    Cell::from(status(deployment)).tint(tint(deployment))
}

fn tint(deployment: &Deployment) -> Tint {
    match deployment.status() {
        DeploymentStatus::Successful => Tint::Good,
        DeploymentStatus::Failed | DeploymentStatus::RolledBack => Tint::Bad,
        DeploymentStatus::Cancelled => Tint::Dim,
        _ => Tint::Warn,
    }
}

/// Why the deployment has its status.
pub(crate) fn reason(deployment: &Deployment) -> String {
    match (deployment.reason.as_str(), deployment.rollback_of) {
        ("", version @ 1..) => format!("rollback of version {version}"),
        (reason, _) => printable(reason),
    }
}

/// `4/6 healthy, 1 failed`
pub(crate) fn counts(deployment: &Deployment) -> String {
    let Deployment { healthy, desired, canaries, failed, promoted, .. } = *deployment;
    let text = if canaries > 0 && !promoted {
        format!("{healthy}/{canaries} canaries healthy")
    } else {
        format!("{healthy}/{desired} healthy")
    };
    if failed > 0 { format!("{text}, {failed} failed") } else { text }
}

/// Status, counts and reason as a phrase.
pub(crate) fn summary(deployment: &Deployment) -> String {
    let text = format!("{}, {}", status(deployment), counts(deployment));
    let reason = reason(deployment);
    if reason.is_empty() { text } else { format!("{text}: {reason}") }
}

/// The commands that continue a deployment that is waiting for a user.
pub(crate) fn next_steps(deployment: &Deployment) -> Vec<String> {
    let job = format!("{}/{}", deployment.namespace, deployment.job);
    let mut steps = vec![match deployment.status() {
        DeploymentStatus::AwaitingPromotion => {
            format!("quorate deployment promote {job}     finish the rollout")
        }
        DeploymentStatus::Paused => format!("quorate deployment resume {job}      continue the rollout"),
        DeploymentStatus::Failed => format!("quorate deployment resume {job}      try this version again"),
        _ => return Vec::new(),
    }];
    if deployment.previous_version > 0 && deployment.rollback_of == 0 {
        steps.push(format!(
            "quorate deployment rollback {job}    return to version {}",
            deployment.previous_version
        ));
    }
    steps
}

/// The job's update policy, with its defaults.
pub(crate) fn policy(job: &Job) -> Option<UpdatePolicy> {
    Some(JobSpec::try_from(job.spec.clone()?).ok()?.update_policy())
}

/// Describes an update policy: `2 at a time, stop-first, minHealthy 10s, pause on failure`.
pub(crate) fn strategy(job: &Job, deployment: &Deployment) -> String {
    let Some(policy) = policy(job) else { return String::new() };
    let promotion = if policy.auto_promote { "automatic" } else { "manual" };
    let canary = match policy.canary.of(deployment.desired) {
        0 => String::new(),
        count => format!("canary {count} with {promotion} promotion, "),
    };
    format!(
        "{canary}{} at a time, {}, minHealthy {}, {} on failure",
        policy.budget(deployment.desired),
        if policy.start_first { "start-first" } else { "stop-first" },
        format_duration(policy.min_healthy.unwrap_or(MIN_HEALTHY)),
        match policy.on_failure {
            OnFailure::Pause => "pause",
            OnFailure::Rollback => "roll back",
            OnFailure::Continue => "continue",
        },
    )
}

/// Renders a deployment. `current` has the job and its tasks if this is its latest deployment.
pub(crate) fn details(
    deployment: &Deployment,
    current: Option<(&Job, &[Task])>,
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    let state = layout.style.tint(tint(deployment), &status(deployment));
    let mut out = format!("deployment {} · {state} · {}", name(deployment), counts(deployment));
    let [started, changed] =
        [&deployment.create_time, &deployment.update_time].map(|time| since(time.as_ref(), now, moment));
    let update = current.filter(|_| deployment.previous_version > 0 && deployment.rollback_of == 0);
    let facts = [
        ("strategy", update.map(|(job, _)| strategy(job, deployment)).unwrap_or_default()),
        ("started", format!("{started} ago, last change {changed} ago")),
        ("reason", reason(deployment)),
        ("next", current.map(|_| next_steps(deployment).join("\n          ")).unwrap_or_default()),
    ];
    for (label, text) in facts.iter().filter(|(_, text)| !text.is_empty()) {
        out.push_str(&format!("\n{label:<8}  {text}"));
    }
    if let Some((_, tasks)) = current {
        out.push_str(&format!("\n\n{}", task::table(&task::rows(tasks, Show::Slots, now), layout, now)?));
    }
    Ok(out)
}
