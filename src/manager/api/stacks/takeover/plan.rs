//! Decides what becomes of each volume and path of a Compose project when a stack replaces it. Pure logic.

use quorate_model::{
    ContainerSpec, JobSpec, Mount, Node, Slot, Volume, VolumeOptions,
    files::SINGLE_FILE,
    group::Role,
    job::SERVICE_LABEL,
    options::FilesOptions,
    quantity::memory,
    stack::{CONTAINER_SERVICE_LABEL, STACK_LABEL},
    volume::{Request, bind_device, contains, normalize},
};
use quorate_state::{
    State,
    pb::VolumeCreate,
    volume::{hostnames, image_volumes},
};
use quorate_wire::{
    agent::ImageVolume,
    api::{TakeoverData, TakeoverTreatment as Treatment},
    common::{ComposeContainer, ComposeMount, ComposeProject, ReplicaHostname},
};

use crate::api::stacks::survey::resolved;

/// A writable path of the project that has more than this is data, even if nothing has changed in it lately.
const MAX_SETTINGS_BYTES: u64 = 16 << 20;
/// The most replicas of a service whose volumes are looked at.
const MAX_SLOTS: u32 = 256;

/// Whether the volume with an engine's name has content on a node. `None` if that did not respond.
pub(in crate::api::stacks) type HasContent<'a> = &'a dyn Fn(&str, &str) -> Option<bool>;

/// One volume or path of the project.
#[derive(Debug, Default)]
pub(in crate::api::stacks) struct Item {
    pub(in crate::api::stacks) data: TakeoverData,
    /// For a copy, the volume that it needs. That of an image still lacks its name in the engine.
    pub(super) create: VolumeCreate,
    /// Whether the stack brings about as much as the project has.
    pub(in crate::api::stacks) has_upload: bool,
}

/// A project on its node.
pub(in crate::api::stacks) struct Site<'a> {
    pub(in crate::api::stacks) state: &'a State,
    pub(in crate::api::stacks) node: &'a Node,
    pub(in crate::api::stacks) project: &'a ComposeProject,
}

/// A container of a job, in one slot, and the container of the project that it replaces.
struct Replica<'a> {
    spec: &'a JobSpec,
    container: &'a ContainerSpec,
    slot: Slot,
    old: Option<&'a ComposeContainer>,
}

/// The engine's names of the cluster volumes that the jobs have already.
pub(super) fn existing_volumes(state: &State, jobs: &[JobSpec]) -> Vec<String> {
    let mut names = Vec::new();
    for spec in jobs {
        let slots = (0..spec.kind.width().max(1)).map(Slot).take_while(|slot| slot.0 < MAX_SLOTS);
        let requested =
            slots.flat_map(|slot| spec.volume_requests().map(move |request| request.name(spec, slot)));
        let records = requested.filter_map(|name| state.volume(spec.namespace.as_str(), &name));
        names.extend(
            records.chain(image_volumes::of_job(state, spec)).map(|record| record.spec().engine_name()),
        );
    }
    names.sort();
    names.dedup();
    names
}

/// The size of a volume that has room for `bytes` beside the journal and the inode tables of its file system.
fn size_for(bytes: u64) -> u64 {
    let overhead = bytes / 16 + (16 << 20);
    bytes.saturating_add(overhead).next_multiple_of(1 << 20)
}

fn is_same(one: &ComposeMount, other: &ComposeMount) -> bool {
    one.volume == other.volume && one.path == other.path
}

fn covers(outer: &ComposeMount, inner: &ComposeMount) -> bool {
    is_same(outer, inner) || (!outer.path.is_empty() && contains(&outer.path, &inner.path))
}

fn item(treatment: Treatment, source: &ComposeMount) -> Item {
    let data =
        TakeoverData { treatment: treatment.into(), source: Some(source.clone()), ..TakeoverData::default() };
    Item { data, ..Item::default() }
}

impl<'a> Site<'a> {
    /// # Errors
    /// Why the data cannot be taken over.
    pub(super) fn plan(&self, jobs: &[JobSpec], has_content: HasContent<'_>) -> Result<Vec<Item>, String> {
        let mut items: Vec<Item> = Vec::new();
        for spec in jobs {
            for mut found in self.items_of(spec) {
                if found.data.treatment() == Treatment::Copy {
                    self.check_copy(spec, &mut found, has_content)?;
                }
                let is_known = |known: &Item| {
                    let has_same_volume =
                        !found.data.volume.is_empty() && known.data.volume == found.data.volume;
                    let sources = known.data.source.as_ref().zip(found.data.source.as_ref());
                    let has_same_source = sources.is_some_and(|(one, other)| is_same(one, other));
                    has_same_volume
                        || (has_same_source && known.data.volume.is_empty() == found.data.volume.is_empty())
                };
                if !items.iter().any(is_known) {
                    items.push(found);
                }
            }
        }
        for source in self.project.mounts().filter(|source| source.has_content && !source.read_only) {
            if !items.iter().flat_map(|known| &known.data.source).any(|known| covers(known, source)) {
                items.push(item(Treatment::Unused, source));
            }
        }
        // An outer directory is copied back before one inside it, which has the newer data.
        items.sort_by_key(|one| {
            (one.data.treatment, one.data.source.as_ref().map(|source| source.path.clone()))
        });
        Ok(items)
    }

    /// What one job does with the project's data, if all its volumes are new.
    pub(in crate::api::stacks) fn items_of(&self, spec: &JobSpec) -> Vec<Item> {
        let spec = &*resolved(self.state, spec);
        let mut items = Vec::new();
        for (name, container) in &spec.containers {
            for replica in self.replicas(spec, container) {
                items.extend(container.mounts.iter().filter_map(|mount| self.item_of_mount(&replica, mount)));
                items.extend(self.image_volumes(&replica, name.as_str()));
            }
        }
        // What is empty now may not be so at the switch.
        let may_have_data =
            |source: &ComposeMount| source.has_content || source.path.is_empty() || self.is_written(source);
        items.retain(|one| one.data.source.as_ref().is_some_and(may_have_data));
        items
    }

    /// The host names of the containers whose data the replicas get. `items` is the result of [`Self::plan`].
    pub(super) fn hostnames(&self, jobs: &[JobSpec], items: &[Item]) -> Vec<ReplicaHostname> {
        let is_taken_over = |mount: &ComposeMount| {
            let taken = items
                .iter()
                .filter(|one| matches!(one.data.treatment(), Treatment::Copy | Treatment::InPlace));
            !mount.read_only && taken.flat_map(|one| &one.data.source).any(|source| is_same(source, mount))
        };
        let name_of = |replica: Replica<'_>| {
            let old = replica.old.filter(|old| old.mounts.iter().any(is_taken_over))?;
            let hostname = Some(old.hostname.clone()).filter(|name| hostnames::is_valid(name))?;
            Some(ReplicaHostname { job: replica.spec.name.to_string(), slot: replica.slot.0, hostname })
        };
        let mut names = Vec::new();
        for spec in jobs.iter().filter(|spec| spec.needs_replica_hostnames()) {
            let Some(main) = spec.main_container() else { continue };
            names.extend(self.replicas(spec, main).into_iter().filter_map(name_of));
        }
        names
    }

    /// Whether a running container of the project can write it.
    fn is_written(&self, source: &ComposeMount) -> bool {
        let running = self.project.containers.iter().filter(|container| container.running);
        running.flat_map(|container| &container.mounts).any(|mount| !mount.read_only && covers(source, mount))
    }

    fn replicas<'b>(&'b self, spec: &'b JobSpec, container: &'b ContainerSpec) -> Vec<Replica<'b>> {
        let service = match container.role() {
            Role::Main => spec.labels.get(SERVICE_LABEL),
            _ => container.options.container_labels.get(CONTAINER_SERVICE_LABEL),
        };
        let is_of_service = |old: &&ComposeContainer| Some(&old.service) == service && !old.one_off;
        let mut olds: Vec<&ComposeContainer> = self.project.containers.iter().filter(is_of_service).collect();
        // Docker Compose leaves gaps in the numbers.
        olds.sort_by_key(|old| old.number);
        let slots: Vec<Slot> = if spec.kind.is_global() {
            vec![Slot(self.node.id.0)]
        } else {
            (0..spec.kind.width().clamp(1, MAX_SLOTS)).take(olds.len().max(1)).map(Slot).collect()
        };
        let replica = |(index, slot)| Replica { spec, container, slot, old: olds.get(index).copied() };
        slots.into_iter().enumerate().map(replica).collect()
    }

    fn at_path(&self, path: &str) -> Option<&'a ComposeMount> {
        let path = normalize(path);
        // A container that writes it has the better account of it.
        self.project.mounts().filter(|old| old.path == path).min_by_key(|old| (old.read_only, !old.changing))
    }

    fn in_directory(&self, files: &FilesOptions) -> Option<&'a ComposeMount> {
        let directory = Some(&self.project.directory).filter(|directory| directory.starts_with('/'))?;
        self.at_path(&format!("{directory}/{}", files.source))
    }

    fn item_of_mount(&self, replica: &Replica<'_>, mount: &Mount) -> Option<Item> {
        let mut options = replica.container.options.mount_options.iter();
        let files =
            options.find(|options| options.target == mount.target).and_then(|options| options.files.as_ref());
        let is_whole = files.is_none_or(|files| files.path.is_empty() || files.path == SINGLE_FILE);
        let at_target = || replica.old?.mounts.iter().find(|old| old.target == mount.target && is_whole);
        let named = |name: &str| self.project.mounts().find(|old| old.volume == name);
        let mut found = match (replica.spec.volumes.get(&mount.volume)?, files) {
            (Volume::Named { source, options }, _) if options.is_managed() && !options.has_driver() => {
                let by_name = || files.map_or_else(|| named(source), |files| self.in_directory(files));
                let old = by_name().or_else(at_target)?;
                let name = Request { key: &mount.volume, source, options }.name(replica.spec, replica.slot);
                self.copy(replica.spec, old, name, options.clone())
            }
            (_, Some(files)) => item(Treatment::Sent, self.in_directory(files).or_else(at_target)?),
            (Volume::Named { source, options }, None) => {
                let device = bind_device(&options.driver, &options.driver_options);
                item(Treatment::InPlace, named(source).or_else(|| self.at_path(&device?))?)
            }
            (Volume::Bind { source }, None) => item(Treatment::InPlace, self.at_path(source)?),
            (Volume::Tmpfs { .. }, None) => return None,
        };
        if let Some((files, old)) = files.zip(found.data.source.as_ref()) {
            let is_large = old.size_bytes > MAX_SETTINGS_BYTES || old.partly_counted;
            let is_written = found.data.treatment() == Treatment::Copy && !old.read_only;
            found.data.holds_data = is_written && (is_large || old.changing || !old.has_content);
            found.data.directory.clone_from(&files.source);
            // A checkout may have no more than a `.gitignore`.
            found.has_upload = files.size > old.size_bytes / 2;
        }
        Some(found)
    }

    /// The copies of the anonymous volumes that the old container has because of its image.
    fn image_volumes(&self, replica: &Replica<'_>, container: &str) -> Vec<Item> {
        let is_of_image = |old: &&ComposeMount| {
            let mut mounts = replica.container.mounts.iter();
            old.is_anonymous() && mounts.all(|mount| mount.target.trim_end_matches('/') != old.target)
        };
        let olds = replica
            .old
            .filter(|_| replica.spec.keeps_image_volumes())
            .into_iter()
            .flat_map(|old| &old.mounts);
        let copy = |old: &ComposeMount| {
            let name = image_volumes::name_of(replica.spec, replica.slot, container, &old.target);
            let mut found = self.copy(replica.spec, old, name, VolumeOptions::default());
            let image = ImageVolume {
                container: container.to_owned(),
                path: old.target.clone(),
                ..Default::default()
            };
            found.create.image = Some(image);
            found
        };
        olds.filter(is_of_image).map(copy).collect()
    }

    fn copy(&self, spec: &JobSpec, old: &ComposeMount, name: String, mut options: VolumeOptions) -> Item {
        options.labels.insert(STACK_LABEL.to_owned(), spec.job_options.stack.clone());
        let node = if options.is_local() { self.node.name.to_string() } else { String::new() };
        // These describe how a job uses a volume, and not the volume.
        let options = VolumeOptions { per_slot: false, replication: Default::default(), ..options };
        let mut found = item(Treatment::Copy, old);
        found.data.volume.clone_from(&name);
        found.create = VolumeCreate {
            namespace: spec.namespace.to_string(),
            name,
            options: Some(options),
            node,
            image: None,
        };
        found
    }

    /// Refuses a copy that cannot be made, and notes if its volume has data already.
    fn check_copy(
        &self,
        spec: &JobSpec,
        found: &mut Item,
        has_content: HasContent<'_>,
    ) -> Result<(), String> {
        let source = found.data.source.clone().unwrap_or_default();
        let name = found.data.volume.clone();
        let node = self.node.name.as_str();
        let what = source.title();
        let record = self.state.volume(spec.namespace.as_str(), &name);
        let deletion = format!("quorate volume rm -n {} {name}", spec.namespace);
        if let Some((record, home)) = record.and_then(|record| Some((record, record.nodes.keys().next()?))) {
            let remedy = format!("delete that with {deletion}, or pass --no-take-over to use it");
            match has_content(home, &record.spec().engine_name()) {
                Some(true) if self.is_written(&source) => {
                    return Err(format!(
                        "the project still writes {what}, and volume {name} has other data: {remedy}"
                    ));
                }
                Some(true) => {
                    found.data.set_treatment(Treatment::Filled);
                    return Ok(());
                }
                _ if home != node && !record.spec().shared => {
                    return Err(format!("{what} is on {node}, and volume {name} is on {home}: {remedy}"));
                }
                _ => {}
            }
        }
        if source.path.is_empty() {
            return Err(format!(
                "a driver keeps {what}, so it cannot be copied: declare it as external to use it in place"
            ));
        }
        if !source.problem.is_empty() {
            return Err(format!("cannot copy {what} on {node}, because {}", source.problem));
        }
        let size = found.create.options.as_ref().map_or(0, |options| options.size);
        let needed = size_for(source.size_bytes);
        if source.has_content && (1..needed).contains(&size) {
            return Err(format!(
                "{what} has {}, which does not fit into volume {name} of {}: give it a size of at least {}",
                memory(source.size_bytes.next_multiple_of(1 << 20)),
                memory(size),
                memory(needed)
            ));
        }
        // A volume grows only when its job is applied, which is after the copy.
        let earlier_size = record.map_or(0, |record| record.spec().size_bytes);
        if (1..size).contains(&earlier_size) {
            return Err(format!(
                "volume {name} is empty, and still has its earlier size of {}: delete it with {deletion}",
                memory(earlier_size)
            ));
        }
        if spec.placement.violated_by(self.node).is_some() {
            return Err(format!(
                "{what} is on {node}, which the constraints of job {} exclude: allow that node, and move the data afterwards",
                spec.name
            ));
        }
        Ok(())
    }
}
