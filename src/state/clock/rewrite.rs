//! Every stored time, and what a step of time does to it.
//!
//! Revisions stay: no object changes in a way that a plan or an etag depends on.
//!
//! These times are left alone:
//! * those of audit events, incidents and runs, which record what the clock showed;
//! * those that agents and ACME authorities took from their own clocks;
//! * a volume's `created_ms`, which identifies it in backups, and its `role_changed_ms` and `accepted_ms`, which only
//!   order changes.

use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::{
    Job, JobId, Node, Task,
    proto::{moment, timestamp},
};
use quorate_proto::{
    api::Alert,
    common::{BackupStatus, VolumePolicy, VolumeTransfer},
};

use super::{TOLERANCE, shift::Shift};
use crate::{RequestRecord, Resource, State, Stored, acme, pb};

/// After a rewind of up to this much, a schedule waits instead of repeating its ticks, as in cron.
const MAX_SCHEDULE_WAIT_MS: u64 = 3 * 3_600_000;

pub(super) fn shift_all(state: &mut State, shift: &Shift) {
    let old = state.clone();
    for job in old.jobs() {
        state.jobs.insert(job.id, Arc::new(shifted_job(job, shift)));
    }
    for task in old.tasks() {
        state.store_task(Arc::new(shifted_task(task, shift)));
    }
    for node in old.nodes() {
        state.put_node(shifted_node(node, shift));
    }
    for request in old.requests.values() {
        state.put_request(RequestRecord { at: past(shift, request.at), ..RequestRecord::clone(request) });
    }
    shift_progress(state, shift);
    shift_credentials(state, shift);
    shift_volumes(state, shift);
    shift_alerts(state, shift);
    shift_images(state, shift);
    edit_all(state, |secret: &mut pb::SecretRecord| secret.created_ms = shift.past(secret.created_ms));
    edit_all(state, |secret: &mut pb::SecretVersion| secret.created_ms = shift.past(secret.created_ms));
    edit_all(state, |stack: &mut pb::StackRevision| stack.created_ms = shift.past(stack.created_ms));
    edit_all(state, |network: &mut pb::NetworkRecord| network.created_ms = shift.past(network.created_ms));
}

fn shift_images(state: &mut State, shift: &Shift) {
    edit_all(state, |image: &mut pb::ImageRecord| image.created_ms = shift.past(image.created_ms));
    edit_all(state, |image: &mut pb::ImagePlatforms| image.created_ms = shift.past(image.created_ms));
    edit_all(state, |copy: &mut pb::ImageCopy| copy.released_ms = shift.past(copy.released_ms));
    edit_all(state, |record: &mut pb::Preparation| record.updated_ms = shift.past(record.updated_ms));
}

/// Lets schedules go on from the new time, unless they have just run the ticks that follow it.
pub(super) fn rewind_schedules(state: &mut State, shift: &Shift) {
    let old = state.clone();
    let to = Timestamp::from_millis(shift.to);
    let enters_gap = shift.was_skipped(to.saturating_add(TOLERANCE).as_millis());
    let may_wait = shift.from - shift.to <= MAX_SCHEDULE_WAIT_MS && !enters_gap;
    edit_all(state, |template: &mut pb::BatchTemplate| {
        let existed = old.job(JobId(template.job)).is_some_and(|job| job.created_at <= to);
        if !(may_wait && existed) {
            template.cursor_ms = template.cursor_ms.min(shift.to);
        }
    });
}

/// Lets schedules go on from where they were before the clock was wrongly set back.
pub(super) fn resume_schedules(state: &mut State, from: u64) {
    edit_all(state, |template: &mut pb::BatchTemplate| template.cursor_ms = template.cursor_ms.max(from));
}

/// Adds a leap to the deadlines that stop tasks or shut out nodes.
pub(super) fn extend_deadlines(state: &mut State, from: u64, gap: u64) {
    let extended = |deadline: u64| if deadline > from { deadline.saturating_add(gap) } else { deadline };
    let old = state.clone();
    for node in old.nodes().filter(|node| node.drain.is_some()) {
        let mut node = Node::clone(node);
        if let Some(deadline) = node.drain.as_mut().and_then(|drain| drain.deadline.as_mut()) {
            *deadline = Timestamp::from_millis(extended(deadline.as_millis()));
        }
        state.put_node(node);
    }
    edit_all(state, |ca: &mut pb::CaAuthority| ca.rotation_deadline_ms = extended(ca.rotation_deadline_ms));
}

fn shifted_job(job: &Job, shift: &Shift) -> Job {
    let mut job = job.clone();
    let versions = job.history.iter_mut().map(|version| &mut version.at);
    for time in versions.chain([&mut job.created_at, &mut job.changed_at, &mut job.edited_at]) {
        *time = past(shift, *time);
    }
    job
}

fn shifted_task(task: &Task, shift: &Shift) -> Task {
    let mut task = task.clone();
    task.not_before = deadline(shift, task.not_before);
    for time in [&mut task.created_at, &mut task.tracking.running_changed, &mut task.tracking.ready_changed] {
        *time = past(shift, *time);
    }
    let is_by_manager = task.status.seq == 0;
    if is_by_manager {
        task.status.at = past(shift, task.status.at);
    }
    if let Some(edit) = task.edit.as_mut().map(Arc::make_mut) {
        edit.at = past(shift, edit.at);
    }
    if let Some(streak) =
        task.tracking.hints.as_mut().and_then(|hints| Arc::make_mut(hints).crash_streak.as_mut())
    {
        streak.at = past(shift, streak.at);
    }
    task
}

fn shifted_node(node: &Node, shift: &Shift) -> Node {
    let mut node = node.clone();
    node.status_since = past(shift, node.status_since);
    node.runtime_lost_at = node.runtime_lost_at.map(|at| past(shift, at));
    if let Some(drain) = &mut node.drain {
        drain.started_at = past(shift, drain.started_at);
        drain.completed_at = drain.completed_at.map(|at| past(shift, at));
        drain.deadline = drain.deadline.map(|at| deadline(shift, at));
    }
    node
}

fn shift_progress(state: &mut State, shift: &Shift) {
    edit_all(state, |intent: &mut pb::StackIntent| {
        let runs = intent.steps.iter_mut().filter_map(|step| Some(&mut step.baseline.as_mut()?.up_ms));
        for time in runs.chain([&mut intent.created_ms, &mut intent.ended_ms]) {
            *time = shift.past(*time);
        }
    });
    edit_all(state, |source: &mut pb::SourceRecord| {
        let runs = source.runs.iter_mut().chain(&mut source.failure);
        let own = [&mut source.created_ms, &mut source.prompted_ms, &mut source.unavailable_since_ms];
        for time in runs.flat_map(|run| [&mut run.started_ms, &mut run.ended_ms]).chain(own) {
            *time = shift.past(*time);
        }
    });
    edit_all(state, |deployment: &mut pb::Deployment| {
        for time in [
            &mut deployment.started_ms,
            &mut deployment.updated_ms,
            &mut deployment.finished_ms,
            &mut deployment.resumed_ms,
            &mut deployment.progressed_ms,
            &mut deployment.unplaceable_since_ms,
        ] {
            *time = shift.past(*time);
        }
    });
    edit_all(state, |dns: &mut pb::DnsWithdrawal| dns.cached_until_ms = shift.deadline(dns.cached_until_ms));
    edit_all(state, |rebalance: &mut pb::Rebalance| rebalance.updated_ms = shift.past(rebalance.updated_ms));
    edit_all(state, |batch: &mut pb::BatchDeadline| batch.started_ms = shift.past(batch.started_ms));
    edit_all(state, |batch: &mut pb::BatchTemplate| batch.last_skip_ms = shift.past(batch.last_skip_ms));
}

fn shift_credentials(state: &mut State, shift: &Shift) {
    edit_all(state, |record: &mut pb::AccessTokenRecord| {
        let Some(token) = &mut record.info else { return };
        let created = token.create_time.as_ref().map_or(Timestamp::EPOCH, moment);
        if let Some(expires) = &mut token.expire_time {
            let millis = shift.expiry(created.as_millis(), moment(expires).as_millis());
            *expires = timestamp(Timestamp::from_millis(millis));
        }
        token.create_time = Some(timestamp(past(shift, created)));
    });
    edit_all(state, |token: &mut pb::CaJoinToken| {
        token.expires_ms = shift.expiry(token.created_ms, token.expires_ms);
        token.created_ms = shift.past(token.created_ms);
    });
    edit_all(state, |user: &mut pb::CaUser| {
        user.expires_ms = shift.expiry(user.created_ms, user.expires_ms);
        user.created_ms = shift.past(user.created_ms);
    });
    edit_all(state, |node: &mut pb::CaNode| node.created_ms = shift.past(node.created_ms));
    edit_all(state, |ca: &mut pb::CaAuthority| {
        ca.rotation_deadline_ms = shift.deadline(ca.rotation_deadline_ms)
    });
    edit_all(state, |certificate: &mut pb::AcmeCertificate| {
        certificate.due_ms = match &certificate.issued {
            // A regular renewal goes by the authority's clock.
            Some(issued) if certificate.failures == 0 => certificate.due_ms.min(acme::renewal_time(issued)),
            _ => shift.deadline(certificate.due_ms),
        };
    });
}

fn shift_volumes(state: &mut State, shift: &Shift) {
    let shift_backup = |status: &mut BackupStatus| {
        let BackupStatus { backup_time, verify_time, attempt_time, prune_time, check, .. } = status;
        let check_time = check.as_mut().and_then(|check| check.check_time.as_mut());
        for time in
            [backup_time, verify_time, attempt_time, prune_time].into_iter().flatten().chain(check_time)
        {
            *time = timestamp(past(shift, moment(time)));
        }
    };
    edit_all(state, |volume: &mut pb::VolumeRecord| {
        volume.copied_ms = shift.past(volume.copied_ms);
        volume.emptied_ms = shift.past(volume.emptied_ms);
        if let Some(promotion) = &mut volume.promotion {
            promotion.time_ms = shift.past(promotion.time_ms);
        }
        if let Some(status) = &mut volume.backup {
            shift_backup(status);
        }
    });
    edit_all(state, |pair: &mut pb::DiskPair| {
        pair.synced_ms = shift.past(pair.synced_ms);
        pair.link_changed_ms = shift.past(pair.link_changed_ms);
        pair.compared_ms = shift.past(pair.compared_ms);
    });
    edit_all(state, |policy: &mut VolumePolicy| {
        if let Some(status) = &mut policy.cluster_state_status {
            shift_backup(status);
        }
        if let Some(time) = &mut policy.cluster_state_start_time {
            *time = timestamp(past(shift, moment(time)));
        }
    });
    edit_all(state, |transfer: &mut VolumeTransfer| {
        for time in [&mut transfer.start_time, &mut transfer.phase_time].into_iter().flatten() {
            *time = timestamp(past(shift, moment(time)));
        }
    });
}

fn shift_alerts(state: &mut State, shift: &Shift) {
    let shift_alert = |alert: Option<&mut Alert>| {
        if let Some(time) = alert.and_then(|alert| alert.start_time.as_mut()) {
            *time = timestamp(past(shift, moment(time)));
        }
    };
    edit_all(state, |open: &mut pb::OpenAlert| shift_alert(open.alert.as_mut()));
    edit_all(state, |event: &mut pb::AlertEvent| {
        event.time_ms = shift.past(event.time_ms);
        shift_alert(event.alert.as_mut());
    });
    edit_all(state, |webhook: &mut pb::Webhook| {
        webhook.attempted_ms = shift.past(webhook.attempted_ms);
        webhook.delivered_ms = shift.past(webhook.delivered_ms);
    });
}

fn edit_all<T: Resource + Clone>(state: &mut State, edit: impl Fn(&mut T)) {
    let old = state.clone();
    for stored in old.scan(T::KIND, "", None) {
        let Some(mut value) = stored.downcast::<T>().cloned() else { continue };
        edit(&mut value);
        state.put_stored(Stored::new(stored.changed, value));
    }
}

fn past(shift: &Shift, time: Timestamp) -> Timestamp {
    Timestamp::from_millis(shift.past(time.as_millis()))
}

fn deadline(shift: &Shift, time: Timestamp) -> Timestamp {
    Timestamp::from_millis(shift.deadline(time.as_millis()))
}
