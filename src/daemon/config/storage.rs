//! The `[storage.CLASS]` tables of an agent.

use std::path::PathBuf;

use quorate_agent::volumes::StorageClass;
use quorate_jobfile::document::{Entry, Node, Value, fields};
use quorate_model::Name;
use quorate_model::volume::DEFAULT_CLASS;

/// Reads one class.
pub(super) fn class(name: &str, node: &Node) -> Result<StorageClass, String> {
    let mut class = StorageClass::default();
    let mut shared = None;
    for Entry { key, node, .. } in entries(node)? {
        let read = match key.as_str() {
            "path" => fields::text(node).map(|path| class.path = Some(PathBuf::from(path))),
            "capacity" => fields::memory(node).map(|bytes| class.capacity = Some(bytes)),
            "driver" => fields::text(node).map(|driver| class.driver = Some(driver)),
            "shared" => fields::flag(node).map(|flag| shared = Some(flag)),
            "options" => entries(node)?.iter().try_for_each(|option| {
                fields::scalar(&option.node)
                    .map(|value| drop(class.options.insert(option.key.clone(), value)))
            }),
            _ => Err("unknown setting: use path, capacity, shared, driver or options".to_owned()),
        };
        read.map_err(|why| format!("{key}: {why}"))?;
    }
    Name::parse("", name).map_err(|invalid| invalid.reason)?;
    class.shared = shared.unwrap_or(class.driver.is_some());
    let path = class.path.is_some();
    let driver = class.driver.is_some();
    let capacity = class.capacity.is_some();
    let mistakes = [
        (class.path.as_ref().is_some_and(|path| path.is_relative()), "path must be absolute"),
        (path == driver && (path || name != DEFAULT_CLASS), "set either path or driver"),
        (!driver && !class.options.is_empty(), "options need a driver"),
        (class.shared && name == DEFAULT_CLASS, "the default class cannot be shared: choose another name"),
        (class.shared && capacity, "the capacity of shared storage is not counted: remove it"),
        (driver && !class.shared && !capacity, "a driver that is not shared needs a capacity"),
    ];
    mistakes.iter().find(|(made, _)| *made).map_or(Ok(class), |(_, why)| Err((*why).to_owned()))
}

fn entries(node: &Node) -> Result<&[Entry], String> {
    match &node.value {
        Value::Table(entries) => Ok(entries),
        other => Err(format!("expected a table, as in [storage.ssd], found {}", other.describe())),
    }
}
