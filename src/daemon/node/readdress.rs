//! Works out the settings of a node whose address has changed, and edits its files. Other settings and comments stay.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_daemon_shared::addresses::with_port;
use quorate_manager::{Address, ManagerConfig};
use quorate_pki::ManagerAddresses;
use toml_edit::{DocumentMut, Item, TableLike};

use super::dir::NodeConfig;
use crate::error::Error;

/// Where a node listens, and the host that others connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The address that it binds.
    pub listen: IpAddr,
    /// The advertised host name or IP address.
    pub host: String,
}

/// The new value of a key, or `None` to remove it.
#[derive(Debug, PartialEq, Eq)]
pub struct Edit {
    table: &'static str,
    key: &'static str,
    value: Option<String>,
}

/// A node's move from one endpoint to another.
#[derive(Debug)]
pub struct Move {
    /// The endpoint in its configuration.
    pub from: Endpoint,
    /// The new endpoint.
    pub to: Endpoint,
}

impl Endpoint {
    /// The endpoint at which agents reach this manager.
    pub fn of(config: &ManagerConfig) -> Self {
        let advertised = config.agents.advertised(config.agents.listen);
        Self { listen: config.agents.listen.ip(), host: host_of(&advertised).to_owned() }
    }

    /// The endpoint for the given flags. `detect` is asked only if the machine has lost the address to listen on.
    pub fn moved(
        &self,
        host: Option<String>,
        listen: Option<IpAddr>,
        is_local: impl Fn(IpAddr) -> bool,
        detect: impl FnOnce() -> Result<IpAddr, Error>,
    ) -> Result<Self, Error> {
        // Otherwise it is behind NAT or has a host name, and the two change separately.
        let is_direct = self.ip() == Some(self.listen);
        let listen = match (listen, &host) {
            (Some(ip), _) => ip,
            (None, Some(host)) if is_direct => host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            _ if is_local(self.listen) => self.listen,
            _ => detect()?,
        };
        let follows_listen = is_direct && !listen.is_unspecified();
        let host =
            host.unwrap_or_else(|| if follows_listen { listen.to_string() } else { self.host.clone() });
        Ok(Self { listen, host })
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl Move {
    /// The changes to `manager.toml`.
    pub fn manager_edits(&self, config: &ManagerConfig) -> Vec<Edit> {
        let mut edits = Vec::new();
        for (table, old) in [("api", &config.api), ("agents", &config.agents), ("raft", &config.raft)] {
            let new = self.address(old);
            if new != *old {
                edits.push(Edit { table, key: "listen", value: Some(new.listen.to_string()) });
                edits.push(Edit { table, key: "advertise", value: new.advertise });
            }
        }
        edits.extend(self.admin_edit(config.admin.listen));
        edits
    }

    /// The changes to `agent.toml`. `data_address` replaces `network.address`.
    pub fn agent_edits(&self, config: &NodeConfig, data_address: Option<IpAddr>) -> Vec<Edit> {
        let network = &config.agent.config.network.node;
        let announced = match network.address {
            _ if data_address.is_some() => data_address,
            // Without the key, the agent finds the address itself.
            Some(old) if Some(old) == self.from.ip() => self.to.ip(),
            old => old.map(|old| self.bound_ip(old)),
        };
        let listen = network.listen.map(|old| self.bound_ip(old));
        let changes = [("address", network.address, announced), ("listen", network.listen, listen)];
        let changes = changes.into_iter().filter(|(_, old, new)| old != new);
        let edits =
            changes.map(|(key, _, new)| Edit { table: "network", key, value: new.map(|ip| ip.to_string()) });
        edits.chain(config.agent.admin.and_then(|admin| self.admin_edit(admin))).collect()
    }

    /// A listener after the move. One on another interface, or behind a load balancer, keeps that part.
    fn address(&self, old: &Address) -> Address {
        let ip = if old.listen.ip() == self.from.listen { self.to.listen } else { old.listen.ip() };
        let listen = SocketAddr::new(ip, old.listen.port());
        let advertised = with_host(&old.advertised(old.listen), &self.from.host, &self.to.host);
        let is_implied = advertised == listen.to_string()
            || (old.advertise.is_none() && self.from.ip() != Some(old.listen.ip()));
        Address { listen, advertise: (!is_implied).then_some(advertised) }
    }

    fn admin_edit(&self, old: SocketAddr) -> Option<Edit> {
        let new = SocketAddr::new(self.bound_ip(old.ip()), old.port());
        (new != old).then(|| Edit { table: "admin", key: "listen", value: Some(new.to_string()) })
    }

    /// Follows the move with an address that is not advertised. It never becomes reachable from more interfaces.
    fn bound_ip(&self, old: IpAddr) -> IpAddr {
        let is_specific = |ip: &IpAddr| !ip.is_unspecified();
        let has_moved = !old.is_loopback()
            && is_specific(&old)
            && (old == self.from.listen || Some(old) == self.from.ip());
        let new = Some(self.to.listen).filter(is_specific).or(self.to.ip());
        new.filter(|_| has_moved).unwrap_or(old)
    }
}

/// A manager's addresses on another host, with the same ports.
pub fn manager_at(manager: &ManagerAddresses, host: &str) -> ManagerAddresses {
    let moved = |address: &str| with_host(address, host_of(&manager.agents), host);
    ManagerAddresses {
        name: manager.name.clone(),
        api: moved(&manager.api),
        agents: moved(&manager.agents),
        raft: moved(&manager.raft),
    }
}

pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host.trim_matches(['[', ']']))
}

/// Replaces the host of `HOST:PORT` if it is `old`.
fn with_host(address: &str, old: &str, new: &str) -> String {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    port.filter(|_| host_of(address) == old).map_or_else(|| address.to_owned(), |port| with_port(new, port))
}

/// Applies edits to the text of a configuration file.
pub fn apply(text: &str, edits: &[Edit]) -> Result<String, String> {
    let mut document: DocumentMut =
        text.parse().map_err(|error: toml_edit::TomlError| error.message().to_owned())?;
    for Edit { table, key, value } in edits {
        let item = document.entry(table).or_insert_with(toml_edit::table);
        let entries: &mut dyn TableLike =
            item.as_table_like_mut().ok_or_else(|| format!("{table} is not a table"))?;
        match value {
            // Assigning to the entry keeps the comment above its key.
            Some(value) => *entries.entry(key).or_insert(Item::None) = toml_edit::value(value),
            None => drop(entries.remove(key)),
        }
    }
    Ok(document.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(text: &str) -> Endpoint {
        let (listen, host) = text.split_once(' ').unwrap();
        Endpoint { listen: listen.parse().unwrap(), host: host.to_owned() }
    }

    #[test]
    fn only_what_has_changed_is_replaced() {
        let detected: IpAddr = "10.1.0.1".parse().unwrap();
        for (old, host, listen, new) in [
            ("10.0.0.1 10.0.0.1", None, None, "10.1.0.1 10.1.0.1"),
            ("10.1.0.1 10.1.0.1", None, None, "10.1.0.1 10.1.0.1"),
            ("10.0.0.1 10.0.0.1", Some("fd00::1"), None, "fd00::1 fd00::1"),
            ("10.0.0.1 10.0.0.1", Some("m1.example"), None, "0.0.0.0 m1.example"),
            ("10.0.0.1 10.0.0.1", None, Some("10.2.0.1"), "10.2.0.1 10.2.0.1"),
            ("0.0.0.0 192.0.2.1", Some("192.0.2.9"), None, "0.0.0.0 192.0.2.9"),
            ("10.0.0.1 192.0.2.1", None, None, "10.1.0.1 192.0.2.1"),
        ] {
            let is_local = |ip: IpAddr| ip == detected || ip.is_unspecified();
            let listen = listen.map(|ip: &str| ip.parse().unwrap());
            let moved = endpoint(old).moved(host.map(str::to_owned), listen, is_local, || Ok(detected));
            assert_eq!(moved.unwrap(), endpoint(new), "{old} {host:?}");
        }
    }

    #[test]
    fn comments_ports_and_a_load_balancer_survive_a_move() {
        let mut config = ManagerConfig::on_loopback("m1".parse().unwrap(), "/d".into());
        config.api = Address { listen: "10.0.0.1:1".parse().unwrap(), advertise: Some("lb:443".to_owned()) };
        config.agents = Address::at("10.0.0.1:2".parse().unwrap());
        config.raft = Address::at("10.9.0.1:3".parse().unwrap());
        let change = Move { from: Endpoint::of(&config), to: endpoint("fd00::1 fd00::1") };
        let text = "api = { listen = \"10.0.0.1:1\", advertise = \"lb:443\" }\n[agents]\n# ours\nlisten = \"10.0.0.1:2\"\n";
        let edited = apply(text, &change.manager_edits(&config)).unwrap();
        assert_eq!(edited, text.replace("10.0.0.1", "[fd00::1]"));
    }
}
