//! Spells out short forms.

use super::scalar::port_range;
use crate::keys::Key;
use crate::tree::{Node, Value};

/// The most ports of one job.
const MAX_RANGE: i64 = 4096;

/// The long form of a whole value, if it is a short one.
pub(super) fn value(key: &Key, node: &Node) -> Result<Option<Value>, String> {
    let mut long = node.mapping();
    match (key.in_service(), &node.value) {
        ("build", Value::Text(_)) => long.put("context", node.text()),
        ("extends", Value::Text(_)) => long.put("service", node.text()),
        ("healthcheck.test", Value::Text(_)) => {
            long = node.with(vec![node.with("CMD-SHELL"), node.with(node.text())])
        }
        ("gpus[].count" | "deploy.resources.reservations.devices[].count", _) if node.text() == "all" => {
            long = node.with(-1);
        }
        (list @ ("depends_on" | "networks"), Value::List(items)) => {
            for item in items {
                let entry = long.slot(&item.scalar()?);
                *entry = item.mapping();
                if list == "depends_on" {
                    entry.put("condition", "service_started");
                    entry.put("required", true);
                }
            }
        }
        _ => return Ok(None),
    }
    Ok(Some(long.value))
}

/// The mappings that a scalar item of a list stands for.
pub(super) fn item(key: &Key, item: &Node) -> Result<Vec<Node>, String> {
    let text = item.scalar()?;
    let mut long = item.mapping();
    match key.path.rsplit("*.").next().unwrap_or_default() {
        "ports" => return ports(item, text.trim()),
        "volumes" => return mount(item, &text).map(|mount| vec![mount]),
        "include" | "env_file" => long.put("path", text),
        "secrets" | "configs" | "build.secrets" => long.put("source", text),
        "gpus" if text == "all" => long.put("count", -1),
        "devices" => {
            let parts: Vec<&str> = text.splitn(3, ':').collect();
            let has_target = parts.get(1).is_some_and(|part| part.starts_with('/'));
            let fields: &[&str] =
                if has_target { &["source", "target", "permissions"] } else { &["source", "permissions"] };
            fields.iter().zip(&parts).for_each(|(field, part)| long.put(field, *part));
            long.put_default("target", parts[0]);
            long.put_default("permissions", "rwm");
        }
        _ => return Err("expected a mapping".to_owned()),
    }
    Ok(vec![long])
}

/// `[[IP:]PUBLISHED:]TARGET[/PROTOCOL]`, with one mapping for each port of a range.
fn ports(item: &Node, text: &str) -> Result<Vec<Node>, String> {
    let (address, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let mut parts = address.rsplitn(3, ':');
    let (first, last) = port_range(parts.next().unwrap_or_default())?;
    let published = parts.next().filter(|part| !part.is_empty()).map(port_range).transpose()?;
    let ip = parts.next().unwrap_or_default().trim_matches(['[', ']']);
    if last - first >= MAX_RANGE {
        return Err(format!("a range may have at most {MAX_RANGE} ports: use network_mode: host"));
    }
    if first < last && published.is_some_and(|(from, to)| to - from != last - first) {
        return Err(format!("the ranges of {text:?} differ in length"));
    }
    let port = |target: i64| {
        let mut port = item.mapping();
        port.put("target", target);
        port.put("protocol", protocol.to_ascii_lowercase());
        match published {
            Some((from, to)) if first == last && from < to => port.put("published", format!("{from}-{to}")),
            Some((from, _)) => port.put("published", from + target - first),
            None => {}
        }
        if !ip.is_empty() {
            port.put("host_ip", ip);
        }
        port
    };
    Ok((first..=last).map(port).collect())
}

/// `[SOURCE:]TARGET[:OPTIONS]`.
fn mount(item: &Node, text: &str) -> Result<Node, String> {
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => return Err(format!("invalid mount {text:?}: expected [SOURCE:]TARGET[:OPTIONS]")),
    };
    let mut mount = item.mapping();
    let bind = source.starts_with(['.', '/', '~']);
    mount.put("type", if bind { "bind" } else { "volume" });
    mount.put("target", target);
    if !source.is_empty() {
        mount.set("source", Node { relative: item.relative, ..item.with(source) });
    }
    if bind {
        mount.put("bind.create_host_path", true);
    }
    for option in options.split(',').map(str::trim) {
        match option {
            "ro" | "rw" => mount.put("read_only", option == "ro"),
            "z" | "Z" => mount.put("bind.selinux", option),
            "nocopy" => mount.put("volume.nocopy", true),
            "shared" | "rshared" | "slave" | "rslave" | "private" | "rprivate" => {
                mount.put("bind.propagation", option)
            }
            "" | "cached" | "delegated" | "consistent" => {}
            _ => {
                return Err(format!(
                    "unknown mount option {option:?}: use ro, rw, z, Z, nocopy or a propagation"
                ));
            }
        }
    }
    Ok(mount)
}
