//! Human-readable summaries of commands, for log listings.

use crate::{Command, TaskOrder};

impl Command {
    /// A one-line summary. Objects whose names are only in the state appear by id.
    #[must_use]
    pub fn summary(&self) -> String {
        match self {
            Self::ApplyJob { spec, .. } => {
                format!("submit {} {}/{}", spec.kind.as_str(), spec.namespace, spec.name)
            }
            Self::ScaleJob { namespace, name, replicas, .. } => {
                format!("scale job {namespace}/{name} to {replicas}")
            }
            Self::DeleteJob { namespace, name, purge, .. } => {
                format!("{} job {namespace}/{name}", if *purge { "purge" } else { "stop" })
            }
            Self::SetJobStatus { job, version, status } => {
                format!("job #{job} is {} (version {version})", status.as_str())
            }
            Self::ForgetJob { job } => format!("remove job #{job}"),
            Self::CreateTasks { job, version, groups } => {
                let count = groups.iter().map(|group| group.count as usize).sum();
                format!("create {} of job #{job} (version {version})", tasks(count))
            }
            Self::AssignTasks { placements } => format!("assign {} to nodes", tasks(placements.len())),
            Self::SetDesired { desired, tasks: some } => {
                format!("set the desired state of {} to {}", tasks(some.len()), desired.as_str())
            }
            Self::ExplainTasks { groups } => {
                let count = groups.iter().map(|(_, some)| some.len()).sum();
                format!("record placement failures of {}", tasks(count))
            }
            Self::ReportStatuses { node, reports } => {
                format!("node #{node} reports {}", tasks(reports.len()))
            }
            Self::OrphanTasks { tasks: some } => format!("mark {} as orphaned", tasks(some.len())),
            Self::RemoveTasks { tasks: some } => format!("remove {} that ended", tasks(some.len())),
            Self::RestartTasks { tasks: some } => format!("restart {}", tasks(some.len())),
            Self::OrderTask { task, order, .. } => match order {
                TaskOrder::Stop => format!("stop task {task}"),
                TaskOrder::Restart => format!("restart task {task}"),
                TaskOrder::Signal(signal) => format!("send {signal} to task {task}"),
            },
            Self::RegisterNode { name, .. } => format!("register node {name}"),
            Self::SetNodeStatus { node, status, .. } => format!("node #{node} is {}", status.as_str()),
            Self::UpsertManager { manager } => format!("register manager {}", manager.name),
            Self::RemoveManager { id } => format!("remove manager {:016x}", id.0),
            Self::UpdateSettings { .. } => "change the cluster's settings".to_owned(),
            Self::InitCluster { cluster, .. } => format!("initialise cluster {cluster}"),
            Self::RaiseVersion { version } => format!("raise the cluster's version to {version}"),
            Self::Operation(operation) => operation.summary(),
            Self::MarkState => "check state consistency".to_owned(),
        }
    }
}

fn tasks(count: usize) -> String {
    if count == 1 { "1 task".to_owned() } else { format!("{count} tasks") }
}

#[cfg(test)]
mod tests {
    use quorate_model::{NodeId, TaskId};

    use super::*;

    #[test]
    fn summaries_are_specific_and_short() {
        let placements: Vec<_> = (0..1000).map(|task| (TaskId(task), NodeId(1))).collect();
        assert_eq!(Command::AssignTasks { placements }.summary(), "assign 1000 tasks to nodes");
        assert_eq!(Command::RestartTasks { tasks: vec![TaskId(1)] }.summary(), "restart 1 task");
        let order = TaskOrder::Signal("SIGHUP".to_owned());
        let order = Command::OrderTask { task: TaskId(7), order, expect: None };
        assert_eq!(order.summary(), "send SIGHUP to task t7");
    }
}
