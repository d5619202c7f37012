//! The volumes that must be on one node, because tasks mount them together. They are copied as one.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Job, JobSpec, Name, Slot, Task};

use super::{image_volumes, locations, mounted_by};
use crate::{State, pb::VolumeRecord};

/// Volumes that are connected by the replicas that mount them, whether or not those run.
#[derive(Debug, Clone, Default)]
pub struct Group<'a> {
    /// Those that have data, by name. They are on one node, or else this is a single shared volume.
    pub volumes: Vec<&'a VolumeRecord>,
    /// The names of those that have no node yet.
    pub absent: BTreeSet<String>,
    /// The jobs that mount any of them, by name.
    pub jobs: Vec<&'a Job>,
}

impl<'a> Group<'a> {
    /// The group of a volume, which need not exist.
    #[must_use]
    pub fn containing(state: &'a State, namespace: &str, name: &str) -> Self {
        let groups = of_namespace(state, namespace);
        let found = groups.into_iter().find(|group| group.names().any(|member| member == name));
        found.unwrap_or_else(|| Self { absent: [name.to_owned()].into(), ..Self::default() })
    }

    /// The names of all members.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let present = self.volumes.iter().map(|record| record.spec().name.as_str());
        present.chain(self.absent.iter().map(String::as_str))
    }

    /// The node that has the volumes.
    #[must_use]
    pub fn node(&self) -> Option<&'a str> {
        self.volumes.first()?.home()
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
        let is_unfenced = |task: &&Task| state.is_lost(task) && state.fencing_delay(task).is_none();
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
                Some("is global, so its task belongs to the node")
            } else if spec.has_engine_volume() || locations::of_spec(state, spec).next().is_some() {
                Some("also uses a path of the node or a volume of its engine, which would stay behind")
            } else {
                None
            }
        };
        let of_job = |job: &&'a Job| {
            let why = state.runnable_specs(job).find_map(|(_, spec)| tie(spec))?;
            Some(format!("job {} {why}", job.name))
        };
        self.uncopyable().or_else(|| self.jobs.iter().find_map(of_job))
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

/// All groups of a namespace. Copies and locations are in none.
#[must_use]
pub fn of_namespace<'a>(state: &'a State, namespace: &str) -> Vec<Group<'a>> {
    let Ok(space) = namespace.parse::<Name>() else { return Vec::new() };
    let mut links = Links::default();
    for record in state.list::<VolumeRecord>(&format!("{namespace}/")) {
        links.mounts.entry(record.spec().name.clone()).or_default();
    }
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
    for job in jobs {
        for names in replicas(state, job) {
            links.add(state, job, names);
        }
    }
    let mut groups = Vec::new();
    while let Some((names, jobs)) = links.take_component() {
        groups.extend(by_node(state, namespace, names, &jobs));
    }
    groups
}

/// The names of the volumes of each replica, in all versions that may run. Replicas with the same names count once.
fn replicas(state: &State, job: &Job) -> BTreeSet<BTreeSet<String>> {
    let has_volumes = |spec: &JobSpec| spec.volume_requests().next().is_some() || spec.keeps_image_volumes();
    let Some(newest) = job.spec().filter(|_| job.specs.values().any(|spec| has_volumes(spec))) else {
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
    let names_of = |slot: Slot| {
        let requested =
            specs.iter().flat_map(|spec| spec.volume_requests().map(move |one| one.name(spec, slot)));
        let inherited = image_volumes::of_slot(state, newest, slot);
        requested.chain(inherited.into_iter().map(|record| record.spec().name.clone())).collect()
    };
    slots.into_iter().map(names_of).collect()
}

/// Which replicas mount which volumes.
#[derive(Default)]
struct Links<'a> {
    /// For each volume, its positions in `replicas`.
    mounts: BTreeMap<String, Vec<usize>>,
    replicas: Vec<(&'a Job, BTreeSet<String>)>,
}

impl<'a> Links<'a> {
    fn add(&mut self, state: &State, job: &'a Job, names: BTreeSet<String>) {
        // A shared volume ties nothing together.
        let is_shared =
            |name: &String| state.volume(job.namespace.as_str(), name).is_some_and(|one| one.spec().shared);
        let (shared, local): (BTreeSet<String>, BTreeSet<String>) = names.into_iter().partition(is_shared);
        for together in shared.into_iter().map(|name| BTreeSet::from([name])).chain([local]) {
            for name in &together {
                self.mounts.entry(name.clone()).or_default().push(self.replicas.len());
            }
            self.replicas.push((job, together));
        }
    }

    /// Removes a volume and all that are connected to it, and returns them with their jobs.
    fn take_component(&mut self) -> Option<(BTreeSet<String>, Vec<&'a Job>)> {
        let mut pending = vec![self.mounts.first_key_value()?.0.clone()];
        let mut names = BTreeSet::new();
        let mut jobs = BTreeMap::new();
        while let Some(name) = pending.pop() {
            for position in self.mounts.remove(&name).unwrap_or_default() {
                let (job, together) = &mut self.replicas[position];
                jobs.insert(job.name.clone(), *job);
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
            Some(record) if record.spec().copy.is_some() || !record.spec().location.is_empty() => {}
            Some(record) if !record.nodes.is_empty() => homes.entry(record.home()).or_default().push(record),
            _ => drop(absent.insert(name)),
        }
    }
    if homes.is_empty() && !absent.is_empty() {
        homes.insert(None, Vec::new());
    }
    homes
        .into_values()
        .map(|volumes| Group { volumes, absent: absent.clone(), jobs: jobs.to_vec() })
        .collect()
}
