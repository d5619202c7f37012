//! Docker's restart policies: `always`, `unless-stopped`, `no` and `on-failure[:N]`.

use super::{Outcome, Resolver, scalar};
use crate::document::{Node, Value};
use crate::grammar::{Key, Mapping};

/// The longest window that the model allows: a week.
const MAX_WINDOW_MILLIS: u64 = 7 * 24 * 3600 * 1000;

impl Resolver<'_> {
    pub(super) fn restart(&mut self, node: &mut Node, path: &str, mapping: &Mapping, key: &Key) -> Outcome {
        if node.is_mapping() {
            return self.mapping(node, path, mapping);
        }
        let text = self.text(node, path, key)?;
        let parts = match text.split_once(':') {
            // To Docker, 0 means no limit.
            Some(("on-failure", "0")) => vec![("condition", "on-failure")],
            Some(("on-failure", attempts)) => vec![("condition", "on-failure"), ("attempts", attempts)],
            _ => vec![("condition", text.as_str())],
        };
        node.value = Value::Table(Vec::new());
        for (key, text) in parts.into_iter().filter_map(|(name, text)| Some((mapping.key(name)?, text))) {
            let value = scalar::convert(&Node::string(text, node.at), &key.ty)?;
            node.set_default(key.name, Node { value, at: node.at });
        }
        Ok(())
    }
}

/// Makes `on-failure:N` give up after N restarts, as Docker does.
///
/// With the default policies, old restarts would leave the window and the leader would replace the task forever.
pub(super) fn limit_total_attempts(root: &mut Node) {
    let Some(restart) = root.get_mut("restart").filter(|entry| entry.node.get("attempts").is_some()) else {
        return;
    };
    let at = restart.node.at;
    restart.node.set_default("window", Node { value: Value::integer(MAX_WINDOW_MILLIS), at });
    root.set_default("reschedule", Node::mapping(Vec::new(), at));
    if let Some(reschedule) = root.get_mut("reschedule") {
        reschedule.node.set_default("attempts", Node { value: Value::integer(0), at });
    }
}
