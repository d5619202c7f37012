//! Volumes and storage classes.

use quorate_base::Timestamp;
use quorate_model::quantity;
use quorate_wire::api::{StorageClass, Volume, VolumeState};
use quorate_wire::common::{StorageOffer, moment};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Key, column};
use super::words::{ago, job_name, or_none, printable, since, word};

pub(crate) const COLUMNS: &[Column<Volume>] = &[
    column("namespace", "NAMESPACE", Align::Left, Keep::Wide, |one, _| one.namespace.as_str().into()),
    column("name", "NAME", Align::Left, Keep::Always, |one, _| {
        Cell::from(job_name(&one.namespace, &one.name)).by(Key::Word(one.name.clone()))
    }),
    column("state", "STATE", Align::Left, Keep::Always, |one, _| {
        Cell::from(state(one)).tint(match one.state() {
            VolumeState::Ready => Tint::Good,
            VolumeState::Failed | VolumeState::Unavailable => Tint::Bad,
            VolumeState::Unspecified | VolumeState::Unbound | VolumeState::Creating => Tint::Warn,
        })
    }),
    column("size", "SIZE", Align::Right, Keep::Always, |one, _| {
        bytes(Some(one.size_bytes).filter(|size| *size > 0))
    }),
    column("class", "CLASS", Align::Left, Keep::Until(3), |one, _| class(one).into()),
    column("node", "NODE", Align::Left, Keep::Always, |one, _| node(one).into()),
    column("jobs", "USED BY", Align::Left, Keep::Shorten(12), |one, _| or_none(&one.jobs.join(", ")).into()),
    column("age", "AGE", Align::Right, Keep::Until(1), |one, now| ago(one.create_time.as_ref(), now)),
    column("stack", "STACK", Align::Left, Keep::Wide, |one, _| or_none(&one.stack).into()),
    column("path", "PATH", Align::Left, Keep::Wide, |one, _| or_none(&one.path).into()),
    column("message", "MESSAGE", Align::Left, Keep::Shorten(12), |one, _| or_none(&one.message).into()),
];

pub(crate) const CLASSES: &[Column<StorageClass>] = &[
    column("class", "CLASS", Align::Left, Keep::Always, |one, _| one.name.as_str().into()),
    column("node", "NODE", Align::Left, Keep::Always, |one, _| one.node.as_str().into()),
    column("capacity", "CAPACITY", Align::Right, Keep::Always, |one, _| bytes(capacity(one))),
    column("free", "FREE", Align::Right, Keep::Always, |one, _| {
        bytes(capacity(one).map(|all| all.saturating_sub(one.reserved_bytes)))
    }),
    column("shared", "SHARED", Align::Left, Keep::Always, |one, _| {
        Cell::from(if offer(one).shared { "yes" } else { "no" })
    }),
    column("sizes", "SIZES", Align::Left, Keep::Shorten(12), |one, _| match offer(one).unenforced.as_str() {
        "" => "enforced".into(),
        why => Cell::from(format!("not enforced: {}", printable(why))).tint(Tint::Warn),
    }),
];

/// The state and the location in a few words.
pub(crate) fn summary(volume: &Volume) -> String {
    let on = if volume.node.is_empty() { String::new() } else { format!(" on {}", volume.node) };
    let why =
        if volume.message.is_empty() { String::new() } else { format!(" ({})", printable(&volume.message)) };
    format!("{}{on}{why}", state(volume))
}

/// The lines below the heading of `volume inspect`.
pub(crate) fn details(volume: &Volume, now: Timestamp) -> String {
    let labels = Vec::from_iter(volume.labels.iter().map(|(key, value)| format!("{key}={value}")));
    let rows = [
        (
            "size",
            if volume.size_bytes == 0 { "unlimited".to_owned() } else { quantity::memory(volume.size_bytes) },
        ),
        ("class", class(volume)),
        ("node", node(volume)),
        ("path", volume.path.clone()),
        ("in Docker", volume.engine_name.clone()),
        ("jobs", volume.jobs.join(", ")),
        ("tasks", volume.tasks.join(", ")),
        ("labels", labels.join(",")),
        ("age", since(volume.create_time.as_ref(), now, moment)),
    ];
    rows.map(|(label, value)| format!("  {label:<10} {}", or_none(&printable(&value)))).join("\n")
}

fn state(volume: &Volume) -> String {
    word(volume.state().as_str_name(), "VOLUME_STATE")
}

fn class(volume: &Volume) -> String {
    if !volume.location.is_empty() {
        "(location)".to_owned()
    } else if volume.driver.is_empty() {
        volume.storage_class.clone()
    } else {
        format!("driver {}", printable(&volume.driver))
    }
}

fn node(volume: &Volume) -> String {
    if volume.shared { "(shared)".to_owned() } else { or_none(&volume.node) }
}

fn bytes(count: Option<u64>) -> Cell {
    Cell::from(or_none(&count.map(quantity::memory).unwrap_or_default())).by(Key::Number(count.unwrap_or(0)))
}

fn offer(class: &StorageClass) -> StorageOffer {
    class.offer.clone().unwrap_or_default()
}

fn capacity(class: &StorageClass) -> Option<u64> {
    class.offer.as_ref().filter(|offer| !offer.shared).map(|offer| offer.capacity_bytes)
}
