//! The firewall check, on rules that firewalld 2.3, ufw 0.36 and nft printed.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::json;

use super::floating::floating;
use super::sample;
use crate::doctor::filter::Filter;
use crate::doctor::needs::{self, ControlPort, Entrance, Entrances};
use crate::doctor::remedy::{Context, findings};
use crate::doctor::{forwarding, transit};

const UFW: &str = include_str!("firewalls/ufw.txt");
const FIREWALLD: &str = include_str!("firewalls/firewalld.json");
const LOCAL: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 11);
const PEER: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 12);

struct OneInterface;

impl Entrances for OneInterface {
    fn at(&self, _: IpAddr) -> Option<Entrance> {
        Some(("eth0".to_owned(), LOCAL))
    }

    fn facing(&self, remote: IpAddr) -> Option<Entrance> {
        self.at(remote)
    }
}

fn nftables(json: &str) -> Filter {
    Filter { nftables: serde_json::from_str(json).unwrap(), iptables: None }
}

fn iptables(listing: &str) -> Filter {
    Filter { iptables: Some(listing.to_owned()), ..Filter::default() }
}

/// The findings on a manager. With a peer, its daemon runs too.
fn report(filter: &Filter, has_peer: bool) -> Vec<String> {
    let desired = sample(|map| {
        map.peers.get_mut(&2).unwrap().address = PEER.to_string();
        map.peers.retain(|id, _| *id == 1 || has_peer);
    });
    let control = [7420, 7421, 7422].map(|port| ControlPort {
        listen: SocketAddr::new(LOCAL.into(), port),
        managers: Vec::from_iter(has_peer.then_some(PEER.into())),
        serves_agents: false,
    });
    let context =
        Context { task_range: "10.210.0.0/16".into(), is_daemon_running: has_peer, ..Context::default() };
    let found = findings(filter, &needs::all(&control, Some(&desired), &OneInterface), &context);
    found.iter().map(|check| format!("{:?}: {}", check.result, check.detail)).collect()
}

#[test]
fn firewalld_fails_until_it_trusts_tasks_and_opens_the_ports() {
    assert_eq!(
        report(&nftables(FIREWALLD), true),
        [
            "Failed: firewalld blocks 4790/udp, 7420/tcp, 7421/tcp, 7422/tcp from the node at 192.168.77.12. Run: sudo \
             firewall-cmd --permanent --add-port=4790/udp --add-port=7420/tcp --add-port=7421/tcp --add-port=7422/tcp && \
             sudo firewall-cmd --reload",
            "Failed: firewalld blocks the overlay network's traffic. Run: sudo firewall-cmd --permanent --zone=trusted \
             --add-source=10.210.0.0/16 && sudo firewall-cmd --reload",
        ]
    );
    assert_eq!(report(&nftables(include_str!("firewalls/firewalld-opened.json")), true), [""; 0]);
}

#[test]
fn a_port_that_is_open_only_to_others_is_blocked() {
    let exemptions =
        "-A INPUT -i qr-+ -j ACCEPT\n-A FORWARD -i qr-+ -j ACCEPT\n-A FORWARD -o qr-+ -j ACCEPT\n";
    assert_eq!(
        report(&iptables(&[exemptions, UFW].concat()), true),
        ["Failed: ufw blocks 4790/udp, 7422/tcp from the node at 192.168.77.12. \
          Run: sudo ufw allow 4790/udp && sudo ufw allow 7422/tcp"]
    );
}

#[test]
fn closed_ports_of_a_single_machine_are_a_warning() {
    assert_eq!(
        report(&iptables(UFW), false),
        ["Warning: ufw blocks 4790/udp, on which other nodes reach the tunnel. Run: sudo ufw allow 4790/udp"],
        "the manager's ports are open to someone"
    );
    let results = report(&nftables(FIREWALLD), false);
    let results: Vec<_> = results.iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(results, ["Failed", "Warning", "Warning"]);
}

/// Its rule for the tunnel wants new connections, but VXLAN is untracked. The members of its set for 7420 are unknown.
#[test]
fn a_hand_written_firewall_gets_commands_for_its_own_chains() {
    let found = report(&nftables(include_str!("firewalls/by-hand.json")), true);
    let commands: Vec<_> =
        found.iter().filter_map(|line| line.split("Run: ").nth(1)?.split("  #").next()).collect();
    assert_eq!(
        commands,
        [
            "sudo nft 'insert rule inet filter input udp dport 4790 accept'",
            r#"sudo nft 'insert rule inet filter forward iifname "qr-*" accept' && sudo nft 'insert rule inet filter forward oifname "qr-*" accept'"#,
            r#"sudo nft 'insert rule inet filter input iifname "qr-*" accept'"#,
        ]
    );
}

#[test]
fn only_a_certain_drop_is_reported() {
    for (rules, is_blocked) in [
        ("-P INPUT DROP", true),
        ("-A INPUT -p tcp -m multiport --dports 22,7400:7420 -j REJECT --reject-with tcp-reset", true),
        ("-A INPUT ! -s 192.168.77.0/24 -i eth+ -j DROP", false),
        ("-A INPUT -m comment --comment \"no -j ACCEPT here\" -j DROP", true),
        ("-A INPUT -i eth0 -m set --match-set banned src -j DROP", false),
        ("-P INPUT DROP\n-A INPUT -m set --match-set friends src -j ACCEPT", false),
        ("-P INPUT DROP\n-A INPUT -g empty\n-A INPUT -j ACCEPT", true),
        ("-P INPUT DROP\n-A INPUT -j LOG\n-A INPUT -j ACCEPT", false),
    ] {
        let found = report(&iptables(rules), true);
        assert_eq!(found.iter().any(|line| line.contains("7420/tcp")), is_blocked, "{rules}: {found:?}");
    }
}

#[test]
fn the_daemon_warns_only_of_a_firewall_that_drops_forwarded_traffic() {
    let warnings = |json| forwarding::findings(&nftables(json), &sample(|_| {}));
    let closed = warnings(FIREWALLD);
    assert!(matches!(&closed[..], [one] if one.starts_with("firewalld blocks the overlay")), "{closed:?}");
    assert_eq!(warnings(include_str!("firewalls/firewalld-opened.json")), [""; 0]);
}

#[test]
fn a_floating_address_needs_vrrp_and_the_port_of_its_proxy() {
    let needs = needs::all(&[], Some(&floating(|_| {})), &OneInterface);
    let remedies = |filter: Filter| -> Vec<String> {
        let found = findings(&filter, &needs, &Context::default());
        let relevant = found.iter().filter(|check| check.detail.contains("floating address"));
        relevant.map(|check| check.detail.split_once("Run: ").unwrap().1.to_owned()).collect()
    };
    assert_eq!(remedies(iptables(UFW)), ["sudo ufw allow from 10.0.0.2", "sudo ufw allow 7454/tcp"]);
    assert!(remedies(nftables(FIREWALLD))[0].contains("--add-protocol=vrrp"));
    for protocol in ["112", "vrrp"] {
        assert_eq!(remedies(iptables(&format!("-A INPUT -p {protocol} -j DROP"))).len(), 1);
        let opened = format!("-A INPUT -p {protocol} -j ACCEPT\n{UFW}");
        assert_eq!(remedies(iptables(&opened)), ["sudo ufw allow 7454/tcp"]);
    }
}

#[test]
fn transit_is_given_up_only_behind_a_firewall_that_passes_the_rest_of_the_overlay() {
    let desired = sample(|map| map.settings.as_mut().unwrap().tunnel = "wireguard".into());
    let interface = json!({"meta": {"key": "iifname"}});
    let port = json!({"payload": {"protocol": "udp", "field": "dport"}});
    for (hook, field, accepted, is_given_up) in [
        ("input", &interface, json!("qr-*"), false),
        ("input", &port, json!({"range": [7453, 7454]}), true),
        ("forward", &interface, json!("qr-*"), false),
        ("forward", &interface, json!({"set": ["qr-wg", "qr-t*"]}), true),
        ("forward", &interface, json!("lo"), false),
    ] {
        let statements = json!([{"match": {"op": "==", "left": field, "right": accepted}}, {"accept": null}]);
        let rules = json!({"nftables": [
            {"chain": {"family": "inet", "table": "own", "name": hook, "type": "filter", "hook": hook, "policy": "drop"}},
            {"rule": {"family": "inet", "table": "own", "chain": hook, "expr": statements}},
        ]});
        let found = transit::blockage(&nftables(&rules.to_string()), &desired);
        assert_eq!(found.is_some(), is_given_up, "{hook} accepts {accepted}: {found:?}");
    }
    let as_documented = nftables(include_str!("firewalls/firewalld-opened.json"));
    assert_eq!(transit::blockage(&as_documented, &desired), None);
}
