//! Proxies that read container addresses from the Docker socket, which has none for a task on the overlay.
//!
//! A Traefik is given its sites' labels instead. Where that cannot work, the project is refused.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::machine::proxy::{ONE_MACHINE_LABEL, Proxy};

use super::machine::{own_choice, program};
use super::traefik::{Relay, Setup};
use super::{Context, Draft};
use crate::settings::ONE_MACHINE;
use crate::tree::Node;

/// What becomes of a project's proxies.
#[derive(Default)]
pub(super) struct Proxies<'a> {
    relays: BTreeMap<&'a str, Relay>,
    /// Each Traefik with sites, and those sites. Their labels are not for the gateway.
    reported: BTreeSet<&'a str>,
    /// The jobs of the services that look like such a proxy, but read no addresses.
    exempt: BTreeSet<&'a str>,
}

impl Proxies<'_> {
    /// Whether this module has dealt with a service's labels and socket.
    pub(super) fn is_reported(&self, service: &str) -> bool {
        self.reported.contains(service)
    }
}

pub(super) fn of_project<'a>(cx: &mut Context<'a>) -> Proxies<'a> {
    let services = cx.active_services();
    let mut found = Proxies::default();
    for &(name, service) in &services {
        let own = program(service);
        let Some(proxy) = own.proxy() else { continue };
        // Each proxy reads all services.
        if !cx.report.afford(service, cx.model.root.at("services").weight()) {
            break;
        }
        let setup = (proxy == Proxy::Traefik).then(|| Setup::read(cx, name, service));
        let may_reach_engine =
            own.reaches_engine() || services.iter().any(|(_, one)| program(one).has_socket);
        if !may_reach_engine {
            continue;
        }
        if own_choice(service).is(false) || setup.as_ref().is_some_and(|setup| !setup.discovers) {
            found.exempt.insert(cx.host_of(name));
            continue;
        }
        let mut sites = services.clone();
        sites.retain(|(_, site)| program(site).is_site_of(&own) && site.get("x-quorate.routes").is_none());
        let remedy = proxy.replacement(name);
        if sites.iter().all(|(site, _)| *site == name) {
            let effect = format!("on a cluster, {proxy} cannot discover the services of other stacks");
            cx.report.warn(service, format!("{effect}: {remedy}"));
        }
        if sites.is_empty() {
            continue;
        }
        let affected = || sites.iter().map(|(site, _)| *site).chain([name]);
        // Beside a Traefik on other ports, the gateway serves the labels too.
        let gateway_serves = proxy == Proxy::Traefik && cx.uses.proxy.is_none();
        if proxy == Proxy::Traefik && !gateway_serves {
            found.reported.extend(affected());
        }
        if cx.cluster.has_overlay == Some(false) {
            continue;
        }
        let (at, alternative) = match setup.map(|setup| Relay::new(cx, &setup, &sites)) {
            Some(Ok(relay)) => {
                let note = "on a cluster, Traefik gets the labels of this stack's services, and restarts when they change";
                cx.report.note(service, note);
                found.relays.insert(name, relay);
                continue;
            }
            Some(Err((at, change))) => (at, format!("{change}, or ")),
            None => (service.mapping(), String::new()),
        };
        let message = format!(
            "on a cluster, {proxy} ({name}) finds no container addresses in the Docker socket, so its sites would not \
             respond: {alternative}{remedy}. If it needs no addresses, give it `x-quorate: {{{ONE_MACHINE}: false}}`"
        );
        let is_deployed_now = affected().any(|service| cx.model.is_selected(service));
        refuse(cx, &at, message, is_deployed_now && !gateway_serves);
    }
    found
}

/// Without a cluster it is no error, so that `down` and `config` can still read the file.
fn refuse(cx: &mut Context<'_>, at: &Node, message: String, breaks_sites: bool) {
    if breaks_sites && cx.cluster.has_overlay == Some(true) {
        cx.report.error(at, message);
    } else {
        cx.report.unsupported(at, message);
    }
}

pub(super) fn relay_labels(cx: &Context<'_>, draft: &mut Draft<'_>) {
    if let Some(relay) = cx.proxies.relays.get(draft.name) {
        relay.apply(draft);
    }
}

/// The managers recognize a proxy from its job, and would report its sites as down.
pub(super) fn mark_exempt(cx: &Context<'_>, draft: &mut Draft<'_>) {
    if cx.proxies.exempt.contains(draft.name) {
        *draft.job.slot("labels").slot(ONE_MACHINE_LABEL) = draft.service.with("false");
    }
}
