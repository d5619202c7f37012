//! Volumes and storage classes.

use quorate_base::Timestamp;
use quorate_model::quantity;
use quorate_wire::api::{StorageClass, Volume, VolumePromotion, VolumeStandby, VolumeState, VolumeSync};
use quorate_wire::common::{BackupStatus, CopyRole, StorageOffer, SyncState, moment};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Key, column};
use super::volume_backup;
use super::volume_transfer::{progress, title};
use super::words::{NONE, ago, job_name, or_none, printable, since, word};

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
    column("jobs", "USED BY", Align::Left, Keep::Shorten(12), |one, _| or_none(&users(one)).into()),
    column("backup", "BACKUP", Align::Right, Keep::Until(2), |one, now| {
        one.backup.as_ref().map_or_else(|| NONE.into(), |status| backup_age(status, now))
    }),
    column("age", "AGE", Align::Right, Keep::Until(1), |one, now| ago(one.create_time.as_ref(), now)),
    column("stack", "STACK", Align::Left, Keep::Wide, |one, _| or_none(&one.stack).into()),
    column("path", "PATH", Align::Left, Keep::Wide, |one, _| or_none(&one.path).into()),
    column("message", "MESSAGE", Align::Left, Keep::Shorten(12), |one, now| {
        or_none(&notice(one, now)).into()
    }),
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
            match volume.size_bytes {
                0 if volume.synchronous => "as much as both its nodes have free".to_owned(),
                0 => "unlimited".to_owned(),
                bytes => quantity::memory(bytes),
            },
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
    let optional_rows = [
        ("copy", copy(volume, now)),
        ("transfer", transfer(volume)),
        ("backup", volume.backup.as_ref().and_then(|status| volume_backup::details(status, now))),
        ("standby", volume.standby.as_ref().map(|standby| standby_state(standby, now))),
        ("sync", sync_details(volume, now)),
        ("promoted", volume.promotion.as_ref().map(|one| promotion(one, now))),
    ];
    let rows =
        rows.into_iter().chain(optional_rows.into_iter().filter_map(|(label, value)| Some((label, value?))));
    Vec::from_iter(rows.map(|(label, value)| format!("  {label:<10} {}", or_none(&printable(&value)))))
        .join("\n")
}

/// The age of the newest backup, in red if a later attempt has failed.
pub(super) fn backup_age(status: &BackupStatus, now: Timestamp) -> Cell {
    let has_failed = !status.error.is_empty();
    ago(status.backup_time.as_ref(), now).tint(if has_failed { Tint::Bad } else { Tint::None })
}

fn standby_state(standby: &VolumeStandby, now: Timestamp) -> String {
    let copy = match &standby.copy_time {
        _ if standby.sync.is_some() => format!("on {}", standby.node),
        Some(time) => {
            let age = since(Some(time), now, moment);
            let update = if standby.is_final {
                "updated after the tasks had stopped".to_owned()
            } else {
                format!("its last update paused the tasks for {} ms", standby.pause_ms)
            };
            format!("on {}, {age} old; {update}", standby.node)
        }
        None if standby.name.is_empty() => "none".to_owned(),
        None => format!("on {}, incomplete", standby.node),
    };
    Vec::from_iter(std::iter::once(copy.as_str()).chain(standby_problems(standby))).join("; ")
}

fn sync_details(volume: &Volume, now: Timestamp) -> Option<String> {
    let standby = volume.standby.as_ref();
    let state = standby.and_then(|standby| Some(sync_state(standby, standby.sync.as_ref()?, now)));
    state.or_else(|| volume.synchronous.then(|| "on a synchronous disk".to_owned()))
}

fn sync_state(standby: &VolumeStandby, sync: &VolumeSync, now: Timestamp) -> String {
    let state = match (sync.state(), &standby.copy_time) {
        // Its time says since when that is so, and is no age.
        (SyncState::InSync, _) => "in sync".to_owned(),
        (SyncState::Syncing, _) => format!("catching up, {}%", sync.percent),
        (SyncState::Stale | SyncState::Unspecified, Some(time)) => {
            format!("stale for {}", since(Some(time), now, moment))
        }
        (SyncState::Stale | SyncState::Unspecified, None) => "incomplete".to_owned(),
    };
    if sync.encrypted { state } else { format!("{state}, not encrypted") }
}

/// A synchronous copy that is not in sync comes before any other problem. One that is comes last.
fn standby_notice(standby: &VolumeStandby, now: Timestamp) -> Option<String> {
    let problem = standby_problems(standby).next();
    let text = match (&standby.sync, problem) {
        (Some(sync), Some(problem)) if sync.state() == SyncState::InSync => problem.to_owned(),
        (Some(sync), _) => sync_state(standby, sync, now),
        (None, _) => problem?.to_owned(),
    };
    Some(format!("standby: {text}"))
}

fn standby_problems(standby: &VolumeStandby) -> impl Iterator<Item = &str> {
    let all = std::iter::once(&standby.message).chain(&standby.warnings);
    all.map(String::as_str).filter(|text| !text.is_empty())
}

fn promotion(promotion: &VolumePromotion, now: Timestamp) -> String {
    format!("{} ago: {}", since(promotion.promote_time.as_ref(), now, moment), promotion.message)
}

fn transfer(volume: &Volume) -> Option<String> {
    volume.transfer.as_ref().map(|transfer| format!("{}: {}", title(transfer), progress(transfer)))
}

/// `standby copy of pgdata`
fn role(volume: &Volume) -> Option<String> {
    let copy = volume.copy.as_ref()?;
    Some(format!("{} copy of {}", word(copy.role().as_str_name(), "COPY_ROLE"), copy.volume))
}

fn copy(volume: &Volume, now: Timestamp) -> Option<String> {
    // Only its volume knows whether such a copy is in sync, and so whether the time is an age.
    let is_synchronous_standby = volume.synchronous && volume.copy.as_ref()?.role() == CopyRole::Standby;
    let time = volume.copy_time.as_ref().filter(|_| !is_synchronous_standby);
    let age = time.map(|time| format!(", as it was {} ago", since(Some(time), now, moment)));
    Some(role(volume)? + &age.unwrap_or_default())
}

fn users(volume: &Volume) -> String {
    role(volume).map_or_else(|| volume.jobs.join(", "), |role| format!("({role})"))
}

/// The most urgent thing to say about a volume.
fn notice(volume: &Volume, now: Timestamp) -> String {
    let own = Some(volume.message.clone()).filter(|message| !message.is_empty());
    let backup = || volume.backup.as_ref().and_then(volume_backup::notice);
    let standby = || standby_notice(volume.standby.as_ref()?, now);
    printable(&own.or_else(|| transfer(volume)).or_else(backup).or_else(standby).unwrap_or_default())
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

#[cfg(test)]
mod tests {
    use quorate_wire::common::{CopyOf, timestamp};

    use super::*;

    const COPIED: Timestamp = Timestamp::from_millis(1000);
    const NOW: Timestamp = Timestamp::from_millis(31_000);

    #[test]
    fn only_a_stale_synchronous_copy_has_an_age() {
        for (state, copied, encrypted, expected) in [
            (SyncState::InSync, Some(COPIED), true, "in sync"),
            (SyncState::InSync, Some(COPIED), false, "in sync, not encrypted"),
            (SyncState::Syncing, None, true, "catching up, 40%"),
            (SyncState::Stale, Some(COPIED), true, "stale for 30s"),
            (SyncState::Stale, None, true, "incomplete"),
        ] {
            let standby = VolumeStandby {
                node: "m2".into(),
                copy_time: copied.map(timestamp),
                sync: Some(VolumeSync { state: state.into(), percent: 40, encrypted }),
                ..VolumeStandby::default()
            };
            let volume = Volume { standby: Some(standby), synchronous: true, ..Volume::default() };
            assert_eq!(notice(&volume, NOW), format!("standby: {expected}"));
            let shown = details(&volume, NOW);
            assert!(shown.ends_with(&format!("standby    on m2\n  sync       {expected}")), "{shown}");
        }
    }

    #[test]
    fn the_record_of_a_synchronous_standby_shows_no_age() {
        let of_role = |role: CopyRole| Volume {
            copy: Some(CopyOf { volume: "db".into(), role: role.into(), set: 1 }),
            copy_time: Some(timestamp(COPIED)),
            synchronous: true,
            ..Volume::default()
        };
        assert_eq!(copy(&of_role(CopyRole::Standby), NOW).unwrap(), "standby copy of db");
        assert_eq!(copy(&of_role(CopyRole::Kept), NOW).unwrap(), "kept copy of db, as it was 30s ago");
    }
}
