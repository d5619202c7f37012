//! Inline mounts, which name their source as in Docker and Compose instead of referring to a declared volume.

use std::collections::BTreeSet;

use quorate_model::Name;

use super::{Outcome, Resolver};
use crate::document::{Entry, Node, Report, Value};
use crate::grammar::{COMPOSE_MOUNT, Key, MOUNT, VOLUME};

impl Resolver<'_> {
    /// Resolves `volumes`: declarations by name, or a list of inline mounts.
    pub(super) fn volumes(&mut self, node: &mut Node, path: &str, key: &Key) -> Outcome {
        if !node.is_mapping() {
            return self.list(node, path, |this, mount, path| this.inline_mount(mount, path, key));
        }
        self.named(node, path, |this, volume, path| {
            if volume.value == Value::Null {
                volume.value = Value::Table(Vec::new());
            }
            this.mapping(volume, path, &VOLUME)
        })
    }

    pub(super) fn mount(&mut self, mount: &mut Node, path: &str, key: &Key) -> Outcome {
        if mount.is_mapping() && mount.get("type").is_none() {
            self.mapping(mount, path, &MOUNT)
        } else {
            self.inline_mount(mount, path, key)
        }
    }

    /// Resolves either of Compose's syntaxes into the long one.
    fn inline_mount(&mut self, mount: &mut Node, path: &str, key: &Key) -> Outcome {
        if mount.is_mapping() {
            self.mapping(mount, path, &COMPOSE_MOUNT)?;
            if matches!(mount.field("type").as_str(), Some("bind" | "volume"))
                && mount.get("source").is_none()
            {
                return Err("source is missing: add a volume name or an absolute path".to_owned());
            }
            return Ok(());
        }
        let text = self.text(mount, path, key)?;
        let (source, target, mode) = match text.splitn(3, ':').collect::<Vec<_>>()[..] {
            [source, target] if !source.is_empty() => (source, target, "rw"),
            [source, target, mode] if !source.is_empty() => (source, target, mode),
            _ => return Err(format!("{text:?} has no source: write VOLUME:TARGET or /HOST/PATH:TARGET")),
        };
        if source.starts_with(['.', '~']) {
            return Err(format!(
                "{source:?} is relative, but the task may run on any node: use an absolute path"
            ));
        }
        let entry = |key: &str, value| Entry::new(key, Node { value, at: mount.at });
        let kind = if source.contains('/') { "bind" } else { "volume" };
        mount.value = Value::Table(vec![
            entry("type", Value::Text(kind.to_owned())),
            entry("source", Value::Text(source.to_owned())),
            entry("target", Value::Text(target.to_owned())),
            entry("read_only", Value::boolean(is_read_only(mode)?)),
        ]);
        Ok(())
    }
}

fn is_read_only(mode: &str) -> Result<bool, String> {
    // Docker ignores the consistency options on Linux.
    let options = mode.split(',').filter(|option| !matches!(*option, "cached" | "delegated" | "consistent"));
    match options.collect::<Vec<_>>()[..] {
        [] | ["rw"] => Ok(false),
        ["ro"] => Ok(true),
        _ => Err(format!("unsupported mount mode {mode:?}: use ro or rw")),
    }
}

/// Splits each inline mount of a resolved job into a volume declaration and an ordinary mount.
pub(super) fn declare_inline(root: &mut Node, errors: &mut Report) {
    let volumes = root.field("volumes").clone();
    let declared: BTreeSet<&str> = volumes.entries().iter().map(|entry| entry.key.as_str()).collect();
    let mut all = volumes.entries().to_vec();
    let mut added = BTreeSet::new();
    let mut containers: Vec<&mut Node> = match root.get_mut("containers") {
        Some(entry) => entry.node.entries_mut().iter_mut().map(|entry| &mut entry.node).collect(),
        None => vec![&mut *root],
    };
    // A `volumes` list belongs to the main container.
    containers.sort_by_key(|container| container.field("hook").as_str().is_some());
    let mut listed = volumes.items().to_vec();
    for container in containers {
        if !listed.is_empty() {
            container.set_default("mounts", Node { value: Value::List(Vec::new()), at: volumes.at });
        }
        let Some(Value::List(mounts)) = container.get_mut("mounts").map(|entry| &mut entry.node.value) else {
            continue;
        };
        mounts.append(&mut listed);
        for mount in mounts.iter_mut().filter(|mount| mount.field("type").as_str().is_some()) {
            let name = volume_name(mount);
            // Once a job declares volumes, an undeclared name is probably a typo, which validation reports.
            let reference = !declared.is_empty() && mount.field("source").as_str() == Some(&name);
            if !reference && declared.contains(name.as_str()) {
                errors.push(
                    mount.at,
                    format!("this mount needs the volume name {name}: rename volumes.{name}"),
                );
            } else if !reference && added.insert(name.clone()) {
                let fields = [mount.get("type"), mount.get("source"), mount.field("tmpfs").get("size")];
                all.push(Entry::new(
                    &name,
                    Node::mapping(fields.into_iter().flatten().cloned().collect(), mount.at),
                ));
            }
            mount.value = Value::Table(vec![
                Entry::new("volume", Node::string(name, mount.at)),
                Entry::new("target", mount.field("target").clone()),
                Entry::new("readOnly", mount.field("read_only").clone()),
            ]);
        }
    }
    let all = Node::mapping(all, volumes.at);
    match root.get_mut("volumes") {
        Some(entry) => entry.node = all,
        None => root.set_default("volumes", all),
    }
}

/// The name is part of the spec, so changing how it is derived would restart tasks.
fn volume_name(mount: &Node) -> String {
    let kind = mount.field("type").as_str().unwrap_or_default();
    let identity =
        mount.field(if kind == "tmpfs" { "target" } else { "source" }).as_str().unwrap_or_default();
    if kind == "volume" && identity.parse::<Name>().is_ok() {
        return identity.to_owned();
    }
    format!("{kind}-{:016x}", xxhash_rust::xxh3::xxh3_64(identity.as_bytes()))
}
