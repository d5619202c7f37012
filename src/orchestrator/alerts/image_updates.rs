//! New images that wait for a user, and updates that did not work. Each digest is announced once.

use quorate_state::{
    State,
    notification::AlertKind,
    pb::{ImageUpdate, ImageUpdatePhase as Phase},
};

use super::survey::{Survey, Verdict};
use crate::image_updates::wording::{self, Notice};

pub(super) fn judge(survey: &mut Survey<'_>, view: &State) {
    for update in view.list::<ImageUpdate>("") {
        let subject = match update.stack.as_str() {
            "" => format!("image {} of job {}", update.tag, update.job),
            stack => format!("image {} of stack {stack}", update.tag),
        };
        let notice = wording::of_digest(view, update);
        for kind in [AlertKind::ImageUpdate, AlertKind::ImageUpdateFailed] {
            survey.judge(kind, &update.namespace, &subject, verdict(kind, update, notice.as_ref()));
        }
        let check = match wording::of_check(view, update) {
            Some(Notice { message, remedy, .. }) => Verdict::failing(format!("{message}; {remedy}")),
            None => Verdict::Fine("the tag can be checked again, or its services were stopped"),
        };
        survey.judge(AlertKind::ImageUpdateFailed, &update.namespace, &format!("check of {subject}"), check);
    }
}

fn verdict(kind: AlertKind, update: &ImageUpdate, notice: Option<&Notice>) -> Verdict {
    let fitting = if update.phase() == Phase::Available {
        AlertKind::ImageUpdate
    } else {
        AlertKind::ImageUpdateFailed
    };
    match (notice, update.phase()) {
        (None, Phase::Deployed) => Verdict::Fine("the newest image was deployed"),
        (None, Phase::Unspecified) => Verdict::Fine("no newer image is known any more"),
        (None, _) => Verdict::Fine("its services were stopped, or no longer follow the tag"),
        // Another attempt is no recovery, and its failure is no news.
        (Some(notice), _) if notice.is_routine => Verdict::Undecided,
        (Some(Notice { reason, message, remedy, .. }), _) if kind == fitting => {
            Verdict::failing_as(format!("{reason} {}", update.digest), format!("{message}; {remedy}"))
        }
        (Some(_), _) => Verdict::Fine("another alert about this image takes its place"),
    }
}
