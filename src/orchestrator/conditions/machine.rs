//! Services that assume one machine, where that does not hold.

use std::collections::BTreeMap;

use quorate_model::machine::proxy::{ONE_MACHINE_LABEL, Program, Proxy};
use quorate_state::placement_group::PlacementGroup;

use super::{Condition, Severity, Stack};

const OPT_OUT: &str = "`x-quorate: {oneMachine: false}`";

/// The services that run apart from their placement group.
pub(super) fn groups(stack: &Stack<'_>) -> Vec<Condition> {
    let view = stack.view;
    let specs: BTreeMap<_, _> =
        stack.services.iter().filter_map(|one| Some((one.spec.placement_group()?, one.spec))).collect();
    let mut conditions = Vec::new();
    for group in specs.values().filter_map(|spec| PlacementGroup::of(view, spec)) {
        let homes = group.homes();
        let Some(home) = homes.nodes.first().filter(|_| homes.is_settled) else { continue };
        for service in &stack.services {
            let Some(member) = group.member(service.job.id) else { continue };
            let elsewhere =
                member.nodes.iter().filter(|node| **node != home.id).find_map(|node| view.node(*node));
            let Some(node) = elsewhere else { continue };
            let name = service.name;
            let message =
                format!("{name} runs on {}, but shares a machine with services on {}", node.name, home.name);
            let remedy = match member.obstacle(home) {
                Some(what) => format!("make {what} and theirs allow one node, or give {name} {OPT_OUT}"),
                None => format!("it moves as soon as it can start on {}", home.name),
            };
            conditions.push(
                Condition::new(Severity::Degraded, "runs-apart", service.subject(), message, remedy)
                    .of(service),
            );
        }
    }
    conditions
}

/// The proxies that look for container addresses in the engine's socket, which has none on an overlay.
pub(super) fn proxies(stack: &Stack<'_>) -> Vec<Condition> {
    if !stack.view.network_settings().is_overlay() {
        return Vec::new();
    }
    let mut programs = Vec::new();
    for service in &stack.services {
        programs
            .extend(service.spec.containers.values().map(|one| (service, Program::of(service.spec, one))));
    }
    let mut conditions = Vec::new();
    for (service, own) in &programs {
        let is_exempt = service.spec.labels.get(ONE_MACHINE_LABEL).is_some_and(|value| value == "false");
        let Some(proxy) = own.proxy().filter(|_| !is_exempt && service.job.status.wants_tasks()) else {
            continue;
        };
        let name = service.name;
        let may_reach_engine = own.reaches_engine() || programs.iter().any(|(_, one)| one.has_socket);
        if !may_reach_engine {
            continue;
        }
        let replacement = proxy.replacement(name);
        let sites: Vec<_> = programs.iter().filter(|(_, site)| site.is_site_of(own)).collect();
        for (site, program) in &sites {
            let is_served = !site.spec.job_options.routes.is_empty()
                || (proxy == Proxy::Traefik && has_labels_of(own, program));
            if is_served || !site.job.status.wants_tasks() {
                continue;
            }
            let message = format!("{proxy} ({name}) cannot discover {} through the Docker socket", site.name);
            let remedy = match proxy {
                Proxy::Traefik => {
                    let command = stack.compose(&format!("up --force-recreate {name}"));
                    format!("give it the labels with {command}, or {replacement}")
                }
                Proxy::NginxProxy | Proxy::CaddyDockerProxy => replacement.clone(),
            };
            conditions.push(
                Condition::new(Severity::Down, "site-undiscovered", site.subject(), message, remedy)
                    .of(site)
                    .blocking(),
            );
        }
        // Caddy reads the labels of its group, which need no addresses if they name services.
        let serves_its_stack = sites.iter().any(|(site, _)| site.job.id != service.job.id)
            || (proxy == Proxy::CaddyDockerProxy && service.spec.placement_group().is_some());
        if own.reaches_engine() && !serves_its_stack {
            let message =
                format!("{proxy} ({name}) has no site in this stack, and cannot discover those of others");
            let remedy = format!("{replacement}; if it needs no container addresses, give it {OPT_OUT}");
            conditions.push(
                Condition::new(Severity::Degraded, "proxy-without-sites", service.subject(), message, remedy)
                    .of(service),
            );
        }
    }
    conditions
}

/// Whether a Traefik names its servers, and has a site's current routers and middlewares.
fn has_labels_of(traefik: &Program<'_>, site: &Program<'_>) -> bool {
    let names_servers = traefik.labels.keys().any(|key| key.to_ascii_lowercase().ends_with(".server.url"));
    let is_current = |(key, value): (&&str, &&str)| {
        let lower = key.to_ascii_lowercase();
        let label = |key: &str| {
            traefik.labels.iter().find(|(own, _)| own.eq_ignore_ascii_case(key)).map(|(_, own)| *own)
        };
        match lower.strip_prefix("traefik.").and_then(|_| lower.strip_suffix(".server.port")) {
            Some(balancer) => label(&format!("{balancer}.server.url"))
                .is_some_and(|url| url.ends_with(&format!(":{}", value.trim()))),
            None if lower.starts_with("traefik.http.") && !lower.ends_with(".server.scheme") => {
                label(key) == Some(*value)
            }
            None => true,
        }
    };
    names_servers && site.labels.iter().all(is_current)
}
