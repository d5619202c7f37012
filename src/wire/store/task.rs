//! Tasks, their statuses and the reasons why they wait.

use std::sync::Arc;

use quorate_model::{
    Explanation, Filter, HealthState, JobId, JobVersion, NodeId, PlacementHints, Reason, Revision, Slot,
    Task, TaskEdit, TaskEvent, TaskEventKind, TaskHealth, TaskId, TaskStatus, Tracking,
    preemption::Preemptor,
};
use quorate_state::Halt;

use super::{
    bad,
    enums::{number, task_state, word},
    pack::{all, moment},
    required,
};
use crate::generated::store as pb;

impl From<&TaskStatus> for pb::TaskStatus {
    fn from(value: &TaskStatus) -> Self {
        Self {
            state: value.state.number().into(),
            seq: value.seq,
            at_ms: value.at.as_millis(),
            running_since_ms: value.running_since.map(|at| at.as_millis()),
            exit_code: value.exit_code,
            restarts: value.restarts,
            instance: value.instance.to_string(),
            reason: value.reason.to_string(),
            events: value.events.iter().map(Into::into).collect(),
            health: value.health.as_deref().map(Into::into),
            unknown: value.unknown,
            containers: value.containers.to_vec(),
            suspension: value.suspension.into(),
            control_done: value.control_done,
            open_ports: value.open_ports.0,
            closing: value.is_closing,
        }
    }
}

impl TryFrom<pb::TaskStatus> for TaskStatus {
    type Error = Halt;

    fn try_from(value: pb::TaskStatus) -> Result<Self, Halt> {
        Ok(Self {
            state: task_state(value.state)?,
            seq: value.seq,
            at: moment(value.at_ms),
            running_since: value.running_since_ms.map(moment),
            exit_code: value.exit_code,
            restarts: value.restarts,
            instance: shared(value.instance),
            reason: shared(value.reason),
            events: all(value.events)?.into(),
            health: value.health.map(|health| health.try_into().map(Arc::new)).transpose()?,
            unknown: value.unknown,
            containers: value.containers.into(),
            suspension: value.suspension.try_into().unwrap_or_default(),
            control_done: value.control_done,
            open_ports: quorate_model::port::OpenPorts(value.open_ports),
            is_closing: value.closing,
        })
    }
}

/// Empty text, which most statuses have, takes no allocation.
fn shared(text: String) -> Arc<str> {
    if text.is_empty() { Arc::default() } else { text.into() }
}

impl From<&TaskEvent> for pb::TaskEvent {
    fn from(value: &TaskEvent) -> Self {
        Self {
            kind: value.kind.number().into(),
            at_ms: value.at.as_millis(),
            code: value.code,
            detail: value.detail.as_deref().unwrap_or_default().to_owned(),
        }
    }
}

impl TryFrom<pb::TaskEvent> for TaskEvent {
    type Error = Halt;

    fn try_from(value: pb::TaskEvent) -> Result<Self, Halt> {
        let kind = TaskEventKind::from_number(value.kind)
            .ok_or_else(|| bad("event of a task", format!("{} is unknown", value.kind)))?;
        let detail = Some(value.detail).filter(|text| !text.is_empty()).map(Into::into);
        Ok(Self { kind, at: moment(value.at_ms), code: value.code, detail })
    }
}

impl From<&Reason> for pb::Reason {
    fn from(value: &Reason) -> Self {
        Self {
            filter: number::<pb::Filter, Filter>(value.filter),
            nodes: value.nodes,
            detail: value.detail.clone(),
        }
    }
}

impl TryFrom<pb::Reason> for Reason {
    type Error = Halt;

    fn try_from(value: pb::Reason) -> Result<Self, Halt> {
        let filter = word::<pb::Filter, _>("filter", value.filter)?;
        Ok(Self { filter, nodes: value.nodes, detail: value.detail })
    }
}

impl From<&Explanation> for pb::Explanation {
    fn from(value: &Explanation) -> Self {
        Self { total: value.total, reasons: value.reasons.iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::Explanation> for Explanation {
    type Error = Halt;

    fn try_from(value: pb::Explanation) -> Result<Self, Halt> {
        Ok(Self { total: value.total, reasons: all(value.reasons)? })
    }
}

impl From<&Task> for pb::Task {
    fn from(value: &Task) -> Self {
        Self {
            id: value.id.0,
            job: value.job.0,
            version: value.version.0,
            slot: value.slot.0,
            attempt: value.attempt,
            node: value.node.map(|node| node.0),
            desired: value.desired.number().into(),
            not_before_ms: value.not_before.as_millis(),
            status: Some((&value.status).into()),
            explanation: value.explanation.as_deref().map(Into::into),
            created: value.created.0,
            created_at_ms: value.created_at.as_millis(),
            changed: value.changed.0,
            restarts_asked: value.restarts_asked,
            tracking: (value.tracking != Tracking::default()).then(|| (&value.tracking).into()),
            edit: value.edit.as_deref().map(|edit| pb::TaskEdit {
                revision: edit.revision.0,
                by: edit.by.to_string(),
                at_ms: edit.at.as_millis(),
            }),
        }
    }
}

impl TryFrom<pb::Task> for Task {
    type Error = Halt;

    fn try_from(value: pb::Task) -> Result<Self, Halt> {
        Ok(Self {
            id: TaskId(value.id),
            job: JobId(value.job),
            version: JobVersion(value.version),
            slot: Slot(value.slot),
            attempt: value.attempt,
            node: value.node.map(NodeId),
            desired: task_state(value.desired)?,
            restarts_asked: value.restarts_asked,
            not_before: moment(value.not_before_ms),
            status: required("status of a task", value.status)?.try_into()?,
            explanation: value.explanation.map(|e| e.try_into().map(Arc::new)).transpose()?,
            created: Revision(value.created),
            created_at: moment(value.created_at_ms),
            changed: Revision(value.changed),
            tracking: value.tracking.map(Tracking::try_from).transpose()?.unwrap_or_default(),
            edit: value.edit.map(|edit| {
                Arc::new(TaskEdit {
                    revision: Revision(edit.revision),
                    by: edit.by.into(),
                    at: moment(edit.at_ms),
                })
            }),
        })
    }
}

impl From<&TaskHealth> for pb::TaskHealth {
    fn from(value: &TaskHealth) -> Self {
        Self { state: value.state.number().into(), output: value.output.to_string(), lapses: value.lapses }
    }
}

impl TryFrom<pb::TaskHealth> for TaskHealth {
    type Error = Halt;

    fn try_from(value: pb::TaskHealth) -> Result<Self, Halt> {
        let state = HealthState::from_number(value.state)
            .ok_or_else(|| bad("health of a task", format!("{} is unknown", value.state)))?;
        Ok(Self { state, output: value.output.into(), lapses: value.lapses })
    }
}

impl From<&Tracking> for pb::Tracking {
    fn from(value: &Tracking) -> Self {
        Self {
            role: number::<pb::SlotRole, _>(value.role),
            running_changed_ms: value.running_changed.as_millis(),
            ready_changed_ms: value.ready_changed.as_millis(),
            crashed: value.crashed.0,
            has_replica_hostname: value.has_replica_hostname,
            hints: value.hints.as_deref().map(|hints| pb::PlacementHints {
                hostname: hints.hostname.as_deref().map(str::to_owned),
                volume_node: hints.volume_node.map(|node| node.0),
                claim: hints.claim.map(|node| node.0),
                failed_on: hints.failed_on.iter().map(|node| node.0).collect(),
                devices: hints.devices.clone(),
                control: hints.control.to_message(),
                nominated: hints.nominated.map(|node| node.0),
                preempted_by: hints.preempted_by.as_deref().map(|by| pb::Preemptor {
                    task: by.task.0,
                    job: by.job.clone(),
                    priority: by.priority.into(),
                }),
                has_preempted: hints.has_preempted,
                crash_streak: hints.crash_streak.map(|streak| pb::CrashStreak {
                    count: streak.count,
                    at_ms: streak.at.as_millis(),
                    last_run_ms: u64::try_from(streak.last_run.as_millis()).unwrap_or(u64::MAX),
                }),
            }),
        }
    }
}

impl TryFrom<pb::Tracking> for Tracking {
    type Error = Halt;

    fn try_from(value: pb::Tracking) -> Result<Self, Halt> {
        let hints = value.hints.map(|hints| PlacementHints {
            hostname: hints.hostname.map(Arc::from),
            volume_node: hints.volume_node.map(NodeId),
            claim: hints.claim.map(NodeId),
            failed_on: hints.failed_on.into_iter().map(NodeId).collect(),
            devices: hints.devices,
            control: hints.control.into(),
            nominated: hints.nominated.map(NodeId),
            preempted_by: hints.preempted_by.map(|by| {
                let priority = u8::try_from(by.priority).unwrap_or(u8::MAX);
                Arc::new(Preemptor { task: TaskId(by.task), job: by.job, priority })
            }),
            has_preempted: hints.has_preempted,
            crash_streak: hints.crash_streak.map(|streak| quorate_model::CrashStreak {
                count: streak.count,
                at: moment(streak.at_ms),
                last_run: std::time::Duration::from_millis(streak.last_run_ms),
            }),
        });
        Ok(Self {
            role: word::<pb::SlotRole, _>("slot role", value.role)?,
            running_changed: moment(value.running_changed_ms),
            ready_changed: moment(value.ready_changed_ms),
            crashed: Revision(value.crashed),
            has_replica_hostname: value.has_replica_hostname,
            hints: hints.map(Arc::new),
        })
    }
}
