//! A service has started only when its `pre_start` and `post_start` hooks have succeeded.

use quorate_model::recorded::tasks::PostStart;

use crate::generated::api::Task;

/// Whether the task's postStart hooks have yet to succeed.
pub(super) fn are_due(task: &Task) -> bool {
    match PostStart::of(&task.health_output) {
        Some(PostStart::Running) => task.running_since.is_some(),
        Some(PostStart::Failed) => true,
        None => false,
    }
}

pub(super) fn has_failed_after_start(task: &Task) -> bool {
    PostStart::of(&task.health_output) == Some(PostStart::Failed)
}

/// The failure of a hook that has not succeeded since.
pub(super) fn failure(task: &Task) -> Option<String> {
    let why = if has_failed_after_start(task) {
        task.health_output.clone()
    } else {
        // A job's own prestart container may exit until what it waits for is up.
        let mut hooks =
            task.containers.iter().filter(|one| one.hook == "prestart" && one.name.contains("-pre-start-"));
        let (name, code) =
            hooks.find_map(|one| Some((&one.name, one.exit_code.filter(|code| *code != 0)?)))?;
        format!("{name} failed: exit {code}; see quorate logs {} --container {name}", task.id)
    };
    Some(format!("{}[{}]: {why}", task.job, task.slot))
}

#[cfg(test)]
mod tests {
    use quorate_model::recorded::tasks::POST_START_RUNNING;

    use super::*;
    use crate::common::ContainerStatus;

    #[test]
    fn a_running_hook_is_awaited_and_a_failed_one_is_named() {
        let running_since = Some(Default::default());
        let task = |output: &str| Task { health_output: output.to_owned(), running_since, ..Task::default() };
        assert!(are_due(&task(POST_START_RUNNING)) && failure(&task(POST_START_RUNNING)).is_none());
        assert!(!are_due(&task("readiness probe failed: exit 1")));
        assert!(failure(&task("sidecar a: postStart hook 1 failed: exit 3")).unwrap().ends_with("exit 3"));
        for (name, code, has_failed) in
            [("a-pre-start-1", 3, true), ("a-pre-start-1", 0, false), ("wait", 3, false)]
        {
            let hook = ContainerStatus {
                name: name.into(),
                hook: "prestart".into(),
                exit_code: Some(code),
                ..Default::default()
            };
            assert_eq!(failure(&Task { containers: vec![hook], ..task("") }).is_some(), has_failed);
        }
    }
}
