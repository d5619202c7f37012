//! Converts a loaded project to job files, which the job file parser then validates.

mod as_configs;
mod build_paths;
mod builds;
mod container;
mod data;
mod deploy;
mod devices;
mod document;
mod encrypted;
mod hooks;
mod image_updates;
mod job;
mod kept;
mod local;
mod machine;
mod mounts;
mod neighbors;
mod networks;
mod paths;
mod ports;
pub(crate) mod protection;
mod proxies;
mod sealed;
mod swarm;
mod traefik;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub(crate) use document::Document;
use quorate_model::{InvalidList, Name, template};

use crate::files::Files;
use crate::keys::{self, Shape, Support};
use crate::load::Model;
use crate::report::Report;
use crate::tree::{Node, Value};
use crate::{Cluster, Options, Project, Redactor, Service, job_name, names};

/// The state of one conversion.
struct Context<'a> {
    model: &'a Model,
    files: &'a Files,
    cluster: &'a Cluster,
    /// The name of [`Options::overlay`].
    overlay: Option<&'a str>,
    /// Whether no cluster has been asked yet, and [`Options::defer_missing_paths`] is set.
    defers_missing_paths: bool,
    /// The result of an earlier conversion of the same model.
    earlier: &'a [Service],
    report: &'a mut Report,
    project: Project,
    uses: Uses<'a>,
    /// The service that publishes each port, by number and protocol.
    published: BTreeMap<(i64, String), ports::Claim<'a>>,
    /// The project's own paths that a service writes.
    written_paths: BTreeSet<PathBuf>,
    neighbors: neighbors::Neighbors<'a>,
    machine: machine::Machine<'a>,
    proxies: proxies::Proxies<'a>,
    protected_routes: Vec<traefik::ProtectedRoute>,
}

/// How services use each other and their resources. It covers unselected services too.
#[derive(Default)]
struct Uses<'a> {
    /// The services that another one waits for to complete.
    one_shot: BTreeSet<&'a str>,
    /// The volumes of services that must run on several nodes.
    per_node: BTreeSet<&'a str>,
    /// The sources of writable bind mounts, each with a service that mounts it: if possible, one without profiles.
    written: BTreeMap<&'a str, &'a str>,
    /// The services whose volumes another one mounts with `volumes_from`.
    lenders: BTreeSet<&'a str>,
    /// The names that `links` give to each service.
    links: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// A service that publishes one of the gateway's standard ports.
    proxy: Option<&'a str>,
    traefik: traefik::Definitions,
}

impl<'a> Uses<'a> {
    fn of(model: &'a Model) -> Self {
        let mut uses = Self { traefik: traefik::Definitions::of(model), ..Self::default() };
        for (name, service) in model.root.at("services").entries() {
            let awaited = service.at("depends_on").entries();
            let awaited =
                awaited.filter(|(_, how)| how.at("condition").text() == "service_completed_successfully");
            uses.one_shot.extend(awaited.map(|(other, _)| other));
            let spread = deploy::is_spread(service);
            for mount in service.at("volumes").items() {
                let source = mount.at("source");
                if source.relative && !mount.at("read_only").is(true) {
                    let writer = uses.written.entry(source.text()).or_insert(name);
                    if service.get("profiles").is_none() {
                        *writer = name;
                    }
                }
                uses.per_node.extend(spread.then(|| source.text()));
            }
            for (other, alias) in
                service.at("links").items().iter().filter_map(|link| link.text().split_once(':'))
            {
                uses.links.entry(other).or_default().insert(alias);
            }
            uses.lenders.extend(
                service.at("volumes_from").items().iter().filter_map(|from| from.text().split(':').next()),
            );
            let is_web = |port: &Node| matches!(port.at("published").text(), "80" | "443");
            if service.at("ports").items().iter().any(is_web)
                && (service.get("profiles").is_none() || model.is_selected(name))
            {
                uses.proxy = Some(name);
            }
        }
        uses
    }
}

/// A service and the job that is being built for it, in the single-container form.
struct Draft<'a> {
    name: &'a str,
    service: &'a Node,
    job: Node,
}

pub(crate) fn project(
    model: &Model,
    options: &Options,
    files: &Files,
    cluster: &Cluster,
    earlier: &[Service],
    report: &mut Report,
) -> Project {
    report_unsupported(&model.visible(), "", report);
    let namespace =
        options.namespace.clone().or_else(|| model.root.at("x-quorate.namespace").text().parse().ok());
    let project = Project {
        name: names::slug(&model.name),
        namespace: namespace.unwrap_or_else(Name::default_namespace),
        services: Vec::new(),
        inactive: Vec::new(),
        networks: Vec::new(),
        volumes: Vec::new(),
        data: Vec::new(),
        builds: Vec::new(),
        uploads: Vec::new(),
        unconverted_routers: Vec::new(),
        diagnostics: Vec::new(),
        input: None,
        redactor: Redactor::default(),
    };
    let mut cx = Context {
        model,
        files,
        cluster,
        overlay: options.overlay.as_ref().map(|source| source.name.as_str()),
        defers_missing_paths: options.defer_missing_paths && cluster.has_overlay.is_none(),
        earlier,
        report,
        project,
        uses: Uses::of(model),
        published: BTreeMap::new(),
        written_paths: BTreeSet::new(),
        neighbors: BTreeMap::new(),
        machine: machine::Machine::default(),
        proxies: proxies::Proxies::default(),
        protected_routes: Vec::new(),
    };
    cx.written_paths = local::written(&cx);
    cx.neighbors = neighbors::of_project(&cx);
    cx.machine = machine::of_project(&mut cx);
    cx.proxies = proxies::of_project(&mut cx);
    cx.protected_routes = traefik::protected_routes(&cx);
    encrypted::check_values(&mut cx);
    kept::check_values(&mut cx);
    sealed::warn_of_plain_fields(&mut cx);
    networks::declare(&mut cx);
    data::declare(&mut cx);
    job::all(&mut cx);
    kept::warn_of_mounted_files(&mut cx);
    cx.project
}

/// Reports every key that is set although the table says that it has no effect.
fn report_unsupported(group: &Node, prefix: &str, report: &mut Report) {
    for (key, node) in group.entries().filter_map(|(name, node)| Some((keys::find(prefix, name)?, node))) {
        match (key.support, key.shape) {
            (Support::No, _) if !node.is_empty() && !node.is(false) => report.unsupported(node, key.text),
            (_, Shape::Group) => report_unsupported(node, &key.prefix(), report),
            (_, Shape::Named | Shape::Records) => {
                node.children().for_each(|child| report_unsupported(child, &key.prefix(), report));
            }
            _ => {}
        }
    }
}

impl<'a> Context<'a> {
    /// The services that run after `up`, or would after one that names none. What one service gets because of another must
    /// not depend on which of them a command selects.
    fn active_services(&self) -> Vec<(&'a str, &'a Node)> {
        let is_active = |(name, service): &(&'a str, &'a Node)| {
            service.get("profiles").is_none()
                || self.model.is_selected(name)
                || self.cluster.jobs.contains(self.job_of(name).as_str())
        };
        self.model.root.at("services").entries().filter(is_active).collect()
    }

    /// One of the settings in the top-level `x-quorate` that are no job fields.
    fn setting(&self, key: &str) -> &'a Node {
        self.model.root.at("x-quorate").at(key)
    }

    /// The service whose task runs `service`: another one if it shares that one's network.
    fn host_of(&self, service: &'a str) -> &'a str {
        let next = |name: &&'a str| {
            self.model.find("services", name).at("network_mode").text().strip_prefix("service:")
        };
        // Unselected services were not checked for cycles.
        std::iter::successors(Some(service), next).take(16).last().unwrap_or(service)
    }

    fn job_of(&self, service: &'a str) -> Name {
        let host = self.host_of(service);
        let chosen = self.model.find("services", host).at("x-quorate.name").text().parse();
        chosen.unwrap_or_else(|_| job_name(&self.project.name, host))
    }

    /// The labels that an object can have. The others are reported.
    fn labels(&mut self, labels: &Node) -> Node {
        // The stack adds labels of its own.
        const MAX_LABELS: usize = 60;
        let mut kept = labels.mapping();
        for (key, value) in labels.entries() {
            let mut invalid = InvalidList::default();
            quorate_model::node::check_labels(
                "",
                &[(key.to_owned(), value.text().to_owned())].into(),
                &mut invalid,
            );
            if kept.entries().count() >= MAX_LABELS {
                invalid.push("", format!("there are more than {MAX_LABELS}"));
            }
            match invalid.0.first() {
                Some(why) => self.report.unsupported(value, format!("the label is left out: {}", why.reason)),
                None => *kept.slot(key) = value.clone(),
            }
        }
        kept
    }
}

/// A copy in which a job file reads every `$` literally.
fn literal(node: &Node) -> Node {
    fn escape(node: &mut Node) {
        if let Value::Text(text) = &mut node.value {
            *text = template::escape(text);
        }
        node.children_mut().into_iter().for_each(escape);
    }
    let mut copy = node.clone();
    escape(&mut copy);
    copy
}

/// Copies the values that are set, each from a path in `from` to a path in `to`.
fn copy(from: &Node, to: &mut Node, paths: &[(&str, &str)]) {
    for (source, target) in paths {
        if let Some(value) = from.get(source) {
            to.set(target, literal(value));
        }
    }
}
