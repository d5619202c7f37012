//! Volumes as clients see them.

use quorate_base::time::Timestamp;
use quorate_model::disk::DiskFault;
use quorate_state::pb::VolumeRecord;

use crate::{
    common::timestamp,
    generated::api::{Volume, VolumePromotion, VolumeState},
};

/// What a node reports in place of an error while it imports a volume. Agents send this text, so it cannot be reworded.
pub const IMPORTING: &str = "an import is in progress";

/// The API form of a record, without what depends on nodes and tasks. Driver options may hold passwords and stay out.
#[must_use]
pub fn volume(record: &VolumeRecord) -> Volume {
    let spec = record.spec();
    let home = record.home().and_then(|node| record.nodes.get(node));
    // To the other nodes of a shared volume, a running import looks like one that has failed.
    let importing = record.nodes.iter().find(|(_, copy)| copy.error == IMPORTING);
    let error = importing.or_else(|| record.nodes.iter().find(|(_, copy)| !copy.error.is_empty()));
    let fault = Some(record.disk_fault()).filter(|fault| *fault != DiskFault::Unspecified);
    let message = error.map(|(node, copy)| format!("{node}: {}", copy.error));
    let message = message.or_else(|| Some(format!("{}: its disk {}", record.home()?, fault?.phrase())));
    let state = match home {
        _ if importing.is_some() => VolumeState::Creating,
        _ if error.is_some() || fault.is_some() => VolumeState::Failed,
        None if !spec.shared => VolumeState::Unbound,
        Some(copy) if !copy.created => VolumeState::Creating,
        _ if !spec.is_writable() && record.copied_ms == 0 => VolumeState::Creating,
        _ => VolumeState::Ready,
    };
    Volume {
        namespace: spec.namespace.clone(),
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        stack: spec.stack.clone(),
        size_bytes: spec.size_bytes,
        storage_class: spec.class.clone(),
        driver: spec.driver.clone(),
        shared: spec.shared,
        state: state.into(),
        message: message.unwrap_or_default(),
        node: record.home().unwrap_or_default().to_owned(),
        path: home.map(|copy| copy.path.clone()).unwrap_or_default(),
        engine_name: if spec.location.is_empty() { spec.engine_name() } else { String::new() },
        location: spec.location.clone(),
        image_path: spec.image.as_ref().map(|image| image.path.clone()).unwrap_or_default(),
        jobs: Vec::new(),
        tasks: Vec::new(),
        copy: spec.copy.clone(),
        copy_time: copy_time(record),
        synchronous: spec.disk.is_some(),
        frees_location: false,
        backup: record.backup.clone(),
        standby: None,
        transfer: None,
        promotion: record.promotion.as_ref().map(|promotion| VolumePromotion {
            promote_time: Some(timestamp(Timestamp::from_millis(promotion.time_ms))),
            lossless: promotion.lossless,
            kept: promotion.kept.clone(),
            message: promotion.message.clone(),
        }),
        create_time: Some(timestamp(Timestamp::from_millis(record.created_ms))),
    }
}

/// The moment that a copy shows, if it is complete.
#[must_use]
pub fn copy_time(record: &VolumeRecord) -> Option<pbjson_types::Timestamp> {
    (record.copied_ms > 0).then(|| timestamp(Timestamp::from_millis(record.copied_ms)))
}
