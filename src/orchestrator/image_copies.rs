//! Decides which nodes keep which images, so that no job depends on a registry (ADR 0058).
//!
//! The leader has the nodes carry out the [`Plan`], and records what they report.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{
    ContainerSpec, ImagePull, Job, JobId, JobSpec, JobStatus, JobVersion, Name, Node, NodeId, NodeStatus,
    RuntimeKind, Task, TaskState, image::PREFIX, registry,
};
use quorate_state::{
    Resource as _, State,
    device_paths::DeviceNeeds,
    image::copies,
    pb::{ImageCopy, ImagePlatforms, ImageRecord, StackPin},
    placement_group::PlacementGroup,
    volume::standby,
};
use xxhash_rust::xxh3::xxh3_64;

/// An image must outlive any one node.
pub(crate) const COPIES: usize = 2;
/// How many nodes are asked to be a job's spare while they all fail.
const MAX_SPARES_TRIED: usize = 3;
/// How many nodes are asked for an image that only nodes have.
const MAX_SEARCHED: usize = 64;
/// A batch that is no part of a stack gets a spare once a task has run for this long.
const LONG_BATCH: Duration = Duration::from_secs(60);
/// How long a copy stays after its release, so that others can still fetch from it.
const RELEASED_FOR: Duration = Duration::from_secs(10 * 60);
/// The same for an image that a stack without jobs would run again.
const PINNED_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
/// The platforms of an image are recorded before its job is.
const UNUSED_PLATFORMS_FOR: Duration = Duration::from_secs(3600);

/// A copy that should exist.
#[derive(Debug, Clone, PartialEq)]
pub struct Wanted {
    /// Its record, without what only the node can say.
    pub copy: ImageCopy,
    /// A version of a job that uses the image, and so has the right to pull it.
    pub spec: Arc<JobSpec>,
    /// The number of that version.
    pub version: JobVersion,
    /// The container with the image.
    pub container: Name,
}

/// What should change.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The copies that should exist, by their keys.
    pub wanted: BTreeMap<String, Wanted>,
    /// The records that are released or wanted again, with their new time.
    pub updated: Vec<ImageCopy>,
    /// The records to delete.
    pub expired: Vec<ImageCopy>,
    /// The platforms of images that nothing uses.
    pub unused_platforms: Vec<ImagePlatforms>,
}

/// Plans the copies of all images.
#[must_use]
pub fn plan(view: &State, now: Timestamp) -> Plan {
    let mut planner = Planner { view, now, wanted: BTreeMap::new(), standby_nodes: standby_nodes(view) };
    view.jobs().filter(|job| job.status != JobStatus::Purging).for_each(|job| planner.add_job(job));
    let mut plan = Plan { wanted: planner.wanted, ..Plan::default() };
    release(view, now, &mut plan);
    plan.unused_platforms = unused_platforms(view, now);
    plan
}

/// The nodes that have a standby copy of each job's data.
fn standby_nodes(view: &State) -> BTreeMap<JobId, BTreeSet<NodeId>> {
    let mut by_job: BTreeMap<JobId, BTreeSet<NodeId>> = BTreeMap::new();
    for (_, group) in crate::volumes::protected(view) {
        let sets = standby::sets(view, &group);
        let nodes = sets.iter().filter_map(|set| quorate_state::volume::node(view, set.node()));
        for node in nodes {
            for task in group.tasks(view) {
                by_job.entry(task.job).or_default().insert(node.id);
            }
        }
    }
    // The rest of a placement group follows its data.
    for (job, nodes) in by_job.clone() {
        let together = view.job(job).and_then(|job| PlacementGroup::of(view, job.spec()?));
        for member in together.into_iter().flat_map(|together| together.members) {
            by_job.entry(member.job.id).or_default().extend(&nodes);
        }
    }
    by_job
}

struct Planner<'a> {
    view: &'a State,
    now: Timestamp,
    wanted: BTreeMap<String, Wanted>,
    standby_nodes: BTreeMap<JobId, BTreeSet<NodeId>>,
}

/// One image of one job version.
#[derive(Clone, Copy)]
struct Use<'a> {
    job: &'a Job,
    version: JobVersion,
    spec: &'a Arc<JobSpec>,
    name: &'a Name,
    container: &'a ContainerSpec,
}

fn is_keepable(view: &State, job: &Job, container: &ContainerSpec) -> bool {
    let is_upload = container.image.as_deref().is_some_and(|image| image.starts_with(PREFIX));
    if container.image_id().is_some() && (is_upload || container.pull != ImagePull::Never) {
        return true;
    }
    // Its registry may only have been slow, or away, when the tag should have got its digest.
    let is_pulled = container.image_tag().is_some();
    // After the promise is withdrawn, a task may still run from a copy that no registry could replace.
    let was_copied = || copies::of(view, &job.namespace, container).next().is_some();
    container.copy_id().is_some() && (is_pulled || is_promising(job) || was_copied())
}

fn is_promising(job: &Job) -> bool {
    job.spec().is_some_and(|spec| spec.survives_node_loss())
}

fn image_ids(spec: &JobSpec) -> BTreeSet<&str> {
    spec.containers.values().filter_map(|container| container.copy_id()).collect()
}

fn uses<'a>(view: &'a State, job: &'a Job, version: JobVersion) -> impl Iterator<Item = Use<'a>> {
    job.specs.get(&version).into_iter().flat_map(move |spec| {
        let keepable = spec.containers.iter().filter(move |(_, container)| is_keepable(view, job, container));
        keepable.map(move |(name, container)| Use { job, version, spec, name, container })
    })
}

/// The newest version that worked with other images than the current ones.
fn previous_version(job: &Job, current: &JobSpec) -> Option<JobVersion> {
    let has_other_images = |version: &JobVersion| {
        job.specs.get(version).is_some_and(|spec| image_ids(spec) != image_ids(current))
    };
    job.history.iter().rev().filter(|info| info.stable).map(|info| info.version).find(has_other_images)
}

fn can_keep(node: &Node) -> bool {
    node.status == NodeStatus::Ready
        && node.facts.meets_floor()
        && node.facts.runtimes.contains_key(&RuntimeKind::Docker)
}

impl<'a> Planner<'a> {
    fn add_job(&mut self, job: &'a Job) {
        let view = self.view;
        let has_images =
            |spec: &Arc<JobSpec>| spec.containers.values().any(|container| is_keepable(view, job, container));
        let Some(spec) = job.spec().filter(|spec| spec.task_options.one_off.is_none()) else { return };
        if !job.specs.values().any(has_images) {
            return;
        }
        let is_passing = spec.kind.is_batch() && !spec.is_template() && spec.job_options.stack.is_empty();
        let is_serving = |task: &&Arc<Task>| {
            let has_lasted = || self.now.since(task.tracking.running_changed) >= LONG_BATCH;
            self.view.is_available(task, false) && (!is_passing || has_lasted())
        };
        let mut hosts: BTreeMap<JobVersion, BTreeSet<NodeId>> = BTreeMap::new();
        for task in self.view.tasks_of(job.id).filter(is_serving) {
            hosts.entry(task.version).or_default().extend(task.node);
            // A tag can get its digest in a later version that replaces no task. A successor then needs that digest.
            let has_other_images = || view.spec_of(task).is_some_and(|own| image_ids(own) != image_ids(spec));
            if task.version != job.version && job.is_current(task.version) && has_other_images() {
                hosts.entry(job.version).or_default().extend(task.node);
            }
        }
        for (version, hosts) in &hosts {
            uses(view, job, *version).for_each(|one| self.add_serving(one, hosts));
        }
        if !is_passing {
            let versions = [Some(job.version), previous_version(job, spec)];
            for one in versions.into_iter().flatten().flat_map(|version| uses(view, job, version)) {
                self.add_idle(one);
            }
        }
    }

    /// An image that tasks run belongs on their nodes, and on those that would take over.
    fn add_serving(&mut self, one: Use<'a>, hosts: &BTreeSet<NodeId>) {
        let view = self.view;
        // Further hosts have it too, but need no record.
        let recorded =
            hosts.iter().filter_map(|id| view.node(*id)).filter(|node| can_keep(node)).take(COPIES);
        let standby = self.standby_nodes.get(&one.job.id).into_iter().flatten();
        let standby: Vec<_> = standby.filter_map(|id| view.node(*id)).filter(|node| can_keep(node)).collect();
        let needs_spare = !one.spec.kind.is_global() && standby.is_empty();
        for node in recorded.chain(standby) {
            self.want(one, node.id);
        }
        if needs_spare {
            self.add_spares(one, hosts, 1);
        }
        self.keep_holders(one);
    }

    /// An image that may run again stays where it is, on two nodes.
    fn add_idle(&mut self, one: Use<'a>) {
        let view = self.view;
        self.keep_holders(one);
        let has_run = |task: &&Arc<Task>| {
            let has_image = view.spec_of(task).is_some_and(|spec| image_ids(spec) == image_ids(one.spec));
            has_image && (task.status.state == TaskState::Running || task.status.exit_code.is_some())
        };
        if self.wanted_nodes(one).is_empty() {
            let mut hosts = view.tasks_of(one.job.id).filter(has_run).filter_map(|task| view.node_of(task));
            match hosts.find(|node| can_keep(node)) {
                Some(host) => self.want(one, host.id),
                None if one.spec.is_template() => {}
                None if is_promising(one.job) && one.container.image_id().is_none() => {
                    return self.search(one);
                }
                // It is not known to exist.
                None => return,
            }
        }
        let nodes = self.wanted_nodes(one);
        self.add_spares(one, &nodes, COPIES.saturating_sub(nodes.len()));
    }

    /// Asks the nodes for a tag that no registry has resolved. The task may be waiting on a node that lacks it.
    fn search(&mut self, one: Use<'a>) {
        for node in self.view.nodes().filter(|node| can_keep(node)).take(MAX_SEARCHED) {
            self.want(one, node.id);
        }
    }

    /// Wants the nodes that already have the image, until enough wanted ones do.
    fn keep_holders(&mut self, one: Use<'a>) {
        let view = self.view;
        let held = copies::of(view, &one.job.namespace, one.container);
        let held = held.filter(|copy| copies::holder(view, copy).is_some());
        let (wanted, mut others): (Vec<_>, Vec<_>) =
            held.partition(|copy| self.wanted.contains_key(&copy.key()));
        others.sort_by_key(|copy| copy.released_ms);
        for copy in others.into_iter().take(COPIES.saturating_sub(wanted.len())) {
            self.want(one, NodeId(copy.node));
        }
    }

    /// Wants the image on `count` further nodes that the job may use. One that has failed is tried again, but does not count.
    fn add_spares(&mut self, one: Use<'a>, taken: &BTreeSet<NodeId>, mut count: usize) {
        if count == 0 {
            return;
        }
        let view = self.view;
        let rules = one.job.rules_for(one.version).unwrap_or(one.spec);
        let platforms = view.platform_needs(rules, false);
        let devices = DeviceNeeds::of(view, rules);
        let is_candidate = |node: &&Arc<Node>| {
            can_keep(node)
                && node.takes_tasks()
                && !taken.contains(&node.id)
                && rules.placement.violated_by(node).is_none()
                && devices.missing_on(node).is_none()
                && platforms.iter().all(|need| need.admits(node))
        };
        let mut candidates: Vec<&Arc<Node>> = view.nodes().filter(is_candidate).collect();
        // The hash spreads the jobs of one node over many spares, and changes for few of them when a node joins.
        candidates.sort_by_cached_key(|node| {
            let lacks_room = !rules.reserve().fits(node.facts.allocatable().minus(view.usage(node.id)));
            let has_port_taken =
                view.host_ports_on(node.id).any(|taken| rules.host_ports().any(|port| port == taken));
            let is_unfit =
                lacks_room || has_port_taken || !crate::successors::could_ever_hold(node, rules, &platforms);
            (is_unfit, xxh3_64(&[one.job.id.0.to_le_bytes(), node.id.0.to_le_bytes()].concat()))
        });
        for node in candidates.into_iter().take(MAX_SPARES_TRIED) {
            self.want(one, node.id);
            let record = view.get::<ImageCopy>(&record(one, node.id).key());
            count -= usize::from(record.is_none_or(|copy| copy.problem.is_empty()));
            if count == 0 {
                return;
            }
        }
    }

    fn wanted_nodes(&self, one: Use<'a>) -> BTreeSet<NodeId> {
        let prefix = copies::image_key(&record(one, NodeId(0)));
        let wanted = self.wanted.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let has_failed =
            |key: &str| self.view.get::<ImageCopy>(key).is_some_and(|copy| !copy.problem.is_empty());
        wanted.filter(|(key, _)| !has_failed(key)).map(|(_, wanted)| NodeId(wanted.copy.node)).collect()
    }

    fn want(&mut self, one: Use<'a>, node: NodeId) {
        let copy = record(one, node);
        self.wanted.entry(copy.key()).or_insert_with(|| Wanted {
            copy,
            spec: one.spec.clone(),
            version: one.version,
            container: one.name.clone(),
        });
    }
}

fn record(one: Use<'_>, node: NodeId) -> ImageCopy {
    ImageCopy {
        namespace: one.job.namespace.to_string(),
        image: one.container.pinned_image(),
        platform: one.container.platform().to_owned(),
        node: node.0,
        ..ImageCopy::default()
    }
}

/// The digests that stacks without jobs would run again, each with its namespace.
fn pinned_after_down(view: &State) -> BTreeSet<(&str, &str)> {
    let specs = view.jobs().filter(|job| job.status != JobStatus::Purging).filter_map(|job| job.spec());
    let deployed: BTreeSet<(&str, &str)> =
        specs.map(|spec| (spec.namespace.as_str(), spec.job_options.stack.as_str())).collect();
    let pins = view.list::<StackPin>("").filter(|pin| !deployed.contains(&(&pin.namespace, &pin.stack)));
    pins.map(|pin| (pin.namespace.as_str(), pin.digest.as_str())).collect()
}

/// The images of all retained job versions, each with its namespace.
fn retained(view: &State) -> BTreeSet<(&str, &str)> {
    let specs = view.jobs().flat_map(|job| job.specs.values());
    specs.flat_map(|spec| image_ids(spec).into_iter().map(|id| (spec.namespace.as_str(), id))).collect()
}

/// Starts or stops the time of the records that are no longer wanted, and lists those whose time is up.
fn release(view: &State, now: Timestamp, plan: &mut Plan) {
    let pinned = pinned_after_down(view);
    let retained = retained(view);
    for copy in view.list::<ImageCopy>("") {
        let image = (copy.namespace.as_str(), registry::copy_id(&copy.image));
        let Some(node) = view.node(NodeId(copy.node)) else {
            plan.expired.push(copy.clone());
            continue;
        };
        // A node that is away may return with the only copy.
        let is_awaited = !can_keep(node) && retained.contains(&image);
        let is_wanted = plan.wanted.contains_key(&copy.key());
        let grace = if pinned.contains(&image) { PINNED_FOR } else { RELEASED_FOR };
        match (is_wanted || is_awaited, copy.released_ms) {
            (true, 0) => {}
            (true, _) => plan.updated.push(ImageCopy { released_ms: 0, ..copy.clone() }),
            (false, 0) => plan.updated.push(ImageCopy { released_ms: now.as_millis(), ..copy.clone() }),
            (false, at) if now.since(Timestamp::from_millis(at)) >= grace => plan.expired.push(copy.clone()),
            (false, _) => {}
        }
    }
}

fn unused_platforms(view: &State, now: Timestamp) -> Vec<ImagePlatforms> {
    let mut used = retained(view);
    used.extend(view.list::<StackPin>("").map(|pin| (pin.namespace.as_str(), pin.digest.as_str())));
    let is_unused = |record: &&ImagePlatforms| {
        !used.contains(&(record.namespace.as_str(), record.image_id.as_str()))
            && view.get::<ImageRecord>(&record.image_id).is_none()
            && now.since(Timestamp::from_millis(record.created_ms)) >= UNUSED_PLATFORMS_FOR
    };
    view.list::<ImagePlatforms>("").filter(is_unused).cloned().collect()
}
