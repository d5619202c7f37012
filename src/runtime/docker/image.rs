//! Image pulls, shared between tasks, and digest lookups.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{CreateImageInfo, ImageInspect};
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures::{Stream, StreamExt as _};
use quorate_base::sync::lock;
use quorate_base::{Clock, format_duration};
use quorate_model::platform::Platform;
use quorate_model::{ImagePull, JobVersion, Name};

use super::access::{Local, id_of};
use super::fault::Operation;
use super::{DockerRuntime, collect, reference, tuning};
use crate::fault::{Fault, FaultClass};
use crate::observed::PullProgress;
use crate::secrets::RegistrySecret;
use crate::timeout::within;
use crate::work::Work;

/// A pull fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit while a layer is unpacked, for which some engines report no progress.
const EXTRACT_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for resolving an image reference at its registry.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A local image needs no registry, so an unreachable one must not use up the leader's time limit for resolving.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// Downloaded and total bytes per layer.
pub(super) type Layers = Mutex<BTreeMap<String, (u64, u64)>>;

/// Pulls in progress. A namespace's tasks that need the same image share one pull and its result.
#[derive(Debug, Default)]
pub(super) struct Images {
    pulls: Mutex<BTreeMap<Key, Arc<SharedPull>>>,
    /// Counts the download progress of all pulls.
    downloads: AtomicU64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    image: String,
    policy: ImagePull,
    /// Empty for the node's own.
    platform: String,
    /// What one namespace may use says nothing about another.
    namespace: Name,
    /// A job with its own credentials shares no result with other jobs.
    job: Option<(Name, JobVersion)>,
}

/// One shared pull. Whichever waiter holds the lock performs it, so cancelling a task does not fail the others.
#[derive(Debug, Default)]
struct SharedPull {
    result: tokio::sync::Mutex<Option<Result<(), Fault>>>,
    layers: Layers,
}

impl Images {
    /// The progress of the pull, if one is running.
    pub(super) fn progress(&self, image: &str, policy: ImagePull) -> Option<PullProgress> {
        let pulls = lock(&self.pulls);
        let (_, entry) = pulls.iter().find(|(key, _)| key.image == image && key.policy == policy)?;
        let add = |(done, total): (u64, u64), layer: &(u64, u64)| {
            (done.saturating_add(layer.0), total.saturating_add(layer.1))
        };
        let (done_bytes, total_bytes) = lock(&entry.layers).values().fold((0, 0), add);
        Some(PullProgress { done_bytes, total_bytes })
    }

    /// Reads the engine's reports until the pull ends or stalls. Some engines repeat a report during a stall.
    async fn follow(
        &self,
        mut reports: impl Stream<Item = Result<CreateImageInfo, Error>> + Unpin,
        image: &str,
        layers: &Layers,
        clock: &Clock,
    ) -> Result<(), Fault> {
        let mut latest: BTreeMap<Option<String>, (String, Option<i64>)> = BTreeMap::new();
        let mut progressed = clock.monotonic();
        let mut downloads = self.downloads.load(Relaxed);
        loop {
            let any = |wanted: &str| latest.values().any(|(status, _)| status == wanted);
            let limit = if any("Extracting") { EXTRACT_TIMEOUT } else { STALL_TIMEOUT };
            match within(clock, limit.saturating_sub(clock.monotonic().since(progressed)), reports.next())
                .await
            {
                Some(None) => return Ok(()),
                Some(Some(report)) => {
                    let report = report.map_err(|error| Operation::Pull(image).fault(&error))?;
                    record_progress(&mut lock(layers), &report);
                    let state =
                        (report.status.unwrap_or_default(), report.progress_detail.and_then(|at| at.current));
                    if latest.get(&report.id) == Some(&state) {
                        continue;
                    }
                    self.downloads.fetch_add(u64::from(state.0 == "Downloading"), Relaxed);
                    latest.insert(report.id, state);
                }
                // The engine limits concurrent downloads, and others are advancing.
                None if any("Waiting") && self.downloads.load(Relaxed) != downloads => {}
                None => {
                    let limit = format_duration(limit);
                    return Err(Fault::transient(format!("cannot pull {image}: no progress for {limit}")));
                }
            }
            progressed = clock.monotonic();
            downloads = self.downloads.load(Relaxed);
        }
    }
}

impl DockerRuntime {
    /// Ensures that the image is present according to the pull policy.
    ///
    /// # Errors
    /// As classified by [`Operation::Pull`]. Permanent if the image is missing and the policy forbids pulling.
    pub(super) async fn provide(&self, work: &Work) -> Result<(), Fault> {
        let engine = self.engine().await?;
        let unit = &work.unit;
        let secret = work.secrets.registry.as_ref();
        let job = secret.map(|_| (unit.job.clone(), unit.version));
        let namespace = unit.namespace.clone();
        let platform = tuning::platform(&work.spec).to_owned();
        let key =
            Key { image: reference::pinned(&work.spec), policy: work.spec.pull, platform, namespace, job };
        let uploaded = super::uploaded::is_uploaded(&key.image, unit)?;
        let pulls = &self.images.pulls;
        // Drop cancelled pulls that have no waiters.
        lock(pulls).retain(|_, entry| Arc::strong_count(entry) > 1);
        let entry = Arc::clone(lock(pulls).entry(key.clone()).or_default());
        let mut result = entry.result.lock().await;
        if let Some(shared) = result.as_ref() {
            return shared.clone();
        }
        let done = if uploaded {
            Box::pin(self.load_uploaded(&engine, unit, &key.image, &entry.layers)).await
        } else {
            Box::pin(self.pull_if_needed(&engine, &key, secret, &entry.layers)).await
        };
        // Later callers start a new pull. Current waiters share this result.
        lock(pulls).remove(&key);
        result.insert(done).clone()
    }

    /// Whether the node has an image that the task may use instead of pulling it.
    async fn is_present(
        &self,
        engine: &Docker,
        key: &Key,
        secret: Option<&RegistrySecret>,
    ) -> Result<bool, Fault> {
        let Key { image, policy, platform, namespace, .. } = key;
        let name = self.local_name(engine, image, platform).await?;
        let found = match self.local(engine, &name, Some(namespace)).await? {
            Local::Missing => return Ok(false),
            Local::Usable(found) => found,
            Local::Withheld(found) => {
                if !Box::pin(self.verify(engine, &found, (namespace, image.as_str()), secret)).await? {
                    tracing::warn!(image, %namespace, "the node has this image only for other namespaces");
                    return Ok(false);
                }
                found
            }
        };
        let wanted = Platform::parse(platform).architecture;
        Ok(*policy == ImagePull::Never || wanted.is_empty() || found.architecture == Some(wanted))
    }

    async fn pull_if_needed(
        &self,
        engine: &Docker,
        key: &Key,
        secret: Option<&RegistrySecret>,
        layers: &Layers,
    ) -> Result<(), Fault> {
        let Key { image, policy, platform, namespace, .. } = key;
        // A digest cannot move, so pulling it again would only make the task depend on the registry.
        let may_be_stale = *policy == ImagePull::Always && !image.contains('@');
        if !may_be_stale && self.is_present(engine, key, secret).await? {
            return Ok(());
        }
        if *policy == ImagePull::Never {
            return Err(Fault::permanent(format!(
                "image {image} is not on this node, and the pull policy is never"
            )));
        }
        let parsed = self.references.parse(image).await?;
        let login = self.login(&parsed, secret).await?;
        let before = collect::image_ids(engine).await;
        // A secret may only serve to raise a rate limit.
        let private = secret.is_some() && self.ask_registry(engine, image, None).await.is_err();
        let ticket = self.begin_pull(engine, image, private, self.is_foreign_platform(platform)).await?;
        let options = CreateImageOptionsBuilder::new()
            .from_image(&parsed.repository)
            .tag(&parsed.version)
            .platform(platform)
            .build();
        // A silent registry must count as a stall, not as an unreachable engine.
        let patient = engine.clone().with_timeout(STALL_TIMEOUT * 2);
        let reports = patient.create_image(Some(options), None, login.credentials.clone()).boxed();
        let pulled = self.images.follow(reports, image, layers, &self.clock).await;
        // After another failure the engine may still be at work, so the pull stays in the record as an abandoned one.
        if !pulled.as_ref().is_err_and(|fault| fault.class != FaultClass::Permanent) {
            let succeeded = pulled.is_ok().then_some((namespace, image.as_str(), platform.as_str()));
            self.end_pull(engine, ticket, succeeded).await?;
        }
        pulled.map_err(|fault| login.explain(fault))?;
        if let Some(before) = before {
            self.pulled.record(engine, &self.local_name(engine, image, platform).await?, &before).await;
        }
        Ok(())
    }

    /// The image that a container may be created from, with the engine's name for it.
    pub(super) async fn image_for(
        &self,
        engine: &Docker,
        work: &Work,
    ) -> Result<(String, Box<ImageInspect>), Fault> {
        let image = reference::pinned(&work.spec);
        let name = self.local_name(engine, &image, tuning::platform(&work.spec)).await?;
        match self.local(engine, &name, Some(&work.unit.namespace)).await? {
            Local::Usable(found) => Ok((name, found)),
            Local::Missing | Local::Withheld(_) => {
                Err(Fault::permanent(format!("image {image} is not on this node")))
            }
        }
    }

    /// Resolves a reference to a digest, from the local image if anyone may use it, or else from the registry. `fresh`
    /// skips the local image, which may be stale.
    pub(super) async fn digest(
        &self,
        image: &str,
        fresh: bool,
        secret: Option<&RegistrySecret>,
    ) -> Result<String, Fault> {
        let engine = self.engine().await?;
        if !fresh && let Local::Usable(found) = self.local(&engine, image, None).await? {
            return Ok(Box::pin(self.registry_digest(&engine, image, &found, secret)).await);
        }
        self.ask_registry(&engine, image, secret).await
    }

    /// The digest by which other nodes can pull a local image, or an empty string.
    async fn registry_digest(
        &self,
        engine: &Docker,
        image: &str,
        found: &ImageInspect,
        secret: Option<&RegistrySecret>,
    ) -> String {
        let digests = found.repo_digests.as_deref().unwrap_or_default();
        let digest = self.references.known_digest(image, digests).await;
        // The classic store records a digest at a pull or a push. The containerd store also has one for a local image.
        let is_certain =
            !self.host().has_containerd_store || self.pulled.came_from(image, id_of(found)).await;
        if digest.is_empty() || is_certain {
            return digest;
        }
        let pinned = format!("{image}@{digest}");
        let confirmed =
            within(&self.clock, CONFIRM_TIMEOUT, self.ask_registry(engine, &pinned, secret)).await;
        confirmed.and_then(Result::ok).filter(|confirmed| *confirmed == digest).unwrap_or_default()
    }

    /// The registry's digest for a reference, asked with a job's credentials or else the node's.
    pub(super) async fn ask_registry(
        &self,
        engine: &Docker,
        image: &str,
        secret: Option<&RegistrySecret>,
    ) -> Result<String, Fault> {
        let login = self.login(&self.references.parse(image).await?, secret).await?;
        let asked = engine.inspect_registry_image(image, login.credentials.clone());
        let found = within(&self.clock, RESOLVE_TIMEOUT, asked).await;
        let found = found
            .ok_or_else(|| Fault::transient(format!("the registry of {image} did not respond within 5s")))?;
        let found = found.map_err(|error| login.explain(Operation::Pull(image).fault(&error)))?;
        found
            .descriptor
            .digest
            .ok_or_else(|| Fault::transient(format!("the registry of {image} returned no digest")))
    }
}

/// Records a layer's progress.
fn record_progress(layers: &mut BTreeMap<String, (u64, u64)>, report: &CreateImageInfo) {
    let (Some(id), Some(status)) = (&report.id, &report.status) else { return };
    let bytes = |count: Option<i64>| count.and_then(|count| u64::try_from(count).ok());
    match (status.as_str(), &report.progress_detail) {
        ("Downloading", Some(detail)) => {
            let layer = layers.entry(id.clone()).or_default();
            let total = bytes(detail.total).unwrap_or(layer.1);
            *layer = (bytes(detail.current).unwrap_or(layer.0), total);
        }
        ("Download complete" | "Pull complete", _) => {
            if let Some((done, total)) = layers.get_mut(id) {
                *done = *total;
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ProgressDetail;

    #[test]
    fn progress_counts_what_is_downloaded() {
        let mut layers = BTreeMap::new();
        let report = |id: &str, status: &str, detail: Option<(i64, i64)>| CreateImageInfo {
            id: Some(id.to_owned()),
            status: Some(status.to_owned()),
            progress_detail: detail
                .map(|(current, total)| ProgressDetail { current: Some(current), total: Some(total) }),
            ..CreateImageInfo::default()
        };
        for (id, status, detail) in [
            ("a", "Downloading", Some((10, 100))),
            ("b", "Already exists", None),
            ("a", "Downloading", Some((60, 100))),
            ("c", "Downloading", Some((-5, 50))),
            ("a", "Download complete", None),
            ("a", "Extracting", Some((1, 100))),
        ] {
            record_progress(&mut layers, &report(id, status, detail));
        }
        assert_eq!(layers, BTreeMap::from([("a".to_owned(), (100, 100)), ("c".to_owned(), (0, 50))]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_pull_finishes_and_a_stalled_one_fails() {
        let stalled = Err(Fault::transient("cannot pull a:1: no progress for 1m"));
        for (status, step, pause, expected) in [
            ("Downloading", 1, 50, Ok(())),
            ("Downloading", 1, 70, stalled.clone()),
            ("Downloading", 0, 25, stalled.clone()),
            ("Waiting", 0, 25, stalled),
            ("Extracting", 0, 25, Ok(())),
        ] {
            let reports = futures::stream::iter(0..10).then(move |index| async move {
                tokio::time::sleep(Duration::from_secs(if index == 0 { 0 } else { pause })).await;
                Ok(CreateImageInfo {
                    id: Some("layer".to_owned()),
                    status: Some(status.to_owned()),
                    progress_detail: Some(ProgressDetail { current: Some(index * step), total: Some(10) }),
                    ..CreateImageInfo::default()
                })
            });
            let result =
                Images::default().follow(reports.boxed(), "a:1", &Layers::default(), &Clock::system()).await;
            assert_eq!(result, expected, "{status} {step} {pause}");
        }
    }
}
