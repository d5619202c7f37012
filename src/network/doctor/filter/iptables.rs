//! Reads the output of `iptables -S`.

use super::{Applies, Blocker, Chains, Packet, VRRP_NAME, Verdict, names_interface};
use crate::plan::floating::VRRP;

pub(super) fn blocker(listing: &str, packet: &Packet) -> Option<Blocker> {
    let mut chains = Chains::default();
    for line in listing.lines() {
        if let ["-A", chain, rule @ ..] = words(line).as_slice()
            && let Some((applies, verdict)) = compare(rule, packet)
        {
            chains.push(chain, applies, verdict);
        }
    }
    let base = packet.hook().to_uppercase();
    let has_line = |start: String| listing.lines().any(|line| line.starts_with(&start));
    let blocker = if has_line(format!("-A {base} -j ufw-")) && packet.output.is_none() {
        Blocker::Ufw
    } else if has_line(format!("-A {base} -j {base}_direct")) {
        Blocker::Firewalld
    } else {
        Blocker::Iptables
    };
    chains.drops(&base, has_line(format!("-P {base} DROP"))).then_some(blocker)
}

/// The words of a line. Quoted text is a comment or a log prefix, and becomes one empty word.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('"').enumerate();
    parts
        .flat_map(|(index, part)| if index % 2 == 0 { part.split_whitespace().collect() } else { vec![""] })
        .collect()
}

/// `None` if the rule has no target.
fn compare<'r>(rule: &[&'r str], packet: &Packet) -> Option<(Applies, Verdict<'r>)> {
    let mut applies = Applies::Yes;
    let mut is_negated = false;
    let mut words = rule.iter().copied().peekable();
    while let Some(option) = words.next() {
        if option == "!" {
            is_negated = true;
            continue;
        }
        let value = words.next_if(|word| !word.starts_with('-') && *word != "!").unwrap_or_default();
        let verdict = match (option, value) {
            ("-j", "ACCEPT" | "NFQUEUE" | "QUEUE") => Verdict::Accept,
            ("-j", "DROP" | "REJECT") => Verdict::Drop,
            ("-j", "RETURN") => Verdict::Return,
            // A target such as LOG acts like an empty chain.
            ("-j", chain) => Verdict::Jump(chain),
            ("-g", chain) => Verdict::Goto(chain),
            _ => {
                applies = applies.min(Applies::new(matches(option, value, packet), is_negated));
                is_negated = false;
                continue;
            }
        };
        return Some((applies, verdict));
    }
    None
}

fn matches(option: &str, value: &str, packet: &Packet) -> Option<bool> {
    match option {
        "-m" if ["tcp", "udp", "multiport", "conntrack", "state", "comment"].contains(&value) => Some(true),
        "--comment" => Some(true),
        "-p" if value.parse::<u8>() == Ok(VRRP) => Some(packet.protocol == VRRP_NAME),
        "-p" => value.parse::<u8>().is_err().then_some(value == packet.protocol),
        "-i" => Some(names_interface(value, '+', &packet.input)),
        "-o" => Some(names_interface(value, '+', packet.output.as_deref().unwrap_or_default())),
        "-s" => packet.source.is_in(value),
        "-d" => packet.destination.is_in(value),
        "--dport" | "--dports" => value.split(',').try_fold(false, |found, ports| {
            let (first, last) = ports.split_once(':').unwrap_or((ports, ports));
            Some(found || (first.parse().ok()?..=last.parse().ok()?).contains(&packet.port))
        }),
        "--ctstate" | "--state" => Some(
            value
                .split(',')
                .any(|state| state.eq_ignore_ascii_case(packet.state) || (state == "DNAT" && packet.is_dnat)),
        ),
        _ => None,
    }
}
