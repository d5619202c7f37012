//! Selects services by profile and name, orders them, and checks what they refer to.

use std::collections::BTreeSet;

use quorate_jobfile::document::did_you_mean;

use super::RESOURCES;
use crate::report::Report;
use crate::tree::Node;

/// The selected services, dependencies first. Naming a service enables its profiles.
pub(super) fn services(
    all: &Node,
    named: &[String],
    mut profiles: Vec<String>,
    report: &mut Report,
) -> Vec<String> {
    for name in named {
        match all.entry(name) {
            Some(service) => profiles.extend(service.at("profiles").strings()),
            None => report.error(all, undefined("services", name, all)),
        }
    }
    let is_enabled = |service: &Node| {
        let own = service.at("profiles").strings();
        own.is_empty() || profiles.iter().any(|profile| profile == "*" || own.contains(profile))
    };
    let enabled: BTreeSet<&str> =
        all.entries().filter(|(_, service)| is_enabled(service)).map(|(name, _)| name).collect();
    let mut walk =
        Walk { all, enabled: &enabled, path: Vec::new(), done: BTreeSet::new(), order: Vec::new(), report };
    for name in enabled.iter().filter(|name| named.is_empty() || named.iter().any(|one| one == **name)) {
        walk.visit(name);
    }
    walk.order
}

struct Walk<'a> {
    all: &'a Node,
    enabled: &'a BTreeSet<&'a str>,
    path: Vec<&'a str>,
    done: BTreeSet<&'a str>,
    order: Vec<String>,
    report: &'a mut Report,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, name: &'a str) {
        let Some(service) = self.all.entry(name).filter(|_| self.done.insert(name)) else { return };
        self.path.push(name);
        for (other, at) in service.at("depends_on").entries() {
            if let Some(start) = self.path.iter().position(|earlier| *earlier == other) {
                self.report
                    .error(at, format!("dependency cycle: {} -> {other}", self.path[start..].join(" -> ")));
            } else if self.enabled.contains(other) {
                self.visit(other);
            } else if self.all.entry(other).is_none() {
                self.report.error(at, undefined("services", other, self.all));
            } else if at.at("required").is(true) {
                self.report.error(
                    at,
                    format!("no profile of {other} is enabled: pass --profile, or set required: false"),
                );
            }
        }
        self.path.pop();
        self.order.push(name.to_owned());
    }
}

/// Checks that the resources of the `selected` services are declared, and drops all others.
pub(super) fn resources(root: &mut Node, selected: &[String], report: &mut Report) {
    for kind in RESOURCES {
        let mut used = BTreeSet::new();
        for list in
            selected.iter().filter_map(|name| root.at("services").entry(name)).map(|service| service.at(kind))
        {
            let is_reference = |item: &&Node| {
                kind != "volumes" || (item.at("type").text() == "volume" && item.get("source").is_some())
            };
            let items = list.items().iter().filter(is_reference).map(|item| (item.at("source").text(), item));
            for (name, at) in list.entries().chain(items) {
                if root.at(kind).entry(name).is_none() && !report.is_full() {
                    report.error(at, undefined(kind, name, root.at(kind)));
                }
                used.insert(name.to_owned());
            }
        }
        root.slot(kind).retain(&|name, _| used.contains(name));
    }
}

fn undefined(kind: &str, name: &str, declared: &Node) -> String {
    let known = did_you_mean(
        name,
        declared.entries().map(|(name, _)| name).filter(|name| name.len() <= 64).take(200),
    );
    let hint = known.map(|known| format!("; did you mean {known:?}?")).unwrap_or_default();
    format!("{name:?} is not defined under the top-level {kind}{hint}")
}
