//! Volumes, bind mounts of the node, and tmpfs mounts.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::machine::is_engine_socket;

use super::{
    Context, Draft, as_configs, copy, deploy, job, literal, local, machine, paths, protection, swarm,
};
use crate::load::scalar;
use crate::tree::Node;
use crate::{Form, Volume, names};

const MAX_MOUNTS: usize = 256;

/// A service's mounts by target, each with the service that declares it.
pub(super) type Mounts<'a> = BTreeMap<String, (&'a str, Node)>;

pub(super) fn apply<'a>(cx: &mut Context<'a>, draft: &mut Draft<'a>) {
    let mounts = collect(cx, draft.name);
    if mounts.len() > MAX_MOUNTS {
        return cx.report.error(draft.service, format!("too many mounts: at most {MAX_MOUNTS}"));
    }
    for (owner, mount) in mounts.values() {
        if local::is_local(mount) && !cx.files.admit(Path::new(mount.at("source").text()), mount, cx.report) {
            continue;
        }
        match (mount.at("type").text(), mount.get("source")) {
            _ if cx.report.is_full() => return,
            _ if !mount.at("target").text().starts_with('/') => {
                cx.report.error(mount, "needs an absolute target path")
            }
            ("bind", Some(source)) if source.relative => match cx.cluster.form {
                Form::Current => local::apply(cx, draft, mount, &mounts),
                Form::FilesAsConfigs => as_configs::apply(cx, draft, mount, &mounts),
            },
            ("bind", Some(_)) => bind(cx, draft, mount, mount.at("bind.create_host_path").is(true)),
            ("bind", None) => cx.report.error(mount, "a bind mount needs a source"),
            ("volume", Some(source)) => named(cx, draft, mount, source.text()),
            ("volume", None) => anonymous(cx, draft, mount, owner),
            ("tmpfs", _) => tmpfs(draft, mount, mount.mapping()),
            ("image" | "npipe" | "cluster", _) => {
                cx.report.unsupported(mount, "nothing is mounted; use volume, bind or tmpfs")
            }
            _ => cx.report.error(mount, "needs a type: volume, bind or tmpfs"),
        }
    }
    for entry in draft.service.at("tmpfs").items() {
        short_tmpfs(cx, draft, entry);
    }
}

/// The service's own mounts, over those of `volumes_from`.
fn collect<'a>(cx: &mut Context<'a>, name: &'a str) -> Mounts<'a> {
    let service = cx.model.find("services", name);
    let mut mounts = Mounts::new();
    if !cx.report.afford(service, 1024 + service.at("volumes").weight()) {
        return mounts;
    }
    for from in service.at("volumes_from").items() {
        let (other, mode) = from.text().split_once(':').unwrap_or((from.text(), ""));
        if other == "container" || !cx.model.is_selected(other) {
            cx.report.unsupported(from, "its volumes are not mounted; use an external volume");
            continue;
        }
        cx.report.warn(
            from,
            format!("only the volumes that {other} lists are shared, and not those of its image"),
        );
        for (target, (owner, mut mount)) in collect(cx, other) {
            if mode == "ro" {
                mount.put("read_only", true);
            }
            mounts.insert(target, (owner, mount));
        }
    }
    let own = service.at("volumes").items().iter();
    mounts.extend(own.map(|mount| (mount.at("target").text().to_owned(), (name, mount.clone()))));
    mounts
}

/// Adds `volume` to the job and mounts it. Mounts with the same `identity` share one volume.
pub(super) fn attach(draft: &mut Draft<'_>, mount: &Node, identity: &str, volume: Node, mut options: Node) {
    let key = identity.parse().unwrap_or_else(|_| names::of_path(identity));
    if let Some(label) = mount.get("bind.selinux").filter(|_| volume.at("type").text() != "tmpfs") {
        options.put("relabel", if label.text() == "Z" { "private" } else { "shared" });
    }
    if volume.at("type").text() == "volume" {
        copy(mount, &mut options, &[("volume.nocopy", "noCopy"), ("volume.subpath", "subpath")]);
    }
    *draft.job.slot("volumes").slot(key.as_str()) = volume;
    let mut entry = mount.mapping();
    entry.put("volume", key.as_str());
    copy(mount, &mut entry, &[("target", "target"), ("read_only", "readOnly")]);
    draft.job.push("mounts", entry);
    if !options.is_empty() {
        copy(mount, &mut options, &[("target", "target")]);
        draft.job.push("mountOptions", options);
    }
}

/// A path of the node. `create` makes it if it is missing.
pub(super) fn bind(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, create: bool) {
    let source = mount.at("source").text();
    let mut volume = mount.mapping();
    let mut options = mount.mapping();
    volume.put("type", "bind");
    copy(mount, &mut volume, &[("source", "source")]);
    copy(mount, &mut options, &[("bind.propagation", "propagation")]);
    if source.contains("{{") {
        cx.report.unsupported(mount, "templates in the path are not expanded; use a named volume");
    }
    if is_engine_socket(source) {
        machine::report_socket(cx, draft.name, mount);
    } else if create {
        options.put("createSource", true);
    }
    let is_declared = create || !mount.at("source").relative;
    let is_written = !mount.at("read_only").is(true);
    if is_declared && is_written && !deploy::is_global(draft.service) {
        let is_tracked = paths::tracked(cx, draft.service, source).is_some();
        let is_spread = deploy::is_spread(draft.service);
        // A spread service follows no record, so only this keeps each replica with its data.
        let holds_data = paths::holds_data(cx, draft.service, source) || (is_tracked && is_spread);
        if holds_data {
            options.put("holdsData", true);
        }
        let note = format!("{source} is a path on the task's node, so the task stays on that node");
        if is_tracked && !is_spread {
            cx.report.note(mount, format!("{note}; it is part of the service's moves and standby copies"));
        } else if holds_data {
            cx.report.note(mount, note);
        }
    }
    attach(draft, mount, source, volume, options);
}

/// A volume of the cluster if it is `managed`, or else of each node's engine.
pub(super) fn volume(cx: &mut Context<'_>, at: &Node, name: &str, managed: bool) -> Node {
    let mut volume = at.mapping();
    volume.put("type", "volume");
    volume.put("source", name);
    if managed {
        volume.put("managed", true);
    }
    if !cx.project.volumes.iter().any(|known| known.name == name) {
        let external = at.at("external").is(true);
        cx.project.volumes.push(Volume {
            name: name.to_owned(),
            external,
            managed,
            origin: at.origin.clone(),
        });
    }
    volume
}

fn named(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, key: &str) {
    let declared = cx.model.find("volumes", key);
    let mut options = mount.mapping();
    if !cx.report.afford(mount, declared.weight()) {
        return;
    }
    let name = swarm::template(cx, draft, declared.at("name"));
    let (source, suffix) = name.text().split_at(name.text().find("${").unwrap_or(name.text().len()));
    if !suffix.is_empty() {
        options.put("nameSuffix", suffix);
    }
    let source = if source.is_empty() { format!("{}_", cx.model.name) } else { source.to_owned() };
    // A plugin's volume keeps the name under which it may already hold data.
    let local = matches!(declared.at("driver").text(), "" | "local") && !declared.at("external").is(true);
    let managed = local && suffix.is_empty() && !cx.uses.per_node.contains(key);
    let mut volume = volume(cx, declared, &source, managed);
    copy(declared, &mut volume, &[("driver", "driver"), ("driver_opts", "driverOptions")]);
    match declared.get("labels") {
        Some(labels) if managed => volume.set("labels", literal(&cx.labels(labels))),
        Some(labels) => cx
            .report
            .unsupported(labels, "only cluster volumes have labels, and this one belongs to the engine"),
        None => {}
    }
    let replicated = deploy::replicas(draft.service).and_then(Node::int) > Some(1);
    let has_own_options =
        declared.at("x-quorate").entries().any(|(key, _)| !protection::FIELDS.contains(&key));
    if managed && replicated && !has_own_options && declared.get("driver_opts").is_none() {
        let advice = "give each its own with `x-quorate: {perSlot: true}` on the volume";
        cx.report.warn(mount, format!("all replicas share {source}, so they run on one node: {advice}"));
    }
    job::extend(cx, &mut volume, declared);
    attach(draft, mount, key, volume, options);
}

/// Compose keeps an anonymous volume when it recreates a container.
fn anonymous(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, owner: &str) {
    let key = names::of_path(&format!("{owner}{}", mount.at("target").text()));
    let name = names::anonymous_volume(&cx.project.name, &key);
    let mut volume = volume(cx, mount, &name, true);
    let overlaps =
        draft.service.at("deploy").children().any(|config| config.at("order").text() == "start-first");
    if !(overlaps
        || cx.uses.lenders.contains(owner)
        || deploy::is_global(draft.service)
        || deploy::is_batch(cx, draft))
    {
        volume.put("perSlot", true);
    }
    cx.report.note(
        mount,
        format!("its data is kept in the volume {name}, and the task stays on that volume's node"),
    );
    attach(draft, mount, key.as_str(), volume, mount.mapping());
}

pub(super) fn tmpfs(draft: &mut Draft<'_>, mount: &Node, mut options: Node) {
    let mut volume = mount.mapping();
    volume.put("type", "tmpfs");
    copy(mount, &mut volume, &[("tmpfs.size", "size")]);
    if let Some(mode) = mount.at("tmpfs.mode").int() {
        options.push("tmpfsFlags", mount.with(format!("mode={mode:o}")));
    }
    let identity = format!("{}{}", draft.name, mount.at("target").text());
    attach(draft, mount, &identity, volume, options);
}

/// `TARGET[:FLAG,…]`.
fn short_tmpfs(cx: &mut Context<'_>, draft: &mut Draft<'_>, entry: &Node) {
    let (target, flags) = entry.text().split_once(':').unwrap_or((entry.text(), ""));
    let mut mount = entry.mapping();
    let mut options = entry.mapping();
    mount.put("target", target);
    for flag in flags.split(',').filter(|flag| !matches!(*flag, "" | "rw" | "defaults")) {
        match flag.strip_prefix("size=").map(scalar::size) {
            Some(Ok(bytes)) => mount.put("tmpfs.size", bytes),
            None if flag == "ro" => mount.put("read_only", true),
            None if flag != "dev" => options.push("tmpfsFlags", literal(&entry.with(flag))),
            _ => cx.report.unsupported(entry, format!("it is mounted without {flag}")),
        }
    }
    tmpfs(draft, &mount, options);
}
