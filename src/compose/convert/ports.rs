//! Published and exposed ports.

use std::collections::BTreeSet;

use super::{Context, Draft, copy};
use crate::load::scalar::port_range;
use crate::names;
use crate::tree::Node;

/// The longest range of a job file.
const MAX_RUN: i64 = 1024;
const MAX_ENTRIES: usize = 256;

/// A service's use of a published port.
pub(super) struct Claim<'a> {
    service: &'a str,
    ingress: bool,
}

/// Consecutive ports from one entry.
struct Run<'a> {
    entry: &'a Node,
    target: i64,
    published: Option<i64>,
    count: i64,
}

pub(super) fn apply<'a>(cx: &mut Context<'a>, draft: &mut Draft<'a>) {
    let service = draft.service;
    if let Some(mode) = draft.job.get("network.mode") {
        if let Some(ports) = service.get("ports") {
            cx.report.warn(
                ports,
                format!("as in Compose, ports are not published in network mode {}", mode.text()),
            );
        }
        return;
    }
    let mut runs = Vec::<Run<'a>>::new();
    let mut declared = BTreeSet::new();
    for next in service.at("ports").items().iter().filter_map(|entry| read(cx, draft.name, entry)) {
        declared.insert((next.target, next.entry.at("protocol").text()));
        match runs.last_mut().filter(|run| run.continues_with(&next)) {
            Some(run) => run.count += 1,
            None => runs.push(next),
        }
    }
    if runs.len() > MAX_ENTRIES {
        return cx.report.error(service.at("ports"), format!("too many entries: at most {MAX_ENTRIES}"));
    }
    for Run { entry, target, published, count } in runs {
        let port = declare(draft, entry, (target, target + count - 1), entry.at("protocol").text());
        copy(entry, port, &[("mode", "publish.mode")]);
        if entry.at("host_ip").text() != "0.0.0.0" {
            copy(entry, port, &[("host_ip", "publish.hostIp")]);
        }
        if let Some(first) = published {
            port.set("publish.port", range(entry, (first, first + count - 1)));
        }
    }
    for entry in service.at("expose").items() {
        let (numbers, protocol) = entry.text().split_once('/').unwrap_or((entry.text(), "tcp"));
        match port_range(numbers) {
            // Every port is reachable within a network, so a range need not be declared.
            Ok((first, last)) if first == last && declared.insert((first, protocol)) => {
                declare(draft, entry, (first, last), protocol);
            }
            Ok(_) => {}
            Err(message) => cx.report.error(entry, message),
        }
    }
}

impl Run<'_> {
    fn continues_with(&self, next: &Self) -> bool {
        let same = |key: &&str| self.entry.at(key).text() == next.entry.at(key).text();
        self.count < MAX_RUN
            && self.entry.origin.key() == next.entry.origin.key()
            && ["protocol", "host_ip", "mode", "name"].iter().all(same)
            && next.target == self.target + self.count
            && self.published.is_some_and(|first| next.published == Some(first + self.count))
    }
}

/// Checks one entry, also against the ports of other services.
fn read<'a>(cx: &mut Context<'a>, service: &'a str, entry: &'a Node) -> Option<Run<'a>> {
    let protocol = entry.at("protocol").text();
    let ingress = entry.at("mode").text() != "host";
    let Some(target @ 1..=65535) = entry.at("target").int() else {
        cx.report.error(entry, "needs a target port from 1 to 65535");
        return None;
    };
    if protocol == "sctp" {
        cx.report.unsupported(entry, "SCTP ports are not published");
        return None;
    }
    let numbers = entry.get("published").map(|node| port_range(node.text())).transpose();
    let numbers =
        numbers.map_err(|message| cx.report.error(entry, message)).ok()?.filter(|(first, _)| *first > 0);
    if let Some((first, last)) = numbers {
        if first < last {
            cx.report
                .unsupported(entry, format!("all replicas use port {first}, and not the rest of the range"));
        }
        // Two host ports can be on different nodes.
        let other = cx.published.insert((first, protocol.to_owned()), Claim { service, ingress });
        if let Some(other) = other.filter(|other| other.service != service && (ingress || other.ingress)) {
            cx.report.error(
                entry,
                format!("port {first}/{protocol} is also published by {}: change one of them", other.service),
            );
        }
    }
    Some(Run { entry, target, published: numbers.map(|(first, _)| first), count: 1 })
}

/// Adds a port to the job, under the entry's name or one such as `tcp-80`.
pub(super) fn declare<'d>(
    draft: &'d mut Draft<'_>,
    entry: &Node,
    numbers: (i64, i64),
    protocol: &str,
) -> &'d mut Node {
    let mut name =
        entry.get("name").map_or_else(|| format!("{protocol}-{}", numbers.0), |name| name.text().to_owned());
    let ports = draft.job.slot("ports");
    while ports.entry(names::slug(&name).as_str()).is_some() {
        name = format!("{name}-{}", ports.entries().count());
    }
    let port = ports.slot(names::slug(&name).as_str());
    *port = entry.mapping();
    port.set("container", range(entry, numbers));
    if protocol != "tcp" {
        port.put("protocol", protocol);
    }
    port
}

fn range(at: &Node, (first, last): (i64, i64)) -> Node {
    if first == last { at.with(first) } else { at.with(format!("{first}-{last}")) }
}
