//! Gives each tag of a stack one digest, which only a pull changes.

use std::collections::{BTreeMap, BTreeSet};

use futures::{FutureExt as _, future::join_all};
use quorate_model::{ContainerSpec, ImagePull, JobSpec, Name, registry::canonical_tag};
use quorate_state::{
    State,
    image::pins,
    pb::{ImageOperation, StackPin},
};
use quorate_wire::status::{ApiError, Reason};

use super::input::{Stack, pulls};
use crate::relay::{Lookups, Relays, drop_stale};

/// The warnings of each job.
type Warnings = BTreeMap<String, Vec<String>>;

/// The containers of a request whose digests the cluster chooses, each with its job and its canonical tag.
pub(super) struct Tags(Vec<(usize, Name, String)>);

/// The digest that a deployed job runs for the same container and reference.
fn stored_digest(view: &State, spec: &JobSpec, name: &Name) -> Option<String> {
    let stored = view.job_named(&spec.namespace, &spec.name)?.spec()?.containers.get(name)?;
    stored.digest.clone().filter(|_| stored.image == spec.containers[name].image)
}

/// The digests of a stack's deployed jobs, by canonical tag. A stack from before cluster version 4 has no pins, and its jobs may
/// disagree.
fn deployed_digests(view: &State, stack: &Stack) -> BTreeMap<String, BTreeSet<String>> {
    let own = pins::deployed(view, &stack.namespace, stack.name.as_str());
    let mut by_tag: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for container in own.flat_map(|spec| spec.containers.values()) {
        if let Some((tag, digest)) = container.image_tag().zip(container.digest.as_ref()) {
            by_tag.entry(canonical_tag(tag)).or_default().insert(digest.clone());
        }
    }
    by_tag
}

fn is_pulled(container: &ContainerSpec, pull: bool) -> bool {
    container.image_tag().is_some() && (pull || container.pull == ImagePull::Always)
}

impl Tags {
    /// Fills in the digests that the cluster already knows.
    pub(super) fn fill_in(view: &State, stack: &mut Stack) -> Self {
        let deployed = deployed_digests(view, stack);
        let mut chosen = Vec::new();
        for (index, spec) in stack.jobs.iter_mut().enumerate() {
            if let Some(job) = view.job_named(&spec.namespace, &spec.name) {
                drop_stale(job, spec, &[]);
            }
            let open = spec.containers.iter().filter(|(_, container)| container.digest.is_none());
            for name in open.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                let tag = spec.containers[&name].image_tag().map(canonical_tag);
                let pinned =
                    tag.as_ref().and_then(|tag| pins::get(view, &stack.namespace, stack.name.as_str(), tag));
                let of_sibling = || deployed.get(tag.as_ref()?)?.first().cloned();
                let digest = pinned
                    .map(str::to_owned)
                    .or_else(|| stored_digest(view, spec, &name))
                    .or_else(of_sibling);
                spec.containers.entry(name.clone()).and_modify(|container| container.digest = digest);
                chosen.extend(tag.map(|tag| (index, name, tag)));
            }
        }
        Self(chosen)
    }

    /// Looks up the tags of the `changed` jobs that have no digest, and those that are to be pulled.
    ///
    /// # Errors
    /// A pull has failed. Going on with the old image would report a release that did not happen.
    pub(super) async fn resolve(
        &self,
        relays: &Relays,
        state: &State,
        stack: &mut Stack,
        changed: &BTreeSet<String>,
    ) -> Result<(Warnings, ImageOperation), ApiError> {
        let mut lookups = Vec::new();
        for (index, spec) in stack.jobs.iter().enumerate() {
            if stack.rest.skip_pull_jobs.iter().any(|name| name == spec.name.as_str()) {
                continue;
            }
            let pull = pulls(&stack.rest, &spec.name);
            if changed.contains(spec.name.as_str())
                || spec.containers.values().any(|one| is_pulled(one, pull))
            {
                lookups.push(look_up(relays, state, spec, pull).map(move |found| (index, found)).boxed());
            }
        }
        let mut operation = ImageOperation::default();
        let mut found: BTreeMap<String, String> = BTreeMap::new();
        let mut looked_up = Vec::new();
        for (index, result) in join_all(lookups).await {
            let (digests, mut lookups) = result?;
            for (name, digest) in digests {
                let Some(container) = stack.jobs[index].containers.get_mut(&name) else { continue };
                found
                    .entry(canonical_tag(container.image.as_deref().unwrap_or_default()))
                    .or_insert(digest.clone());
                container.digest = Some(digest);
            }
            operation.put_platforms.append(&mut lookups.platforms);
            looked_up.push((index, lookups));
        }
        operation.put_platforms.sort_by(|a, b| a.image_id.cmp(&b.image_id));
        operation.put_platforms.dedup();
        self.share(state, stack, &found);
        operation.pin = self.new_pins(state, stack, &found);
        let warnings = looked_up.into_iter().map(|(index, lookups)| {
            let spec = &stack.jobs[index];
            (spec.name.to_string(), lookups.warnings(spec))
        });
        Ok((warnings.collect(), operation))
    }

    /// Gives what was `found` for a tag to all of its containers, and has the jobs that run another image pull it.
    fn share(&self, state: &State, stack: &mut Stack, found: &BTreeMap<String, String>) {
        for (index, name, tag) in &self.0 {
            let spec = &mut stack.jobs[*index];
            let Some(container) = spec.containers.get_mut(name) else { continue };
            container.digest = found.get(tag).cloned().or(container.digest.take());
            let wanted = container.digest.clone();
            let job = state.job_named(&spec.namespace, &spec.name);
            let running = job.and_then(|job| job.spec()?.containers.get(name)?.digest.as_ref());
            let has_moved = running.is_some_and(|running| Some(running) != wanted.as_ref());
            if has_moved && !pulls(&stack.rest, &spec.name) {
                stack.rest.pull_jobs.push(spec.name.to_string());
            }
        }
    }

    /// The pins that change. Unless it was just `found`, a tag gets none while the stack's containers disagree.
    fn new_pins(&self, state: &State, stack: &Stack, found: &BTreeMap<String, String>) -> Vec<StackPin> {
        let deployed = deployed_digests(state, stack);
        let mut by_tag: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (index, name, tag) in &self.0 {
            by_tag.entry(tag).or_default().extend(stack.jobs[*index].containers[name].digest.as_deref());
        }
        let pins = by_tag.into_iter().filter_map(|(tag, digests)| {
            let digest = digests.first().copied().filter(|_| digests.len() == 1)?;
            let is_new = pins::get(state, &stack.namespace, stack.name.as_str(), tag) != Some(digest);
            let is_disputed = deployed.get(tag).is_some_and(|all| all.len() > 1) && !found.contains_key(tag);
            (is_new && !is_disputed).then(|| StackPin {
                namespace: stack.namespace.to_string(),
                stack: stack.name.to_string(),
                tag: tag.to_owned(),
                digest: digest.to_owned(),
            })
        });
        pins.collect()
    }
}

/// What resolving tags can change about a stack: the digests, and how many jobs pull.
pub(super) fn choices(stack: &Stack) -> (Vec<Option<String>>, usize) {
    let containers = stack.jobs.iter().flat_map(|spec| spec.containers.values());
    (containers.map(|container| container.digest.clone()).collect(), stack.rest.pull_jobs.len())
}

/// Moves the stack's pins back to the digests of a revision, so that the next `up` does not undo the rollback.
///
/// # Errors
/// An image that the rollback needs is gone.
pub(super) async fn restore(
    relays: &Relays,
    view: &State,
    stack: &Stack,
) -> Result<ImageOperation, ApiError> {
    let mut tags = Vec::new();
    let mut found = BTreeMap::new();
    let mut checks = BTreeMap::new();
    for (index, spec) in stack.jobs.iter().enumerate() {
        for (name, container) in &spec.containers {
            if let Some((tag, digest)) = container.image_tag().zip(container.digest.clone()) {
                tags.push((index, name.clone(), canonical_tag(tag)));
                found.insert(canonical_tag(tag), digest);
            }
            let image = container.pinned_image();
            if !is_in_use(view, spec, &image) {
                checks.insert(image, relays.check_image(view, spec, container).boxed());
            }
        }
    }
    let images: Vec<String> = checks.keys().cloned().collect();
    for (image, result) in images.iter().zip(join_all(checks.into_values()).await) {
        result.map_err(|why| {
            stack.cannot_restore(&format!("image {image} is unavailable ({why})")).with("image", image)
        })?;
    }
    Ok(ImageOperation { pin: Tags(tags).new_pins(view, stack, &found), ..ImageOperation::default() })
}

/// Whether the deployed job of `spec` has the image in its newest version, or in a task that runs.
fn is_in_use(view: &State, spec: &JobSpec, image: &str) -> bool {
    let Some(job) = view.job_named(&spec.namespace, &spec.name) else { return false };
    let running =
        view.tasks_of(job.id).filter(|task| view.is_available(task, false)).map(|task| task.version);
    let versions: BTreeSet<_> = running.chain([job.version]).collect();
    let specs = versions.iter().filter_map(|version| job.specs.get(version));
    specs.flat_map(|spec| spec.containers.values()).any(|container| container.pinned_image() == image)
}

/// The digests that the lookups of one job have found, by container.
async fn look_up(
    relays: &Relays,
    state: &State,
    spec: &JobSpec,
    pull: bool,
) -> Result<(BTreeMap<Name, String>, Lookups), ApiError> {
    let mut fresh = spec.clone();
    for container in fresh.containers.values_mut().filter(|container| is_pulled(container, pull)) {
        container.digest = None;
        container.pull = ImagePull::Always;
    }
    let lookups = relays.pin(state, &mut fresh).await;
    let mut digests = BTreeMap::new();
    for ((name, known), found) in spec.containers.iter().zip(fresh.containers.into_values()) {
        let image = known.image.as_deref().unwrap_or_default();
        let is_pulled = is_pulled(known, pull);
        let no_node = known.digest.as_ref().map(|_| "no node could be asked");
        match (found.digest, lookups.error(image).or(no_node)) {
            (Some(digest), _) if is_pulled || known.digest.is_none() => {
                drop(digests.insert(name.clone(), digest))
            }
            (None, Some(why)) if is_pulled => {
                let text =
                    format!("cannot pull {image} for job {}, so nothing was changed: {why}", spec.name);
                return Err(ApiError::new(Reason::WrongState, text).with("image", image));
            }
            _ => {}
        }
    }
    Ok((digests, lookups))
}
