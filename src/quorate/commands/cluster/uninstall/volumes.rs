//! The list of the data that an uninstallation leaves on the machines.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Timestamp;
use quorate_daemon_shared::quoted;
use serde::{Deserialize, Serialize};

use crate::render::Style;
use crate::render::style::Color;
use crate::render::table::{self, Align, Column, Keep, Layout, column};
use crate::render::words::{job_name, or_none};

/// The file system of a synchronous disk, beside the directories of its volumes. It can be mounted without DRBD.
pub(super) const SYNCHRONOUS_IMAGE: &str = "data.img";
/// Where each machine keeps the list, within the node's directory.
pub(super) const JSON_FILE: &str = "volumes/list.json";

/// The warning if the cluster could not be kept from failing over.
pub(super) const UNCONFIRMED: &str = "the cluster has not confirmed this list: if it has promoted a standby copy on a \
    machine that is not listed, that copy is newer than the current data here";

/// What some data is to its volume, in the order of the list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    /// What the tasks used last.
    Current,
    /// A copy, which may lack the last writes.
    Standby,
    /// What a promotion, a move or a restore has replaced.
    Stale,
    /// A copy that was being filled.
    Incomplete,
    /// Missing, or replaced behind the node's back.
    #[default]
    Lost,
}

impl Role {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Standby => "standby",
            Self::Stale => "stale",
            Self::Incomplete => "incomplete",
            Self::Lost => "lost",
        }
    }
}

/// A volume or one of its copies, on one machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Data {
    pub(super) namespace: String,
    /// That of the volume, also for a copy.
    pub(super) name: String,
    pub(super) stack: String,
    pub(super) machine: String,
    pub(super) role: Role,
    /// The project's `./directory`, the absolute path, the external volume or the image's `VOLUME` that it holds, if any.
    pub(super) source: String,
    pub(super) path: String,
    /// The file system that is mounted above `path`, if the volume has a size or is synchronous.
    pub(super) disk_image: String,
    /// Equal on all machines that reach the same shared data.
    pub(super) id: String,
    /// When it last became the volume or a copy. 0 if it never has.
    pub(super) role_changed_ms: u64,
}

impl Data {
    /// Where `disk_image` is mounted.
    pub(super) fn mount_point(&self) -> &str {
        let depth = if self.disk_image.ends_with(SYNCHRONOUS_IMAGE) { 2 } else { 1 };
        self.path.rsplitn(depth + 1, '/').nth(depth).unwrap_or_default()
    }

    fn volume(&self) -> (String, String) {
        (self.namespace.clone(), self.name.clone())
    }
}

/// What one machine knows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Inventory {
    /// From its own records.
    pub(super) own: Vec<Data>,
    /// From the list of an earlier attempt, which also covers the other machines.
    pub(super) listed: Vec<Data>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct List {
    pub(super) volumes: Vec<Data>,
    pub(super) warnings: Vec<String>,
}

const COLUMNS: &[Column<Data>] = &[
    column("name", "VOLUME", Align::Left, Keep::Always, |one, _| job_name(&one.namespace, &one.name).into()),
    column("stack", "STACK", Align::Left, Keep::Always, |one, _| or_none(&one.stack).into()),
    column("source", "SOURCE", Align::Left, Keep::Always, |one, _| or_none(&one.source).into()),
    column("role", "DATA", Align::Left, Keep::Always, |one, _| one.role.as_str().into()),
    column("machine", "MACHINE", Align::Left, Keep::Always, |one, _| one.machine.as_str().into()),
    column("path", "PATH", Align::Left, Keep::Always, |one, _| or_none(&one.path).into()),
];

impl List {
    pub(super) fn merge(inventories: Vec<Inventory>) -> Self {
        let (own, listed): (Vec<_>, Vec<_>) =
            inventories.into_iter().map(|one| (one.own, one.listed)).unzip();
        let mut volumes: Vec<Data> = own.into_iter().chain(listed).flatten().collect();
        let mut seen = BTreeSet::new();
        volumes.retain(|data| seen.insert((data.machine.clone(), data.namespace.clone(), data.id.clone())));
        mark_replaced(&mut volumes);
        volumes.sort_by_key(|data| (data.volume(), data.role, data.machine.clone()));
        for all in volumes.chunk_by_mut(|one, other| one.volume() == other.volume()) {
            // A copy does not know its stack.
            let stack = all.iter().map(|data| data.stack.clone()).max().unwrap_or_default();
            all.iter_mut().for_each(|data| data.stack.clone_from(&stack));
        }
        let warnings =
            volumes.chunk_by(|one, other| one.volume() == other.volume()).filter_map(doubt).collect();
        Self { volumes, warnings }
    }

    /// Never truncates, because the paths are what the reader needs.
    pub(super) fn table(&self) -> Result<String, String> {
        if self.volumes.is_empty() {
            return Ok("no volumes".to_owned());
        }
        let style = Style::new(Color::Never, false);
        let layout = Layout { wide: true, width: None, headings: true, columns: Vec::new(), style };
        let mut lines = vec![table::draw(COLUMNS, &self.volumes, &layout, Timestamp::from_millis(0))?];
        lines.extend(self.volumes.iter().filter(|data| !data.disk_image.is_empty()).map(|data| {
            let (image, point) = (quoted(&data.disk_image), quoted(data.mount_point()));
            format!("After a reboot of {}: mount -o loop {image} {point}", data.machine)
        }));
        Ok(lines.join("\n"))
    }
}

/// A machine that was away during a failover still takes its data for the volume. The later promotion wins.
fn mark_replaced(volumes: &mut [Data]) {
    let mut latest = BTreeMap::new();
    for data in volumes.iter().filter(|data| data.role == Role::Current) {
        let time = latest.entry(data.volume()).or_insert(0);
        *time = data.role_changed_ms.max(*time);
    }
    for data in volumes.iter_mut().filter(|data| data.role == Role::Current) {
        if latest.get(&data.volume()).is_some_and(|time| *time > data.role_changed_ms) {
            data.role = Role::Stale;
        }
    }
}

/// A warning, unless exactly one of the copies of a volume is current.
fn doubt(copies: &[Data]) -> Option<String> {
    let name = copies.first().map(|data| job_name(&data.namespace, &data.name))?;
    let current = copies.iter().filter(|data| data.role == Role::Current);
    match current.map(|data| &data.id).collect::<BTreeSet<_>>().len() {
        0 => Some(format!("the current data of {name} is on none of these machines")),
        1 => None,
        _ => Some(format!("several volumes were named {name}: compare their contents")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(machine: &str, role: Role, role_changed_ms: u64) -> Data {
        Data {
            namespace: "default".to_owned(),
            name: "shop_db".to_owned(),
            machine: machine.to_owned(),
            id: format!("id-{machine}"),
            role,
            role_changed_ms,
            ..Data::default()
        }
    }

    fn own(data: Data) -> Inventory {
        Inventory { own: vec![data], listed: Vec::new() }
    }

    fn roles(list: &List) -> Vec<(&str, Role)> {
        list.volumes.iter().map(|data| (data.machine.as_str(), data.role)).collect()
    }

    #[test]
    fn a_machine_that_missed_a_failover_has_stale_data() {
        let all = [data("m1", Role::Current, 0), data("m2", Role::Current, 5), data("m3", Role::Standby, 9)];
        let list = List::merge(all.map(own).into());
        assert_eq!(roles(&list), [("m2", Role::Current), ("m3", Role::Standby), ("m1", Role::Stale)]);
        assert!(list.warnings.is_empty());
    }

    #[test]
    fn a_repeated_command_lists_the_machines_that_are_done() {
        let done = Inventory {
            own: Vec::new(),
            listed: vec![data("m1", Role::Current, 0), data("m2", Role::Lost, 0)],
        };
        let list = List::merge(vec![done, own(data("m2", Role::Standby, 0))]);
        assert_eq!(roles(&list), [("m1", Role::Current), ("m2", Role::Standby)]);
    }

    #[test]
    fn anything_but_one_current_copy_is_a_warning() {
        let warnings = |all: Vec<Data>| List::merge(all.into_iter().map(own).collect()).warnings.join("\n");
        assert!(warnings(vec![data("m2", Role::Standby, 0)]).contains("on none of these machines"));
        let twice = vec![data("m1", Role::Current, 0), data("m2", Role::Current, 0)];
        assert!(warnings(twice.clone()).contains("several"));
        let shared = twice.into_iter().map(|data| Data { id: "same".to_owned(), ..data });
        assert_eq!(warnings(shared.collect()), "");
    }

    #[test]
    fn a_volume_with_a_size_comes_with_its_mount_command() {
        let path = "/v/db/mnt/data".to_owned();
        let sized = Data { path, disk_image: "/v/db/disk.img".to_owned(), ..data("m1", Role::Current, 0) };
        let table = List::merge(vec![own(sized)]).table().unwrap();
        assert!(table.ends_with("After a reboot of m1: mount -o loop /v/db/disk.img /v/db/mnt"), "{table}");
    }
}
