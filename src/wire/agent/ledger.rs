//! Encodes assignments for the agent's ledger.

use super::AssignedTask;
use crate::generated::agent as pb;

impl From<&AssignedTask> for pb::Assignment {
    fn from(value: &AssignedTask) -> Self {
        Self {
            task_id: value.id.0,
            namespace: value.namespace.to_string(),
            job: value.job.to_string(),
            job_version: value.version.0,
            slot: value.slot.0,
            desired_state: value.desired.number().into(),
            spec: value.workload.as_deref().map(Into::into),
            observed_state: value.observed.number().into(),
            observed_seq: value.observed_seq,
            restarts_asked: value.restarts_asked,
            control: value.control.to_message(),
            traceparent: value.trace.map(|trace| trace.to_string()).unwrap_or_default(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::{SharedSpec, Workload};
    use quorate_model::{
        ContainerSpec, JobVersion, Mount, Name, Port, RestartPolicy, RuntimeKind, Slot, TaskId, TaskState,
        TraceContext, Volume,
    };
    use std::collections::BTreeMap;

    #[test]
    fn an_assignment_reads_back() {
        let name = |text: &str| Name::parse("name", text).unwrap();
        let mount = Mount { volume: name("data"), target: "/data".to_owned(), read_only: true };
        let container = ContainerSpec {
            runtime: RuntimeKind::Docker,
            image: Some("busybox:1".to_owned()),
            args: vec!["httpd".to_owned()],
            env: BTreeMap::from([("A".to_owned(), "1".to_owned())]),
            mounts: vec![mount],
            ..ContainerSpec::default()
        };
        let spec = SharedSpec {
            containers: BTreeMap::from([(name("main"), Box::new(container))]),
            volumes: BTreeMap::from([(
                name("data"),
                Volume::Named { source: "data".to_owned(), options: Default::default() },
            )]),
            ports: BTreeMap::from([(
                name("http"),
                Port { container: 80, host: Some(8080), udp: false, options: Default::default() },
            )]),
            restart: RestartPolicy { attempts: 0, ..RestartPolicy::default() },
            single_instance: true,
            options: serde_json::from_str(r#"{"network": {"mode": "host"}}"#).unwrap(),
        };
        let bindings = pb::TaskBindings {
            image_volumes: Some(pb::ImageVolumes { names: vec!["0a1b".to_owned()], may_overlap: true }),
            network: Some(pb::TaskNetwork { address: "10.210.0.2".to_owned(), ..Default::default() }),
            awaited_ports: Some(pb::AwaitedPorts { required: vec!["http".to_owned()], ..Default::default() }),
            ..Default::default()
        };
        let workload = Workload::new(spec.into(), bindings).unwrap();
        let task = AssignedTask {
            id: TaskId(7),
            namespace: name("default"),
            job: name("web"),
            version: JobVersion(3),
            slot: Slot(2),
            desired: TaskState::Running,
            workload: Some(workload.into()),
            observed: TaskState::Assigned,
            observed_seq: 9,
            restarts_asked: 2,
            control: Some(quorate_model::control::TaskControl { generation: 3, ..Default::default() }).into(),
            trace: TraceContext::parse("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
        };
        assert_eq!(AssignedTask::try_from(pb::Assignment::from(&task)), Ok(task));
    }
}
