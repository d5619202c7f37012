//! Describes what a firewall blocks, with the commands that open it.

use std::collections::{BTreeMap, BTreeSet};

use super::filter::{Blocker, Filter, Packet, Party, VRRP_NAME};
use super::needs::Purpose;
use super::{Check, Outcome};
use crate::plan::TRANSIT_DEVICE;
use crate::plan::floating::VRRP;

pub(super) const NAME: &str = "firewall";

/// What the commands depend on.
#[derive(Debug, Default)]
pub(crate) struct Context {
    pub(crate) task_range: String,
    /// The firewalld zones of the interfaces that are not in the default one.
    pub(crate) zones: BTreeMap<String, String>,
    /// Whether the daemon has had the chance to exempt tasks in iptables.
    pub(crate) is_daemon_running: bool,
}

/// One finding for each firewall and purpose.
pub(crate) fn findings(filter: &Filter, needs: &[(Purpose, Packet)], context: &Context) -> Vec<Check> {
    let mut blocked = BTreeMap::<_, Vec<&Packet>>::new();
    for (purpose, packet) in needs {
        for blocker in filter.blockers(packet) {
            let awaits_exemption =
                matches!(blocker, Blocker::Ufw | Blocker::Iptables) && !context.is_daemon_running;
            if !(purpose.involves_tasks() && awaits_exemption) {
                blocked.entry((*purpose, blocker)).or_default().push(packet);
            }
        }
    }
    let mut checks = Vec::new();
    let mut advised = BTreeSet::new();
    for ((purpose, blocker), packets) in blocked {
        let commands = if purpose.involves_tasks() {
            trust_tasks(&blocker, &packets, context)
        } else if purpose == Purpose::Election {
            allow_vrrp(&blocker, &packets, context)
        } else {
            open(&blocker, &packets, context)
        };
        // One fix may serve several purposes.
        if advised.insert(commands.clone()) {
            checks.push(Check {
                name: check_name(purpose).to_owned(),
                result: if purpose.is_essential() { Outcome::Failed } else { Outcome::Warning },
                detail: format!("{} blocks {}. Run: {commands}", name(&blocker), subject(purpose, &packets)),
            });
        }
    }
    checks
}

/// Advice for ports that are closed on another machine, whose firewall is unknown.
#[must_use]
pub fn open_elsewhere(protocol: &str, ports: &[u16]) -> String {
    let ports: BTreeSet<_> = ports.iter().map(|port| format!("{port}/{protocol}")).collect();
    format!("with ufw: {}; with firewalld: {}", ufw(&ports), firewalld("", &ports))
}

/// Before a machine joins, only its installer knows whether it needs these ports, and selects them by name.
const fn check_name(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::FutureControl => "firewall (manager)",
        Purpose::FutureTunnel => "firewall (tunnel)",
        _ => NAME,
    }
}

fn name(blocker: &Blocker) -> String {
    match blocker {
        Blocker::Firewalld => "firewalld".to_owned(),
        Blocker::Ufw => "ufw".to_owned(),
        Blocker::Iptables => "iptables".to_owned(),
        Blocker::Nftables(chain) => format!("the nftables chain {chain}"),
    }
}

fn ports(packets: &[&Packet]) -> BTreeSet<String> {
    packets.iter().map(|packet| format!("{}/{}", packet.port, packet.protocol)).collect()
}

fn subject(purpose: Purpose, packets: &[&Packet]) -> String {
    let ports = Vec::from_iter(ports(packets)).join(", ");
    let source = match packets.first().map(|packet| packet.source) {
        Some(Party::Address(address)) => address.to_string(),
        _ => String::new(),
    };
    match purpose {
        Purpose::Member => format!("{ports} from the node at {source}"),
        Purpose::Overlay => "the overlay network's traffic".to_owned(),
        Purpose::Election => {
            format!("VRRP from the node at {source}, so a floating address cannot move safely")
        }
        Purpose::FutureControl => format!("{ports}, on which clients and other nodes reach a manager"),
        Purpose::FutureTunnel => format!("{ports}, on which other nodes reach the tunnel"),
        Purpose::Outbound => "connections from tasks to the outside".to_owned(),
        Purpose::PublishedPort => "published ports".to_owned(),
        Purpose::Transit => format!("the traffic of {TRANSIT_DEVICE}"),
        Purpose::ApiProxy => format!("{ports}, through which a floating address serves the API"),
        Purpose::Gateway => format!("the gateway's {ports} from outside"),
    }
}

fn ufw(ports: &BTreeSet<String>) -> String {
    Vec::from_iter(ports.iter().map(|port| format!("sudo ufw allow {port}"))).join(" && ")
}

fn firewalld(zone_option: &str, ports: &BTreeSet<String>) -> String {
    let additions = Vec::from_iter(ports.iter().map(|port| format!("--add-port={port}"))).join(" ");
    format!("sudo firewall-cmd --permanent {zone_option}{additions} && sudo firewall-cmd --reload")
}

/// Chains commands whose effect ends at the next boot, with a reminder in the form of a shell comment.
fn until_reboot(commands: impl Iterator<Item = String>) -> String {
    format!("{}  # and add the same to the saved rules", chained(commands))
}

/// Chains the distinct commands.
fn chained(commands: impl Iterator<Item = String>) -> String {
    Vec::from_iter(commands.collect::<BTreeSet<_>>()).join(" && ")
}

fn nft_accept(chain: &str, condition: &str) -> String {
    format!("sudo nft 'insert rule {} {condition} accept'", chain.replace('\'', r"'\''"))
}

fn zone_option(packet: &Packet, context: &Context) -> String {
    context.zones.get(&packet.input).map(|zone| format!("--zone={zone} ")).unwrap_or_default()
}

fn open(blocker: &Blocker, packets: &[&Packet], context: &Context) -> String {
    let each = packets.iter();
    match blocker {
        Blocker::Ufw => ufw(&ports(packets)),
        Blocker::Firewalld => {
            let mut by_zone = BTreeMap::<_, Vec<&Packet>>::new();
            for packet in each {
                by_zone.entry(zone_option(packet, context)).or_default().push(packet);
            }
            Vec::from_iter(by_zone.iter().map(|(zone, packets)| firewalld(zone, &ports(packets))))
                .join(" && ")
        }
        Blocker::Iptables => {
            until_reboot(each.map(|one| {
                format!("sudo iptables -I INPUT -p {} --dport {} -j ACCEPT", one.protocol, one.port)
            }))
        }
        Blocker::Nftables(chain) => {
            until_reboot(each.map(|one| nft_accept(chain, &format!("{} dport {}", one.protocol, one.port))))
        }
    }
}

fn allow_vrrp(blocker: &Blocker, packets: &[&Packet], context: &Context) -> String {
    match blocker {
        // Not every version of ufw can name the protocol.
        Blocker::Ufw => chained(packets.iter().filter_map(|packet| match packet.source {
            Party::Address(node) => Some(format!("sudo ufw allow from {node}")),
            Party::Outside(_) => None,
        })),
        Blocker::Firewalld => {
            let zones = packets.iter().map(|packet| zone_option(packet, context));
            let additions =
                zones.map(|zone| format!("sudo firewall-cmd --permanent {zone}--add-protocol={VRRP_NAME}"));
            format!("{} && sudo firewall-cmd --reload", chained(additions))
        }
        Blocker::Iptables => {
            until_reboot(std::iter::once(format!("sudo iptables -I INPUT -p {VRRP} -j ACCEPT")))
        }
        Blocker::Nftables(chain) => {
            until_reboot(std::iter::once(nft_accept(chain, &format!("meta l4proto {VRRP}"))))
        }
    }
}

fn trust_tasks(blocker: &Blocker, packets: &[&Packet], context: &Context) -> String {
    let is_forwarded = packets.iter().any(|packet| packet.output.is_some());
    match blocker {
        Blocker::Firewalld => format!(
            "sudo firewall-cmd --permanent --zone=trusted --add-source={} && sudo firewall-cmd --reload",
            context.task_range
        ),
        Blocker::Nftables(chain) => {
            let sides = std::iter::once("iifname").chain(is_forwarded.then_some("oifname"));
            until_reboot(sides.map(|side| nft_accept(chain, &format!("{side} \"qr-*\""))))
        }
        // Only the operator's own rules come before the daemon's exemptions.
        Blocker::Ufw | Blocker::Iptables => until_reboot(packets.iter().map(|packet| match &packet.output {
            None => "sudo iptables -I INPUT -i qr-+ -j ACCEPT".to_owned(),
            Some(output) => {
                let [input, output] =
                    [&packet.input, output].map(|name| if name.starts_with("qr-") { "qr-+" } else { name });
                format!("sudo iptables -I DOCKER-USER -i {input} -o {output} -j RETURN")
            }
        })),
    }
}
