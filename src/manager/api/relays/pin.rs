//! Resolves image tags to digests at submission, so that every task runs the same image.
//!
//! Managers never contact a registry; an agent asks its engine, using the job's or the node's credentials.
//! Resolution is best effort, and failures become warnings.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use quorate_model::{
    ClusterVersion, ContainerSpec, ImagePull, Job, JobSpec, Name, Node, NodeId, NodeStatus, Placement,
    RuntimeKind,
};
use quorate_state::State;
use quorate_wire::{
    agent::{ResolveOrder, relay_order::Order, relay_request::Body},
    api::{image_fingerprint, matches_fingerprint},
    status::{ApiError, Reason},
};

use super::Relays;

/// Time limit for resolving a job's images concurrently. Agents wait up to 5 s for a registry.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(5500);
/// The part of the caller's deadline reserved for the write.
const WRITE_MARGIN: Duration = Duration::from_millis(500);
/// Maximum nodes to try per image.
const MAX_NODES: usize = 2;
/// The default explanation: no node was available, or the image was never in a registry.
const UNKNOWN: &str = "no node could resolve the tag, so tasks may run different images";

/// Resolution errors by image reference.
#[derive(Default)]
pub(in crate::api) struct Unpinned(BTreeMap<String, String>);

impl Unpinned {
    /// One warning per unpinned image. A replayed request does not know the original cause and gets the default
    /// explanation.
    pub(in crate::api) fn warnings(&self, spec: &JobSpec) -> Vec<String> {
        let images: BTreeSet<String> =
            spec.containers.values().filter_map(|spec| wants_pin(spec)).map(|order| order.image).collect();
        let why = |image: &String| self.0.get(image).map_or(UNKNOWN, String::as_str);
        images
            .iter()
            .map(|image| format!("image {image} is not pinned to a digest: {}", why(image)))
            .collect()
    }
}

/// The digest prefixes that a plan's etag includes, in container order.
pub(in crate::api) fn image_fingerprints(spec: &JobSpec) -> Vec<String> {
    tagged(spec).map(|(image, container)| image_fingerprint(image, container.digest.as_deref())).collect()
}

/// Checks that the images still resolve to the planned digests.
///
/// # Errors
/// `ETAG_MISMATCH` for the first image that differs.
pub(in crate::api) fn as_planned(
    planned: &[String],
    spec: &JobSpec,
    unpinned: &Unpinned,
) -> Result<(), ApiError> {
    if planned.is_empty() {
        return Ok(());
    }
    let moved = |text: String| {
        let job = format!("{}/{}", spec.namespace, spec.name);
        ApiError::new(Reason::EtagMismatch, format!("job {job} no longer matches the plan: {text}"))
            .with("job", job)
    };
    if planned.len() != tagged(spec).count() {
        return Err(moved("the plan used different images".to_owned()));
    }
    let mut pairs = planned.iter().zip(tagged(spec));
    let other = pairs
        .find(|(fingerprint, (image, now))| !matches_fingerprint(fingerprint, image, now.digest.as_deref()));
    let Some((_, (image, container))) = other else { return Ok(()) };
    let text = match (&container.digest, unpinned.0.get(image)) {
        (Some(digest), _) => format!("image {image} now resolves to {digest}"),
        (None, why) => {
            let why = why.map_or(UNKNOWN, String::as_str);
            format!("cannot resolve image {image}: {why}")
        }
    };
    Err(moved(text).with("image", image))
}

/// The containers that use mutable tags, with their image references.
fn tagged(spec: &JobSpec) -> impl Iterator<Item = (&str, &ContainerSpec)> {
    spec.containers.values().filter_map(|container| Some((tag(container)?, container.as_ref())))
}

/// Clears digests that belong to a different image reference. A read-modify-write, or a mask that names only the
/// image, carries the old digest along. To keep it, name it in the mask or in the reference (`web:2@sha256:…`).
pub(in crate::api) fn drop_stale(job: &Job, spec: &mut JobSpec, mask: &[String]) {
    for (name, container) in &mut spec.containers {
        let kept = job.specs.values().flat_map(|kept| kept.containers.values());
        let mut same = kept.filter(|one| one.digest.is_some() && one.digest == container.digest).peekable();
        let stale = same.peek().is_some() && same.all(|one| one.image != container.image);
        if stale && !mask.contains(&format!("containers.{name}.digest")) {
            container.digest = None;
        }
    }
}

impl Relays {
    /// Fills in digests and the versions of secrets and configs, and returns the errors for images that could not be resolved.
    pub(in crate::api) async fn pin(&self, view: &State, spec: &mut JobSpec) -> Unpinned {
        // The state machine pins these versions again, and reports what is missing.
        if spec.containers.values().any(|container| container.references().next().is_some())
            && let Ok(pinned) = quorate_state::secret::pin(view, &Arc::new(spec.clone()))
        {
            *spec = Arc::unwrap_or_clone(pinned);
        }
        if !spec.volumes.is_empty()
            && let Ok(resolved) = quorate_state::volume::resolve(view, &Arc::new(spec.clone()))
        {
            *spec = Arc::unwrap_or_clone(resolved);
        }
        let (namespace, placement) = (&spec.namespace, &spec.placement);
        let stored = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec()).cloned();
        let wait = self.core.at_most(RESOLVE_TIMEOUT + WRITE_MARGIN).saturating_sub(WRITE_MARGIN);
        let asked = spec.containers.iter_mut().map(async |(name, container)| {
            let mut order = wants_pin(container)?;
            let before = stored.as_ref().and_then(|spec| spec.containers.get(name));
            if let Some(digest) = before.and_then(|before| still_pinned(before, container)) {
                container.digest = Some(digest);
                return None;
            }
            let image = order.image.clone();
            if let Some(reference) = container.registry_secret() {
                match crate::secrets::value(&self.core, view, (namespace, &**container), &reference, None) {
                    Ok(value) => order.registry_secret = value,
                    Err(error) => return Some((image, error.to_string())),
                }
            }
            let why = match tokio::time::timeout(wait, self.resolve(view, order, placement)).await {
                Ok(Ok(digest)) => {
                    container.digest = digest;
                    return None;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {}", quorate_base::time::format_duration(wait)),
            };
            Some((image, why))
        });
        Unpinned(join_all(asked).await.into_iter().flatten().collect())
    }

    /// The digest of an image; `None` when it has none, or when there is no node that could be asked.
    async fn resolve(
        &self,
        view: &State,
        order: ResolveOrder,
        placement: &Placement,
    ) -> Result<Option<String>, ApiError> {
        let mut last = None;
        // Credentials go only to nodes that could run the job.
        let allowed = |node: &Node| {
            order.registry_secret.is_empty()
                || (node.eligible
                    && node.facts.supports(ClusterVersion::V2)
                    && placement.violated_by(node).is_none())
        };
        for (node, name) in self.resolver_nodes(view, allowed).await {
            let order = Order::Resolve(order.clone());
            let asked = async { self.dispatcher.open_relay(node, &name, order).await?.hear().await };
            match asked.await {
                Ok(Some(Body::Image(found))) => {
                    return Ok(Some(found.digest).filter(|digest| !digest.is_empty()));
                }
                Ok(_) => {}
                Err(error) => last = Some(error),
            }
        }
        last.map_or(Ok(None), Err)
    }

    /// Connected nodes with Docker. After an election, waits for the first agent to reconnect.
    async fn resolver_nodes(&self, view: &State, allowed: impl Fn(&Node) -> bool) -> Vec<(NodeId, Name)> {
        let able = |n: &&Arc<Node>| {
            n.status == NodeStatus::Ready && n.facts.runtimes.contains_key(&RuntimeKind::Docker) && allowed(n)
        };
        let mut able: Vec<_> = view.nodes().filter(able).map(|n| (n.id, n.name.clone())).collect();
        if !able.is_empty() {
            let ids: Vec<NodeId> = able.iter().map(|(id, _)| *id).collect();
            self.dispatcher.wait_for_any(&ids).await;
        }
        able.retain(|(id, _)| self.dispatcher.has_session(*id));
        able.truncate(MAX_NODES);
        able
    }
}

/// The resolve request for a container that needs a digest.
fn wants_pin(container: &ContainerSpec) -> Option<ResolveOrder> {
    let image = tag(container).filter(|_| container.digest.is_none())?.to_owned();
    Some(ResolveOrder { image, fresh: container.pull == ImagePull::Always, ..ResolveOrder::default() })
}

/// The image reference, if it is a mutable tag that Docker may pull.
fn tag(container: &ContainerSpec) -> Option<&str> {
    let image = container
        .image
        .as_deref()
        .filter(|image| !image.contains('@') && !image.starts_with(quorate_model::image::PREFIX))?;
    let pulled = container.runtime == RuntimeKind::Docker && container.pull != ImagePull::Never;
    pulled.then_some(image)
}

/// The stored digest, if the image is unchanged and the pull policy is not `always`.
fn still_pinned(before: &ContainerSpec, new: &ContainerSpec) -> Option<String> {
    let same = before.image == new.image && new.pull != ImagePull::Always;
    before.digest.clone().filter(|_| same)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(image: &str) -> ContainerSpec {
        ContainerSpec { image: Some(image.to_owned()), ..ContainerSpec::default() }
    }

    #[test]
    fn only_tags_that_may_be_pulled_are_pinned() {
        let order =
            |fresh| Some(ResolveOrder { image: "web:1".to_owned(), fresh, ..ResolveOrder::default() });
        assert_eq!(wants_pin(&container("web:1")), order(false));
        let always = ContainerSpec { pull: ImagePull::Always, ..container("web:1") };
        assert_eq!(wants_pin(&always), order(true), "a node may have an old one under that name");
        let digest = Some("sha256:00".to_owned());
        for not in [
            container("web@sha256:00"),
            ContainerSpec { pull: ImagePull::Never, ..container("web:1") },
            ContainerSpec { runtime: RuntimeKind::Fake, ..container("web:1") },
            ContainerSpec { digest: digest.clone(), ..container("web:1") },
            ContainerSpec::default(),
        ] {
            assert_eq!(wants_pin(&not), None, "{not:?}");
        }
        let before = ContainerSpec { digest: digest.clone(), ..container("web:1") };
        assert_eq!(still_pinned(&before, &container("web:1")), digest);
        assert_eq!(still_pinned(&before, &container("web:2")), None);
        assert_eq!(still_pinned(&before, &always), None);
    }
}
