//! Networks, and the names of a service in them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::network::DEFAULT_NETWORK;
use quorate_model::options::{Format, format};

use super::{Context, Draft, deploy, literal};
use crate::tree::Node;
use crate::{Network, names};

/// How many of a service's names also get the form `NAME.NETWORK`.
const MAX_QUALIFIED: usize = 16;

/// The engine's own networks, which stack files join as external ones.
fn builtin(network: &Node) -> Option<&str> {
    Some(network.at("name").text())
        .filter(|name| network.at("external").is(true) && ["host", "none", "bridge"].contains(name))
}

fn is_alias(name: &str) -> bool {
    format::canonical(Format::Alias, name).is_ok()
}

pub(super) fn declare(cx: &mut Context<'_>) {
    let model = cx.model;
    let mut written = BTreeMap::new();
    for network in model.root.at("networks").children().filter(|network| builtin(network).is_none()) {
        if let Some(driver) =
            network.get("driver").filter(|driver| !matches!(driver.text(), "bridge" | "overlay"))
        {
            cx.report.unsupported(driver, "it becomes an ordinary network of the cluster");
        }
        if network.at("enable_ipv4").is(false) {
            cx.report.unsupported(network.at("enable_ipv4"), "tasks have only IPv4 addresses");
        }
        let mut encrypted = false;
        for (key, option) in network.at("driver_opts").entries() {
            if key != "encrypted" {
                cx.report.unsupported(
                    option,
                    "the network has the cluster's settings; see `quorate network configure`",
                );
            } else if option.text() != "false" {
                encrypted = true;
                cx.report
                    .note(option, "this needs a cluster with `quorate network configure --tunnel wireguard`");
            }
        }
        let text = network.at("name").text();
        let name = names::slug(text);
        let labels = cx.labels(network.at("labels")).pairs();
        match written.insert(name.clone(), text) {
            Some(other) if other != text => {
                cx.report.error(network, format!("{other} also becomes the network {name}: rename one"))
            }
            Some(_) => {}
            None => cx.project.networks.push(Network {
                name,
                external: network.at("external").is(true),
                internal: network.at("internal").is(true),
                encrypted,
                labels,
                origin: network.origin.clone(),
            }),
        }
    }
}

pub(super) fn join(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    let model = cx.model;
    let service = draft.service;
    if let Some(mode) = service.get("network_mode") {
        if service.get("networks").is_some() {
            cx.report.error(mode, "cannot be combined with networks: remove one of them");
        }
        return set_mode(cx, draft, mode);
    }
    let has_compose_names = !deploy::is_for_swarm(cx, service);
    if has_compose_names {
        let stem =
            Some(format!("{}-{}", model.name, draft.name)).filter(|stem| is_alias(&format!("{stem}-100")));
        draft.job.put("service.replicaName", stem.unwrap_or_else(|| cx.job_of(draft.name).to_string()));
    }
    // The last is Swarm's name for the service.
    let mut common = BTreeSet::from([draft.name.to_owned(), format!("{}_{}", model.name, draft.name)]);
    common.retain(|name| name.len() <= 63 || name == draft.name);
    common.extend(service.get("container_name").map(|name| name.text().to_owned()));
    common.extend(cx.uses.links.get(draft.name).into_iter().flatten().map(|alias| (*alias).to_owned()));
    for (key, attachment) in service.at("networks").entries() {
        let network = model.find("networks", key);
        if let Some(mode) = builtin(network) {
            set_mode(cx, draft, &attachment.with(mode));
            continue;
        }
        let mut reference = attachment.mapping();
        let mut aliases = common.clone();
        aliases.extend(attachment.at("aliases").strings().into_iter().filter(|alias| !alias.is_empty()));
        if has_compose_names {
            let qualified = aliases.iter().map(|alias| format!("{alias}.{}", network.at("name").text()));
            aliases.extend(qualified.filter(|name| is_alias(name)).take(MAX_QUALIFIED).collect::<Vec<_>>());
        }
        reference.put("name", names::slug(network.at("name").text()).as_str());
        reference.put(
            "aliases",
            aliases.into_iter().map(|alias| literal(&attachment.with(alias))).collect::<Vec<_>>(),
        );
        if !cx.report.afford(attachment, reference.weight()) {
            return;
        }
        draft.job.push("networks", reference);
    }
}

fn set_mode(cx: &mut Context<'_>, draft: &mut Draft<'_>, mode: &Node) {
    match mode.text() {
        "host" | "none" => draft.job.set("network.mode", mode.clone()),
        "bridge" | "default" => draft.job.push("networks", mode.with(DEFAULT_NETWORK)),
        // Such a container is often a VPN, which the service must not bypass.
        _ => {
            draft.job.set("network.mode", mode.with("none"));
            cx.report.unsupported(mode, "the service gets no network; use networks, host or service:NAME");
        }
    }
}
