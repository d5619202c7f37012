//! What in a project's files can affect one job. Its digest is stored, so **this definition is frozen**: if a later release
//! described the same files differently, applying them again could replace tasks.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::tree::Node;
use crate::{Project, Service};

const RESOURCES: [&str; 4] = ["networks", "volumes", "secrets", "configs"];
/// The keys of a service that affect no other job, unless the service is a proxy.
const PRIVATE: [&str; 13] = [
    "build",
    "command",
    "configs",
    "cpus",
    "develop",
    "entrypoint",
    "env_file",
    "environment",
    "healthcheck",
    "image",
    "label_file",
    "mem_limit",
    "secrets",
];

impl Project {
    /// The settings that the job of `service` is made from, wherever the project's directory is. They may be confidential.
    #[must_use]
    pub fn inputs_of(&self, service: &Service) -> String {
        let Some(input) = &self.input else { return String::new() };
        let root = &input.model.root;
        let guests: BTreeSet<&str> =
            quorate_model::stack::guests(&service.spec).map(|(name, _)| name).collect();
        let mut own = Map::new();
        let mut others = Map::new();
        for (name, node) in root.at("services").entries() {
            if name == service.name || guests.contains(name) {
                own.insert(name.to_owned(), node.to_json());
            } else {
                others.insert(name.to_owned(), public_part(node));
            }
        }
        let own = Value::Object(own);
        let mut words = BTreeSet::new();
        collect_words(&own, &mut words);
        let used = RESOURCES.map(|kind| -> Value {
            let entries = root.at(kind).entries().filter(|(name, _)| words.contains(name));
            entries.map(|(name, node)| (name, node.to_json())).collect()
        });
        let mut inputs = json!([root.at("name").text(), root.at("x-quorate").to_json(), own, others, used]);
        relocate(&mut inputs, &input.model.directory);
        inputs.to_string()
    }
}

fn public_part(service: &Node) -> Value {
    // The command and environment of a proxy decide how the labels of other services become routes.
    let mounts_engine =
        service.at("volumes").items().iter().any(|mount| mount.at("source").text().ends_with("docker.sock"));
    let is_proxy = mounts_engine || service.at("image").text().contains("traefik");
    let entries = service.entries().filter(|(key, _)| is_proxy || !PRIVATE.contains(key));
    entries.map(|(key, node)| (key, node.to_json())).collect()
}

/// A service names its resources by keys and by values.
fn collect_words<'a>(value: &'a Value, words: &mut BTreeSet<&'a str>) {
    match value {
        Value::String(text) => drop(words.insert(text)),
        Value::Array(items) => items.iter().for_each(|item| collect_words(item, words)),
        Value::Object(entries) => {
            words.extend(entries.keys().map(String::as_str));
            entries.values().for_each(|item| collect_words(item, words));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Makes the paths below `directory` relative.
fn relocate(value: &mut Value, directory: &Path) {
    match value {
        Value::String(text) => {
            if let Ok(relative) = Path::new(text).strip_prefix(directory) {
                *text = format!("./{}", relative.display());
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| relocate(item, directory)),
        Value::Object(entries) => entries.values_mut().for_each(|item| relocate(item, directory)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
