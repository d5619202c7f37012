//! The volumes that must be on one node, because tasks mount them together or share a data group. They are copied as one.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Job, JobSpec, Name, Slot, Task, volume::contains};

use super::{
    data_groups, image_volumes,
    locations::{self, mounts},
    may_have_volumes, mounted_by, reach,
};
use crate::{State, feature::Feature, pb::VolumeRecord};

/// Volumes that are connected by the replicas that mount them, whether or not those run.
#[derive(Debug, Clone, Default)]
pub struct Group<'a> {
    /// Those that have data, by name. They are on one node, or else this is a single shared volume.
    pub volumes: Vec<&'a VolumeRecord>,
    /// The names of those that have no node yet.
    pub absent: BTreeSet<String>,
    /// The jobs that mount any of them, by name.
    pub jobs: Vec<&'a Job>,
    /// The names of the nested paths and bind-backed volumes whose data is in one of the members.
    pub covered: BTreeSet<String>,
    /// Whether the jobs' locations and their volumes are in two groups, because the settings may not reach both.
    pub is_split: bool,
}

impl<'a> Group<'a> {
    /// The group of a volume, which need not exist.
    #[must_use]
    pub fn containing(state: &'a State, namespace: &str, name: &str) -> Self {
        let groups = of_namespace(state, namespace);
        let has_it =
            |group: &Self| group.covered.contains(name) || group.names().any(|member| member == name);
        let found = groups.into_iter().find(has_it);
        found.unwrap_or_else(|| Self { absent: [name.to_owned()].into(), ..Self::default() })
    }

    /// The names of all members.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let present = self.volumes.iter().map(|record| record.spec().name.as_str());
        present.chain(self.absent.iter().map(String::as_str))
    }

    /// The paths and volumes of the engine among the members that have data.
    pub fn locations(&self) -> impl Iterator<Item = &'a str> {
        self.volumes.iter().map(|record| record.spec().location.as_str()).filter(|one| !one.is_empty())
    }

    /// The node that has the volumes.
    #[must_use]
    pub fn node(&self) -> Option<&'a str> {
        self.volumes.first()?.home()
    }

    /// Whether it is a volume on shared storage.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.volumes.iter().any(|record| record.spec().shared)
    }

    /// The unfinished tasks that mount a member or wait for it.
    #[must_use]
    pub fn tasks(&self, state: &'a State) -> Vec<&'a Task> {
        let names: BTreeSet<&str> = self.names().collect();
        let tasks = self.jobs.iter().flat_map(|job| state.tasks_of(job.id)).map(AsRef::as_ref);
        let unfinished = tasks.filter(|task: &&Task| !task.status.state.is_terminal());
        unfinished.filter(|task| mounted_by(state, task).any(|name| names.contains(name.as_str()))).collect()
    }

    /// Those of [`Self::tasks`] that are assigned to the volumes' node.
    #[must_use]
    pub fn placed_tasks(&self, state: &'a State) -> Vec<&'a Task> {
        let mut tasks = self.tasks(state);
        tasks.retain(|task| state.node_of(task).is_some_and(|node| Some(node.name.as_str()) == self.node()));
        tasks
    }

    /// Those of [`Self::tasks`] that go on running if their lost node is only cut off.
    #[must_use]
    pub fn unfenced_tasks(&self, state: &'a State) -> Vec<String> {
        let is_unfenced = |task: &&Task| crate::fencing::may_run_on(state, task);
        self.tasks(state).into_iter().filter(is_unfenced).map(|task| task.id.to_string()).collect()
    }

    /// Why the files of the volumes cannot be copied.
    #[must_use]
    pub fn uncopyable(&self) -> Option<String> {
        self.volumes.iter().map(|record| record.spec()).find_map(|volume| {
            let name = &volume.name;
            if volume.shared {
                Some(format!("volume {name} is shared storage, which tasks on several nodes may write"))
            } else {
                (!volume.driver.is_empty()).then(|| format!("volume {name} is kept by a driver"))
            }
        })
    }

    /// Why the jobs could not follow the volumes to another node.
    #[must_use]
    pub fn immovable(&self, state: &'a State) -> Option<String> {
        let tie = |spec: &JobSpec| {
            if spec.kind.is_global() {
                Some("is global, so its task belongs to the node".to_owned())
            } else if state.has(Feature::ProtectedPaths) {
                self.left_behind(state, spec)
            } else if spec.has_engine_volume() || locations::of_spec(state, spec).next().is_some() {
                Some(
                    "also uses a path of the node or a volume of its engine, which would stay behind"
                        .to_owned(),
                )
            } else {
                None
            }
        };
        let of_job = |job: &&'a Job| {
            let why = state.runnable_specs(job).find_map(|(_, spec)| tie(spec))?;
            Some(format!("job {} {why}", job.name))
        };
        let split = || {
            let why = "its jobs also use paths of the node, and a policy or job with its settings was stored \
                       without the permission \"use host-mount\": set it again with that";
            self.is_split.then(|| why.to_owned())
        };
        let obstacle = self.uncopyable().or_else(split).or_else(|| self.jobs.iter().find_map(of_job));
        obstacle.or_else(|| self.writer_elsewhere(state))
    }

    /// What a job would miss on another node, as a phrase that follows its name.
    fn left_behind(&self, state: &State, spec: &JobSpec) -> Option<String> {
        mounts::all(state, spec).into_iter().find_map(|mounted| {
            let location = &mounted.location;
            let is_followed = mounts::is_followed(state, spec, &mounted);
            // A path without a node has no data yet, and joins the group with its first task.
            let unbound = self.absent.iter().filter_map(|name| state.volume(spec.namespace.as_str(), name));
            let unbound =
                unbound.filter(|record| record.written).map(|record| record.spec().location.as_str());
            if is_followed && self.locations().chain(unbound).any(|member| contains(member, location)) {
                return None;
            }
            let has_record =
                || locations::overlapping(state, spec.namespace.as_str(), location).next().is_some();
            if mounted.keeps_node || (is_followed && mounted.is_written) {
                Some(format!("also uses {location} of the node, which would stay behind"))
            } else {
                let advice = "if the other nodes have it too, list it in sharedPaths";
                (is_followed && has_record())
                    .then(|| format!("also reads {location} of the node, which would stay behind: {advice}"))
            }
        })
    }

    /// A task that writes one of the paths on another node, and would give up that data for a copy of this.
    fn writer_elsewhere(&self, state: &'a State) -> Option<String> {
        let location = self.locations().next()?;
        self.tasks(state).into_iter().filter(|task| task.is_live()).find_map(|task| {
            let node = state.node_of(task).filter(|node| Some(node.name.as_str()) != self.node())?;
            let spec = state.spec_of(task).filter(|spec| !mounts::written(state, spec).is_empty())?;
            Some(format!("job {} has its own {location} on node {}", spec.name, node.name))
        })
    }

    /// Whether the volumes are those that a global job has on each node.
    #[must_use]
    pub fn belongs_to_node(&self) -> bool {
        let of_global_job = |record: &&VolumeRecord| {
            let name = &record.spec().name;
            let specs = self.jobs.iter().filter_map(|job| job.spec());
            let mut global = specs.filter(|spec| spec.kind.is_global());
            global.any(|spec| spec.volume_requests().all(|request| request.source != name))
        };
        self.volumes.iter().all(of_global_job)
    }
}

/// All groups of a namespace. Copies, and locations that are only read, are in none.
#[must_use]
pub fn of_namespace<'a>(state: &'a State, namespace: &str) -> Vec<Group<'a>> {
    let Ok(space) = namespace.parse::<Name>() else { return Vec::new() };
    let mut links = Links::default();
    let mut by_disk = BTreeMap::<&str, BTreeSet<String>>::new();
    for record in state.list::<VolumeRecord>(&format!("{namespace}/")) {
        let name = member_name(state, record);
        if let Some(disk_id) = record.spec().disk_id().filter(|_| record.spec().copy.is_none()) {
            by_disk.entry(disk_id).or_default().insert(name.clone());
        }
        links.mounts.entry(name).or_default();
    }
    // A synchronous disk fails over as a whole, even if no task mounts its volumes together any more.
    by_disk.into_values().for_each(|together| links.tie(None, together));
    let jobs: Vec<&'a Job> = state
        .jobs_by_name(Some(&space), None)
        .filter_map(|job| state.job(job.id))
        .map(AsRef::as_ref)
        .collect();
    connect(state, namespace, links, &jobs)
}

/// The groups that these jobs of a namespace form among themselves. No other job or volume is read.
#[must_use]
pub fn of_jobs<'a>(state: &'a State, namespace: &str, jobs: &[&'a Job]) -> Vec<Group<'a>> {
    connect(state, namespace, Links::default(), jobs)
}

fn connect<'a>(state: &'a State, namespace: &str, mut links: Links<'a>, jobs: &[&'a Job]) -> Vec<Group<'a>> {
    let mut anchors = Anchors::default();
    for job in jobs {
        for (index, mut names) in replicas(state, job).into_iter().enumerate() {
            // Any further replica of a job in a data group was scaled away.
            if index == 0 {
                names.extend(anchors.link(state, job, &names));
            }
            links.add(state, job, names);
        }
    }
    let mut groups = Vec::new();
    while let Some((names, jobs)) = links.take_component() {
        for group in by_node(state, namespace, names, &jobs) {
            groups.extend(within_reach(state, namespace, with_covered(state, namespace, group)));
        }
    }
    groups
}

/// The member that stands for a record in its group.
fn member_name(state: &State, record: &VolumeRecord) -> String {
    locations::holder(state, record).unwrap_or(record).spec().name.clone()
}

fn with_covered<'a>(state: &'a State, namespace: &str, mut group: Group<'a>) -> Group<'a> {
    if group.locations().next().is_some() {
        let is_covered = |record: &&VolumeRecord| {
            let holder = locations::holder(state, record);
            holder.is_some_and(|holder| group.names().any(|name| name == holder.spec().name))
        };
        let covered = state.list::<VolumeRecord>(&format!("{namespace}/")).filter(is_covered);
        group.covered = covered.map(|record| record.spec().name.clone()).collect();
    }
    group
}

/// Separates the locations of a group from volumes whose protection must go on although it may not reach them.
fn within_reach<'a>(state: &'a State, namespace: &str, mut group: Group<'a>) -> Vec<Group<'a>> {
    let has_volumes = group.locations().count() < group.volumes.len();
    if !has_volumes || !reach::withholds(state, namespace, &group) {
        return vec![group];
    }
    group.is_split = true;
    let paths = Group {
        volumes: group.volumes.extract_if(.., |record| !record.spec().location.is_empty()).collect(),
        absent: BTreeSet::new(),
        jobs: group.jobs.clone(),
        covered: std::mem::take(&mut group.covered),
        is_split: true,
    };
    vec![group, paths]
}

/// The names of the volumes of each replica, in all versions that may run. Replicas with the same names count once.
fn replicas(state: &State, job: &Job) -> BTreeSet<BTreeSet<String>> {
    let Some(newest) = job.spec().filter(|_| job.specs.values().any(|spec| may_have_volumes(state, spec)))
    else {
        return BTreeSet::new();
    };
    let specs: Vec<&JobSpec> = state.runnable_specs(job).map(|(_, spec)| spec).collect();
    // A replica that was scaled away is known only by the names of its volumes.
    let mut slots = BTreeSet::from_iter(image_volumes::slots(state, newest));
    slots.extend((!newest.kind.is_global()).then_some(Slot(0)));
    for spec in &specs {
        for request in spec.volume_requests() {
            let first = request.name(spec, Slot(0));
            let Some(stem) = first.strip_suffix('0').filter(|_| first != request.source) else { continue };
            let records = state.list::<VolumeRecord>(&format!("{}/{stem}", spec.namespace));
            slots.extend(
                records.filter_map(|record| record.spec().name.strip_prefix(stem)?.parse().ok().map(Slot)),
            );
        }
    }
    if slots.is_empty() {
        slots.insert(Slot(0));
    }
    let paths: Vec<&VolumeRecord> = specs.iter().flat_map(|spec| mounts::records(state, spec)).collect();
    let names_of = |slot: Slot| {
        let requested =
            specs.iter().flat_map(|spec| spec.volume_requests().map(move |one| one.name(spec, slot)));
        let requested = requested.map(|name| {
            state.volume(job.namespace.as_str(), &name).map_or(name, |record| member_name(state, record))
        });
        let undeclared = image_volumes::of_slot(state, newest, slot).into_iter().chain(paths.iter().copied());
        requested.chain(undeclared.map(|record| member_name(state, record))).collect()
    };
    slots.into_iter().map(names_of).collect()
}

/// The first volume of each data group, by its stack, its name and its node. Volumes on different nodes cannot be copied as
/// one, so they stay protected apart until they are moved together.
#[derive(Default)]
struct Anchors<'a>(BTreeMap<(&'a str, &'a str, Option<&'a str>), String>);

impl<'a> Anchors<'a> {
    /// The volume that connects those of a job, `names`, with the rest of its data group.
    fn link(&mut self, state: &'a State, job: &'a Job, names: &BTreeSet<String>) -> Option<String> {
        let spec = job.spec()?;
        let data_group = data_groups::name_of(state, spec)?;
        let is_shared =
            |name: &str| spec.volume_requests().any(|one| one.source == name && !one.options.is_local());
        let home = |name: &str| state.volume(job.namespace.as_str(), name)?.home();
        let own = names.iter().filter(|name| !is_shared(name)).max_by_key(|name| home(name))?;
        let key = (spec.job_options.stack.as_str(), data_group, home(own));
        Some(self.0.entry(key).or_insert_with(|| own.clone()).clone())
    }
}

/// Which replicas mount which volumes.
#[derive(Default)]
struct Links<'a> {
    /// For each volume, its positions in `replicas`.
    mounts: BTreeMap<String, Vec<usize>>,
    replicas: Vec<(Option<&'a Job>, BTreeSet<String>)>,
}

impl<'a> Links<'a> {
    fn add(&mut self, state: &State, job: &'a Job, names: BTreeSet<String>) {
        // A shared volume ties nothing together.
        let is_shared =
            |name: &String| state.volume(job.namespace.as_str(), name).is_some_and(|one| one.spec().shared);
        let (shared, local): (BTreeSet<String>, BTreeSet<String>) = names.into_iter().partition(is_shared);
        for together in shared.into_iter().map(|name| BTreeSet::from([name])).chain([local]) {
            self.tie(Some(job), together);
        }
    }

    fn tie(&mut self, job: Option<&'a Job>, together: BTreeSet<String>) {
        for name in &together {
            self.mounts.entry(name.clone()).or_default().push(self.replicas.len());
        }
        self.replicas.push((job, together));
    }

    /// Removes a volume and all that are connected to it, and returns them with their jobs.
    fn take_component(&mut self) -> Option<(BTreeSet<String>, Vec<&'a Job>)> {
        let mut pending = vec![self.mounts.first_key_value()?.0.clone()];
        let mut names = BTreeSet::new();
        let mut jobs = BTreeMap::new();
        while let Some(name) = pending.pop() {
            for position in self.mounts.remove(&name).unwrap_or_default() {
                let (job, together) = &mut self.replicas[position];
                jobs.extend(job.map(|job| (job.name.clone(), job)));
                pending.append(&mut Vec::from_iter(std::mem::take(together)));
            }
            names.insert(name);
        }
        Some((names, jobs.into_values().collect()))
    }
}

/// Connected volumes can be on several nodes, if a job that cannot run is what connects them.
fn by_node<'a>(
    state: &'a State,
    namespace: &str,
    names: BTreeSet<String>,
    jobs: &[&'a Job],
) -> Vec<Group<'a>> {
    let mut homes = BTreeMap::<Option<&str>, Vec<&VolumeRecord>>::new();
    let mut absent = BTreeSet::new();
    for name in names {
        match state.volume(namespace, &name) {
            Some(record)
                if record.spec().copy.is_some() || locations::unprotected(state, record).is_some() => {}
            Some(record) if !record.nodes.is_empty() => homes.entry(record.home()).or_default().push(record),
            _ => drop(absent.insert(name)),
        }
    }
    if homes.is_empty() && !absent.is_empty() {
        homes.insert(None, Vec::new());
    }
    homes
        .into_values()
        .map(|volumes| Group { volumes, absent: absent.clone(), jobs: jobs.to_vec(), ..Group::default() })
        .collect()
}
