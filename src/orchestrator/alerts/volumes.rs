//! Volumes whose data has vanished, that lack their standby copy, or that were replaced by a copy.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::Job;
use quorate_state::{State, notification::AlertKind, pb::VolumeRecord, volume::groups::Group};

use super::survey::{Survey, Verdict};
use crate::volumes::{
    configured_in,
    standby::{
        problems::{self, Reason},
        warnings,
    },
};

/// How long the alert of a promotion stays open, unless the replaced data is deleted sooner.
const PROMOTION_SHOWN: Duration = Duration::from_secs(24 * 3600);

pub(super) fn judge(survey: &mut Survey<'_>, view: &State, now: Timestamp) {
    let mut emptied = BTreeMap::new();
    for (namespace, jobs) in jobs_by_namespace(view) {
        let groups = warnings::with_bare_jobs(configured_in(view, namespace), &jobs);
        for group in groups.iter().filter(|group| is_in_use(group)) {
            judge_standby(
                survey,
                namespace,
                group,
                problems::of_standby(view, namespace, group, now).as_ref(),
            );
            for record in group.volumes.iter().copied() {
                let key = (namespace, record.spec().name.as_str());
                emptied.extend(
                    problems::of_emptied(view, namespace, group, record).map(|problem| (key, problem)),
                );
            }
        }
    }
    for record in view.list::<VolumeRecord>("").filter(|record| record.spec().copy.is_none()) {
        let namespace = record.spec().namespace.as_str();
        let name = record.spec().name.as_str();
        let subject = format!("volume {name}");
        let verdict = match problems::of_lost(view, record).or_else(|| emptied.remove(&(namespace, name))) {
            Some((reason, message)) => Verdict::failing_as(reason.as_str(), message),
            None => Verdict::Fine("it has data again, or its content was accepted"),
        };
        survey.judge(AlertKind::VolumeLost, namespace, &subject, verdict);
        survey.judge(AlertKind::VolumePromoted, namespace, &subject, promotion(view, record, now));
    }
}

/// Volumes are copied in groups, but a group changes with the jobs that mount it. So each volume has its own alert.
fn judge_standby(
    survey: &mut Survey<'_>,
    namespace: &str,
    group: &Group<'_>,
    problem: Option<&(Reason, String)>,
) {
    let mut subjects: Vec<String> = group.names().map(|name| format!("volume {name}")).collect();
    if subjects.is_empty() {
        subjects.push(warnings::subject(group));
    }
    for subject in subjects {
        let verdict = match problem {
            None => Verdict::Fine("its standby copy is current, or is no longer asked for"),
            Some((Reason::Copying | Reason::CatchingUp | Reason::Syncing, _)) => Verdict::Undecided,
            Some((reason, message)) => Verdict::failing_as(reason.as_str(), message),
        };
        survey.judge(AlertKind::StandbyFailed, namespace, &subject, verdict);
    }
}

/// The active jobs that have standby settings, for each namespace with a job or a volume.
fn jobs_by_namespace(view: &State) -> BTreeMap<&str, Vec<&Job>> {
    let of_volumes =
        view.list::<VolumeRecord>("").map(|record| (record.spec().namespace.as_str(), Vec::new()));
    let mut all: BTreeMap<&str, Vec<&Job>> = of_volumes.collect();
    for job in view.jobs().filter(|job| job.status.wants_tasks()) {
        let has_settings = job.spec().is_some_and(|spec| spec.has_standby_settings());
        all.entry(job.namespace.as_str()).or_default().extend(has_settings.then_some(job.as_ref()));
    }
    all
}

/// A stopped job whose volumes never had data leaves nothing to protect.
fn is_in_use(group: &Group<'_>) -> bool {
    !group.volumes.is_empty()
        || group.jobs.is_empty()
        || group.jobs.iter().any(|job| job.status.wants_tasks())
}

/// The promotion itself opens the alert.
fn promotion(view: &State, record: &VolumeRecord, now: Timestamp) -> Verdict {
    let Some(promotion) = &record.promotion else { return Verdict::Fine("it was moved or restored since") };
    if view.volume(&record.spec().namespace, &promotion.kept).is_none() {
        Verdict::Fine("no replaced data is kept")
    } else if now.since(Timestamp::from_millis(promotion.time_ms)) >= PROMOTION_SHOWN {
        Verdict::Fine("that was a day ago, and the replaced data is still kept")
    } else {
        Verdict::Undecided
    }
}
