//! Converts bind mounts of the project's files for agents without root: each file travels as a config or a secret.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::files::is_file_name;
use quorate_model::secret::DataKind;

use super::local::{object_name, relative};
use super::mounts::{self, Mounts};
use super::{Context, Draft, data, literal};
use crate::files::{Found, LocalFile, join};
use crate::tree::Node;
use crate::{Data, is_placeholder, is_secret_content};

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, all: &Mounts<'_>) {
    if !cx.files.available(mount, cx.report) {
        return;
    }
    let source = mount.at("source").text();
    let target = Path::new(mount.at("target").text());
    let path = Path::new(source);
    let writable = !mount.at("read_only").is(true);
    let shown = cx.files.show(path);
    let written = cx.uses.written.contains_key(source);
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
        Found::Directory(files) if files.iter().all(|file| is_placeholder(&file.path)) => Vec::new(),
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

fn on_node(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, why: &str) {
    let source = mount.at("source").text();
    cx.report.unsupported(
        mount,
        format!("it is not sent to the nodes ({why}), so the task runs only where {source} exists"),
    );
    mounts::bind(cx, draft, mount, false);
}

/// Mounts a volume in place of a writable directory.
fn keep(cx: &mut Context<'_>, draft: &mut Draft<'_>, mount: &Node, filled: bool) {
    let source = mount.at("source").text();
    let name = object_name(cx, Path::new(source));
    let path = relative(cx, Path::new(source));
    let managed = !cx.uses.per_node.contains(source);
    let mut options = mount.mapping();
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
    let confidential = private || is_secret_content(&file.path, &file.content);
    let kind = if confidential && !file.content.is_empty() { DataKind::Secret } else { DataKind::Config };
    let name = object_name(cx, &file.path);
    let mut reference = mount.mapping();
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
    let content = Some(file.content);
    let origin = mount.origin.clone();
    data::add(cx, mount, Data { kind, name, content, external: false, labels: BTreeMap::new(), origin });
}
