//! Finds the data that must be on one node, because services mount it together.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_model::volume::{bind_device, overlaps};

use super::{Context, Draft, deploy, literal, local, paths};
use crate::tree::Node;

/// The longest list of a job file.
const MAX_ENTRIES: usize = 256;

/// For each service that is a job: the volumes and paths whose node its tasks follow, its own first.
pub(super) type Neighbors<'a> = BTreeMap<&'a str, Vec<String>>;

/// The data of one job.
#[derive(Default)]
struct Data {
    /// Volumes and writable paths.
    kept: BTreeSet<String>,
    /// Paths that it only reads. Every node may have them, as with certificates.
    read: BTreeSet<String>,
}

pub(super) fn of_project<'a>(cx: &Context<'a>) -> Neighbors<'a> {
    let mut jobs = BTreeMap::<&str, Data>::new();
    for (name, service) in cx.model.root.at("services").entries() {
        let host = cx.host_of(name);
        if deploy::is_spread(cx.model.find("services", host)) {
            continue;
        }
        let lenders =
            service.at("volumes_from").items().iter().filter_map(|from| from.text().split(':').next());
        let owners = lenders.map(|lender| cx.model.find("services", lender)).chain([service]);
        for owner in owners {
            for mount in owner.at("volumes").items() {
                add(cx, jobs.entry(host).or_default(), owner, mount);
            }
        }
    }
    let written: BTreeSet<String> = jobs.values().flat_map(|data| data.kept.clone()).collect();
    let mut groups: Vec<BTreeSet<String>> = Vec::new();
    let linked = |data: &Data| -> BTreeSet<String> {
        let own = || data.kept.iter().chain(&data.read);
        written.iter().filter(|one| own().any(|own| overlaps(own, one))).cloned().collect()
    };
    for mut group in jobs.values().map(linked) {
        let joined: Vec<_> = groups.extract_if(.., |other| !other.is_disjoint(&group)).collect();
        group.extend(joined.into_iter().flatten());
        groups.push(group);
    }
    let list = |data: &Data| {
        let linked = linked(data);
        let group = groups.iter().filter(|group| !group.is_disjoint(&linked)).flatten();
        let others = group.filter(|one| !data.kept.contains(*one) && !data.read.contains(*one));
        data.kept.iter().chain(&data.read).chain(others).take(MAX_ENTRIES).cloned().collect()
    };
    jobs.iter().map(|(name, data)| (*name, list(data))).collect()
}

fn add(cx: &Context<'_>, data: &mut Data, service: &Node, mount: &Node) {
    let Some(source) = mount.get("source") else { return };
    match mount.at("type").text() {
        "bind" if source.relative => {
            let inner = local::volumes_below(cx, Path::new(source.text()));
            let paths = local::owner(cx, service, mount).into_iter().chain(inner);
            data.kept.extend(paths.map(|path| local::object_name(cx, &path)));
        }
        "bind" => add_path(cx, data, service, mount, source.text()),
        "volume" => {
            let declared = cx.model.find("volumes", source.text());
            let is_on_one_node =
                declared.get("x-quorate.shared").is_none() && !cx.uses.per_node.contains(source.text());
            let device = bind_device(declared.at("driver").text(), &declared.at("driver_opts").pairs());
            if let Some(device) = device.filter(|_| is_on_one_node) {
                add_path(cx, data, service, mount, &device);
            }
            let has_own_rules = ["driver", "driver_opts", "x-quorate.perSlot", "x-quorate.shared"]
                .iter()
                .any(|key| declared.get(key).is_some_and(|value| value.text() != "local"));
            // The volumes of unselected services are not loaded.
            let default = || format!("{}_{}", cx.model.name, source.text());
            let name = declared.get("name").map_or_else(default, |name| name.text().to_owned());
            if !has_own_rules && !name.contains("{{") && !cx.uses.per_node.contains(source.text()) {
                data.kept.insert(name);
            }
        }
        _ => {}
    }
}

fn add_path(cx: &Context<'_>, data: &mut Data, service: &Node, mount: &Node, path: &str) {
    let list = if mount.at("read_only").is(true) { &mut data.read } else { &mut data.kept };
    list.extend(paths::tracked(cx, service, path));
}

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    for one in cx.neighbors.get(draft.name).into_iter().flatten() {
        draft.job.push("placement.withData", literal(&draft.service.with(one.as_str())));
    }
}
