//! Ports and port ranges, and which of them a task occupies on its node.

use std::{net::IpAddr, ops::RangeInclusive};

use crate::{InvalidList, JobSpec, Name, PortOptions, RuntimeKind};

/// The maximum number of ports of one job, counting each port of a range.
const MAX_PORTS: usize = 4096;

/// A port, or a range of ports, that a container listens on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Port {
    /// The first port inside the container, 1–65535.
    pub container: u16,
    /// The first port on the node, or on every node for ingress; `None` if it is not published or is dynamic.
    pub host: Option<u16>,
    /// Whether it is UDP instead of TCP.
    pub udp: bool,
    /// The fields defined in `options.proto`.
    pub options: PortOptions,
}

/// Which ports of a task have accepted a connection in any of its runs. A port's index is its place among the spec's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenPorts(pub u32);

impl OpenPorts {
    /// Ports from this index on are not recorded, because its bit stands for the end of the wait.
    const WAITED: usize = 31;

    /// Whether the port with this index has.
    #[must_use]
    pub const fn contains(self, index: usize) -> bool {
        index < Self::WAITED && self.0 & (1 << index) != 0
    }

    /// The same with one more port.
    #[must_use]
    pub const fn with(self, index: usize) -> Self {
        if index < Self::WAITED { Self(self.0 | (1 << index)) } else { self }
    }

    /// The same once the task no longer waits for its ports.
    #[must_use]
    pub const fn after_wait(self) -> Self {
        Self(self.0 | (1 << Self::WAITED))
    }

    /// Whether the task has stopped waiting although none of its ports was open.
    #[must_use]
    pub const fn are_unused(self) -> bool {
        self.0 == 1 << Self::WAITED
    }
}

impl Port {
    /// The ports inside the container.
    #[must_use]
    pub fn container_ports(&self) -> RangeInclusive<u16> {
        self.range(self.container)
    }

    /// The published ports, in the order of [`Self::container_ports`]; none if it is not published.
    pub fn host_ports(&self) -> impl Iterator<Item = u16> + use<> {
        self.host.map(|first| self.range(first)).into_iter().flatten()
    }

    /// Whether it is published on every node.
    #[must_use]
    pub fn is_ingress(&self) -> bool {
        self.mode() == "ingress"
    }

    /// Whether it is published on a port that the cluster chooses.
    #[must_use]
    pub fn is_dynamic(&self) -> bool {
        self.host.is_none() && !self.mode().is_empty()
    }

    fn mode(&self) -> &str {
        self.options.publish.as_ref().map_or("", |publish| &publish.mode)
    }

    /// Drops `mode: host` where a port number implies it, which keeps the released encoding.
    pub(crate) fn normalize_mode(&mut self) {
        if let Some(publish) = self.options.publish.as_mut().filter(|publish| publish.mode == "host")
            && self.host.is_some()
        {
            publish.mode.clear();
        }
    }

    /// The node address that it is published on; `None` for all addresses.
    #[must_use]
    pub fn host_ip(&self) -> Option<&str> {
        self.options.publish.as_ref().map(|publish| publish.host_ip.as_str()).filter(|ip| !ip.is_empty())
    }

    fn range(&self, first: u16) -> RangeInclusive<u16> {
        let more = u16::try_from(self.options.count.saturating_sub(1)).unwrap_or(u16::MAX);
        first..=first.saturating_add(more)
    }

    /// The first node port that both would bind.
    fn conflict(&self, other: &Self) -> Option<u16> {
        let ours = self.range(self.host?);
        let theirs = other.range(other.host?);
        let first = *ours.start().max(theirs.start());
        if self.udp != other.udp || !ours.contains(&first) || !theirs.contains(&first) {
            return None;
        }
        if self.is_ingress() != other.is_ingress() || (self.is_ingress() && self.container != other.container)
        {
            return Some(first);
        }
        let address = |port: &Self| port.host_ip()?.parse::<IpAddr>().ok();
        let (Some(a), Some(b)) = (address(self), address(other)) else { return Some(first) };
        (a == b || (a.is_ipv4() == b.is_ipv4() && (a.is_unspecified() || b.is_unspecified())))
            .then_some(first)
    }
}

impl JobSpec {
    /// The ports that one task occupies on its node, each with whether it is UDP.
    ///
    /// On the host network these are all its declared ports. A port counts as occupied on every address of the node.
    pub fn host_ports(&self) -> impl Iterator<Item = (u16, bool)> + '_ {
        let host_network = self.network_mode() == "host";
        self.ports.values().flat_map(move |port| {
            let listens = host_network || (port.is_ingress() && self.has_runtime(RuntimeKind::Process));
            let first = if listens { Some(port.container) } else { port.host.filter(|_| !port.is_ingress()) };
            first.into_iter().flat_map(|first| port.range(first)).map(|number| (number, port.udp))
        })
    }

    /// The numbered ports that the job occupies on every node, each with whether it is UDP.
    pub fn ingress_ports(&self) -> impl Iterator<Item = (u16, bool)> + '_ {
        let ingress = self.ports.values().filter(|port| port.is_ingress());
        ingress.flat_map(|port| port.host_ports().map(|number| (number, port.udp)))
    }

    pub(crate) fn check_ports(&self, out: &mut InvalidList) {
        let total: usize = self.ports.values().map(|port| port.container_ports().len()).sum();
        if total > MAX_PORTS {
            return out
                .push("ports", format!("too many ports: {total} including ranges, at most {MAX_PORTS}"));
        }
        for (name, port) in &self.ports {
            self.check_port(name, port, out);
            let mut earlier = self.ports.iter().take_while(|(other, _)| *other != name);
            if let Some((other, number)) =
                earlier.find_map(|(name, other)| Some((name, port.conflict(other)?)))
            {
                out.push(
                    format!("ports.{name}.publish.port"),
                    format!("{number} is also published by ports.{other}"),
                );
            }
        }
    }

    fn check_port(&self, name: &Name, port: &Port, out: &mut InvalidList) {
        let mut refuse = |field: &str, reason: &str| out.push(format!("ports.{name}.{field}"), reason);
        for (field, first) in [("container", Some(port.container)), ("publish.port", port.host)] {
            if first == Some(0) {
                refuse(field, "must be 1 to 65535");
            } else if first.is_some_and(|first| u64::from(first) + u64::from(port.options.count) > 65536) {
                refuse(field, "the range ends above 65535");
            }
        }
        let mode = self.network_mode();
        let published = port.host.is_some() || port.is_dynamic();
        let remapped = !port.is_ingress()
            && port.host.map_or(published && mode == "host", |host| host != port.container);
        if port.is_ingress() && self.shares_node_network() && port.host == Some(port.container) {
            refuse(
                "publish.port",
                "the task itself listens on this port of its node: choose another, or use mode host",
            );
        }
        if remapped && self.containers.values().any(|container| container.runtime == RuntimeKind::Process) {
            refuse(
                "publish.port",
                "the process runtime cannot map ports: publish the same port that the process listens on",
            );
        } else if remapped && mode == "host" {
            refuse("publish.port", "network mode host cannot map ports: remove publish, or use mode bridge");
        } else if published && mode == "none" {
            refuse(
                "publish.port",
                "network mode none cannot publish ports: remove publish, or use mode bridge",
            );
        }
        if port.host_ip().is_some() && (!published || (mode == "host" && !port.is_ingress())) {
            refuse("publish.hostIp", "needs publish.port and network mode bridge");
        }
    }
}
