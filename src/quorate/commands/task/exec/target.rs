//! Chooses the task of a job to connect to.

use quorate_model::TaskId;
use quorate_wire::api::{ListTasksRequest, Task, TaskState};

use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::render::task::{is_ready, is_restarting};

/// The API's reference for a job, `JOB[SLOT]` or a task ID.
pub(crate) async fn resolve(context: &Context, text: &str) -> Result<String, Failure> {
    if text.contains('[') || text.parse::<TaskId>().is_ok() {
        return context.task(text);
    }
    let key = context.job(text)?;
    let tasks = tasks_of(context, &key).await?;
    best(&tasks).map(|task| task.id.clone()).ok_or_else(|| {
        let JobKey { namespace, name } = key;
        Failure::new(exit::ERROR, format!("job {namespace}/{name} has no running task"))
            .hint(format!("quorate status {namespace}/{name}    show why"))
    })
}

/// The tasks of a job that have not ended, by slot.
pub(crate) async fn tasks_of(context: &Context, job: &JobKey) -> Result<Vec<Task>, Failure> {
    let JobKey { namespace, name } = job.clone();
    let request = ListTasksRequest { namespace, job: name, read: context.read(), ..Default::default() };
    Ok(pages::tasks(context, request).await?.tasks)
}

/// The first running task, preferring one that is not being stopped, and then one that is ready.
pub(crate) fn best<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Option<&'a Task> {
    let is_running = |task: &&Task| task.state() == TaskState::Running && !is_restarting(task);
    let drawbacks =
        |task: &&Task| (task.node_down, task.desired_state() > TaskState::Running, !is_ready(task));
    tasks.into_iter().filter(is_running).min_by_key(drawbacks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_can_be_reached_and_will_stay_comes_first() {
        let running = |id: &str| Task {
            id: id.to_owned(),
            state: TaskState::Running.into(),
            running_since: Some(Default::default()),
            ..Task::default()
        };
        let tasks = [
            Task { running_since: None, ..running("restarting") },
            Task { node_down: true, ..running("lost") },
            Task { desired_state: TaskState::Shutdown.into(), ..running("stopping") },
            running("first"),
            running("second"),
        ];
        let chosen = |count: usize| best(&tasks[..count]).map(|task| task.id.as_str());
        assert_eq!([1, 2, 3, 5].map(chosen), [None, Some("lost"), Some("stopping"), Some("first")]);
    }
}
