//! Lists of mappings, such as `dependsOn` and `secrets`.

use super::{Outcome, Resolver};
use crate::document::{Entry, Node, Value};
use crate::grammar::Mapping;

impl Resolver<'_> {
    pub(super) fn records(&mut self, node: &mut Node, path: &str, item: &Mapping) -> Outcome {
        expand_counts(node, item);
        node.value = Value::List(items(node, item.keys.first().map_or("", |key| key.name)));
        self.list(node, path, |this, node, path| this.mapping(node, path, item))
    }
}

/// Rewrites `{gpu: 2}` to `{gpu: {count: 2}}`, for items that are only a name and a count.
fn expand_counts(node: &mut Node, item: &Mapping) {
    if item.count().is_some() && node.entries().iter().all(|entry| item.key(&entry.key).is_none()) {
        for Entry { node, .. } in node.entries_mut() {
            if !node.is_mapping() && node.value != Value::Null {
                node.value = Value::Table(vec![Entry::new("count", node.clone())]);
            }
        }
    }
}

/// The items of any spelling: a list, one item, or a mapping from the value of the field `first` to the other fields.
fn items(node: &Node, first: &str) -> Vec<Node> {
    let is_body = |entry: &Entry| {
        (entry.node.is_mapping() || entry.node.value == Value::Null) && entry.node.get(first).is_none()
    };
    let named = |entry: &Entry| {
        let mut item = Node::mapping(entry.node.entries().to_vec(), entry.key_at);
        item.set_default(first, Node::string(&entry.key, entry.key_at));
        item
    };
    match &node.value {
        Value::List(items) => items.clone(),
        Value::Table(entries) if entries.iter().all(is_body) => entries.iter().map(named).collect(),
        _ => vec![node.clone()],
    }
}

/// Rewrites `env: {X: {secret: a}}` to `secrets: [{name: a, env: X}]`, and the same for configs.
pub(super) fn move_env_references(container: &mut Node) {
    for (kind, list) in [("secret", "secrets"), ("config", "configs")] {
        let Some(Entry { node: Node { value: Value::Table(env), at }, .. }) = container.get_mut("env") else {
            return;
        };
        let empty = Node { value: Value::List(Vec::new()), at: *at };
        let mut moved: Vec<Entry> =
            env.extract_if(.., |entry| matches!(entry.node.entries(), [only] if only.key == kind)).collect();
        if moved.is_empty() {
            continue;
        }
        // Reordering a mapping must not change the spec.
        moved.sort_by(|a, b| a.key.cmp(&b.key));
        let references = moved.into_iter().map(|Entry { key, key_at, node }| {
            let name = Entry::new("name", node.field(kind).clone());
            Node::mapping(vec![name, Entry::new("env", Node::string(key, key_at))], key_at)
        });
        container.set_default(list, empty);
        if let Some(Entry { node, .. }) = container.get_mut(list) {
            node.value = Value::List(items(node, "name").into_iter().chain(references).collect());
        }
    }
}
