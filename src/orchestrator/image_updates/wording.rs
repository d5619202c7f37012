//! What conditions and alerts say about an update.

use quorate_model::task::cut;
use quorate_state::{
    State,
    pb::{ImageUpdate, ImageUpdatePhase as Phase},
};

use super::watch::Watch;
use crate::conditions::command;

/// `sha256:` and the twelve digits that Docker shows.
const SHORT_DIGEST: usize = 19;

/// Something that a user should know about a tag.
pub(crate) struct Notice {
    /// A stable code.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    pub(crate) remedy: String,
    /// Whether the cluster goes on by itself, and nothing has gone wrong.
    pub(crate) is_routine: bool,
}

/// `None` if no newer image is known, or its services are stopped.
pub(crate) fn of_digest(view: &State, update: &ImageUpdate) -> Option<Notice> {
    let watch = active(view, update)?;
    let pull = pull_command(update);
    let why = &update.reason;
    let notice = |reason: &'static str, state: &str, remedy: &str| Notice {
        reason,
        message: format!("the new image {} {state}", cut(&update.digest, SHORT_DIGEST)),
        remedy: remedy.to_owned(),
        is_routine: matches!(reason, "scheduled" | "updating"),
    };
    Some(match update.phase() {
        Phase::Unspecified | Phase::Deployed => return None,
        Phase::Available if watch.deploys() => {
            notice("scheduled", "is available", &format!("wait for the scheduled time, or run {pull}"))
        }
        Phase::Available => {
            let state = watch.holdout().map_or_else(
                || "is available".to_owned(),
                |job| {
                    format!(
                        "is not deployed, because job {} shares the tag without the same imageUpdates",
                        job.name
                    )
                },
            );
            notice("available", &state, &format!("deploy it with {pull}"))
        }
        Phase::Waiting => {
            notice("updating", "is deployed once its services run and nothing else changes them", "wait")
        }
        Phase::BackingUp => notice("updating", "is deployed after a backup", "wait"),
        Phase::Deploying => notice("updating", "is being deployed", "wait"),
        Phase::Blocked => notice(
            "blocked",
            &format!("was not deployed: {why}"),
            "remove the cause before the next scheduled time",
        ),
        Phase::Refused => notice(
            "refused",
            &format!("is not tried again: {why}"),
            &format!("wait for a newer image, or try this one with {pull}"),
        ),
    })
}

/// `None` if the tag can be checked, or its services are stopped.
pub(crate) fn of_check(view: &State, update: &ImageUpdate) -> Option<Notice> {
    let is_failing = !update.check_error.is_empty() && active(view, update).is_some();
    is_failing.then(|| Notice {
        reason: "check-failed",
        message: format!("the tag cannot be checked: {}", update.check_error),
        remedy: format!("check the registry and its login, or run {}", pull_command(update)),
        is_routine: false,
    })
}

fn active<'a>(view: &'a State, update: &ImageUpdate) -> Option<Watch<'a>> {
    Watch::of(view, update).filter(|watch| watch.users.iter().any(|job| job.status.wants_tasks()))
}

fn pull_command(update: &ImageUpdate) -> String {
    let arguments = match update.stack.as_str() {
        "" => format!("job restart {} --pull", update.job),
        stack => format!("compose -p {stack} up --pull always"),
    };
    command(&update.namespace, &arguments)
}
