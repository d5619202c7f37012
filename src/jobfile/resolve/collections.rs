//! Lists and maps in their several spellings.

use quorate_model::template;

use super::{Outcome, Resolver, scalar};
use crate::document::fields::{self, expected, join};
use crate::document::{Entry, Node, Value};
use crate::grammar::{Key, Type, ULIMIT};

/// The items of a list, or the node itself as the only item.
fn one_or_many(node: &Node) -> &[Node] {
    if let Value::List(items) = &node.value { items } else { std::slice::from_ref(node) }
}

impl Resolver<'_> {
    /// Resolves each item of a list. A scalar is a list of one item.
    pub(super) fn list(
        &mut self,
        node: &mut Node,
        path: &str,
        resolve: impl Fn(&mut Self, &mut Node, &str) -> Outcome,
    ) -> Outcome {
        if node.is_mapping() {
            return Err(expected("a list", node));
        }
        let mut items = one_or_many(node).to_vec();
        for (index, item) in items.iter_mut().enumerate() {
            let path = format!("{path}[{index}]");
            self.check(item, &path, |this, item| resolve(this, item, &path));
        }
        node.value = Value::List(items);
        Ok(())
    }

    /// Resolves a mapping, or a list of `KEY=VALUE`. Keys are never interpolated.
    pub(super) fn map(
        &mut self,
        node: &mut Node,
        path: &str,
        item: &Type,
        allowed: &[&str],
        key: &Key,
    ) -> Outcome {
        let env = matches!(key.ty, Type::Env);
        if !node.is_mapping() {
            let pairs = one_or_many(node).iter().enumerate().filter_map(|(index, item)| {
                pair(item, env)
                    .map_err(|message| self.errors.push(item.at, format!("{path}[{index}]: {message}")))
                    .ok()
            });
            node.value = Value::Table(pairs.collect());
        }
        for Entry { key: name, key_at, node } in node.entries_mut() {
            if !allowed.is_empty() && !allowed.contains(&name.as_str()) && !self.errors.is_full() {
                self.errors.push(*key_at, format!("{path}: {}", scalar::unknown("key", name, allowed)));
            }
            if node.value == Value::Null {
                node.at = *key_at;
            }
            let path = join(path, name);
            self.check(node, &path, |this, node| match node.value {
                Value::Null if env => this.pass_through(name, node),
                _ => this.value(node, &path, item, key),
            });
        }
        Ok(())
    }

    /// An environment variable without a value takes that of the variable with the same name, as in Compose.
    fn pass_through(&mut self, name: &str, node: &mut Node) -> Outcome {
        let value = self.variables.require(name).map_err(|error| format!("has no value, and {error}"))?;
        node.value = Value::Text(template::escape(&value));
        Ok(())
    }

    /// Resolves a list of `HOST:ADDRESS`, or a mapping from hosts to one or more addresses.
    pub(super) fn hosts(&mut self, node: &mut Node, path: &str, key: &Key) -> Outcome {
        // The name is copied for each address, so bound it first.
        const MAX_HOST_BYTES: usize = 253;
        if node.is_mapping() {
            let mut items = Vec::new();
            for Entry { key: host, node, .. } in node.entries() {
                if host.len() > MAX_HOST_BYTES {
                    return Err(format!("a host name is longer than {MAX_HOST_BYTES} bytes"));
                }
                for address in one_or_many(node) {
                    let text = fields::scalar(address).map_err(|_| expected("an address", address))?;
                    items.push(Node::string(format!("{host}={text}"), address.at));
                }
            }
            node.value = Value::List(items);
        }
        self.list(node, path, |this, item, path| this.value(item, path, &Type::String, key))
    }

    /// Turns `{soft, hard}` into `SOFT:HARD`.
    pub(super) fn ulimit(&mut self, node: &mut Node, path: &str) -> Outcome {
        self.mapping(node, path, &ULIMIT)?;
        let limits = node.field("soft").as_str().zip(node.field("hard").as_str());
        node.value = limits.map_or(Value::Null, |(soft, hard)| Value::Text(format!("{soft}:{hard}")));
        Ok(())
    }
}

/// Splits `KEY=VALUE`. A bare key has no value in `env`, and an empty one elsewhere.
fn pair(item: &Node, env: bool) -> Result<Entry, String> {
    let text = item.as_str().ok_or_else(|| expected("KEY=VALUE", item))?;
    let (key, value) = match text.split_once('=') {
        Some((key, value)) => (key, Value::Text(value.to_owned())),
        None if env => (text, Value::Null),
        None => (text, Value::Text(String::new())),
    };
    if key.is_empty() || key.contains(char::is_whitespace) || key.contains("${") {
        return Err(expected("KEY=VALUE without spaces or variables in the key", item));
    }
    Ok(Entry::new(key, Node { value, at: item.at }))
}
