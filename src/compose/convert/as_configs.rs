//! Bind mounts of the project's own files, which the nodes do not have.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::secret::DataKind;

use super::mounts::{self, Mounts};
use super::{Context, Draft, data, literal};
use crate::files::{Found, LocalFile, join};
use crate::tree::Node;
use crate::{Data, names};

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, all: &Mounts<'_>) {
    if !cx.files.available(mount, cx.report) {
        return;
    }
    let (source, target) = (mount.at("source").text(), Path::new(mount.at("target").text()));
    let (path, writable) = (Path::new(source), !mount.at("read_only").is(true));
    let (shown, written) = (cx.files.show(path), cx.uses.written.contains_key(source));
    let mut writers = path.ancestors().skip(1).filter_map(|parent| cx.uses.written.get(parent.to_str()?));
    if let Some(other) = writers.find(|other| **other != draft.name) {
        cx.report.unsupported(
            mount,
            format!("{shown} is a separate copy of what {other} mounts; mount the same directory"),
        );
    }
    let files = match cx.files.inspect(path) {
        Found::Unsuitable(why) => return on_node(cx, draft, mount, &why),
        Found::File(file) if writable && (file.content.is_empty() || file.content.contains(&0)) => {
            return on_node(
                cx,
                draft,
                mount,
                "a writable file that is empty or binary holds data; add :ro if it does not",
            );
        }
        Found::File(file) => {
            if writable {
                cx.report.note(mount, format!("{shown} is sent to the nodes and mounted read-only"));
            }
            return send(cx, draft, mount, file, target, false);
        }
        Found::Nothing if !written || is_file_name(path) || !mount.at("bind.create_host_path").is(true) => {
            cx.files.require(path, mount, cx.report);
            return mounts::bind(cx, draft, mount, false);
        }
        Found::Nothing => Vec::new(),
        Found::Directory(files) if files.iter().all(is_placeholder) => Vec::new(),
        Found::Directory(files) => files,
    };
    // A writer whose profile is off would never fill the volume.
    let optional = cx
        .uses
        .written
        .get(source)
        .filter(|writer| cx.model.find("services", writer).get("profiles").is_some());
    let optional = optional.filter(|_| !writable && !files.is_empty());
    if let Some(writer) = optional.filter(|writer| cx.model.is_selected(writer)) {
        cx.report.unsupported(
            mount,
            format!("the service does not see what {writer} writes to {shown}; use a named volume"),
        );
    }
    let written = written && optional.is_none();
    if written {
        keep(cx, draft, mount, !files.is_empty());
    } else {
        // Like a bind mount, this hides the image's files.
        mounts::tmpfs(draft, mount, mount.mapping());
    }
    // The service that writes to a volume also fills it.
    for file in files.into_iter().filter(|_| writable || !written) {
        let inside = join(target, file.path.strip_prefix(path).unwrap_or(&file.path));
        let references = ["configs", "secrets"].into_iter().flat_map(|list| draft.service.at(list).items());
        let mut others = all.keys().map(String::as_str).chain(references.map(|one| one.at("target").text()));
        if !others.any(|other| inside.starts_with(other) && !target.starts_with(other)) {
            send(cx, draft, mount, file, &inside, written);
        }
    }
}

/// A file that only keeps its directory in Git. An empty volume gets the owner of the image's directory.
fn is_placeholder(file: &LocalFile) -> bool {
    [".gitkeep", ".keep", ".gitignore"].iter().any(|name| file.path.ends_with(name))
}

/// Docker would create a directory in place of a missing file, which is never what the user wants.
fn is_file_name(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or("d");
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    (extension != "d" && extension.starts_with(char::is_alphabetic))
        || (name.ends_with("file") && name.starts_with(char::is_uppercase))
}

fn on_node(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, why: &str) {
    let source = mount.at("source").text();
    cx.report.unsupported(
        mount,
        format!("it is not sent to the nodes ({why}), so the task runs only where {source} exists"),
    );
    mounts::bind(cx, draft, mount, false);
}

/// The path from the project's directory, so that names do not depend on where the project is.
fn relative(cx: &Context<'_>, path: &Path) -> String {
    let mut bases = cx.model.directory.ancestors().enumerate();
    let found = bases.find_map(|(up, base)| {
        Some(format!("./{}{}", "../".repeat(up), path.strip_prefix(base).ok()?.display()))
    });
    found.unwrap_or_else(|| path.display().to_string())
}

fn object_name(cx: &Context<'_>, path: &Path) -> String {
    format!("{}_{}", cx.project.name, names::of_path(&relative(cx, path)))
}

/// Mounts a volume in place of a writable directory.
fn keep(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, filled: bool) {
    let source = mount.at("source").text();
    let (name, path) = (object_name(cx, Path::new(source)), relative(cx, Path::new(source)));
    let (managed, mut options) = (!cx.uses.per_node.contains(source), mount.mapping());
    let volume = mounts::volume(cx, mount, &name, managed);
    let program = if managed { "quorate" } else { "docker" };
    let mut message = format!(
        "the data of {path} is kept in a volume on the task's node: see `{program} volume inspect {name}`"
    );
    if filled {
        options.put("noCopy", true);
        message += ". Its files are copied there; if they are only read, add :ro so that tasks can move";
    }
    cx.report.note(mount, message);
    mounts::attach(draft, mount, &path, volume, options);
}

/// Delivers a file as a config, or as a secret if it looks confidential. A `copy` goes into a volume.
fn send(
    cx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    mount: &Node,
    file: LocalFile,
    target: &Path,
    copy: bool,
) {
    if !cx.report.afford(mount, file.content.len()) {
        return;
    }
    let private = file.mode & 0o004 == 0;
    let confidential = private
        || file.path.file_name().is_some_and(|name| name.to_string_lossy().contains(".env"))
        || String::from_utf8_lossy(&file.content).contains("PRIVATE KEY-----");
    let kind = if confidential && !file.content.is_empty() { DataKind::Secret } else { DataKind::Config };
    let (name, mut reference) = (object_name(cx, &file.path), mount.mapping());
    reference.put("name", name.as_str());
    reference.set("target", literal(&mount.with(target.display().to_string())));
    // Otherwise the job must not depend on the owner and umask of a checkout.
    if private || copy {
        reference.put("mode", format!("{:04o}", file.mode));
        reference.put("uid", i64::from(file.owner.0));
        reference.put("gid", i64::from(file.owner.1));
    } else if file.mode & 0o100 != 0 {
        reference.put("mode", "0555");
    }
    if copy {
        reference.put("copy", true);
    }
    draft.job.push(&format!("{kind}s"), reference);
    let (content, origin) = (Some(file.content), mount.origin.clone());
    data::add(cx, mount, Data { kind, name, content, external: false, labels: BTreeMap::new(), origin });
}
