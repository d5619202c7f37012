//! Resolves image references to digests and platforms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{ImageInspect, OciPlatform};
use quorate_base::sync::lock;
use quorate_wire::agent::ResolveOrder;

use super::access::{Local, id_of};
use super::fault::Operation;
use super::{DockerRuntime, manifest_head};
use crate::fault::Fault;
use crate::observed::Resolved;
use crate::secrets::RegistrySecret;
use crate::timeout::within;

/// Timeout for resolving an image reference at its registry.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A local image needs no registry, so an unreachable one must not use up the leader's time limit for resolving.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for asking whether a tag has moved. The engine's lookup may follow, and both must fit in the leader's limit.
const HEAD_TIMEOUT: Duration = Duration::from_millis(2500);
const MAX_KNOWN_TAGS: usize = 256;

/// What the engine has last resolved each reference to.
#[derive(Debug, Default)]
pub(super) struct KnownTags(Mutex<BTreeMap<String, Resolved>>);

impl KnownTags {
    /// A registry that `took` long has no time for a second request, so its tags are forgotten.
    fn record(&self, image: &str, found: &Resolved, took: Duration) {
        let mut known = lock(&self.0);
        known.remove(image);
        if known.len() >= MAX_KNOWN_TAGS {
            known.pop_first();
        }
        if took <= HEAD_TIMEOUT {
            known.insert(image.to_owned(), found.clone());
        }
    }
}

impl DockerRuntime {
    /// Resolves a reference from the local image if anyone may use it, or else from the registry. A `fresh` order skips the
    /// local image, which may be stale.
    pub(super) async fn resolve_reference(&self, order: &ResolveOrder) -> Result<Resolved, Fault> {
        let engine = self.engine().await?;
        let secret = RegistrySecret::new(&order.registry_secret);
        if !order.fresh
            && let Local::Usable(found) = self.local(&engine, &order.image, None).await?
        {
            return Ok(Box::pin(self.resolve_local(&engine, order, &found, secret.as_ref())).await);
        }
        if let Some(unmoved) = Box::pin(self.unmoved(&order.image, secret.as_ref())).await {
            return Ok(unmoved);
        }
        let began = self.clock.monotonic();
        let found = self.ask_registry(&engine, &order.image, secret.as_ref()).await?;
        self.known_tags.record(&order.image, &found, self.clock.monotonic().since(began));
        Ok(found)
    }

    /// The engine's last result, if the registry confirms its digest to this caller. That does not count as a pull.
    async fn unmoved(&self, image: &str, secret: Option<&RegistrySecret>) -> Option<Resolved> {
        let known = lock(&self.known_tags.0).get(image).cloned()?;
        // The agent must not go where the engine would not.
        if !self.is_local() || self.host().has_proxy_or_mirror {
            return None;
        }
        let confirm = async {
            let parsed = self.references.parse(image).await.ok()?;
            let login = self.login(&parsed, secret).await.ok()?;
            manifest_head::digest(&parsed, login.credentials.as_ref()).await
        };
        let digest = within(&self.clock, HEAD_TIMEOUT, confirm).await??;
        (digest == known.digest).then_some(known)
    }

    /// The digest by which other nodes can pull a local image, which is empty if they cannot.
    async fn resolve_local(
        &self,
        engine: &Docker,
        order: &ResolveOrder,
        found: &ImageInspect,
        secret: Option<&RegistrySecret>,
    ) -> Resolved {
        let image = &order.image;
        let digests = found.repo_digests.as_deref().unwrap_or_default();
        let digest = self.references.known_digest(image, digests).await;
        // The classic store records a digest at a pull or a push. The containerd store also has one for a local image.
        let is_certain =
            !self.host().has_containerd_store || self.pulled.came_from(image, id_of(found)).await;
        let local = Resolved { digest, platforms: Vec::new() };
        if local.digest.is_empty() || (is_certain && !order.platforms) {
            return local;
        }
        let pinned = format!("{image}@{}", local.digest);
        let confirmed =
            within(&self.clock, CONFIRM_TIMEOUT, self.ask_registry(engine, &pinned, secret)).await;
        let confirmed = confirmed.and_then(Result::ok).filter(|confirmed| confirmed.digest == local.digest);
        confirmed.or(is_certain.then_some(local)).unwrap_or_default()
    }

    /// The registry's digest and platforms for a reference, asked with a job's credentials or else the node's.
    pub(super) async fn ask_registry(
        &self,
        engine: &Docker,
        image: &str,
        secret: Option<&RegistrySecret>,
    ) -> Result<Resolved, Fault> {
        let login = self.login(&self.references.parse(image).await?, secret).await?;
        let asked = engine.inspect_registry_image(image, login.credentials.clone());
        let found = within(&self.clock, RESOLVE_TIMEOUT, asked).await;
        let found = found
            .ok_or_else(|| Fault::transient(format!("the registry of {image} did not respond within 5s")))?;
        let found = found.map_err(|error| login.explain(Operation::Pull(image).fault(&error)))?;
        let digest = found.descriptor.digest;
        let digest =
            digest.ok_or_else(|| Fault::transient(format!("the registry of {image} returned no digest")))?;
        Ok(Resolved { digest, platforms: platforms(found.platforms) })
    }
}

/// An index also lists attestations, whose platform is unknown.
fn platforms(listed: Vec<OciPlatform>) -> Vec<String> {
    let known = |part: Option<String>| part.filter(|part| !part.is_empty() && part != "unknown");
    let text = |one: OciPlatform| Some(format!("{}/{}", known(one.os)?, known(one.architecture)?));
    Vec::from_iter(listed.into_iter().filter_map(text).collect::<BTreeSet<_>>())
}
