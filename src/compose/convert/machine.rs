//! Finds the services that assume one machine, and puts them in a placement group.

use std::collections::BTreeSet;

use quorate_model::machine::{
    container_name_error, is_engine_socket,
    proxy::{Program, Proxy},
};

use super::{Context, Draft, deploy, literal};
use crate::settings::ONE_MACHINE;
use crate::tree::Node;

const GROUP: &str = "machine";

/// The services that share a machine.
#[derive(Default)]
pub(super) struct Machine<'a> {
    /// Those that are jobs.
    members: BTreeSet<&'a str>,
    /// Those that look for the others through the engine's socket.
    tools: BTreeSet<&'a str>,
}

impl Machine<'_> {
    /// Whether a service runs beside one that has the socket, and may pass it on.
    pub(super) fn has_tool_beside(&self, service: &str) -> bool {
        !self.tools.is_empty() && self.members.contains(service)
    }
}

/// What a service shows of its program.
pub(super) fn program(service: &Node) -> Program<'_> {
    let pairs = |key: &str| service.at(key).entries().map(|(key, value)| (key, value.text()));
    let words = service.at("entrypoint").items().iter().chain(service.at("command").items());
    Program {
        image: service.at("image").text(),
        words: words.map(Node::text).collect(),
        env: pairs("environment").collect(),
        labels: pairs("labels").chain(pairs("deploy.labels")).collect(),
        has_socket: service
            .at("volumes")
            .items()
            .iter()
            .any(|mount| is_engine_socket(mount.at("source").text())),
    }
}

/// The service's own [`ONE_MACHINE`].
pub(super) fn own_choice(service: &Node) -> &Node {
    service.at("x-quorate").at(ONE_MACHINE)
}

fn choice<'a>(cx: &Context<'a>, service: &'a Node) -> &'a Node {
    Some(own_choice(service)).filter(|own| !own.is_null()).unwrap_or(cx.setting(ONE_MACHINE))
}

pub(super) fn has_host_network(service: &Node) -> bool {
    service.at("network_mode").text() == "host"
}

pub(super) fn is_replicated(service: &Node) -> bool {
    service.get("x-quorate.replicas").or(deploy::replicas(service)).and_then(Node::int) > Some(1)
}

/// Whether it publishes a port on its own node only.
fn has_local_port(service: &Node) -> bool {
    let is_local = |port: &Node| {
        port.at("mode").text() == "host" || !matches!(port.at("host_ip").text(), "" | "0.0.0.0" | "::")
    };
    service.at("ports").items().iter().any(is_local)
}

/// Whether it reaches a service in the host's network, or is reached by one, only on the same machine.
fn is_host_peer(service: &Node) -> bool {
    let names_host = service.at("extra_hosts").children().any(|entry| entry.text().ends_with("host-gateway"));
    has_host_network(service) || has_local_port(service) || names_host
}

fn may_gather<'a>(cx: &Context<'a>, service: &'a Node) -> bool {
    let has_placement = |key: &str| service.at("x-quorate.placement").get(key).is_some();
    let kind = service.get("x-quorate.type").unwrap_or(cx.setting("type"));
    let replicas_would_clash =
        is_replicated(service) && (has_host_network(service) || has_local_port(service));
    let needs_other_nodes = deploy::is_spread(service)
        || kind.text().starts_with("global")
        || ["spread", "maxPerNode", "jobAntiAffinities"].into_iter().any(has_placement)
        || replicas_would_clash;
    let choice = choice(cx, service);
    // A file for Swarm was written for several machines.
    let is_wanted = choice.is(true) || (choice.is_null() && !deploy::is_for_swarm(cx, service));
    is_wanted && !needs_other_nodes
}

pub(super) fn of_project<'a>(cx: &mut Context<'a>) -> Machine<'a> {
    let mut services = cx.active_services();
    for choice in services.iter().map(|(_, service)| own_choice(service)).chain([cx.setting(ONE_MACHINE)]) {
        if !choice.is_null() && !choice.is(true) && !choice.is(false) {
            cx.report.error(choice, "expected true or false");
        }
    }
    services.retain(|(name, service)| {
        may_gather(cx, service) && may_gather(cx, cx.model.find("services", cx.host_of(name)))
    });
    // Other proxies need addresses, which the socket has on no node. Caddy's labels can name a service instead.
    let is_tool = |program: Program<'_>| {
        program.has_socket && matches!(program.proxy(), None | Some(Proxy::CaddyDockerProxy))
    };
    let tools: BTreeSet<&str> =
        services.iter().filter(|(_, service)| is_tool(program(service))).map(|(name, _)| *name).collect();
    let in_host_network =
        services.iter().map(|(_, service)| *service).find(|service| has_host_network(service));
    services.retain(|(_, service)| {
        !tools.is_empty()
            || choice(cx, service).is(true)
            || (in_host_network.is_some() && is_host_peer(service))
    });
    if services.len() < 2 {
        return Machine::default();
    }
    let members: BTreeSet<&str> = services.iter().map(|(name, _)| cx.host_of(name)).collect();
    if let Some(service) = in_host_network.filter(|_| tools.is_empty() && members.len() > 1) {
        let names = Vec::from_iter(members.iter().copied()).join(", ");
        let note = format!("{names} run on one node, because they meet in its network; {}", opt_out());
        cx.report.note(service.at("network_mode"), note);
    }
    Machine { members, tools }
}

fn opt_out() -> String {
    format!("if this service does not need the others, give it `x-quorate: {{{ONE_MACHINE}: false}}`")
}

/// Says what a service will see through the socket that it mounts.
pub(super) fn report_socket(cx: &mut Context<'_>, service: &str, mount: &Node) {
    if cx.machine.tools.contains(service) {
        let effect = "the stack runs on one node, because the Docker socket shows only one node's containers";
        cx.report.warn(mount, format!("{effect}; {}", opt_out()));
    } else if !cx.proxies.is_reported(service) {
        cx.report.warn(
            mount,
            "the Docker socket shows only this node's containers and has no Swarm API: a program that lists Swarm's \
             services, tasks or nodes will not work",
        );
    }
}

pub(super) fn join_group(cx: &Context<'_>, draft: &mut Draft<'_>) {
    if cx.machine.members.contains(draft.name) {
        draft.job.put("placement.group", GROUP);
    }
}

/// Names are common to all stacks of a node, so a container takes one only if a tool may ask for it.
pub(super) fn name_container<'a>(cx: &mut Context<'a>, draft: &mut Draft<'a>) {
    let Some(name) = draft.service.get("container_name") else { return };
    let is_process = draft.service.get("x-quorate.runtime").is_some() || !cx.setting("runtime").is_null();
    if is_process || !cx.machine.has_tool_beside(cx.host_of(draft.name)) {
        return;
    }
    match container_name_error(name.text()) {
        Some(why) => {
            cx.report.unsupported(name, format!("the Docker socket does not show this name, which {why}"))
        }
        None => draft.job.set("engine.containerName", literal(name)),
    }
}
