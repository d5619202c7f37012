//! Bind mounts of the project's own files, which the nodes do not have.
//!
//! A path that some service writes is kept in a volume, and so is everything below it. Other paths are copied to each node.
//! Whoever deploys the project uploads the files, and fills in their versions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_model::files::{SINGLE_FILE, is_file_name};

use super::mounts::{self, Mounts};
use super::{Context, Draft, deploy, encrypted, literal};
use crate::files::join;
use crate::tree::Node;
use crate::{SOURCE_LABEL, Upload, names};

/// The longest value of a label.
const MAX_LABEL_BYTES: usize = 256;

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, all: &Mounts<'_>) {
    if !cx.files.available(mount, cx.report) {
        return;
    }
    let path = Path::new(mount.at("source").text());
    if let Some(why) = why_on_node(cx, path) {
        let consequence = format!("{why}, so the task runs only where {} exists", path.display());
        cx.report.unsupported(mount, consequence);
        return mounts::bind(cx, draft, mount, false);
    }
    let is_writable = !mount.at("read_only").is(true);
    let owner = owner(cx, draft.service, mount);
    let may_be_created = mount.at("bind.create_host_path").is(true) && !is_file_name(path);
    let is_restored = |owner: &Path| cx.cluster.is_restoring && !is_per_node(cx, owner);
    let is_provided = match &owner {
        Some(owner) => may_be_created || has_volume(cx, owner) || is_restored(owner),
        None => cx.cluster.kept_copies.contains(&relative(cx, path)),
    };
    // A file that a service writes, such as a SQLite database, is data like a directory.
    let is_from_git = cx.files.root.is_some();
    let may_be_on_node = owner.is_some() || !is_file_name(path) || is_from_git;
    let is_deferred = cx.defers_missing_paths && may_be_on_node;
    if !is_provided && !is_deferred && !cx.files.require(path, mount, cx.report) {
        return mounts::bind(cx, draft, mount, false);
    }
    match &owner {
        Some(owner) => keep(cx, draft, mount, path, owner),
        None => {
            if is_writable {
                let shown = cx.files.show(path);
                let remedy = "add :ro, or mount a directory if the replicas write to it";
                cx.report.unsupported(
                    mount,
                    format!("{shown} is mounted read-only, so that the replicas can run anywhere: {remedy}"),
                );
            }
            copy(cx, draft, mount, path);
        }
    }
    // What other mounts write below this one is in volumes of its own.
    let target = Path::new(mount.at("target").text());
    for inner in volumes_below(cx, path).iter().filter(|_| !deploy::is_spread(draft.service)) {
        let inside = join(target, inner.strip_prefix(path).unwrap_or(inner));
        if !all.keys().any(|other| inside.starts_with(other) && !target.starts_with(other)) {
            let mut nested = mount.clone();
            nested.put("target", inside.display().to_string());
            keep(cx, draft, &nested, inner, inner);
        }
    }
}

/// Why a path is mounted from the node instead.
fn why_on_node(cx: &Context<'_>, path: &Path) -> Option<&'static str> {
    if cx.cluster.node_paths.iter().any(|outer| path.starts_with(outer)) {
        return Some(
            "it is not sent to the nodes, because the deployed stack has its data at this path of a node",
        );
    }
    cx.files.is_special(path).then_some("a socket, pipe or device is not sent to the nodes")
}

/// The path from the project's directory, so that names do not depend on where the project is.
pub(super) fn relative(cx: &Context<'_>, path: &Path) -> String {
    let mut bases = cx.model.directory.ancestors().enumerate();
    let found = bases.find_map(|(up, base)| {
        Some(format!("./{}{}", "../".repeat(up), path.strip_prefix(base).ok()?.display()))
    });
    found.unwrap_or_else(|| path.display().to_string())
}

pub(super) fn object_name(cx: &Context<'_>, path: &Path) -> String {
    format!("{}_{}", cx.project.name, names::of_path(&relative(cx, path)))
}

fn has_volume(cx: &Context<'_>, path: &Path) -> bool {
    cx.cluster.volumes.contains(&object_name(cx, path))
        || cx.cluster.volume_sources.contains(&relative(cx, path))
}

/// Whether each node keeps a path in a volume of its engine, and not in one of the cluster.
fn is_per_node(cx: &Context<'_>, path: &Path) -> bool {
    path.to_str().is_some_and(|path| cx.uses.per_node.contains(path))
}

pub(super) fn is_local(mount: &Node) -> bool {
    mount.at("type").text() == "bind" && mount.at("source").relative
}

/// Whether a mount needs a volume. A configuration file without `:ro` must not tie all replicas of a service to one node.
fn writes(cx: &Context<'_>, service: &Node, mount: &Node) -> bool {
    let path = Path::new(mount.at("source").text());
    let is_replicated = deploy::is_spread(service) || deploy::replicas(service).and_then(Node::int) > Some(1);
    let is_shared_configuration = || is_replicated && cx.files.is_text(path);
    is_local(mount)
        && !mount.at("read_only").is(true)
        && why_on_node(cx, path).is_none()
        && !is_shared_configuration()
}

/// The paths that the project's services write. One whose profile is off would never do so.
pub(super) fn written(cx: &Context<'_>) -> BTreeSet<PathBuf> {
    let services = cx.model.root.at("services").entries();
    let enabled =
        services.filter(|(name, service)| service.get("profiles").is_none() || cx.model.is_selected(name));
    let mut written = BTreeSet::new();
    for (_, service) in enabled {
        let mounts = service.at("volumes").items().iter().filter(|mount| writes(cx, service, mount));
        written.extend(mounts.map(|mount| PathBuf::from(mount.at("source").text())));
    }
    written
}

/// The path whose volume holds a mount's source. `None` if it needs no volume.
pub(super) fn owner(cx: &Context<'_>, service: &Node, mount: &Node) -> Option<PathBuf> {
    let path = Path::new(mount.at("source").text());
    if !is_local(mount) || why_on_node(cx, path).is_some() {
        return None;
    }
    // A service that runs on several nodes cannot follow another one's volume.
    if deploy::is_spread(service) {
        return cx.written_paths.contains(path).then(|| path.to_owned());
    }
    owner_of_path(cx, path)
}

/// An existing volume comes first, so that adding or removing a mount never hides data.
fn owner_of_path(cx: &Context<'_>, path: &Path) -> Option<PathBuf> {
    let can_hold =
        |outer: &&Path| *outer == path || (!is_per_node(cx, outer) && cx.files.lies_within(path, outer));
    let is_written = |one: &Path| cx.written_paths.contains(one);
    let candidates: Vec<&Path> = path.ancestors().filter(can_hold).collect();
    let existing = candidates.iter().find(|outer| has_volume(cx, outer));
    existing.or_else(|| candidates.iter().rfind(|outer| is_written(outer))).map(|owner| owner.to_path_buf())
}

/// The paths below `path` that have volumes of their own.
pub(super) fn volumes_below(cx: &Context<'_>, path: &Path) -> BTreeSet<PathBuf> {
    let existing: Vec<PathBuf> =
        cx.cluster.volume_sources.iter().map(|source| join(&cx.model.directory, source)).collect();
    let below = cx
        .written_paths
        .iter()
        .chain(&existing)
        .filter(|inner| inner.starts_with(path) && cx.files.lies_within(inner, path));
    let owners = below.filter_map(|inner| owner_of_path(cx, inner));
    owners.filter(|owner| owner.starts_with(path) && owner != path).collect()
}

/// The paths below `path` that no container can see, such as `node_modules` under an anonymous volume.
fn hidden_below(cx: &Context<'_>, path: &Path) -> Vec<PathBuf> {
    // For each mount, its source and the parts of it that the service's other mounts cover.
    let mut uses: Vec<(&Path, Vec<PathBuf>)> = Vec::new();
    for service in cx.model.root.at("services").children() {
        let mounts = service.at("volumes").items();
        let targets = || mounts.iter().map(|mount| Path::new(mount.at("target").text()));
        for mount in mounts.iter().filter(|mount| is_local(mount)) {
            let source = Path::new(mount.at("source").text());
            if source.starts_with(path) {
                let inside = targets().filter_map(|other| other.strip_prefix(mount.at("target").text()).ok());
                uses.push((
                    source,
                    inside.filter(|rest| rest.file_name().is_some()).map(|rest| source.join(rest)).collect(),
                ));
            }
        }
    }
    let is_seen = |part: &Path| {
        uses.iter().any(|(source, covered)| {
            source.starts_with(part)
                || (part.starts_with(source) && !covered.iter().any(|one| part.starts_with(one)))
        })
    };
    uses.iter().flat_map(|(_, covered)| covered).filter(|part| !is_seen(part)).cloned().collect()
}

/// Adds the upload of `root` to the project, and returns the mount options that select `path` in it.
fn options(cx: &mut Context<'_>, mount: &Node, path: &Path, root: &Path) -> Node {
    let source = relative(cx, root);
    if !cx.project.uploads.iter().any(|known| known.source == source) {
        let skipped = volumes_below(cx, root).into_iter().chain(hidden_below(cx, root)).collect();
        let decrypts = encrypted::choice_for_mount(cx, root);
        cx.project.uploads.push(Upload {
            name: names::of_path(&format!("{}/{source}", cx.project.name)),
            secret: format!("{}.sealed", object_name(cx, root)),
            source: source.clone(),
            path: root.to_owned(),
            skipped,
            decrypts,
            origin: mount.origin.clone(),
        });
    }
    let was_single_file = path == root && cx.cluster.single_files.contains(&source);
    let is_missing_file = !cx.files.exists(root) && (was_single_file || is_file_name(root));
    let is_single_file = cx.files.is_file(root) || is_missing_file;
    let mut options = mount.mapping();
    options.set("files.source", literal(&mount.with(source)));
    let inside = path.strip_prefix(root).unwrap_or(path).display().to_string();
    let inside = if is_single_file { SINGLE_FILE.to_owned() } else { inside };
    if !inside.is_empty() {
        options.set("files.path", literal(&mount.with(inside)));
    }
    options
}

/// Mounts the node's own read-only copy of `path`.
fn copy(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, path: &Path) {
    let mut read_only = mount.clone();
    read_only.put("read_only", true);
    mounts::tmpfs(draft, &read_only, options(cx, mount, path, path));
}

/// Mounts `path` from the volume of `owner`.
fn keep(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, path: &Path, owner: &Path) {
    let name = object_name(cx, owner);
    let source = relative(cx, owner);
    let managed = !is_per_node(cx, owner);
    let mut volume = mounts::volume(cx, mount, &name, managed);
    if managed && source.len() <= MAX_LABEL_BYTES && !source.contains(char::is_control) {
        *volume.slot("labels").slot(SOURCE_LABEL) = literal(&mount.with(source.as_str()));
    }
    let mut options = options(cx, mount, path, owner);
    // Like a bind mount, it hides the image's files.
    options.put("noCopy", true);
    let program = if managed { "quorate" } else { "docker" };
    let mut message = format!(
        "the data of {source} is kept in a volume on the task's node: see `{program} volume inspect {name}`"
    );
    if !mount.at("read_only").is(true) {
        message += ". If it is only read, add :ro so that tasks can move";
    }
    cx.report.note(mount, message);
    mounts::attach(draft, mount, &source, volume, options);
}
