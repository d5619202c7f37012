//! Cluster volumes for the directories that an image declares with `VOLUME`.
//!
//! Only a node knows an image. Its engine creates the volume with the first container, the node reports it, and the record
//! then ties the slot to that node.

use std::collections::BTreeSet;

use quorate_model::{JobSpec, Slot, Task, TaskId, VolumeOptions, image::is_digest, volume::name_part};
use quorate_proto::agent::ImageVolume;

use super::placement::new_record;
use crate::{
    State,
    feature::Feature,
    pb::{VolumeCopy, VolumeRecord},
};

const MAX_PATH_BYTES: usize = 1024;
/// Bounds the records that a node or an image can cause.
const MAX_PER_SLOT: usize = 256;

/// The start of the names of a job's image volumes.
fn job_prefix(spec: &JobSpec) -> String {
    format!("{}.image.", spec.name)
}

fn slot_prefix(spec: &JobSpec, slot: Slot) -> String {
    format!("{}{}.", job_prefix(spec), slot.0)
}

/// The name of the volume that a slot keeps for the `VOLUME` at `path` in one of its containers.
#[must_use]
pub fn name_of(spec: &JobSpec, slot: Slot, container: &str, path: &str) -> String {
    slot_prefix(spec, slot) + &name_part(&format!("{container}{path}"))
}

fn with_prefix<'a>(state: &'a State, spec: &JobSpec, prefix: &str) -> Vec<&'a VolumeRecord> {
    let records = state.list::<VolumeRecord>(&format!("{}/{prefix}", spec.namespace));
    records.filter(|record| record.spec().image.is_some() && record.spec().copy.is_none()).collect()
}

/// The image volumes of all slots of a job.
#[must_use]
pub fn of_job<'a>(state: &'a State, spec: &JobSpec) -> Vec<&'a VolumeRecord> {
    if spec.keeps_image_volumes() { with_prefix(state, spec, &job_prefix(spec)) } else { Vec::new() }
}

/// How many image volumes a job would add as `spec`, as far as that is known before its tasks have run.
pub(crate) fn expected(state: &State, spec: &JobSpec) -> u64 {
    let known = slots(state, spec);
    let per_slot = known.chunk_by(PartialEq::eq).map(|same| same.len() as u64).max().unwrap_or(0);
    let with_volumes: BTreeSet<&Slot> = known.iter().filter(|slot| slot.0 < spec.kind.width()).collect();
    per_slot.saturating_mul(u64::from(spec.kind.width()).saturating_sub(with_volumes.len() as u64))
}

/// The slots of a job that have image volumes.
pub(super) fn slots(state: &State, spec: &JobSpec) -> Vec<Slot> {
    let prefix = job_prefix(spec);
    let slot_of = |record: &VolumeRecord| {
        let (number, _) = record.spec().name.strip_prefix(&prefix)?.split_once('.')?;
        number.parse().ok().map(Slot)
    };
    of_job(state, spec).into_iter().filter_map(slot_of).collect()
}

/// The image volumes of one slot of a job.
pub(super) fn of_slot<'a>(state: &'a State, spec: &JobSpec, slot: Slot) -> Vec<&'a VolumeRecord> {
    if spec.keeps_image_volumes() { with_prefix(state, spec, &slot_prefix(spec, slot)) } else { Vec::new() }
}

/// The image volumes of a task's slot. The job's newest version decides whether it keeps them.
pub fn of_task<'a>(state: &'a State, task: &Task) -> impl Iterator<Item = &'a VolumeRecord> + use<'a> {
    let newest = state.job(task.job).and_then(|job| job.spec());
    newest.map(|spec| of_slot(state, spec, task.slot)).into_iter().flatten()
}

/// Whether a node's description of an image volume is well-formed.
pub(super) fn is_valid(volume: &ImageVolume) -> bool {
    is_digest(&volume.engine_name)
        && volume.path.starts_with('/')
        && volume.path.len() <= MAX_PATH_BYTES
        && volume.container.parse::<quorate_model::Name>().is_ok()
}

/// The record for a volume that `node` has found, if its slot is to keep it and has none for that path yet.
pub(super) fn adopted(state: &State, node: &str, found: &ImageVolume) -> Option<VolumeRecord> {
    let task =
        state.task(TaskId(found.task_id)).filter(|_| state.has(Feature::DataRecords) && is_valid(found))?;
    let newest = state.job(task.job)?.spec().filter(|spec| spec.keeps_image_volumes())?;
    let container = state.spec_of(task)?.containers.get(found.container.as_str())?;
    let is_here = state.node_of(task).is_some_and(|own| own.name.as_str() == node);
    // A tmpfs is an anonymous volume too.
    let is_mounted = container.mounts.iter().any(|mount| mount.target.trim_end_matches('/') == found.path);
    // The containers of earlier tasks have older data.
    let is_superseded = !task.is_live()
        && state.tasks_of_slot(task.job, task.slot).any(|other| other.id > task.id && other.node.is_some());
    let name = name_of(newest, task.slot, &found.container, &found.path);
    let namespace = newest.namespace.as_str();
    let is_full = || of_slot(state, newest, task.slot).len() >= MAX_PER_SLOT;
    if !is_here || is_mounted || is_superseded || state.volume(namespace, &name).is_some() || is_full() {
        return None;
    }
    let mut record =
        new_record(state, (namespace, &name), &VolumeOptions::default(), &newest.job_options.stack);
    record.volume.get_or_insert_default().image = Some(found.clone());
    record.nodes.insert(node.to_owned(), VolumeCopy { created: true, ..VolumeCopy::default() });
    Some(record)
}
