//! Merges canonical trees, for several files and for `extends`.

use std::collections::BTreeMap;

use crate::keys::{self, Key, Shape};
use crate::tree::{Node, Tag, Value};

/// Merges `over` into `base`, whose keys have this `prefix` in the table. Tags stay until [`drop_tags`].
pub(super) fn group(base: &mut Node, over: Node, prefix: &str) {
    entries(base, over, &|name, base, over| match keys::find(prefix, name) {
        Some(key) => value(base, over, key),
        None => *base = over,
    });
}

/// Merges mappings at every depth, and replaces other values.
pub(crate) fn deep(base: &mut Node, over: Node) {
    entries(base, over, &|_, base, over| deep(base, over));
}

fn entries(base: &mut Node, over: Node, merge: &dyn Fn(&str, &mut Node, Node)) {
    match over.value {
        Value::Map(entries) if base.is_map() && over.tag == Tag::Merge => {
            for (name, node) in entries {
                match base.slot(&name) {
                    old if old.is_null() || node.tag != Tag::Merge => *old = node,
                    old => merge(&name, old, node),
                }
            }
        }
        _ => *base = over,
    }
}

fn value(base: &mut Node, over: Node, key: &Key) {
    let drivers = base.get("driver").zip(over.get("driver"));
    let other_driver = key.in_service() == "logging" && drivers.is_some_and(|(a, b)| a.text() != b.text());
    match key.shape {
        Shape::Command => *base = over,
        _ if over.is_null() => {}
        Shape::Group if !other_driver => group(base, over, &key.prefix()),
        Shape::Named => entries(base, over, &|_, base, over| group(base, over, &key.prefix())),
        Shape::Texts | Shape::Paths | Shape::Hosts | Shape::Records => {
            base.value = Value::List([base.items(), over.items()].concat());
        }
        Shape::Pairs | Shape::Any => deep(base, over),
        _ => *base = over,
    }
}

/// Removes what is tagged `!reset`, and forgets `!override`.
pub(super) fn drop_tags(node: &mut Node) {
    node.tag = Tag::Merge;
    node.retain(&|_, child| child.tag != Tag::Reset);
    node.children_mut().into_iter().for_each(drop_tags);
}

/// In the lists of a service, lets a later item replace an earlier one for the same thing.
pub(super) fn deduplicate(service: &mut Node) {
    for (name, list) in service.entries_mut() {
        let identity: &[&str] = match name {
            "volumes" | "devices" | "secrets" | "configs" => &["target"],
            "ports" => &["host_ip", "published", "target", "protocol"],
            "env_file" => &["path"],
            "command" | "entrypoint" => continue,
            _ => &[],
        };
        let Value::List(items) = &mut list.value else { continue };
        let mut positions = BTreeMap::new();
        for item in std::mem::take(items) {
            let parts =
                identity.iter().map(|field| item.at(field)).chain(identity.is_empty().then_some(&item));
            let key: Vec<String> = parts.map(|part| part.to_json().to_string()).collect();
            let position = *positions.entry(key).or_insert(items.len());
            match items.get_mut(position) {
                Some(earlier) => *earlier = item,
                None => items.push(item),
            }
        }
    }
}
