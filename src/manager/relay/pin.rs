//! Resolves image tags to digests at submission, so that every task runs the same image.
//!
//! Managers never contact a registry; agents ask their engines, using the job's or the node's credentials.
//! Resolution is best effort, and failures become warnings.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{join_all, select_ok},
};
use quorate_model::{
    ContainerSpec, ImagePull, Job, JobSpec, Name, Node, NodeId, NodeStatus, Placement, RuntimeKind,
    image::PREFIX,
    task::{MAX_REASON, cut},
};
use quorate_state::{
    State,
    image::{copies, platforms::new_platforms},
    pb::ImagePlatforms,
};
use quorate_wire::{
    agent::{ResolveOrder, ResolvedImage, relay_order::Order, relay_request::Body},
    api::{image_fingerprint, matches_fingerprint},
    status::{ApiError, Reason},
};

use super::Relays;
use crate::keys;

/// Time limit for resolving a job's images concurrently. Agents wait up to 5 s for a registry.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(5500);
/// The part of the caller's deadline reserved for the write.
const WRITE_MARGIN: Duration = Duration::from_millis(500);
/// Maximum nodes to try per image.
const MAX_NODES: usize = 3;
/// One node must not choose what others run. It decides alone only if no other could run the job.
const AGREEING_NODES: usize = 2;
/// How long to wait for a second node to reconnect.
const SECOND_NODE_WAIT: Duration = Duration::from_secs(1);
/// The default explanation: no node was available, or the image was never in a registry.
const UNKNOWN: &str = "no node could resolve the tag, so tasks may run different images";

/// What the lookups of a job's images have found, other than digests.
#[derive(Default)]
pub(crate) struct Lookups {
    /// Resolution errors by image reference.
    errors: BTreeMap<String, String>,
    /// The platforms that the state does not know yet.
    pub(crate) platforms: Vec<ImagePlatforms>,
}

impl Lookups {
    /// Why an image could not be resolved, if a node was asked.
    pub(crate) fn error(&self, image: &str) -> Option<&str> {
        self.errors.get(image).map(String::as_str)
    }

    /// One warning per unpinned image. A replayed request does not know the original cause and gets the default
    /// explanation.
    pub(crate) fn warnings(&self, spec: &JobSpec) -> Vec<String> {
        let images: BTreeSet<String> =
            spec.containers.values().filter_map(|spec| wants_pin(spec)).map(|order| order.image).collect();
        let why = |image: &String| self.error(image).unwrap_or(UNKNOWN);
        images
            .iter()
            .map(|image| format!("image {image} is not pinned to a digest: {}", why(image)))
            .collect()
    }
}

/// The digest prefixes that a plan's etag includes, in container order.
pub(crate) fn image_fingerprints(spec: &JobSpec) -> Vec<String> {
    tagged(spec).map(|(image, container)| image_fingerprint(image, container.digest.as_deref())).collect()
}

/// Checks that the images still resolve to the planned digests.
///
/// # Errors
/// `ETAG_MISMATCH` for the first image that differs.
pub(crate) fn as_planned(planned: &[String], spec: &JobSpec, lookups: &Lookups) -> Result<(), ApiError> {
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
    let text = match (&container.digest, lookups.error(image)) {
        (Some(digest), _) => format!("image {image} now resolves to {digest}"),
        (None, why) => {
            let why = why.unwrap_or(UNKNOWN);
            format!("cannot resolve image {image}: {why}")
        }
    };
    Err(moved(text).with("image", image))
}

/// The containers that use mutable tags, with their image references.
fn tagged(spec: &JobSpec) -> impl Iterator<Item = (&str, &ContainerSpec)> {
    spec.containers.values().filter_map(|container| Some((container.image_tag()?, container.as_ref())))
}

/// Clears digests that belong to a different image reference. A read-modify-write, or a mask that names only the
/// image, carries the old digest along. To keep it, name it in the mask or in the reference (`web:2@sha256:…`).
pub(crate) fn drop_stale(job: &Job, spec: &mut JobSpec, mask: &[String]) {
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
    pub(crate) async fn pin(&self, view: &State, spec: &mut JobSpec) -> Lookups {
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
        let namespace = &spec.namespace;
        let placement = &spec.placement;
        let stored = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec()).cloned();
        let wait = self.core.at_most(RESOLVE_TIMEOUT + WRITE_MARGIN).saturating_sub(WRITE_MARGIN);
        let has_several_platforms =
            view.nodes().map(|node| &node.facts.arch).collect::<BTreeSet<_>>().len() > 1;
        let asked = spec.containers.iter_mut().map(async |(name, container)| {
            let mut order = wants_pin(container)?;
            let before = stored.as_ref().and_then(|spec| spec.containers.get(name));
            if let Some(digest) = before.and_then(|before| still_pinned(before, container)) {
                container.digest = Some(digest);
                return None;
            }
            let image = order.image.clone();
            order.platforms = has_several_platforms;
            match keys::registry_login(&self.core, view, (namespace, container), None) {
                Ok(login) => order.registry_secret = login,
                Err(error) => return Some((image, Err(error.to_string()))),
            }
            let late = |_| Err(format!("no response within {}", quorate_base::time::format_duration(wait)));
            let found =
                tokio::time::timeout(wait, self.resolve(view, order, placement)).await.unwrap_or_else(late);
            container.digest = found.as_ref().ok().and_then(|found| Some(found.as_ref()?.digest.clone()));
            Some((image, found.transpose()?))
        });
        let mut lookups = Lookups::default();
        for (image, found) in join_all(asked).await.into_iter().flatten() {
            match found {
                Ok(found) => {
                    lookups.platforms.extend(new_platforms(view, namespace, found.digest, found.platforms))
                }
                Err(why) => drop(lookups.errors.insert(image, why)),
            }
        }
        lookups
    }

    /// Checks that a node has a container's image, or that its registry does. Uploads pass, and so does any image
    /// while no node can be asked.
    pub(crate) async fn check_image(
        &self,
        view: &State,
        spec: &JobSpec,
        container: &ContainerSpec,
    ) -> Result<(), String> {
        let image = container.pinned_image();
        let is_checked = container.runtime == RuntimeKind::Docker && !image.starts_with(PREFIX);
        let has_copy =
            copies::of(view, &spec.namespace, container).any(|copy| copies::holder(view, copy).is_some());
        if !is_checked || has_copy {
            return Ok(());
        }
        if container.pull == ImagePull::Never {
            let nodes = candidates(view, &spec.placement);
            let is_gone = self.is_on_no_node(&nodes, spec, &image).await;
            return if is_gone {
                Err("no node has it, and its pull policy is never".to_owned())
            } else {
                Ok(())
            };
        }
        let login = keys::registry_login(&self.core, view, (&spec.namespace, container), None);
        let order = ResolveOrder {
            image,
            registry_secret: login.map_err(|error| error.to_string())?,
            ..Default::default()
        };
        let mut candidates = candidates(view, &spec.placement);
        // The nodes that have run the job are the most likely to have the image still.
        let job = view.job_named(&spec.namespace, &spec.name);
        let hosts: BTreeSet<NodeId> =
            job.iter().flat_map(|job| view.tasks_of(job.id)).filter_map(|task| task.node).collect();
        candidates.sort_by_key(|node| !hosts.contains(&node.id));
        let mut asked = Vec::new();
        for node in self.connected(&candidates).await {
            asked.push(self.ask_digest(node, order.clone()).map(|(_, answer)| answer).boxed());
        }
        if asked.is_empty() {
            return Ok(());
        }
        let first = tokio::time::timeout(self.core.at_most(RESOLVE_TIMEOUT), select_ok(asked)).await;
        first.map_err(|_| "no node responded in time".to_owned())?.map(drop)
    }

    /// The digest of an image; `None` when it has none, or when there is no node that could be asked.
    async fn resolve(
        &self,
        view: &State,
        order: ResolveOrder,
        placement: &Placement,
    ) -> Result<Option<ResolvedImage>, String> {
        let candidates = candidates(view, placement);
        let needed = candidates.len().min(AGREEING_NODES);
        let nodes = self.connected(&candidates).await;
        if nodes.is_empty() {
            return Ok(None);
        }
        let mut answers = self.poll(&nodes, &order, needed).await;
        // One node may have an older image under the tag. The registry then decides.
        let digests = answers.iter().flat_map(|(_, answer)| answer).filter(|found| !found.digest.is_empty());
        if !order.fresh && digests.count() > 1 && agreed(&answers, needed).is_err() {
            answers = self.poll(&nodes, &ResolveOrder { fresh: true, ..order }, needed).await;
        }
        agreed(&answers, needed)
    }

    /// Asks as many nodes as must agree, and the others only if those do not.
    async fn poll(&self, nodes: &[&Node], order: &ResolveOrder, needed: usize) -> Vec<Answer> {
        let mut answers = Vec::new();
        for group in nodes.chunks(needed.max(1)) {
            let asked: Vec<_> = group.iter().map(|node| self.ask_digest(node, order.clone())).collect();
            answers.extend(join_all(asked).await);
            if agreed(&answers, needed).is_ok() {
                break;
            }
        }
        answers
    }

    async fn ask_digest(&self, node: &Node, order: ResolveOrder) -> Answer {
        let asked = async {
            self.dispatcher.open_relay(node.id, &node.name, Order::Resolve(order)).await?.hear().await
        };
        let answer = match asked.await {
            Ok(Some(Body::Image(found))) if is_well_formed(&found.digest) => Ok(found),
            Ok(_) => Err(format!("node {} returned no valid digest", node.name)),
            Err(error) => Err(cut(&error.to_string(), MAX_REASON).to_owned()),
        };
        (node.name.clone(), answer)
    }

    /// The first of `nodes` that have a session. After an election, waits for agents to reconnect.
    pub(super) async fn connected<'a>(&self, nodes: &[&'a Node]) -> Vec<&'a Node> {
        let absent = || -> Vec<NodeId> {
            nodes.iter().map(|node| node.id).filter(|id| !self.dispatcher.has_session(*id)).collect()
        };
        let present = || -> Vec<&'a Node> {
            nodes
                .iter()
                .copied()
                .filter(|node| self.dispatcher.has_session(node.id))
                .take(MAX_NODES)
                .collect()
        };
        if present().is_empty() && !nodes.is_empty() {
            let all: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
            self.dispatcher.wait_for_any(&all).await;
        }
        if present().len() < nodes.len().min(AGREEING_NODES) {
            let _late = tokio::time::timeout(SECOND_NODE_WAIT, self.dispatcher.wait_for_any(&absent())).await;
        }
        present()
    }
}

/// The nodes that could run a task with the image, and so can be asked about it.
pub(super) fn candidates<'a>(view: &'a State, placement: &Placement) -> Vec<&'a Node> {
    let could_run = |node: &&Node| {
        node.status == NodeStatus::Ready
            && node.eligible
            && node.facts.runtimes.contains_key(&RuntimeKind::Docker)
            && placement.violated_by(node).is_none()
    };
    view.nodes().map(|node| &**node).filter(could_run).collect()
}

/// A node's digest for an image, which is empty if the image has none, or why it has no response.
type Answer = (Name, Result<ResolvedImage, String>);

fn is_well_formed(digest: &str) -> bool {
    digest.is_empty() || digest.strip_prefix("sha256:").is_some_and(quorate_model::image::is_digest)
}

/// The digest that `needed` nodes have returned, or why there is none.
fn agreed(answers: &[Answer], needed: usize) -> Result<Option<ResolvedImage>, String> {
    let all = || answers.iter().flat_map(|(_, answer)| answer);
    for digest in all().map(|found| &found.digest) {
        let agreeing = || all().filter(|other| other.digest == *digest);
        if agreeing().count() >= needed {
            // Nor does one node rule out a platform that another has seen.
            let platforms: BTreeSet<&String> = agreeing().flat_map(|found| &found.platforms).collect();
            let found =
                ResolvedImage { digest: digest.clone(), platforms: platforms.into_iter().cloned().collect() };
            return Ok((!digest.is_empty()).then_some(found));
        }
    }
    let names: Vec<&str> = answers.iter().map(|(name, _)| name.as_str()).collect();
    let failure = answers.iter().find_map(|(_, answer)| answer.clone().err());
    Err(failure.unwrap_or_else(|| match names.as_slice() {
        [only] => format!("no second node could confirm what {only} resolved it to"),
        _ => format!("nodes {} resolve it to different images", names.join(", ")),
    }))
}

/// The resolve request for a container that needs a digest.
fn wants_pin(container: &ContainerSpec) -> Option<ResolveOrder> {
    let image = container.image_tag().filter(|_| container.digest.is_none())?.to_owned();
    Some(ResolveOrder { image, fresh: container.pull == ImagePull::Always, ..ResolveOrder::default() })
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
    fn one_node_does_not_choose_the_digest_for_others() {
        let verdict = |digests: &[&str], needed| {
            let answer = |(node, digest): (usize, &&str)| {
                let found = ResolvedImage { digest: (*digest).to_owned(), platforms: Vec::new() };
                let digest = if *digest == "!" { Err("away".to_owned()) } else { Ok(found) };
                (format!("n{node}").parse().unwrap(), digest)
            };
            agreed(&digests.iter().enumerate().map(answer).collect::<Vec<Answer>>(), needed)
                .map(|found| found.map(|found| found.digest))
        };
        assert_eq!(verdict(&["a"], 1), Ok(Some("a".to_owned())));
        assert_eq!(verdict(&["a", "b", "b"], 2), Ok(Some("b".to_owned())));
        assert_eq!(verdict(&["", ""], 2), Ok(None));
        assert_eq!(verdict(&["a", "!"], 2), Err("away".to_owned()));
        assert!(verdict(&["a"], 2).unwrap_err().contains("no second node"));
        assert!(verdict(&["a", ""], 2).unwrap_err().contains("n0, n1 resolve it to different images"));
        assert!(is_well_formed(&format!("sha256:{}", "0".repeat(64))) && !is_well_formed("sha256:00"));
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
