//! Ports in Docker's short syntax and in Compose's list form.

use std::collections::{BTreeMap, BTreeSet};

use super::{Outcome, Resolver};
use crate::document::{Entry, Node, Span, Value};
use crate::grammar::{COMPOSE_PORT, Key, PORT};

/// Parses `PORT` or `FIRST-LAST` into the first port and the number of ports.
pub(crate) fn parse_range(text: &str) -> Result<(u16, u32), String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse::<u16>(), last.trim().parse::<u16>()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok((first, u32::from(last - first) + 1)),
        _ => Err(format!("invalid port {text:?}: use 1 to 65535, or a range such as 8000-8009")),
    }
}

impl Resolver<'_> {
    /// Resolves `ports` into a mapping by name.
    pub(super) fn ports(&mut self, node: &mut Node, path: &str, key: &Key) -> Outcome {
        if node.is_mapping() {
            return self.named(node, path, |this, port, path| match port.is_mapping() {
                true => this.long_port(port, path),
                false => this.short_port(port, path, key),
            });
        }
        self.list(node, path, |this, port, path| this.listed_port(port, path, key))?;
        node.value = Value::Table(assign_names(node.items())?);
        Ok(())
    }

    fn long_port(&mut self, port: &mut Node, path: &str) -> Outcome {
        if let Some(Entry { node, .. }) = port.get_mut("publish")
            && matches!(node.as_str(), Some("host" | "ingress"))
        {
            *node = Node::mapping(vec![Entry::new("mode", node.clone())], node.at);
        }
        self.mapping(port, path, &PORT)?;
        let publish = port.field("publish");
        if publish.is_mapping() && publish.get("port").or(publish.get("mode")).is_none() {
            let advice = "add it, as in `port: 80`, or set `mode` for a dynamic port";
            self.errors.push(publish.at, format!("{path}.publish.port is missing: {advice}"));
        }
        Ok(())
    }

    fn listed_port(&mut self, port: &mut Node, path: &str, key: &Key) -> Outcome {
        if port.is_mapping() {
            self.mapping(port, path, &COMPOSE_PORT)?;
            let [target, protocol, published, ip, mode] =
                ["target", "protocol", "published", "host_ip", "mode"].map(|key| port.field(key).as_str());
            // A missing or invalid target has been reported.
            let Some(target) = target else { return Ok(()) };
            let mut long = long_form(target, protocol.unwrap_or("tcp"), published, ip, mode, port.at)?;
            long.set_default("name", port.field("name").clone());
            *port = long;
        } else {
            self.short_port(port, path, key)?;
        }
        if port.get("publish").is_none() {
            let message = "not published: write HOST:CONTAINER, or 0:CONTAINER for a dynamic port";
            self.warnings.push(port.at, format!("{path}: {message}"));
        }
        Ok(())
    }

    /// Resolves `[[IP:]HOST:]CONTAINER[/PROTOCOL]`.
    fn short_port(&mut self, port: &mut Node, path: &str, key: &Key) -> Outcome {
        if port.value == Value::Null {
            return Err("has no value: write a port such as 80 or 8080:80".to_owned());
        }
        let text = self.text(port, path, key)?.to_ascii_lowercase();
        let (address, protocol) = text.trim().split_once('/').unwrap_or((text.trim(), "tcp"));
        if !matches!(protocol, "tcp" | "udp") {
            return Err(format!("unknown protocol {protocol:?}; use tcp or udp"));
        }
        // Split from the right, because an IPv6 address contains colons.
        let mut parts = address.rsplitn(3, ':');
        let container = parts.next().unwrap_or_default();
        *port = long_form(container, protocol, parts.next(), parts.next(), None, port.at)?;
        Ok(())
    }
}

fn long_form(
    container: &str,
    protocol: &str,
    host: Option<&str>,
    ip: Option<&str>,
    mode: Option<&str>,
    at: Span,
) -> Result<Node, String> {
    let entry = |key: &str, text: &str| Entry::new(key, Node::string(text, at));
    let (_, count) = parse_range(container)?;
    let mut port = Node::mapping(vec![entry("container", container), entry("protocol", protocol)], at);
    if host.or(ip).is_none() && mode != Some("ingress") {
        return Ok(port);
    }
    let mut publish = vec![entry("mode", mode.unwrap_or("host")), entry("hostIp", ip.unwrap_or_default())];
    if let Some(host) = host.filter(|host| !matches!(*host, "" | "0")) {
        if parse_range(host)?.1 != count {
            return Err(format!("{host} and {container} must have the same number of ports"));
        }
        publish.push(entry("port", host));
    }
    port.set_default("publish", Node::mapping(publish, at));
    Ok(port)
}

/// Names ports `tcp-80`, `tcp-80-2` and so on. The order of the list does not matter, so reordering restarts no task.
fn assign_names(ports: &[Node]) -> Result<Vec<Entry>, String> {
    let first = |port: &Node, path| Some(parse_range(port.field(path).as_str()?).ok()?.0);
    let mut ports: Vec<&Node> = ports.iter().collect();
    ports.sort_by_cached_key(|&port| {
        (first(port, "publish.port"), port.field("publish.hostIp").as_str(), port.field("container").as_str())
    });
    let mut entries = Vec::new();
    let mut counts = BTreeMap::new();
    let mut names = BTreeSet::new();
    for port in ports {
        let (Some(protocol), Some(number)) = (port.field("protocol").as_str(), first(port, "container"))
        else {
            continue;
        };
        let name = match port.field("name").as_str() {
            Some(name) => name.to_owned(),
            None => match *counts.entry((protocol, number)).and_modify(|count| *count += 1).or_insert(1) {
                1 => format!("{protocol}-{number}"),
                count => format!("{protocol}-{number}-{count}"),
            },
        };
        if !names.insert(name.clone()) {
            return Err(format!("two ports are named {name}: rename one"));
        }
        entries.push(Entry::new(name, port.clone()));
    }
    Ok(entries)
}
