//! Looks for an image that is never pulled. A lookup would ask its registry, so the nodes prepare a bare task instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::select_ok, stream::FuturesUnordered};
use quorate_base::time::Mono;
use quorate_model::{ContainerSpec, ImagePull, JobSpec, JobVersion, Node, NodeId, Slot};
use quorate_state::State;
use quorate_wire::agent::{CopyProgress, PullPurpose};

use super::{
    Relays,
    copies::{Copies, Progress},
    pull::Upcoming,
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// With more nodes than this, none is asked, and a missing image fails its deployment instead.
const MAX_NODES: usize = 64;

impl Relays {
    /// Whether each of `nodes` reports that it lacks the image. One that cannot tell may have it.
    pub(super) async fn is_on_no_node(&self, nodes: &[&Node], spec: &JobSpec, image: &str) -> bool {
        if !(1..=MAX_NODES).contains(&nodes.len()) {
            return false;
        }
        let task = bare_task(spec, image);
        let copies = Copies { core: self.core.clone(), dispatcher: self.dispatcher.clone() };
        let mut asked = Vec::new();
        for node in nodes {
            asked.push(may_have(&copies, node, &task).boxed());
        }
        let first = tokio::time::timeout(self.core.at_most(TIMEOUT), select_ok(asked)).await;
        matches!(first, Ok(Err(())))
    }

    /// Which nodes confirm in time that they have which of these images. Only the leader can ask them.
    pub(crate) async fn find_images(
        &self,
        view: &State,
        images: &BTreeMap<String, Arc<JobSpec>>,
    ) -> BTreeSet<(String, NodeId)> {
        let copies = Copies { core: self.core.clone(), dispatcher: self.dispatcher.clone() };
        let mut asked = FuturesUnordered::new();
        let deadline = self.core.clock.monotonic().saturating_add(self.core.at_most(TIMEOUT) / 2);
        for node in view.nodes().filter(|node| node.takes_tasks()).take(MAX_NODES) {
            asked.push(images_on(&copies, node, images, deadline).boxed());
        }
        let mut found = BTreeSet::new();
        while let Some(on_node) = asked.next().await {
            found.extend(on_node);
        }
        found
    }
}

/// Asks for one image at a time, which leaves the node's relays to others.
async fn images_on(
    copies: &Copies,
    node: &Node,
    images: &BTreeMap<String, Arc<JobSpec>>,
    deadline: Mono,
) -> Vec<(String, NodeId)> {
    let progress = Progress::new(CopyProgress::default());
    let mut found = Vec::new();
    for (image, spec) in images {
        let task = bare_task(spec, image);
        let left = deadline.since(copies.core.clock.monotonic());
        let response =
            tokio::time::timeout(left, copies.pull(node, &task, PullPurpose::Run, &progress)).await;
        let Ok(Ok(result)) = response else { break };
        if result.pull_failure.is_none() {
            found.push((image.clone(), node.id));
        }
    }
    found
}

fn bare_task(spec: &JobSpec, image: &str) -> Upcoming {
    let container =
        ContainerSpec { image: Some(image.to_owned()), pull: ImagePull::Never, ..ContainerSpec::default() };
    task_of_one(spec, container)
}

/// A task that has only this container, and needs nothing else of its node.
pub(super) fn task_of_one(spec: &JobSpec, container: ContainerSpec) -> Upcoming {
    let bare = JobSpec {
        containers: [(spec.name.clone(), Box::new(container))].into(),
        ports: Default::default(),
        volumes: Default::default(),
        task_options: Default::default(),
        job_options: Default::default(),
        ..spec.clone()
    };
    Upcoming { spec: Arc::new(bare), version: JobVersion(1), slot: Slot(0) }
}

async fn may_have(copies: &Copies, node: &Node, task: &Upcoming) -> Result<(), ()> {
    let progress = Progress::new(CopyProgress::default());
    let result = copies.pull(node, task, PullPurpose::Run, &progress).await;
    let is_missing = result.is_ok_and(|result| result.pull_failure.is_some_and(|failure| failure.permanent));
    if is_missing { Err(()) } else { Ok(()) }
}
