//! Builds a `JobSpec` from a canonical tree, and checks the rules that depend on which keys were written.
//!
//! A null value has already been reported, and is treated like a missing one.

mod container;
mod job;
mod options;

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use job::build;
use quorate_model::Name;

use crate::document::{Entry, Node};

/// The name of the container in the single-container short form.
pub(crate) const DEFAULT_CONTAINER: &str = "app";

fn name(node: &Node) -> Option<Name> {
    node.as_str()?.parse().ok()
}

fn string(node: &Node) -> Option<String> {
    node.as_str().map(str::to_owned)
}

fn strings(node: &Node) -> Vec<String> {
    node.items().iter().filter_map(string).collect()
}

fn string_map(node: &Node) -> BTreeMap<String, String> {
    node.entries().iter().filter_map(|entry| Some((entry.key.clone(), string(&entry.node)?))).collect()
}

fn duration(node: &Node) -> Option<Duration> {
    node.as_integer().map(Duration::from_millis)
}

fn by_name<T>(node: &Node, mut build: impl FnMut(&Entry) -> Option<T>) -> BTreeMap<Name, T> {
    node.entries().iter().filter_map(|entry| Some((entry.key.parse().ok()?, build(entry)?))).collect()
}
