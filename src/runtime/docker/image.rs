//! Provides the image of a container: from the node, from its registry, or from the cluster.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bollard::Docker;
use bollard::models::ImageInspect;
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures::StreamExt as _;
use quorate_base::sync::lock;
use quorate_model::platform::Platform;
use quorate_model::{ImagePull, JobVersion, Name};

use super::access::Local;
use super::fault::needs_login;
use super::pull::{Downloads, Progress, STALL_TIMEOUT};
use super::source::ImageRequest;
use super::{DockerRuntime, collect, copy};
use crate::fault::{Fault, FaultClass};
use crate::observed::PullProgress;
use crate::secrets::RegistrySecret;
use crate::work::Work;

/// After this long without a byte from the registry, another node is asked too.
const PATIENCE: Duration = Duration::from_secs(2);

/// Pulls in progress. A namespace's tasks that need the same image share one pull and its result.
#[derive(Debug, Default)]
pub(super) struct Images {
    pulls: Mutex<BTreeMap<Key, Arc<SharedPull>>>,
    downloads: Downloads,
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
    progress: Progress,
}

impl Images {
    /// The progress of the pull, if one is running.
    pub(super) fn progress(&self, image: &str, policy: ImagePull) -> Option<PullProgress> {
        let pulls = lock(&self.pulls);
        let (_, entry) = pulls.iter().find(|(key, _)| key.image == image && key.policy == policy)?;
        Some(entry.progress.now())
    }
}

/// Whether an image is for the platform that a container asks for, if it asks for one.
pub(super) fn has_platform(image: &ImageInspect, platform: &str) -> bool {
    let wanted = Platform::parse(platform).architecture;
    wanted.is_empty() || image.architecture.as_ref().is_none_or(|actual| *actual == wanted)
}

/// The result of a pull that has failed, given that of the copy from another node.
fn with_fallback(pull: Fault, copy: Result<bool, Fault>) -> Result<(), Fault> {
    match copy {
        Ok(true) => Ok(()),
        Ok(false) => Err(pull),
        Err(copy) => {
            // The copy may work next time, whatever the registry says.
            let class = if pull.class == FaultClass::Permanent { FaultClass::Transient } else { pull.class };
            Err(Fault { class, message: format!("{pull}; {copy}"), ..pull })
        }
    }
}

impl DockerRuntime {
    /// Ensures that the image is present according to the pull policy.
    ///
    /// # Errors
    /// As classified by [`super::Operation::Pull`]. Permanent if the image is missing and the policy forbids pulling.
    pub(super) async fn provide(&self, work: &Work) -> Result<(), Fault> {
        let engine = self.engine().await?;
        let unit = &work.unit;
        let has_own_login = work.spec.registry_secret().is_some() || work.secrets.registry.is_some();
        let key = Key {
            image: work.spec.pinned_image(),
            policy: work.spec.pull,
            platform: work.spec.platform().to_owned(),
            namespace: unit.namespace.clone(),
            job: has_own_login.then(|| (unit.job.clone(), unit.version)),
        };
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
            Box::pin(self.load_uploaded(&engine, unit, &key.image, &entry.progress.layers)).await
        } else {
            Box::pin(self.pull_if_needed(&engine, &key, work, &entry.progress)).await
        };
        // Later callers start a new pull. Current waiters share this result.
        lock(pulls).remove(&key);
        result.insert(done).clone()
    }

    /// The engine's name for a namespace's image, and what that resolves to. It may be a copy from another node.
    pub(super) async fn find_image(
        &self,
        engine: &Docker,
        namespace: &Name,
        (image, platform): (&str, &str),
    ) -> Result<(String, Local), Fault> {
        let name = self.local_name(engine, image, platform).await?;
        let pulled = self.local(engine, &name, Some(namespace)).await?;
        let is_usable = matches!(&pulled, Local::Usable(found) if has_platform(found, platform));
        if !is_usable
            && let Some(copy_name) = copy::name(namespace, image, platform)
            && let copied @ Local::Usable(_) = self.local(engine, &copy_name, Some(namespace)).await?
        {
            return Ok((copy_name, copied));
        }
        Ok((name, pulled))
    }

    async fn pull_if_needed(
        &self,
        engine: &Docker,
        key: &Key,
        work: &Work,
        progress: &Progress,
    ) -> Result<(), Fault> {
        let Key { image, policy, platform, namespace, .. } = key;
        // A digest cannot move, so pulling it again would only make the task depend on the registry.
        let may_be_stale = *policy == ImagePull::Always && !image.contains('@');
        let local = match may_be_stale {
            true => Local::Missing,
            false => self.find_image(engine, namespace, (image, platform)).await?.1,
        };
        let will_do = |found: &ImageInspect| *policy == ImagePull::Never || has_platform(found, platform);
        if matches!(&local, Local::Usable(found) if will_do(found)) {
            return Ok(());
        }

        let request = ImageRequest { unit: &work.unit, reference: image };
        let current = match &self.image_source {
            Some(source) => source.login(request).await,
            None => Ok(None),
        };
        let secret = current.as_ref().ok().and_then(Option::as_ref).or(work.secrets.registry.as_ref());
        if let Local::Withheld(found) = &local {
            if !Box::pin(self.verify(engine, found, (namespace, image.as_str()), secret)).await? {
                tracing::warn!(image, %namespace, "the node has this image only for other namespaces");
            } else if will_do(found) {
                return Ok(());
            }
        }
        if *policy == ImagePull::Never {
            let missing =
                Fault::permanent(format!("image {image} is not on this node, and the pull policy is never"));
            // The policy rules out the registry. Other nodes offer the image only if a job must survive them.
            let copied = Box::pin(self.copy_from_cluster(engine, request, platform, &progress.layers)).await;
            return with_fallback(missing, copied);
        }
        let fetched = Box::pin(self.fetch(engine, key, (request, secret), progress)).await;
        match (fetched, current) {
            // The cluster may have the login that was missing.
            (Err(refusal), Err(unavailable)) if needs_login(&refusal) => Err(unavailable),
            (fetched, _) => fetched,
        }
    }

    /// Pulls from the registry, and copies from another node if that fails or keeps the task waiting.
    async fn fetch(
        &self,
        engine: &Docker,
        key: &Key,
        (request, secret): (ImageRequest<'_>, Option<&RegistrySecret>),
        progress: &Progress,
    ) -> Result<(), Fault> {
        let mut pull = pin!(self.pull_from_registry(engine, key, secret, progress));
        let mut copy = pin!(self.copy_from_cluster(engine, request, &key.platform, &progress.layers));
        let pulled = tokio::select! {
            pulled = &mut pull => Some(pulled),
            () = progress.stalls_for(&self.clock, PATIENCE) => None,
        };
        let pulled = match pulled {
            Some(pulled) => pulled,
            None => tokio::select! {
                pulled = &mut pull => pulled,
                copied = &mut copy => return match copied {
                    Ok(true) => Ok(()),
                    copied => pull.await.or_else(|fault| with_fallback(fault, copied)),
                },
            },
        };
        match pulled {
            Ok(()) => Ok(()),
            Err(fault) => with_fallback(fault, copy.await),
        }
    }

    async fn pull_from_registry(
        &self,
        engine: &Docker,
        key: &Key,
        secret: Option<&RegistrySecret>,
        progress: &Progress,
    ) -> Result<(), Fault> {
        let Key { image, platform, namespace, .. } = key;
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
        let pulled = self.images.downloads.follow(reports, image, progress, &self.clock).await;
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
        let image = work.spec.pinned_image();
        match self.find_image(engine, &work.unit.namespace, (&image, work.spec.platform())).await? {
            (name, Local::Usable(found)) => Ok((name, found)),
            _ => Err(Fault::permanent(format!("image {image} is not on this node"))),
        }
    }
}
