//! `BackupStack`.

use prost::Message as _;
use quorate_model::protection::check_rate;
use quorate_orchestrator::volumes::coverage;
use quorate_state::{
    Resource as _,
    pb::{BackupStart, StackTransfers, stack_operation::Action},
    stack::{awaited_restore, transfers_started_at},
    volume::{VolumeTransfer, backups::readable_group},
};
use quorate_wire::{
    api::{self as pb, OmittedData},
    status::{ApiError, Reason},
};

use super::scope::{Scope, Uncovered};
use crate::{
    access::authorize_step,
    api::{
        JobApi,
        common::{replayed, written},
    },
    request::{invalid, request_hash_of},
};

impl JobApi {
    pub(in crate::api::stacks) async fn back_up_whole(
        &self,
        request: pb::BackupStackRequest,
    ) -> Result<pb::BackupStackResponse, ApiError> {
        check_rate("limit_rate", request.limit_rate).map_err(invalid)?;
        let key = request_hash_of(&request.request_id, || pb::fingerprint("BackupStack", &request))?;
        let earlier = replayed(&self.core.view(None).await?, key.as_ref()).transpose()?;
        let scope = Box::pin(self.scope(&request.namespace, &request.name, None)).await?;
        let namespace = scope.namespace.as_str();
        let (backups, omitted) = plan(&scope, &request, earlier.is_some())?;
        let (view, revision) = match earlier {
            Some(record) => {
                record.answer.clone()?;
                (scope.stored.clone(), record.revision.0)
            }
            None => {
                let start = StackTransfers {
                    namespace: namespace.to_owned(),
                    stack: scope.name.to_string(),
                    backups,
                    ..Default::default()
                };
                let command = Action::StartTransfers(start).into();
                let done =
                    Box::pin(written::operation(&self.core, command, key, request.validate_only)).await?;
                (done.view, done.revision)
            }
        };
        let transfers = if request.validate_only {
            // A dry run has no revision of its own, and borrows that of the last write.
            let mut tried = transfers_started_at(&view, namespace, view.applied().index.0);
            tried.retain(|one| scope.stored.get::<VolumeTransfer>(&one.key()) != Some(one));
            tried
        } else {
            transfers_started_at(&view, namespace, revision)
        };
        Ok(pb::BackupStackResponse {
            meta: Some(self.core.meta(&self.core.node.view())),
            transfers,
            omitted,
            revision,
            paths: scope.paths(),
        })
    }
}

/// A backup for each group that can have one. A group that cannot does not keep the others from being saved.
///
/// A retry finds its own backups in progress, and only needs to know again what is left out.
fn plan(
    scope: &Scope,
    request: &pb::BackupStackRequest,
    is_retry: bool,
) -> Result<(Vec<BackupStart>, Vec<OmittedData>), ApiError> {
    let view = &scope.stored;
    let namespace = scope.namespace.as_str();
    let mut backups = Vec::new();
    let mut omitted = Vec::new();
    let mut unsaved_jobs = scope.jobs(view);
    for group in scope.groups(view) {
        let omit_all =
            |why: &str, failed| Vec::from_iter(group.names().map(|name| scope.omit(name, why, failed)));
        if let Err(Uncovered { reason, is_gap }) = scope.options(view, &group) {
            omitted.extend(omit_all(&reason, is_gap));
            continue;
        }
        let awaited = group.names().find_map(|name| awaited_restore(view, view.volume(namespace, name)?));
        if let Some(why) = awaited {
            omitted.extend(omit_all(&why, true));
            continue;
        }
        let Some(first) = group.volumes.first().map(|record| record.spec().name.clone()) else {
            omitted.extend(omit_all("it has no data yet", false));
            continue;
        };
        let step = pb::BackupVolumeRequest {
            namespace: namespace.to_owned(),
            name: first.clone(),
            init: request.init,
            ..Default::default()
        };
        authorize_step(view, "VolumeService/BackupVolume", step.encode_to_vec(), "")?;
        let idle = group.names().try_for_each(|name| scope.require_idle(name));
        if !is_retry {
            idle.clone()?;
        }
        if let (Ok(()), Err(why)) = (idle, readable_group(view, namespace, &first)) {
            omitted.extend(omit_all(&why.to_string(), true));
            continue;
        }
        // The warnings of its transfer name what else these jobs write.
        unsaved_jobs.retain(|job| group.jobs.iter().all(|saved| saved.id != job.id));
        backups.push(BackupStart {
            namespace: namespace.to_owned(),
            name: first,
            limit_rate: request.limit_rate,
            verify: request.verify,
            init: request.init,
            ..Default::default()
        });
    }
    let mounts = coverage::left_out(view, namespace, &unsaved_jobs);
    omitted.extend(mounts.into_iter().map(|mount| OmittedData {
        name: mount.source,
        reason: mount.reason,
        failed: false,
    }));
    if backups.is_empty() && !is_retry {
        return Err(scope.nothing_to_do(Reason::WrongState, "has nothing that can be backed up", &omitted));
    }
    Ok((backups, omitted))
}
