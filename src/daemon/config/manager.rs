//! Configuration of a manager.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_daemon_shared::plaintext;
use quorate_jobfile::document::{Node, Problems, fields};
use quorate_manager::{Address, ManagerConfig, WatchLimits};
use quorate_model::{Name, Settings, Strategy};
use quorate_pki::Mode;
use quorate_raft::{RaftConfig, TimerError, Timers};
use quorate_telemetry::logging::{Identity, LogConfig};

use super::flags::ManagerRunArgs;
use super::layers::{Layers, Schema, list, number};
use super::tls::TlsSettings;
use super::{LOG_KEYS, files, host_port, log, socket};

/// Read when no file is given.
pub const DEFAULT_FILE: &str = "/etc/quorate/manager.toml";

/// The default of `node.disk_reserve`.
const DISK_RESERVE: u64 = 256 << 20;

pub(super) const SCHEMA: Schema = Schema {
    prefix: "QUORATE_MANAGER_",
    keys: &[
        "node.name",
        "node.data_dir",
        "node.dedicated",
        "node.disk_reserve",
        "node.zone",
        "api.listen",
        "api.advertise",
        "api.drain_delay",
        "agents.listen",
        "agents.advertise",
        "admin.listen",
        "cluster.join",
        "raft.listen",
        "raft.advertise",
        "raft.profile",
        "raft.heartbeat",
        "raft.election_timeout",
        "raft.snapshot_every",
        "scheduler.strategy",
        "nodes.lease",
        "nodes.orphan_after",
        "nodes.suspect_for",
        "tasks.history",
        "watches.history_size",
        LOG_KEYS[0],
        LOG_KEYS[1],
        "backup.dir",
        "backup.every",
        "backup.keep",
        "tls.mode",
        "tls.dir",
        "tls.api_names",
        "tls.api_cert",
        "tls.api_key",
    ],
    tables: &["cluster.managers"],
};

/// Resolved manager configuration.
#[derive(Debug)]
pub struct Loaded {
    /// What a manager is started with.
    pub config: ManagerConfig,
    pub(crate) log: LogConfig,
    /// In a TLS mode, `config.security` is plaintext-loopback until it is replaced by opening this.
    pub tls: TlsSettings,
    /// Whether `node run` starts no agent.
    pub dedicated: bool,
}

/// Merges files, environment and flags. Reports every error with its origin.
pub fn load(
    args: &ManagerRunArgs,
    environment: impl IntoIterator<Item = (String, String)>,
    security: Option<Mode>,
) -> Result<Loaded, Problems> {
    let mut layers = Layers::new(SCHEMA);
    layers.files(&files(&args.config, DEFAULT_FILE));
    layers.environment(environment);
    layers.flag("--name", "node.name", args.name.as_ref());
    layers.flag("--data-dir", "node.data_dir", args.data_dir.as_ref());
    layers.flag("--api-listen", "api.listen", args.api_listen.as_ref());
    layers.flag("--agents-listen", "agents.listen", args.agents_listen.as_ref());
    layers.flag("--raft-listen", "raft.listen", args.raft_listen.as_ref());
    layers.flag("--admin-listen", "admin.listen", args.admin_listen.as_ref());
    layers.flag("--managers", "cluster.managers", args.managers.as_ref());
    layers.flag("--join", "cluster.join", args.join.as_ref());
    layers.flag("--log-level", "log.level", args.log.level.as_ref());
    layers.flag("--log-format", "log.format", args.log.format.as_ref());
    layers.flag("--tls-dir", "tls.dir", args.tls_dir.as_ref());
    layers.flag("--security", "tls.mode", security);
    let loaded = read(&mut layers);
    layers.finish(loaded)
}

fn read(layers: &mut Layers) -> Option<Loaded> {
    let name = layers.require("node.name", "--name", |node| {
        Name::parse("", &fields::text(node)?).map_err(|invalid| invalid.reason)
    });
    let data_dir = layers.require("node.data_dir", "--data-dir", fields::text).map(PathBuf::from);
    let dedicated = layers.get("node.dedicated", fields::flag).unwrap_or(false);
    let disk_reserve = layers.get("node.disk_reserve", disk_reserve).unwrap_or(DISK_RESERVE);
    let zone = layers.get("node.zone", fields::text).map(|zone| zone.trim().to_owned());
    let api = address(layers, "api", 7420);
    let drain = layers.get("api.drain_delay", fields::duration).unwrap_or(quorate_manager::DRAIN);
    let agents = address(layers, "agents", 7421);
    let raft = address(layers, "raft", 7422);
    let admin = Address::at(layers.get("admin.listen", socket).unwrap_or_else(|| loopback(7480)));
    let consensus = consensus(layers);
    let settings = settings(layers);
    let suspect_for = layers.get("nodes.suspect_for", fields::duration);
    let watches = watches(layers);
    let backup = super::backup::read(layers, data_dir.as_deref());
    let tls = TlsSettings::read(layers, data_dir.as_deref());
    let security = plaintext(tls.mode).unwrap_or_default();
    let identity = Identity::Manager(name.as_ref().map(ToString::to_string).unwrap_or_default());
    let log = log(layers, identity);
    let join = layers.get("cluster.join", |node| list(node)?.into_iter().map(super::address).collect());
    let join: Vec<String> = join.unwrap_or_default();
    // A joining manager never bootstraps a cluster.
    let managers = if join.is_empty() { managers(layers, name.as_ref()?, &raft)? } else { BTreeMap::new() };
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let config = ManagerConfig {
        name: name?,
        zone,
        data_dir: data_dir?,
        disk_reserve,
        api,
        drain,
        agents,
        raft,
        admin,
        managers,
        join,
        consensus,
        security,
        settings,
        suspect_for,
        resync: quorate_manager::RESYNC,
        compare: quorate_manager::COMPARE,
        watches,
        backup,
        version,
        log: None,
    };
    Some(Loaded { config, log, tls, dedicated })
}

fn disk_reserve(node: &Node) -> Result<u64, String> {
    if fields::scalar(node).is_ok_and(|text| text == "0") {
        return Ok(0);
    }
    let bytes = Some(fields::memory(node)?).filter(|bytes| (16 << 20..=16 << 30).contains(bytes));
    bytes.ok_or_else(|| "out of range: use 16MiB to 16GiB, or 0 for none".to_owned())
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn address(layers: &mut Layers, table: &str, port: u16) -> Address {
    let listen = layers.get(&format!("{table}.listen"), socket).unwrap_or_else(|| loopback(port));
    let path = format!("{table}.advertise");
    let advertise = layers.get(&path, host_port);
    if listen.ip().is_unspecified() && advertise.is_none() {
        let message = format!(
            "{listen} is a wildcard address: set {path} to the address that others should connect to"
        );
        layers.refuse(&format!("{table}.listen"), &message);
    }
    Address { listen, advertise }
}

/// The initial members. Defaults to this manager only.
fn managers(layers: &mut Layers, name: &Name, raft: &Address) -> Option<BTreeMap<Name, String>> {
    let own = raft.advertised(raft.listen);
    let given = layers.table("cluster.managers", |key, node| {
        let name = Name::parse("", key).map_err(|invalid| invalid.reason)?;
        Ok((name, host_port(node)?))
    });
    if given.is_empty() {
        return Some([(name.clone(), own)].into());
    }
    let managers: BTreeMap<Name, String> = given.into_iter().map(|(_, manager)| manager).collect();
    let path = format!("cluster.managers.{name}");
    match managers.get(name) {
        None => {
            let known: Vec<&str> = managers.keys().map(Name::as_str).collect();
            let message = format!(
                "{name} is not listed in cluster.managers ({}): add it, or correct the name",
                known.join(", ")
            );
            layers.refuse("node.name", &message);
            None
        }
        Some(address) if *address != own => {
            let message = format!(
                "{address} is not this manager's Raft address ({own}): make it agree with raft.listen or raft.advertise"
            );
            layers.refuse(&path, &message);
            None
        }
        Some(_) => Some(managers),
    }
}

fn consensus(layers: &mut Layers) -> RaftConfig {
    let mut out = RaftConfig::default();
    let profile = layers.get("raft.profile", |node| match fields::text(node)?.as_str() {
        "lan" => Ok(Timers::LAN),
        "wan" => Ok(Timers::WAN),
        word => Err(format!("{word:?} is unknown; use lan, or wan for managers in several regions")),
    });
    let mut timers = profile.unwrap_or_default();
    let heartbeat = layers.get("raft.heartbeat", fields::duration);
    let election = layers.get("raft.election_timeout", |node| {
        let spans: Vec<Duration> = list(node)?
            .iter()
            .map(|text| quorate_base::parse_duration(text).map_err(|error| error.to_string()))
            .collect::<Result<_, _>>()?;
        match spans[..] {
            [min, max] if min < max => Ok((min, max)),
            _ => Err("expected a minimum and a larger maximum, such as [\"150ms\", \"300ms\"]".to_owned()),
        }
    });
    timers.heartbeat = heartbeat.unwrap_or(timers.heartbeat);
    (timers.election_min, timers.election_max) =
        election.unwrap_or((timers.election_min, timers.election_max));
    if let Err(wrong) = timers.check() {
        // Blame the key that was set; the other may come from the profile.
        let path = match wrong {
            TimerError::Heartbeat { .. } if heartbeat.is_some() => "raft.heartbeat",
            _ => "raft.election_timeout",
        };
        layers.refuse(path, &wrong.to_string());
    }
    out.timers = timers;
    // A profile is a starting point, but a timeout that was spelled out is kept exactly.
    out.adaptive_timers = election.is_none();
    let every = layers.get("raft.snapshot_every", |node| number(node, 100, 100_000_000));
    out.snapshot_every = every.unwrap_or(out.snapshot_every);
    out
}

fn watches(layers: &mut Layers) -> WatchLimits {
    let bytes = layers.get("watches.history_size", |node| {
        let bytes =
            usize::try_from(fields::memory(node)?).ok().filter(|bytes| (1 << 20..=1 << 30).contains(bytes));
        bytes.ok_or_else(|| "out of range: use 1MiB to 1GiB".to_owned())
    });
    WatchLimits { bytes: bytes.unwrap_or(WatchLimits::DEFAULT.bytes), ..WatchLimits::DEFAULT }
}

fn settings(layers: &mut Layers) -> Settings {
    let mut out = Settings::default();
    let strategy = layers.get("scheduler.strategy", |node| {
        let word = fields::text(node)?;
        [Strategy::Spread, Strategy::Binpack]
            .into_iter()
            .find(|strategy| strategy.as_str() == word)
            .ok_or_else(|| format!("{word:?} is unknown; use spread or binpack"))
    });
    out.strategy = strategy.unwrap_or(out.strategy);
    out.node_lease = layers.get("nodes.lease", fields::duration).unwrap_or(out.node_lease);
    out.orphan_after = layers.get("nodes.orphan_after", fields::duration).unwrap_or(out.orphan_after);
    let history = layers.get("tasks.history", |node| number(node, 0, 100));
    out.task_history = history.and_then(|kept| u32::try_from(kept).ok()).unwrap_or(out.task_history);
    if let Err(invalid) = out.validate() {
        for one in invalid.0 {
            let path = match one.path.as_str() {
                "nodeLease" => "nodes.lease",
                "orphanAfter" => "nodes.orphan_after",
                _ => "tasks.history",
            };
            layers.refuse(path, &one.reason);
        }
    }
    out
}

#[cfg(test)]
mod tests;
