//! What entering a phase does. The record and its effects change together, so a new leader repeats nothing.

use std::sync::Arc;

use quorate_model::Name;

use super::{deployed_digests, has_source_run, in_phase, obstacle, users, volumes_to_back_up};
use crate::{
    ErrorKind, Receipt, Rejection, Resource as _, State,
    apply::Transaction,
    image::{self, platforms::new_platforms},
    pb::{
        BackupStart, ImageOperation, ImageUpdate, ImageUpdatePhase as Phase, RolloutControl,
        RolloutOperation, RolloutVerb, StackPin, VolumeOperation, rollout_operation, volume_operation,
    },
    rollout::{
        self,
        version::{self, Cause},
    },
    stack, volume,
};

/// Bounds a record. A tag rarely returns to an older digest than these.
const MAX_REFUSED: usize = 16;

type Start = fn(&mut Transaction<'_>, &ImageUpdate) -> Result<ImageUpdate, Rejection>;

pub(super) fn take(tx: &mut Transaction<'_>, update: &ImageUpdate, seen: u64) -> Result<(), Rejection> {
    let key = update.key();
    let has_changed = tx.state.stored(ImageUpdate::KIND, &key).is_some_and(|stored| stored.changed.0 > seen);
    if has_changed || users(tx.state, update).iter().any(|job| job.edited.0 > seen) {
        return Err(stale());
    }
    let old_phase = tx.state.get::<ImageUpdate>(&key).map_or(Phase::Unspecified, ImageUpdate::phase);
    let next = match update.phase() {
        Phase::BackingUp if old_phase != Phase::BackingUp => start(tx, update, back_up)?,
        Phase::Deploying if old_phase != Phase::Deploying => start(tx, update, deploy)?,
        Phase::Refused if old_phase == Phase::Deploying => refused(undo(tx, update, true)?),
        // A user has rolled it back, and decides about the other services too.
        Phase::Refused if old_phase == Phase::Deployed => refused(undo(tx, update, false)?),
        Phase::Refused => refused(update.clone()),
        _ => update.clone(),
    };
    if old_phase == Phase::Deploying && next.phase() == Phase::Deployed {
        advance_fallback(tx, update);
    }
    tx.put(next);
    Ok(())
}

/// A commit that fails later must return to the updated image, even if another service is unhealthy by then.
fn advance_fallback(tx: &mut Transaction<'_>, update: &ImageUpdate) {
    if let Some(mut source) = tx.state.source(&update.namespace, &update.stack).cloned()
        && source.deployed_revision > source.fallback_revision
        && !has_source_run(tx.state, update)
    {
        source.fallback_revision = source.deployed_revision;
        tx.put(source);
    }
}

fn stale() -> Rejection {
    Rejection::new(ErrorKind::Conflict, "the services changed after the image update was planned")
}

/// Makes all writes of `work`, or none and blocks the update.
fn start(tx: &mut Transaction<'_>, update: &ImageUpdate, work: Start) -> Result<ImageUpdate, Rejection> {
    if obstacle(tx.state, update).is_some() {
        return Err(stale());
    }
    let result = tx.atomically(|draft| work(draft, update));
    Ok(result.unwrap_or_else(|rejection| {
        let what = if update.phase() == Phase::BackingUp { "backup" } else { "deployment" };
        in_phase(update, Phase::Blocked, &format!("its {what} cannot start: {rejection}"))
    }))
}

fn back_up(tx: &mut Transaction<'_>, update: &ImageUpdate) -> Result<ImageUpdate, Rejection> {
    let mut backups = Vec::new();
    for name in volumes_to_back_up(tx.state, update) {
        let start = BackupStart {
            namespace: update.namespace.clone(),
            name,
            scheduled: true,
            ..BackupStart::default()
        };
        let operation = VolumeOperation { action: Some(volume_operation::Action::StartBackup(start)) };
        if let Receipt::Resource { key, .. } = volume::apply(tx, &operation)? {
            backups.push(key);
        }
    }
    Ok(ImageUpdate { backups, ..update.clone() })
}

fn deploy(tx: &mut Transaction<'_>, update: &ImageUpdate) -> Result<ImageUpdate, Rejection> {
    let namespace = namespace_of(update)?;
    let platforms = new_platforms(tx.state, &namespace, update.digest.clone(), update.platforms.clone());
    image::apply(
        tx,
        &ImageOperation { put_platforms: Vec::from_iter(platforms), ..ImageOperation::default() },
    )?;
    let before = tx.state.clone();
    let mut started = update.clone();
    started.versions.clear();
    for job in users(&before, update) {
        let Some(stored) = job.spec() else { continue };
        let spec = stored.with_digest(&update.tag, &update.digest);
        if spec == **stored {
            continue;
        }
        spec.validate().map_err(Rejection::JobInvalid)?;
        crate::access::change::check(tx.state, &spec)
            .map_err(|invalid| Rejection::JobInvalid(invalid.into()))?;
        version::submit(tx, job, &Arc::new(spec), Cause::Redeploy("image updated"))?;
        started.versions.insert(job.name.to_string(), job.version.next().0);
    }
    record_in_stack(tx, &before, &namespace, update)?;
    Ok(started)
}

/// Makes the stack's pin and history follow a rollback. If `rolls_back`, it first starts that for every job of the update,
/// whatever its `onFailure`: nobody is there to look at a deployment that has paused.
fn undo(tx: &mut Transaction<'_>, update: &ImageUpdate, rolls_back: bool) -> Result<ImageUpdate, Rejection> {
    let namespace = namespace_of(update)?;
    if has_source_run(tx.state, update) {
        return Err(stale());
    }
    let before = tx.state.clone();
    let mut reason = update.reason.clone();
    for job in users(&before, update) {
        let Some(&version) = update.versions.get(job.name.as_str()) else { continue };
        // A later deployment is a rollback already, or a user's.
        let is_latest = before.deployment(job).is_some_and(|latest| latest.version == version);
        if !(rolls_back && is_latest && job.status.wants_tasks()) {
            continue;
        }
        let control = RolloutControl {
            namespace: update.namespace.clone(),
            job: job.name.to_string(),
            version,
            verb: RolloutVerb::Rollback.into(),
        };
        let operation = RolloutOperation { kind: Some(rollout_operation::Kind::Control(control)) };
        if let Err(rejection) = rollout::apply(tx, &operation) {
            reason = format!("{reason}; {rejection}");
        }
    }
    record_in_stack(tx, &before, &namespace, update)?;
    Ok(in_phase(update, Phase::Refused, &reason))
}

fn refused(mut update: ImageUpdate) -> ImageUpdate {
    if !update.refused_digests.contains(&update.digest) {
        update.refused_digests.push(update.digest.clone());
    }
    if update.refused_digests.len() > MAX_REFUSED {
        update.refused_digests.remove(0);
    }
    update
}

/// Pins what the jobs now have, so that the next `up` keeps it, and adds a revision. Jobs that disagree get neither.
fn record_in_stack(
    tx: &mut Transaction<'_>,
    before: &State,
    namespace: &Name,
    update: &ImageUpdate,
) -> Result<(), Rejection> {
    let digests = deployed_digests(tx.state, update);
    let Some(digest) = digests.first().filter(|_| digests.len() == 1 && !update.stack.is_empty()) else {
        return Ok(());
    };
    let pin = StackPin {
        namespace: update.namespace.clone(),
        stack: update.stack.clone(),
        tag: update.tag.clone(),
        digest: digest.clone(),
    };
    stack::record_pin(tx, before, namespace, &pin);
    image::apply(tx, &ImageOperation { pin: vec![pin], ..ImageOperation::default() }).map(drop)
}

fn namespace_of(update: &ImageUpdate) -> Result<Name, Rejection> {
    Name::parse("namespace", &update.namespace).map_err(|invalid| Rejection::Invalid(invalid.into()))
}
