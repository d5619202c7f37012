//! Reads the values of Traefik's labels.

use std::collections::BTreeMap;

use quorate_model::{machine::proxy::is_true, network::route_problem};
use serde_json::Value as Json;

use crate::{
    convert::literal,
    tree::{Node, Value},
};

/// The position of a label, and what is to be said about it.
pub(super) type Remark = (Node, String);

pub(super) fn remark(at: &Node, text: impl Into<String>) -> Remark {
    (at.with(Value::Null), text.into())
}

/// The labels below `traefik.` as a tree, with keys in lower case.
pub(super) fn tree(service: &Node) -> Node {
    let all = service.at("labels").entries().chain(service.at("deploy.labels").entries());
    // Sorted, so that `tls=true` cannot replace `tls.options`.
    let sorted: BTreeMap<String, &Node> = all.map(|(key, value)| (key.to_ascii_lowercase(), value)).collect();
    let mut tree = service.mapping();
    for (key, value) in sorted.iter().filter_map(|(key, value)| Some((key.strip_prefix("traefik.")?, *value)))
    {
        tree.set(&key.split('.').take(8).collect::<Vec<_>>().join("."), value.clone());
    }
    tree
}

pub(super) fn is_disabled(labels: &Node) -> bool {
    labels.at("enable").text().eq_ignore_ascii_case("false")
}

/// Refuses any setting of `group` that is not `known`.
pub(super) fn only(group: &Node, known: &[&str]) -> Result<(), Remark> {
    let is_default = |key: &str, value: &Node| key == "passhostheader" && value.text() == "true";
    match group.entries().find(|(key, value)| !known.contains(key) && !is_default(key, value)) {
        Some((key, at)) => {
            Err(remark(at, format!("the gateway has no counterpart of Traefik's {key} setting")))
        }
        None => Ok(()),
    }
}

/// Malformed fields withhold the service's routes, and leave the rest of the project deployable.
pub(super) fn check_route(at: &Node, fields: Json) -> Result<(), Remark> {
    let route = serde_json::from_value(fields).map_err(|error| remark(at, error.to_string()))?;
    route_problem(&route).map_or(Ok(()), |why| Err(remark(at, why)))
}

/// The name of a service or middleware that labels define.
pub(super) fn local_name(reference: &str) -> String {
    reference.to_ascii_lowercase().trim_end_matches("@docker").trim_end_matches("@swarm").to_owned()
}

pub(super) fn list(node: &Node) -> Vec<&str> {
    node.text().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

pub(super) fn flag(node: &Node) -> bool {
    is_true(node.text())
}

/// Zero if it is unset.
pub(super) fn number(node: &Node) -> Result<i64, Remark> {
    match node.text().trim() {
        "" => Ok(0),
        text => text.parse().map_err(|_| remark(node, "expected a whole number")),
    }
}

/// A part of a job file, at the position of a label. Empty values are left out, except in mappings of headers.
pub(super) fn job_value(at: &Node, json: &Json) -> Node {
    literal(&convert(at, json, false))
}

fn convert(at: &Node, json: &Json, keeps_empty: bool) -> Node {
    match json {
        Json::Null => at.with(Value::Null),
        Json::Bool(flag) => at.with(*flag),
        Json::Number(number) => at.with(number.as_i64().unwrap_or_default()),
        Json::String(text) => at.with(text.as_str()),
        Json::Array(items) => at.with(items.iter().map(|item| convert(at, item, false)).collect::<Vec<_>>()),
        Json::Object(entries) => {
            let mut mapping = at.mapping();
            for (key, value) in entries {
                *mapping.slot(key) = convert(at, value, key.ends_with("Headers"));
            }
            mapping.retain(&|_, value| keeps_empty || !(value.is_empty() || value.is(false)));
            mapping
        }
    }
}
