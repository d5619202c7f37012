//! The configuration files that the flags of `cluster init` and `cluster join` produce.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use quorate_daemon_shared::{NodeOptions, addresses};
use quorate_model::Name;
use toml::{Table, Value};

use super::detect;
use crate::error::Error;

const DEFAULT_PORT: u16 = 7420;
/// Keys that a node derives from its directory and its certificate.
const DERIVED: [&str; 6] =
    ["node.name", "node.data_dir", "tls.mode", "tls.dir", "cluster.managers", "cluster.join"];

/// The manager's and the agent's configuration files. `advertised` are the addresses of `--advertise`, and `seeds` those to join at.
pub fn render(options: &NodeOptions, advertised: &[IpAddr], seeds: &[String]) -> Result<[String; 2], Error> {
    let name = match &options.name {
        Some(name) => Name::parse("--name", name).map_err(|invalid| Error::invalid(invalid.to_string()))?,
        None => detect::name()?,
    };
    let host = match (&options.advertise, options.listen.filter(|ip| !ip.is_unspecified())) {
        (Some(host), _) => host.clone(),
        (None, Some(ip)) => ip.to_string(),
        (None, None) => detect::address(seeds.first().map(String::as_str))?.to_string(),
    };
    let listen = listen_address(&host, advertised, options.listen);
    let admin = options.admin_listen.unwrap_or(Ipv4Addr::LOCALHOST.into());
    let port = options.port.unwrap_or(DEFAULT_PORT);
    let at = |ip, offset: u16| SocketAddr::new(ip, port + offset).to_string();

    let mut manager = Table::new();
    let mut agent = Table::new();
    set(&mut manager, "node.name", name.as_str());
    set(&mut manager, "node.dedicated", options.dedicated);
    for (table, offset) in [("api", 0), ("agents", 1), ("raft", 2)] {
        set(&mut manager, &format!("{table}.listen"), at(listen, offset));
        if host.parse() != Ok(listen) {
            set(&mut manager, &format!("{table}.advertise"), addresses::with_port(&host, port + offset));
        }
    }
    set(&mut manager, "admin.listen", at(admin, 60));
    set(&mut manager, "tls.api_names", options.api_names.clone());
    set(&mut agent, "admin.listen", at(admin, 61));
    // The node learns the managers with its certificate.
    set(&mut agent, "managers", Vec::<String>::new());
    for (key, value) in &options.labels {
        if options.dedicated && key == "zone" {
            set(&mut manager, "node.zone", value.as_str());
        }
        set(&mut agent, &format!("node.labels.{key}"), value.as_str());
    }
    render_network(options, &mut agent)?;
    if !options.runtimes.is_empty() {
        set(&mut agent, "runtimes", options.runtimes.clone());
    }
    if let Some(socket) = &options.docker_socket {
        // A service has another working directory.
        let path = PathBuf::from(socket.strip_prefix("unix://").unwrap_or(socket));
        let path = std::path::absolute(&path).unwrap_or(path);
        set(&mut agent, "docker.socket", path.to_string_lossy().into_owned());
    }
    for (key, value) in &options.settings {
        match key.split_once('.') {
            Some((_, path)) if DERIVED.iter().any(|derived| path.starts_with(derived)) => {
                return Err(Error::invalid(format!("--set {key:?}: a node manages this setting itself")));
            }
            Some(("manager", path)) => set(&mut manager, path, value.as_str()),
            Some(("agent", path)) => set(&mut agent, path, value.as_str()),
            _ => {
                return Err(Error::invalid(format!("--set {key:?}: start the key with manager. or agent.")));
            }
        }
    }
    Ok([manager, agent].map(|table| {
        format!("# Restart the node after editing. See docs/reference/configuration.md.\n{table}")
    }))
}

/// The value of `--listen`, or its default for the `host` that has the addresses `advertised`.
pub(super) fn listen_address(host: &str, advertised: &[IpAddr], given: Option<IpAddr>) -> IpAddr {
    let has_only_ipv6 = !advertised.is_empty() && advertised.iter().all(IpAddr::is_ipv6);
    let wildcard = if has_only_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    given.or(host.parse().ok()).unwrap_or(wildcard)
}

fn render_network(options: &NodeOptions, agent: &mut Table) -> Result<(), Error> {
    if let Some(name) = &options.data_interface {
        nix::net::if_::if_nametoindex(name.as_str()).map_err(|_| {
            Error::invalid(format!("--data-interface: this machine has no interface {name:?}"))
                .hint("ip -brief address    list its interfaces")
        })?;
        set(agent, "network.interface", name.as_str());
    }
    let advertised = options.advertise.as_deref().filter(|_| options.data_interface.is_none());
    if let Some(address) = options.data_address.or_else(|| addresses::data_address(advertised?).ok()) {
        set(agent, "network.address", address.to_string());
    }
    Ok(())
}

/// Sets a dotted key. It has at most three parts, because the name of a label may contain dots.
fn set(root: &mut Table, path: &str, value: impl Into<Value>) {
    fn insert(table: &mut Table, path: &[&str], value: Value) {
        let [key, rest @ ..] = path else { return };
        if rest.is_empty() {
            table.insert((*key).to_owned(), value);
            return;
        }
        let mut inner = table.get(*key).and_then(Value::as_table).cloned().unwrap_or_default();
        insert(&mut inner, rest, value);
        table.insert((*key).to_owned(), inner.into());
    }
    insert(root, &path.splitn(3, '.').collect::<Vec<_>>(), value.into());
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    fn render(flags: &str) -> [Table; 2] {
        let words = shlex::split(&format!("init --name m1 {flags}")).unwrap();
        let matches =
            NodeOptions::augment_args(clap::Command::new("init")).try_get_matches_from(words).unwrap();
        let options = NodeOptions::from_arg_matches(&matches).unwrap();
        super::render(&options, &[], &[]).unwrap().map(|text| text.parse().unwrap())
    }

    #[test]
    fn listen_and_advertise_addresses_default_to_each_other() {
        for (flags, listen, advertise) in [
            ("--advertise 10.0.0.1", "10.0.0.1:7422", None),
            ("--listen 10.0.0.1 --port 9000", "10.0.0.1:9002", None),
            ("--advertise m1.example", "0.0.0.0:7422", Some("m1.example:7422")),
            ("--advertise [fd00::1] --listen ::", "[::]:7422", Some("[fd00::1]:7422")),
        ] {
            let [manager, _] = render(flags);
            let key = |key: &str| manager["raft"].get(key).and_then(Value::as_str);
            assert_eq!((key("listen"), key("advertise")), (Some(listen), advertise), "{flags}");
        }
    }

    #[test]
    fn values_stay_text_in_the_files() {
        let [_, agent] =
            render("--listen ::1 --label 'example.com/a=\"\n[x]' --docker-socket unix:///run/d.sock");
        assert_eq!(agent["node"]["labels"]["example.com/a"].as_str(), Some("\"\n[x]"));
        assert_eq!(agent["docker"]["socket"].as_str(), Some("/run/d.sock"));
    }
}
