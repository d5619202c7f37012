//! Conversions between status reports and the agent protocol.

use quorate_model::{InvalidList, TaskId, proto::timestamp};
use quorate_proto::agent as pb;

use crate::Report;

impl From<&Report> for pb::TaskStatus {
    fn from(value: &Report) -> Self {
        let status = &value.status;
        Self {
            task_id: value.task.0,
            state: status.state.number().into(),
            seq: status.seq,
            time: Some(timestamp(status.at)),
            running_since: status.running_since.map(timestamp),
            exit_code: status.exit_code,
            restarts: status.restarts,
            instance: status.instance.to_string(),
            reason: status.reason.to_string(),
            events: status.events.iter().map(Into::into).collect(),
            health: status.health.as_ref().map(|health| pb::TaskHealth {
                state: health.state.number().into(),
                output: health.output.to_string(),
                lapses: health.lapses,
            }),
            unknown: status.unknown,
            containers: status.containers.to_vec(),
            suspension: status.suspension.into(),
            control_done: status.control_done,
            open_ports: status.open_ports.0,
            closing: status.is_closing,
        }
    }
}

impl TryFrom<pb::TaskStatus> for Report {
    type Error = InvalidList;

    fn try_from(value: pb::TaskStatus) -> Result<Self, InvalidList> {
        Ok(Self { task: TaskId(value.task_id), status: value.try_into()? })
    }
}
