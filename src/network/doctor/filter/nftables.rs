//! Reads the output of `nft --json list ruleset`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Applies, Blocker, Chains, Packet, Party, Verdict, names_interface};

/// The field of a packet that a rule looks at.
enum Field<'p> {
    Name(&'p str),
    Interface(&'p str),
    Address(Party),
    Port(u16),
    /// The packet has no such header, so no comparison holds.
    Absent,
}

/// With `skips_iptables`, leaves out the table that `iptables` manages, most of whose matches nft cannot show.
pub(super) fn blockers(ruleset: &Value, packet: &Packet, skips_iptables: bool) -> Vec<Blocker> {
    let objects = || ruleset["nftables"].as_array().into_iter().flatten();
    let mut tables = BTreeMap::<_, Chains<'_>>::new();
    for rule in objects().filter_map(|object| object.get("rule")) {
        let chains = tables.entry((text(&rule["family"]), text(&rule["table"]))).or_default();
        add_rule(chains, rule, packet);
    }
    let mut found = Vec::new();
    let chains = objects().filter_map(|object| object.get("chain"));
    for chain in chains.filter(|chain| chain["hook"] == packet.hook() && chain["type"] == "filter") {
        let [family, table, name] = ["family", "table", "name"].map(|key| text(&chain[key]));
        let is_of_iptables = family == "ip" && table == "filter" && name == packet.hook().to_uppercase();
        if !["ip", "inet"].contains(&family) || table == "quorate" || (is_of_iptables && skips_iptables) {
            continue;
        }
        if tables.entry((family, table)).or_default().drops(name, chain["policy"] == "drop") {
            found.push(match table {
                "firewalld" => Blocker::Firewalld,
                _ => Blocker::Nftables(format!("{family} {table} {name}")),
            });
        }
    }
    found
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn add_rule<'r>(chains: &mut Chains<'r>, rule: &'r Value, packet: &Packet) {
    let chain = text(&rule["chain"]);
    let mut applies = Applies::Yes;
    for statement in rule["expr"].as_array().into_iter().flatten() {
        if let Some(verdict) = verdict(statement) {
            chains.push(chain, applies, verdict);
        } else if let Some(test) = statement.get("match") {
            applies = applies.min(compare(&test["left"], text(&test["op"]), &test["right"], packet));
        } else if let Some(map) = statement.get("vmap") {
            let Some(entries) = map["data"]["set"].as_array() else {
                chains.push(chain, applies.min(Applies::Maybe), Verdict::Accept);
                continue;
            };
            for entry in entries {
                let selected = applies.min(compare(&map["key"], "==", &entry[0], packet));
                chains.push(chain, selected, verdict(&entry[1]).unwrap_or(Verdict::Jump("")));
            }
        } else if statement.get("counter").is_none() && statement.get("log").is_none() {
            applies = applies.min(Applies::Maybe);
        }
    }
}

fn verdict(statement: &Value) -> Option<Verdict<'_>> {
    let (keyword, argument) = statement.as_object()?.iter().next()?;
    match keyword.as_str() {
        "accept" | "queue" => Some(Verdict::Accept),
        "drop" | "reject" => Some(Verdict::Drop),
        "return" => Some(Verdict::Return),
        "jump" => Some(Verdict::Jump(text(&argument["target"]))),
        "goto" => Some(Verdict::Goto(text(&argument["target"]))),
        _ => None,
    }
}

fn compare(left: &Value, operator: &str, right: &Value, packet: &Packet) -> Applies {
    match field(left, packet) {
        Some(Field::Absent) => Applies::No,
        Some(field) if ["==", "in", "!="].contains(&operator) => {
            Applies::new(is_in(&field, right), operator == "!=")
        }
        _ => Applies::Maybe,
    }
}

fn field<'p>(left: &Value, packet: &'p Packet) -> Option<Field<'p>> {
    let header = text(&left["payload"]["protocol"]);
    let is_other_transport = ["tcp", "udp"].contains(&header) && header != packet.protocol;
    if is_other_transport || ["ip6", "icmp", "icmpv6", "igmp", "sctp", "dccp", "esp", "ah"].contains(&header)
    {
        return Some(Field::Absent);
    }
    let (area, key) = match left.as_object()?.iter().next()? {
        (area, detail) if area == "payload" => (header, text(&detail["field"])),
        (area, detail) => (area.as_str(), text(&detail["key"])),
    };
    Some(match (area, key) {
        ("meta", "iifname" | "iif") => Field::Interface(&packet.input),
        ("meta", "oifname" | "oif") => Field::Interface(packet.output.as_deref().unwrap_or_default()),
        ("meta", "l4proto") | ("ip", "protocol") => Field::Name(packet.protocol),
        ("meta", "nfproto") => Field::Name("ipv4"),
        ("meta", "protocol") => Field::Name("ip"),
        ("ct", "state") => Field::Name(packet.state),
        ("ct", "status") => Field::Name(if packet.is_dnat { "dnat" } else { "" }),
        ("ip", "saddr") => Field::Address(packet.source),
        ("ip", "daddr") => Field::Address(packet.destination),
        ("tcp" | "udp" | "th", "dport") => Field::Port(packet.port),
        _ => return None,
    })
}

/// `None` if `right` is a named set or has another form that is not understood.
fn is_in(field: &Field<'_>, right: &Value) -> Option<bool> {
    if let Some(members) = right.get("set").unwrap_or(right).as_array() {
        return members.iter().try_fold(false, |found, member| Some(found | is_in(field, member)?));
    }
    let word = right.as_str().filter(|word| !word.starts_with('@'));
    match (field, right.get("range"), right.get("prefix")) {
        (Field::Name(name), ..) => Some(word? == *name),
        (Field::Interface(name), ..) => Some(names_interface(word?, '*', name)),
        (Field::Address(address), _, Some(prefix)) => {
            address.is_in(&format!("{}/{}", text(&prefix["addr"]), prefix["len"]))
        }
        (Field::Address(address), ..) => address.is_in(word?),
        (Field::Port(port), Some(range), _) => {
            Some((range[0].as_u64()?..=range[1].as_u64()?).contains(&u64::from(*port)))
        }
        (Field::Port(port), ..) => Some(right.as_u64()? == u64::from(*port)),
        (Field::Absent, ..) => None,
    }
}
