//! Compares the host's firewall with what the node needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use super::Check;
use super::filter::{Blocker, Filter, Packet};
use super::needs::{self, ControlPort, Entrance, Entrances, Purpose};
use super::remedy::{self, Context, NAME};
use crate::host::command::{json, locate, run};
use crate::host::{firewall, links, uplink};
use crate::plan::links::{Link, Route};
use crate::{Desired, daemon};

struct Host {
    links: Vec<Link>,
    routes: Vec<Route>,
}

impl Host {
    fn default_entrance(&self) -> Option<Entrance> {
        let default =
            self.routes.iter().find(|route| route.dst == "default").and_then(|route| route.dev.as_ref());
        // Without a default route, the first interface is usually a physical one.
        let candidates = self.links.iter().filter(|link| default.is_none_or(|name| link.ifname == *name));
        let addresses = candidates.flat_map(|link| &link.addr_info).filter(|own| own.scope == "global");
        addresses.filter_map(|own| own.local).filter(|ip| !ip.is_unspecified()).find_map(|ip| self.at(ip))
    }
}

impl Entrances for Host {
    fn at(&self, local: IpAddr) -> Option<Entrance> {
        if local.is_unspecified() {
            return self.default_entrance();
        }
        let IpAddr::V4(address) = local else { return None };
        let link = self.links.iter().find(|link| link.has(local) && link.ifname != "lo")?;
        Some((link.ifname.clone(), address))
    }

    fn facing(&self, remote: IpAddr) -> Option<Entrance> {
        self.at(uplink::source_towards(remote).filter(|local| *local != remote)?)
    }
}

/// Checks that the firewall passes the `control` ports, and the traffic of the `overlay` whose daemon is in `dir`.
pub async fn check_firewall(dir: &Path, control: &[ControlPort], overlay: Option<&Desired>) -> Vec<Check> {
    match Box::pin(examine(dir, control, overlay)).await {
        Ok(findings) if findings.is_empty() => {
            vec![Check::new(NAME, Ok("no rule blocks this node's traffic".to_owned()))]
        }
        Ok(findings) => findings,
        Err(error) => vec![Check::new(NAME, Err(format!("not checked: {error}"))).optional()],
    }
}

async fn examine(
    dir: &Path,
    control: &[ControlPort],
    overlay: Option<&Desired>,
) -> Result<Vec<Check>, String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("only root can read its rules".to_owned());
    }
    // Before the rules are read, so that a running daemon has already added its own.
    let is_daemon_running = daemon::status(dir).await.is_ok_and(|status| status.gateway.is_some());
    let mut filter = Filter { iptables: firewall::list().await?, ..Filter::default() };
    if locate("nft").is_ok() {
        filter.nftables = json("nft --json --terse list ruleset").await?;
    }
    let host = Host { links: links::list().await?, routes: links::routes().await? };
    let needs = needs::all(control, overlay, &host);
    let context = Context {
        task_range: overlay.map(|desired| desired.settings().task_range).unwrap_or_default(),
        zones: zones(&filter, &needs).await,
        is_daemon_running,
    };
    Ok(remedy::findings(&filter, &needs, &context))
}

/// The zones of the interfaces on which firewalld closes a port.
async fn zones(filter: &Filter, needs: &[(Purpose, Packet)]) -> BTreeMap<String, String> {
    let closed = needs.iter().filter(|(purpose, packet)| {
        !purpose.involves_tasks() && filter.blockers(packet).contains(&Blocker::Firewalld)
    });
    let mut zones = BTreeMap::new();
    for interface in closed.map(|(_, packet)| &packet.input).collect::<BTreeSet<_>>() {
        if let Ok(zone) = run(&format!("firewall-cmd --get-zone-of-interface={interface}"), "").await {
            zones.insert(interface.clone(), zone.trim().to_owned());
        }
    }
    zones
}
