//! A job's retained versions: history, diff, revert and restart.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{ImagePull, Job, JobSpec, JobVersion, task::cut};
use quorate_state::{
    Command, State,
    pb::{ImageOperation, ImagePlatforms},
    pb::{RolloutRestart, RolloutRevert, rollout_operation::Kind},
};
use quorate_wire::{
    api::{self as pb, namespace, parse_etag, spec_diff},
    common::timestamp,
    status::{ApiError, Reason},
};

use super::{JobApi, find, receipt_flags};
use crate::{
    access::confidential,
    api::{
        common::{check_restartable, replayed, written},
        deployments,
    },
    request::{idempotency_key, name, request_hash_of},
};

/// The maximum number of differences listed per version.
const MAX_DIFFS: usize = 20;
/// The maximum length of a listed value, in bytes.
const MAX_VALUE: usize = 256;
/// The maximum length of a listed image or program, in bytes.
const MAX_IMAGE: usize = 1024;

impl JobApi {
    pub(super) async fn versions(
        &self,
        request: pb::ListJobVersionsRequest,
    ) -> Result<pb::ListJobVersionsResponse, ApiError> {
        let key = (namespace(&request.namespace)?, name("name", &request.name)?);
        let view = self.core.view(request.read.as_ref()).await?;
        let job = find(&view, &key)?;
        let mut tasks: BTreeMap<JobVersion, u32> = BTreeMap::new();
        for task in view.tasks_of(job.id).filter(|task| task.is_live()) {
            *tasks.entry(task.version).or_default() += 1;
        }
        let versions = job
            .specs
            .keys()
            .rev()
            .map(|version| describe(&view, job, *version, tasks.get(version).copied().unwrap_or(0)));
        let mut versions: Vec<pb::JobVersion> = versions.collect::<Result<_, _>>()?;
        let share = pb::MAX_ITEMS_BYTES / versions.len().max(1);
        versions.iter_mut().for_each(|version| pb::fit_diff(&mut version.diff, share));
        Ok(pb::ListJobVersionsResponse { meta: Some(self.core.meta(&view)), versions })
    }

    pub(super) async fn diff(
        &self,
        request: pb::DiffJobVersionsRequest,
    ) -> Result<pb::DiffJobVersionsResponse, ApiError> {
        let key = (namespace(&request.namespace)?, name("name", &request.name)?);
        let view = self.core.view(request.read.as_ref()).await?;
        let job = find(&view, &key)?;
        let to = if request.to_version == 0 { job.version } else { JobVersion(request.to_version) };
        let from =
            if request.from_version == 0 { previous(job, to) } else { JobVersion(request.from_version) };
        let diff = spec_diff(Some(retained(job, from)?), retained(job, to)?)?;
        Ok(pb::DiffJobVersionsResponse {
            meta: Some(self.core.meta(&view)),
            from_version: from.0,
            to_version: to.0,
            diff: confidential::diff(job.namespace.as_str(), diff),
        })
    }

    pub(super) async fn revert(
        &self,
        request: pb::RevertJobRequest,
    ) -> Result<pb::RevertJobResponse, ApiError> {
        let key = (namespace(&request.namespace)?, name("name", &request.name)?);
        let expect = parse_etag(&request.etag)?.map(|seen| seen.edited.0);
        let command = Command::from(Kind::Revert(RolloutRevert {
            namespace: key.0.to_string(),
            job: key.1.to_string(),
            version: request.version,
            expect,
        }));
        let idempotency = idempotency_key(&request.request_id, &command)?.filter(|_| !request.validate_only);
        let view = self.core.view(None).await?;
        if replayed(&view, idempotency.as_ref()).is_none() {
            self.admit(&view, retained(find(&view, &key)?, JobVersion(request.version))?)?;
        }
        let done = written::operation(&self.core, command, idempotency, request.validate_only).await?;
        Ok(pb::RevertJobResponse {
            meta: Some(self.core.meta(&done.view)),
            job: Some(written::job(&done.view, (&key.0, &key.1), &done.receipt).job),
            revision: done.revision,
            unchanged: receipt_flags(&done.receipt).1,
        })
    }

    pub(super) async fn restart(
        &self,
        request: pb::RestartJobRequest,
    ) -> Result<pb::RestartJobResponse, ApiError> {
        let key = (namespace(&request.namespace)?, name("name", &request.name)?);
        let expect = parse_etag(&request.etag)?.map(|seen| seen.edited.0);
        let mut restart = RolloutRestart {
            namespace: key.0.to_string(),
            job: key.1.to_string(),
            expect,
            digests: BTreeMap::new(),
        };
        // The key covers the request, not the command, whose digests may differ on a retry.
        let idempotency = request_hash_of(&request.request_id, || pb::fingerprint("RestartJob", &request))?;
        let idempotency = idempotency.filter(|_| !request.validate_only);
        let view = self.core.view(None).await?;
        if let Some(spec) = view.job_named(&key.0, &key.1).and_then(|job| job.spec()) {
            check_restartable(spec)?;
        }
        let mut warnings = Vec::new();
        if request.pull && replayed(&view, idempotency.as_ref()).is_none() {
            let job = find(&view, &key)?;
            let spec = retained(job, job.version)?;
            self.admit(&view, spec)?;
            let put_platforms;
            (restart.digests, warnings, put_platforms) = self.current_digests(&view, spec).await?;
            if !request.validate_only {
                self.core.record_images(ImageOperation { put_platforms, ..Default::default() }).await?;
            }
            // The digests belong to the images of this version.
            restart.expect = expect.or(Some(job.edited.0));
        }
        let done =
            written::operation(&self.core, Kind::Restart(restart).into(), idempotency, request.validate_only)
                .await?;
        let job = Some(written::job(&done.view, (&key.0, &key.1), &done.receipt).job);
        Ok(pb::RestartJobResponse {
            meta: Some(self.core.meta(&done.view)),
            job,
            revision: done.revision,
            warnings,
        })
    }

    /// What the spec's tags refer to now, by container, with a warning for each image that stays unpinned, and the platforms to record.
    async fn current_digests(
        &self,
        view: &State,
        stored: &JobSpec,
    ) -> Result<(BTreeMap<String, String>, Vec<String>, Vec<ImagePlatforms>), ApiError> {
        let mut spec = stored.clone();
        spec.containers.retain(|_, one| {
            one.pull != ImagePull::Never && one.image.as_ref().is_some_and(|image| !image.contains('@'))
        });
        for container in spec.containers.values_mut() {
            container.digest = None;
            container.pull = ImagePull::Always;
        }
        let lookups = self.relays.pin(view, &mut spec).await;
        let warnings = lookups.warnings(&spec);
        let mut digests = BTreeMap::new();
        for (name, container) in spec.containers {
            if let Some(digest) = container.digest {
                digests.insert(name.to_string(), digest);
            } else if stored.containers.get(&name).is_some_and(|one| one.digest.is_some()) {
                let text =
                    format!("cannot look up the tag, so nothing was restarted: {}", warnings.join("; "));
                return Err(ApiError::new(Reason::WrongState, text));
            }
        }
        Ok((digests, warnings, lookups.platforms))
    }
}

/// The retained version before `version`, or that version itself if there is none.
fn previous(job: &Job, version: JobVersion) -> JobVersion {
    job.specs.range(..version).next_back().map_or(version, |(previous, _)| *previous)
}

fn retained(job: &Job, version: JobVersion) -> Result<&JobSpec, ApiError> {
    job.specs.get(&version).map(Arc::as_ref).ok_or_else(|| {
        let known: Vec<String> = job.specs.keys().map(|version| version.0.to_string()).collect();
        let text = format!("job {} has no version {}: use one of {}", job.key(), version.0, known.join(", "));
        ApiError::new(Reason::ResourceNotFound, text)
    })
}

fn describe(view: &State, job: &Job, version: JobVersion, tasks: u32) -> Result<pb::JobVersion, ApiError> {
    let spec = retained(job, version)?;
    let info = job.version_info(version);
    let mut diff = spec_diff(Some(retained(job, previous(job, version))?), spec)?;
    diff.truncate(MAX_DIFFS);
    for value in diff.iter_mut().flat_map(|field| [&mut field.old, &mut field.new]) {
        value.truncate(cut(value, MAX_VALUE).len());
    }
    let image = spec.main_container().and_then(|one| one.image.as_ref().or(one.command.first()));
    Ok(pb::JobVersion {
        version: version.0,
        diff: confidential::diff(job.namespace.as_str(), diff),
        deployment: deployments::of_job(view, job).find(|one| one.version == version.0),
        image: image.map(|image| cut(image, MAX_IMAGE).to_owned()).unwrap_or_default(),
        tasks,
        create_time: info.map(|info| timestamp(info.at)),
        created_by: info.map(|info| info.author.to_string()).unwrap_or_default(),
        cause: info.map(|info| info.cause.to_string()).unwrap_or_default(),
    })
}
