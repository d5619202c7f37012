//! Volumes whose backups fail, are overdue, cannot be made, or would be lost with them.

use quorate_model::{options::BackupOptions, protection::is_scheduled};
use quorate_state::{
    access::Permission,
    pb::VolumeRecord,
    volume::{groups::Group, policies},
};

use super::{Condition, Service, Severity, Stack};
use crate::volumes::coverage;
use crate::volumes::{
    backups::{
        History, Problem,
        checks::{self, Obstacle},
    },
    first_name,
};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for group in &stack.volumes {
        let options = policies::backup(stack.view, stack.namespace.as_str(), group);
        let problems =
            Vec::from_iter(group.volumes.iter().filter_map(|record| problem(stack, record, &options)));
        // A failed backup has met the obstacle already.
        if problems.iter().all(|condition| condition.reason != "failed") {
            all.extend(obstacle(stack, group, &options));
        }
        all.extend(problems);
        all.extend(own_machine(stack, group, &options));
    }
    all.extend(stack.active().flat_map(|service| left_out(stack, service)));
    all.into_iter().map(|condition| condition.needs(Permission::ReadVolume)).collect()
}

fn problem(stack: &Stack<'_>, record: &VolumeRecord, options: &BackupOptions) -> Option<Condition> {
    let (problem, message) = History::of_volume(record).problem(options, stack.inputs.now)?;
    let (severity, reason) = match problem {
        Problem::Failed => (Severity::Degraded, "failed"),
        Problem::Overdue => (Severity::Degraded, "overdue"),
        Problem::Retention => (Severity::Warning, "retention"),
    };
    let name = &record.spec().name;
    // The alert backup-failed covers it.
    Some(Condition::new(severity, reason, format!("volume {name}"), message, retry(stack, name)).quiet())
}

fn obstacle(stack: &Stack<'_>, group: &Group<'_>, options: &BackupOptions) -> Option<Condition> {
    let name = first_name(group);
    let (reason, why, remedy) = match checks::obstacle(stack.view, stack.namespace.as_str(), group, options)?
    {
        Obstacle::NoTarget => {
            ("no-target", "there is a schedule, but no target".to_owned(), "set backup.target".to_owned())
        }
        Obstacle::MissingSecret(secret) => {
            let remedy = format!("run {}", stack.command(&format!("secret create {secret} FILE")));
            ("missing-secret", format!("there is no secret {secret}"), remedy)
        }
        Obstacle::Uncopyable(why) => {
            ("uncopyable", why, "back it up in another way, and set backup.disabled".to_owned())
        }
        Obstacle::Target(why) => ("unusable-target", why, retry(stack, name)),
    };
    let severity = if is_scheduled(options) { Severity::Degraded } else { Severity::Warning };
    let message = format!("no backup can be made: {why}");
    // The alert backup-failed follows with the first scheduled attempt.
    Some(Condition::new(severity, reason, format!("volume {name}"), message, remedy).quiet())
}

fn own_machine(stack: &Stack<'_>, group: &Group<'_>, options: &BackupOptions) -> Option<Condition> {
    let check = checks::current(stack.view, stack.namespace.as_str(), group, options)?;
    let subject = format!("volume {}", first_name(group));
    let remedy = "use S3-compatible storage or a network file system on another machine";
    (!check.warning.is_empty())
        .then(|| Condition::new(Severity::Warning, "own-machine", subject, &check.warning, remedy).quiet())
}

/// The paths that a service with backups writes, and that they do not cover. Volumes have their own conditions.
fn left_out<'a>(stack: &Stack<'a>, service: &Service<'a>) -> Vec<Condition> {
    let namespace = stack.namespace.as_str();
    let alone = Group { jobs: vec![service.job], ..Group::default() };
    if !is_scheduled(&policies::backup(stack.view, namespace, &alone)) {
        return Vec::new();
    }
    let mut mounts = coverage::left_out(stack.view, namespace, &alone.jobs);
    mounts.retain(|mount| !mount.is_declared && mount.source.starts_with('/'));
    let condition = |mount: coverage::LeftOut| {
        let message = format!("{} is in no backup", mount.source);
        Condition::new(Severity::Warning, "left-out", format!("path {}", mount.source), message, mount.reason)
            .of(service)
    };
    mounts.into_iter().map(condition).collect()
}

fn retry(stack: &Stack<'_>, name: &str) -> String {
    format!("check the target, then run {}", stack.command(&format!("volume backup {name}")))
}
