//! Rewrites the mapping forms of a constraint to the string form.

use quorate_model::constraint::format_list;

use super::{Outcome, Resolver};
use crate::document::{Node, Value};
use crate::grammar::{COMPARISON, DISTINCT, Key, Type};

impl Resolver<'_> {
    pub(super) fn constraint(&mut self, node: &mut Node, path: &str, key: &Key) -> Outcome {
        if !node.is_mapping() {
            return self.value(node, path, &Type::String, key);
        }
        if node.get("distinct_hosts").is_some() {
            return Err("distinct_hosts takes no value: write it alone".to_owned());
        }
        let known = self.errors.len();
        let form = if node.get("distinct").is_some() { &*DISTINCT } else { &*COMPARISON };
        self.mapping(node, path, form)?;
        node.value = if self.errors.len() == known { Value::Text(string_form(node)?) } else { Value::Null };
        Ok(())
    }
}

fn string_form(node: &Node) -> Result<String, String> {
    if let Some(attribute) = node.field("distinct").as_str() {
        return Ok(format!(
            "distinct {attribute} limit {}",
            node.field("limit").as_integer().unwrap_or(1_u32)
        ));
    }
    let attribute = node.field("attribute").as_str().unwrap_or_default();
    let operator = node.field("operator").as_str().unwrap_or("==");
    let values: Vec<String> =
        node.field("value").items().iter().filter_map(Node::as_str).map(str::to_owned).collect();
    let operand = match (operator, values.as_slice()) {
        ("is set" | "is unset", []) => return Ok(format!("{attribute} {operator}")),
        ("is set" | "is unset", _) => return Err(format!("{operator} takes no value: remove it")),
        (_, []) => return Err(format!("{operator} needs a value: add it, as in `value: a`")),
        ("in" | "not in" | "contains", _) => format_list(&values),
        ("=~" | "!~", [pattern]) if pattern.starts_with('/') && pattern.ends_with('/') => pattern.clone(),
        (_, [value]) => format!("\"{value}\""),
        _ => return Err(format!("{operator} takes one value: use the operator in for a list")),
    };
    Ok(format!("{attribute} {operator} {operand}"))
}
