//! Puts the labels of a stack's services on the stack's own Traefik, with names in place of container addresses.
//!
//! Traefik always sees its own container, and it interprets the labels itself. So its entry points, certificates and
//! middlewares apply as before, which they would not if the gateway took over.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::machine::proxy::is_traefik_label;

use super::labels::{Remark, remark};
use super::setup::{Setup, UPGRADE};
use crate::convert::machine::{is_replicated, program};
use crate::convert::{Context, Draft, literal};
use crate::tree::Node;

const ROUTERS: &str = "traefik.http.routers.";
const SERVICES: &str = "traefik.http.services.";
/// The versions before 3.4, in the output of `traefik version`.
const OLD_VERSIONS: &str = "^Version: *v?([12]|3[.][0-3])[.]";

/// Labels by their keys in lower case, each with the key as written. Traefik keeps the case of names.
#[derive(Default)]
struct Labels(BTreeMap<String, (String, Node)>);

impl Labels {
    fn of(service: &Node) -> Self {
        let mut labels = Self::default();
        for (key, value) in service.at("labels").entries().chain(service.at("deploy.labels").entries()) {
            labels.insert(key.to_owned(), value.clone());
        }
        labels
    }

    /// Returns the value that it replaces.
    fn insert(&mut self, key: String, value: Node) -> Option<Node> {
        self.0.insert(key.to_ascii_lowercase(), (key, value)).map(|(_, value)| value)
    }

    fn remove(&mut self, key: &str) -> Option<Node> {
        self.0.remove(&key.to_ascii_lowercase()).map(|(_, value)| value)
    }

    fn has(&self, key: &str) -> bool {
        self.0.contains_key(&key.to_ascii_lowercase())
    }

    /// The labels whose keys start with `prefix`.
    fn below(&self, prefix: &str) -> impl Iterator<Item = &(String, Node)> {
        let prefix = prefix.to_ascii_lowercase();
        let rest = self.0.range(prefix.clone()..);
        rest.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(_, label)| label)
    }

    /// The names of the routers or services.
    fn names(&self, kind: &str) -> BTreeSet<String> {
        self.below(kind)
            .filter_map(|(key, _)| key.get(kind.len()..)?.split('.').next())
            .map(str::to_owned)
            .collect()
    }
}

/// The labels that a Traefik gets.
pub(in crate::convert) struct Relay {
    labels: Labels,
    is_version_known: bool,
}

impl Relay {
    /// # Errors
    /// The change that the project needs.
    pub(in crate::convert) fn new<'a>(
        cx: &Context<'a>,
        setup: &Setup<'a>,
        sites: &[(&'a str, &'a Node)],
    ) -> Result<Self, Remark> {
        if let Some(change) = setup.required_change(cx) {
            return Err(remark(setup.service, change));
        }
        let mut labels = Labels::default();
        for &(name, service) in sites {
            let site = Site { setup, name, service, job: cx.job_of(name).to_string() };
            for (key, value) in site.labels(cx)?.0.into_values() {
                if labels.insert(key.clone(), value.clone()).is_some_and(|other| other.text() != value.text())
                {
                    return Err(remark(&value, format!("give {key} a name that no other service uses")));
                }
            }
        }
        // Without any service, Traefik would look for its own address.
        if labels.names(SERVICES).is_empty() {
            labels.insert(
                format!("{SERVICES}unused.loadbalancer.server.url"),
                setup.service.with("http://127.0.0.1:9"),
            );
        }
        // Without any router, it would publish the service under its default rule.
        let has_routers = !labels.names(ROUTERS).is_empty();
        if !has_routers {
            return Err(remark(setup.service, "give its sites routers with rules"));
        }
        labels.insert("traefik.enable".to_owned(), setup.service.with("true"));
        Ok(Self { labels, is_version_known: setup.is_recent.is_some() })
    }

    pub(in crate::convert) fn apply(&self, Draft { service, job, .. }: &mut Draft<'_>) {
        let own = job.slot("containerLabels");
        // Labels that were disabled must not take effect now.
        own.retain(&|key, _| !is_traefik_label(key));
        for (key, value) in self.labels.0.values() {
            *own.slot(key) = literal(value);
        }
        if !self.is_version_known && service.at("x-quorate.health").entry("startup").is_none() {
            // An older Traefik would run, ignore every label and respond with 404.
            let words = program(service).words;
            let executable = words.iter().find(|word| word.starts_with('/') && word.ends_with("/traefik"));
            let script =
                format!("if \"$0\" version | grep -E '{OLD_VERSIONS}'; then echo '{UPGRADE}'; exit 1; fi");
            let command = ["/bin/sh", "-c", script.as_str(), executable.copied().unwrap_or("traefik")];
            job.put("health.startup.exec", command.map(|word| literal(&service.with(word))).to_vec());
            job.put("health.startup.timeout", "30s");
        }
    }
}

/// A service with labels for the Traefik.
struct Site<'a, 'b> {
    setup: &'b Setup<'a>,
    name: &'a str,
    service: &'a Node,
    /// The name under which Traefik reaches it.
    job: String,
}

impl<'a> Site<'a, '_> {
    /// Its labels, with what Traefik would have derived from the container.
    fn labels(&self, cx: &Context<'a>) -> Result<Labels, Remark> {
        let name = self.name;
        let mut labels = Labels::of(self.service);
        if !labels.has("traefik.enable") && !self.setup.exposes_by_default {
            return Err(remark(
                self.service,
                format!("give {name} the label traefik.enable, as true or false"),
            ));
        }
        if let Some((_, at)) = labels.below("traefik.tcp.").chain(labels.below("traefik.udp.")).next() {
            return Err(remark(at, format!("publish the TCP and UDP ports of {name} under ports instead")));
        }
        labels.0.retain(|key, _| key.starts_with("traefik.http.") || key.starts_with("traefik.tls."));
        let routers = labels.names(ROUTERS);
        let needs_default_rule = routers.iter().any(|router| !labels.has(&format!("{ROUTERS}{router}.rule")))
            || (routers.is_empty() && self.setup.has_key("defaultrule"));
        if needs_default_rule {
            return Err(remark(self.service, format!("give {name} a rule for each router")));
        }
        let mut services = labels.names(SERVICES);
        for router in routers {
            let key = format!("{ROUTERS}{router}.service");
            if labels.has(&key) {
                continue;
            }
            if services.len() > 1 {
                return Err(remark(self.service, format!("give {name} the label {key}")));
            }
            let only = services.first().cloned().unwrap_or_else(|| self.default_service(cx));
            labels.insert(key, self.service.with(only.as_str()));
            services.insert(only);
        }
        // A router may also name the service that Traefik would have created.
        let default = self.default_service(cx);
        let is_named =
            labels.below(ROUTERS).any(|(_, value)| value.text().trim_end_matches("@docker") == default);
        if services.is_empty() && is_named {
            services.insert(default);
        }
        for service in services {
            self.name_server(cx, &mut labels, &format!("{SERVICES}{service}.loadbalancer"))?;
        }
        Ok(labels)
    }

    fn default_service(&self, cx: &Context<'_>) -> String {
        format!("{}-{}", self.name, cx.model.name).replace(['_', '.'], "-")
    }

    /// Replaces the port and scheme of a load balancer by a URL.
    fn name_server(&self, cx: &Context<'a>, labels: &mut Labels, balancer: &str) -> Result<(), Remark> {
        let name = self.name;
        let url_key = format!("{balancer}.server.url");
        if labels.has(&url_key) {
            return Ok(());
        }
        let is_sticky = labels.below(&format!("{balancer}.sticky")).next().is_some();
        if is_sticky && is_replicated(self.service) {
            return Err(remark(
                self.service,
                format!("run one replica of {name}, which has sticky sessions"),
            ));
        }
        if !self.shares_network(cx) {
            return Err(remark(self.service, format!("put {name} in a network of {}", self.setup.name)));
        }
        let port_key = format!("{balancer}.server.port");
        let labelled = labels.remove(&port_key).map(|port| port.text().trim().to_owned());
        let Some(port) = labelled.or_else(|| self.only_port()).and_then(|port| port.parse::<u16>().ok())
        else {
            return Err(remark(self.service, format!("give {name} the label {port_key} with its port")));
        };
        let scheme = labels.remove(&format!("{balancer}.server.scheme"));
        let scheme = scheme.as_ref().map_or("http", Node::text);
        labels.insert(url_key, self.service.with(format!("{scheme}://{}:{port}", self.job)));
        Ok(())
    }

    fn shares_network(&self, cx: &Context<'a>) -> bool {
        let networks = |name: &'a str| {
            let service = cx.model.find("services", cx.host_of(name));
            let mut keys: BTreeSet<&str> = service.at("networks").entries().map(|(key, _)| key).collect();
            if keys.is_empty() {
                keys.insert(service.get("network_mode").map_or("default", Node::text));
            }
            keys
        };
        !networks(self.name).is_disjoint(&networks(self.setup.name))
    }

    /// The port that the file gives the container, if there is exactly one. Those of the image are not known here.
    fn only_port(&self) -> Option<String> {
        let targets = self.service.at("ports").items().iter().map(|port| port.at("target"));
        let all =
            self.service.at("expose").items().iter().chain(targets).filter_map(|port| port.scalar().ok());
        let mut ports: BTreeSet<String> = all.map(|port| port.trim_end_matches("/tcp").to_owned()).collect();
        ports.pop_first().filter(|_| ports.is_empty())
    }
}
