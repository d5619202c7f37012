//! The services that run as sidecars in the tasks of another one, whose network namespace they share.

use quorate_model::{JobSpec, stack::guests};

use super::{Finding, reason, replicas::Replicas, words::explained};
use crate::common::ContainerStatus;
use crate::generated::api::{
    ServiceVerdict::{self, Completed, Failed, Healthy, Paused, Progressing, Started, Stopped},
    StackServiceStatus, Task, TaskCounts,
};

pub(super) fn of(replicas: &Replicas<'_>, host: &StackServiceStatus) -> Vec<StackServiceStatus> {
    let sent = replicas.job.spec.as_ref().filter(|spec| spec.containers.len() > 1);
    let Some(spec) = sent.and_then(|spec| JobSpec::try_from(spec.clone()).ok()) else { return Vec::new() };
    let statuses = guests(&spec).map(|(name, container)| StackServiceStatus {
        name: name.to_owned(),
        container: container.to_string(),
        image: spec.containers.get(container).and_then(|one| one.image.clone()).unwrap_or_default(),
        ..status(replicas, host, container.as_str())
    });
    statuses.collect()
}

/// A guest is deployed with its host, and so has the host's status unless its own containers differ.
fn status(replicas: &Replicas<'_>, host: &StackServiceStatus, container: &str) -> StackServiceStatus {
    let own: Vec<(&Task, &ContainerStatus)> = replicas
        .current()
        .filter_map(|task| Some((task, task.containers.iter().find(|one| one.name == container)?)))
        .collect();
    let mut status = host.clone();
    let Some((finding, word)) = judge(replicas, host, &own) else { return status };
    let count = |test: fn(&ContainerStatus) -> bool| own.iter().map(|(_, one)| u32::from(test(one))).sum();
    status.counts = Some(TaskCounts {
        desired: if finding.verdict == Stopped { 0 } else { replicas.counts.desired },
        running: count(|one| matches!(one.state.as_str(), "running" | "paused")),
        ready: count(|one| one.ready),
        ..TaskCounts::default()
    });
    status.started = !matches!(finding.verdict, Stopped | Progressing);
    word.clone_into(&mut status.status);
    finding.write_to(&mut status);
    status
}

fn judge(
    replicas: &Replicas<'_>,
    host: &StackServiceStatus,
    own: &[(&Task, &ContainerStatus)],
) -> Option<(Finding, &'static str)> {
    let in_state = |state: &str| own.iter().find(|(_, container)| container.state == state);
    for (state, verdict) in [("paused", Paused), ("stopped", Stopped)] {
        if in_state(state).is_some() {
            return Some((Finding::new(verdict, state), state));
        }
    }
    // Otherwise its end is that of the whole task, or of one that is about to be replaced.
    let is_host_settled = matches!(host.verdict(), Healthy | Paused | Stopped);
    if let Some((task, container)) =
        in_state("failed").or_else(|| in_state("rejected")).filter(|_| is_host_settled)
    {
        return Some((trouble(Failed, reason::EXITED, "has failed", task, container), "exited"));
    }
    if is_host_settled && in_state("complete").is_some() {
        return Some((Finding::new(Completed, "exited with 0"), "exited"));
    }
    if let Some((task, container)) = in_state("restarting").filter(|_| host.verdict() != Failed) {
        let is_looping = replicas.is_looping(task, container.restarts) && !host.updating;
        let (verdict, reason) =
            if is_looping { (Failed, reason::CRASH_LOOP) } else { (Started, reason::RESTARTING) };
        return Some((trouble(verdict, reason, "is restarting", task, container), "failing"));
    }
    let is_host_suspended = matches!(host.verdict(), Paused | Stopped) && !own.is_empty();
    let is_ready = own.iter().all(|(_, container)| container.ready);
    if is_ready {
        return is_host_suspended.then(|| (Finding::new(Healthy, "ready"), "running"));
    }
    let verdict = if in_state("waiting").is_some() { Progressing } else { Started };
    let is_behind_host = is_host_suspended || host.verdict() == Healthy;
    is_behind_host.then(|| (Finding::new(verdict, "not ready yet"), "converging"))
}

fn trouble(
    verdict: ServiceVerdict,
    reason: &'static str,
    state: &str,
    task: &Task,
    container: &ContainerStatus,
) -> Finding {
    let message = explained(&format!("replica {} {state}", task.slot), &container.reason);
    let remedy = format!("read its output: quorate logs {} --container {}", task.id, container.name);
    Finding::new(verdict, message).because(reason, remedy).shown_by(&task.id)
}
