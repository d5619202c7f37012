//! Starts the backups that are due, and carries out backups and restores.

mod checks;
pub(super) mod locks;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_base::sync::lock;
use quorate_model::{
    Task,
    options::BackupOptions,
    protection::{hook_timeout, is_scheduled, verify_every},
};
use quorate_orchestrator::volumes::coverage;
use quorate_orchestrator::volumes::{
    backups::History,
    first_name,
    mirror::{engine_names, pause},
    moves::{Next, destination_obstacle},
    steps::{self, Attempts, step},
};
use quorate_state::{
    ErrorKind, Rejection, State,
    pb::{
        BackupReport, BackupStart, SavedBackup, TransferStep, TransferStepKind as Step, VolumeRecord,
        backup_report::Outcome, volume_operation::Action,
    },
    volume::{
        self, VolumeTransfer, VolumeTransferKind, backups::readable_group, groups::Group, policies, transfers,
    },
};
use quorate_wire::{
    agent::{
        BackupForget, BackupHooks, BackupOrder, BackupRestore, BackupSave, BackupVolume, backup_order,
        relay_order::Order,
    },
    status::{ApiError, Reason},
};
use tokio::sync::OwnedRwLockWriteGuard;
use tracing::{info, warn};

use super::{
    duty::{Duty, begin},
    permits::{Lane, Usage},
};
use crate::relay::copies::{Progress, location, tags};

const LOCK_POLL: Duration = Duration::from_millis(500);
/// The pause after a staging copy could not be deleted.
const DISCARD_RETRY: Duration = Duration::from_secs(600);

/// The lanes of the backups that have started.
pub(super) fn running(view: &State) -> Usage {
    let is_backup =
        |transfer: &&VolumeTransfer| transfer.is_active() && transfer.kind() == VolumeTransferKind::Backup;
    let mut usage = Usage::default();
    for transfer in view.list::<VolumeTransfer>("").filter(is_backup) {
        let options = policies::backup(view, &transfer.namespace, &transfers::group(view, transfer));
        usage.admit(&Lane::of_backup(&transfer.source_node, &options.target));
    }
    usage
}

/// A backup that would wait for the `running` ones starts later, so that it holds up no move of its volumes meanwhile.
pub(super) fn plan(duty: &Arc<Duty>, view: &State, namespace: &str, group: &Group<'_>, running: &mut Usage) {
    let name = first_name(group);
    let key = format!("backup {namespace}/{name}");
    let options = policies::backup(view, namespace, group);
    remember_job_settings(duty, view, namespace, group);
    checks::plan(duty, view, namespace, group, &options);
    if !is_scheduled(&options) {
        return discard_staging(duty, view, namespace, group, key);
    }
    let lanes = Lane::of_backup(group.node().unwrap_or_default(), &options.target);
    if !running.has_room(&lanes) || !History::of(group).is_due(&options, duty.moment().now) {
        return;
    }
    let action = match readable_group(view, namespace, name) {
        Ok(_) => {
            running.admit(&lanes);
            Action::StartBackup(BackupStart {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                scheduled: true,
                ..Default::default()
            })
        }
        Err(Rejection::Operation { kind: ErrorKind::InUse, .. }) => return,
        Err(why) => report(namespace, names(group), Outcome::Failed(transfers::clip(&why.to_string()))),
    };
    duty.propose_once(key, action);
}

pub(super) fn report(namespace: &str, names: Vec<String>, outcome: Outcome) -> Action {
    Action::BackupReport(BackupReport { namespace: namespace.to_owned(), names, outcome: Some(outcome) })
}

fn names(group: &Group<'_>) -> Vec<String> {
    group.volumes.iter().map(|record| record.spec().name.clone()).collect()
}

/// Stores what must outlive the jobs of a group with its volumes.
fn remember_job_settings(duty: &Arc<Duty>, view: &State, namespace: &str, group: &Group<'_>) {
    let Some(settings) = policies::job_protection(view, group) else { return };
    let is_stored = |record: &&VolumeRecord| {
        record.backup.as_ref().and_then(|status| status.job_settings.clone()).unwrap_or_default() == settings
    };
    if !group.volumes.iter().all(is_stored) {
        let key = format!("settings {namespace}/{}", first_name(group));
        duty.propose_once(key, report(namespace, names(group), Outcome::JobSettings(settings)));
    }
}

/// Frees the space of a staging copy that no schedule needs.
fn discard_staging(duty: &Arc<Duty>, view: &State, namespace: &str, group: &Group<'_>, key: String) {
    let is_discardable = |record: &&&VolumeRecord| {
        record.backup.as_ref().is_some_and(|status| status.staged)
            && volume::unavailable(view, record).is_none()
            && transfers::active(view, namespace, &record.spec().name).is_none()
    };
    let staged = group.volumes.iter().find(is_discardable).filter(|_| group.uncopyable().is_none());
    let Some((node, volume)) = group.node().zip(staged.map(|record| record.spec())) else { return };
    let order = Order::Backup(BackupOrder {
        repository: None,
        action: Some(backup_order::Action::Discard(volume.engine_name())),
    });
    let done = report(namespace, vec![volume.name.clone()], Outcome::Discarded(true));
    let node = node.to_owned();
    duty.spawn(key, |duty| {
        async move {
            match duty.copies.order(&node, order, &Progress::default()).await {
                Ok(_) => drop(duty.propose(done).await),
                Err(_) => duty.sleep(DISCARD_RETRY).await,
            }
        }
        .boxed()
    });
}

pub(super) async fn run(duty: &Arc<Duty>, key: &str) {
    let mut attempts = Attempts::default();
    while let Some(transfer) = duty.transfer(key) {
        let node = &transfer.source_node;
        if !volume::is_ready(&duty.view(), node) {
            duty.carry_out(step(&transfer, Step::Fail, &format!("node {node} is down")).into()).await;
            continue;
        }
        let progress = Progress::default();
        match duty.watch_transfer(&transfer, &progress, save(duty, &transfer, &progress).boxed()).await {
            Ok(saved) => {
                info!(
                    namespace = transfer.namespace,
                    transfer = transfer.id,
                    backup = saved.id,
                    "saved a backup"
                );
                let success = TransferStep { saved: Some(saved), ..step(&transfer, Step::Succeed, "") };
                duty.carry_out(success.into()).await;
                retain(duty, &transfer);
            }
            Err(error) => {
                warn!(
                    namespace = transfer.namespace,
                    transfer = transfer.id,
                    error = error.message,
                    "a backup failed"
                );
                let proposal = attempts.failed(&duty.view(), &transfer, &error);
                duty.carry_out(proposal).await;
            }
        }
    }
}

/// Whether no backup of the namespace is known to be in this repository. Otherwise its absence is a loss to report.
fn is_new(view: &State, namespace: &str, location: &str) -> bool {
    let mut statuses =
        view.list::<VolumeRecord>(&format!("{namespace}/")).filter_map(|record| record.backup.as_ref());
    let of_state =
        policies::of_namespace(view, namespace).and_then(|policy| policy.cluster_state_status.as_ref());
    !statuses.any(|status| status.location == location)
        && of_state.is_none_or(|status| status.location != location)
}

/// Waits until nothing else uses a repository. It does not queue, which would hold up further backups behind a long one.
pub(super) async fn lock_exclusively(duty: &Duty, target: &str) -> OwnedRwLockWriteGuard<()> {
    loop {
        match duty.repository(target).try_write_owned() {
            Ok(guard) => return guard,
            Err(_) => duty.sleep(LOCK_POLL).await,
        }
    }
}

/// Locks a repository for a backup, and returns whether that may create it.
pub(super) async fn lock_for_backup(
    duty: &Duty,
    namespace: &str,
    (target, location): (&str, &str),
    init: bool,
) -> (impl Send + use<>, bool) {
    let may_create = || init || is_new(&duty.view(), namespace, location);
    // Two processes that create one repository would each write their own key.
    let creating = duty.repository(&format!("create {target}"));
    let creator = if may_create() { Some(creating.write_owned().await) } else { None };
    let creator = creator.filter(|_| may_create());
    let may_create = creator.is_some();
    ((creator, duty.repository(target).read_owned().await), may_create)
}

async fn save(duty: &Duty, transfer: &VolumeTransfer, progress: &Progress) -> Result<SavedBackup, ApiError> {
    let VolumeTransfer { namespace, source_node: node, .. } = transfer;
    begin(progress, "waiting for other backups");
    let options = options(&duty.view(), transfer)?;
    let location = location(&options.target, node);
    let _permit = duty.permits.acquire(Lane::of_backup(node, &options.target)).await;
    let (_lock, init) = lock_for_backup(duty, namespace, (&options.target, &location), transfer.init).await;

    let mut order = order(&duty.view(), transfer, &options, init)?;
    let history = History::of(&transfers::group(&duty.view(), transfer));
    order.verify = transfer.verify || history.needs_verification(&options, &location, duty.moment().now);
    if !order.verify && verify_every(&options).is_none() {
        let now = duty.moment().now;
        order.share = lock(&duty.shares).take(&location, now);
    }
    let has_share = order.share.is_some();
    let staged = order.keep_staging;
    let action = backup_order::Action::Save(order);
    let result = Box::pin(locks::order(duty, node, (namespace, &options), action, progress)).await;
    if has_share && result.is_err() {
        lock(&duty.shares).give_back(&location);
    }
    let result = result?;
    let time_ms = duty.moment().now.as_millis().saturating_sub(result.age_ms);
    let id = result.snapshots.into_iter().next().map(|snapshot| snapshot.id).unwrap_or_default();
    info!(namespace, transfer = transfer.id, backup = id, "uploaded a backup");

    let view = duty.view();
    let left_out = coverage::left_out(&view, namespace, &transfers::group(&view, transfer).jobs);
    Ok(SavedBackup {
        id,
        time_ms,
        location,
        // An agent also reads a backup back if it has found damage in its share.
        verified: result.verified,
        staged,
        pause_ms: Some(result.pause_ms),
        warnings: result.warnings.into_iter().chain(left_out.iter().map(ToString::to_string)).collect(),
    })
}

fn options(view: &State, transfer: &VolumeTransfer) -> Result<BackupOptions, ApiError> {
    let group = transfers::group(view, transfer);
    let mut options = policies::backup(view, &transfer.namespace, &group);
    policies::require_target(&options, first_name(&group))?;
    if transfer.limit_rate > 0 {
        options.limit_rate = transfer.limit_rate;
    }
    Ok(options)
}

fn order(
    view: &State,
    transfer: &VolumeTransfer,
    options: &BackupOptions,
    init: bool,
) -> Result<BackupSave, ApiError> {
    let group = transfers::group(view, transfer);
    if !names(&group).iter().eq(transfer.names()) {
        return Err(ApiError::new(
            Reason::TransferFailed,
            "the volumes of the tasks changed before the backup began",
        ));
    }
    let hooks_of = |task: &&Task| {
        let own = view.job(task.job)?.spec()?.job_options.backup.as_deref()?;
        let has_hooks = !own.before.is_empty() || !own.after.is_empty();
        // A paused container can run no command, and writes nothing.
        let runs = task.status.is_running() && !task.status.is_suspended();
        (has_hooks && task.is_live() && runs).then(|| BackupHooks {
            task_id: task.id.0,
            before: own.before.clone(),
            after: own.after.clone(),
            timeout_ms: hook_timeout(own).as_millis() as u64,
        })
    };
    let volumes = group.volumes.iter().map(|record| record.spec());
    let mut pause = pause(view, &group, &options.max_pause);
    // The node tags such a backup, so that it never pushes out the data.
    pause.allow_emptied = volumes.clone().map(|one| one.engine_name()).collect();
    Ok(BackupSave {
        volumes: volumes
            .map(|one| BackupVolume { engine_name: one.engine_name(), directory: one.name.clone() })
            .collect(),
        tags: [
            tags::of_backup(&tags::cluster_id(view), &transfer.namespace, &group, transfer.scheduled),
            tags::of_replicas(view, &transfer.namespace, &group),
        ]
        .concat(),
        pause: Some(pause),
        hooks: group.placed_tasks(view).iter().filter_map(hooks_of).collect(),
        init,
        keep_staging: is_scheduled(options),
        verify: false,
        share: None,
    })
}

/// Removes old backups in the background, once a new one is recorded.
fn retain(duty: &Arc<Duty>, transfer: &VolumeTransfer) {
    let view = duty.view();
    let group = transfers::group(&view, transfer);
    let namespace = transfer.namespace.clone();
    let options = policies::backup(&view, &namespace, &group);
    let history = History::of(&group);
    if options.keep.is_none() || history.saved().is_none() || !history.status.error.is_empty() {
        return;
    }
    let prune = history.needs_pruning(duty.moment().now);
    let forget = BackupForget {
        tags: tags::of_series(&namespace, &group),
        keep: options.keep,
        prune,
        cluster: tags::cluster_id(&view),
    };
    let node = transfer.source_node.clone();
    let names = names(&group);
    duty.spawn(format!("retain {namespace}/{}", first_name(&group)), |duty| {
        async move {
            let _lock = lock_exclusively(&duty, &options.target).await;
            let progress = Progress::default();
            let work = locks::order(
                &duty,
                &node,
                (&namespace, &options),
                backup_order::Action::Forget(forget),
                &progress,
            );
            let outcome = match duty.watch(&[&node], &|_| true, work.boxed()).await {
                Ok(_) => Outcome::Retained(prune),
                Err(error) => Outcome::RetentionFailed(transfers::clip(&error.message)),
            };
            duty.propose(report(&namespace, names, outcome)).await;
        }
        .boxed()
    });
}

pub(super) async fn restore(duty: &Duty, key: &str) {
    let mut attempts = Attempts::default();
    while let Some(transfer) = duty.transfer(key) {
        let obstacle = destination_obstacle(&duty.view(), &transfer, duty.moment());
        let proposal = match obstacle {
            Some(Next::Step(kind, reason)) => step(&transfer, kind, &reason).into(),
            Some(Next::Wait(reason)) => steps::wait(&transfer, &reason),
            _ => {
                let progress = Progress::default();
                let filling = fill(duty, &transfer, &progress).boxed();
                match duty.watch_transfer(&transfer, &progress, filling).await {
                    Ok(()) => step(&transfer, Step::Succeed, "").into(),
                    Err(error) => attempts.failed(&duty.view(), &transfer, &error),
                }
            }
        };
        duty.carry_out(proposal).await;
    }
}

/// Takes no permit of the node: an application is probably down, and must not wait for backups.
async fn fill(duty: &Duty, transfer: &VolumeTransfer, progress: &Progress) -> Result<(), ApiError> {
    let VolumeTransfer { namespace, node, volumes, .. } = transfer;
    let options =
        BackupOptions { limit_rate: transfer.limit_rate, ..transfer.repository.clone().unwrap_or_default() };
    begin(progress, "waiting for the repository to be pruned");
    let _lock = duty.repository(&options.target).read_owned().await;
    let copies = engine_names(&duty.view(), namespace, volumes.iter().map(|volume| volume.copy.as_str()))?;
    let directories = volumes.iter().map(|volume| volume.name_in_backup.clone());
    let volumes = copies
        .into_iter()
        .zip(directories)
        .map(|(engine_name, directory)| BackupVolume { engine_name, directory });
    let order = BackupRestore { snapshot: transfer.backup_id.clone(), volumes: volumes.collect() };
    duty.copies
        .backup(node, (namespace, &options), backup_order::Action::Restore(order), progress)
        .await
        .map(drop)
}
