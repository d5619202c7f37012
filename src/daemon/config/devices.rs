//! The `[devices]` table of an agent.

use quorate_jobfile::document::{Entry, Node, Value, fields};
use quorate_model::device::{self, Device, MAX_DEVICES};
use quorate_runtime::devices::nvidia;

use super::layers::{Layers, list, number};

/// The configured devices. With `discover`, also this machine's GPUs, unless their kind or driver is configured.
pub(super) fn read(layers: &mut Layers, discover: bool) -> Vec<Device> {
    let kinds = layers.table("devices", kind);
    let has_gpus = kinds.iter().any(|(name, _)| name == nvidia::KIND);
    let mut devices: Vec<Device> = kinds.into_iter().flat_map(|(_, devices)| devices).collect();
    if discover && !has_gpus && devices.iter().all(|one| one.driver != device::NVIDIA) {
        devices.extend(nvidia::discover());
    }
    if let Err(why) = device::check(&devices) {
        layers.refuse("devices", &why);
    }
    devices
}

/// Reads one kind: a count, a list of IDs or a table.
fn kind(name: &str, node: &Node) -> Result<Vec<Device>, String> {
    let mut shared = Device { kind: name.to_owned(), ..Device::default() };
    let ids = match &node.value {
        Value::Table(entries) => table(entries, &mut shared)?,
        Value::Text(text) if text.trim().parse::<f64>().is_err() => list(node)?,
        Value::List(_) => listed(node)?,
        _ => numbered(node)?,
    };
    let device = |id: String| {
        let mut paths: Vec<String> = shared.paths.iter().map(|path| path.replace("{id}", &id)).collect();
        if id.starts_with('/') && paths == shared.paths {
            paths.push(id.clone());
        }
        Device { id, paths, ..shared.clone() }
    };
    let devices: Vec<Device> = ids.into_iter().map(device).collect();
    device::check(&devices).map(|()| devices)
}

/// Fills in `shared` and returns the IDs.
fn table(entries: &[Entry], shared: &mut Device) -> Result<Vec<String>, String> {
    let mut ids = Vec::new();
    for Entry { key, node, .. } in entries {
        let read = match key.as_str() {
            "ids" => listed(node).map(|found| ids.push(found)),
            "count" => numbered(node).map(|found| ids.push(found)),
            "paths" => list(node).map(|paths| shared.paths = paths),
            "env" => list(node).map(|env| shared.env = env),
            "driver" => fields::text(node).map(|driver| shared.driver = driver.to_ascii_lowercase()),
            "model" => fields::scalar(node).map(|model| shared.model = model),
            _ => Err("unknown setting: use ids, count, paths, env, driver or model".to_owned()),
        };
        read.map_err(|why| format!("{key}: {why}"))?;
    }
    ids.pop().filter(|_| ids.is_empty()).ok_or_else(|| "set either ids or count".to_owned())
}

fn listed(node: &Node) -> Result<Vec<String>, String> {
    if let Value::List(items) = &node.value { items.iter().map(fields::scalar).collect() } else { list(node) }
}

fn numbered(node: &Node) -> Result<Vec<String>, String> {
    Ok((0..number(node, 0, MAX_DEVICES as u64)?).map(|id| id.to_string()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(line: &str) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("[devices]\n{line}")).unwrap();
        let mut layers = Layers::new(crate::config::agent::SCHEMA);
        layers.files(&[file.path().to_str().unwrap().to_owned()]);
        let shown = read(&mut layers, false)
            .iter()
            .map(|one| format!("{}={}", one.id, one.paths.join("+")))
            .collect();
        layers.finish(Some(shown)).map_err(|problems| format!("{problems:?}"))
    }

    #[test]
    fn each_form_lists_ids_and_paths() {
        for (line, expected) in [
            ("a = 0", ""),
            ("a = 2", "0= 1="),
            ("a = [3, 'x']", "3= x="),
            ("a = '/dev/a, /dev/b'", "/dev/a=/dev/a /dev/b=/dev/b"),
            ("a = {count = 1, paths = ['/dev/c', '/dev/a{id}']}", "0=/dev/c+/dev/a0"),
            ("a = {ids = ['/dev/a'], paths = '{id}:/dev/b'}", "/dev/a=/dev/a:/dev/b"),
        ] {
            assert_eq!(load(line).unwrap().join(" "), expected, "{line}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, expected) in [
            ("a = -1", "from 0 to 256"),
            ("a = 200\nb = 200", "too many devices"),
            ("a = [1, 1]", "listed twice"),
            ("a = ['x,y']", "invalid ID"),
            ("a_b = 1", "only a-z"),
            ("a = {}", "either ids or count"),
            ("a = {count = 1, ids = [1]}", "either ids or count"),
            ("a = {count = 1, path = '/a'}", "unknown setting"),
            ("a = {count = 1, paths = 'a'}", "invalid path"),
            ("a = {count = 1, driver = 'x'}", "unknown driver"),
            ("a = {count = 1, env = 'A=1'}", "invalid variable"),
        ] {
            assert!(load(line).unwrap_err().contains(expected), "{line}");
        }
    }
}
