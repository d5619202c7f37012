//! Selects services by profile and name, orders them, and checks what they refer to.

use std::collections::BTreeSet;

use quorate_jobfile::document::did_you_mean;
use quorate_model::dependency::{Step, walk};

use super::{BACKUP_SECRETS, RESOURCES};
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
    let is_named = |name: &&str| named.is_empty() || named.iter().any(|one| one == *name);
    let roots = enabled.iter().copied().filter(is_named);
    // A service that is not enabled is not started, so its own dependencies do not matter.
    let dependencies = |name: &str| {
        let service = all.entry(name).filter(|_| enabled.contains(name));
        service.into_iter().flat_map(|service| service.at("depends_on").entries()).map(|(other, _)| other)
    };
    let declaration = |name: &str, other: &str| all.entry(name)?.at("depends_on").entry(other);
    let mut order = Vec::new();
    for step in walk(roots, dependencies) {
        match step {
            Step::Ready(name) if enabled.contains(name) => order.push(name.to_owned()),
            Step::Dependency { of, on } if !enabled.contains(on) => {
                if let Some(at) = declaration(of, on) {
                    report_unavailable(all, on, at, report);
                }
            }
            Step::Cycle(cycle) => {
                if let [.., of, on] = cycle[..]
                    && let Some(at) = declaration(of, on)
                {
                    report.error(at, format!("dependency cycle: {}", cycle.join(" -> ")));
                }
            }
            Step::Ready(_) | Step::Dependency { .. } => {}
        }
    }
    order
}

/// Reports the dependency at `at` on a service that is not enabled, unless it is optional.
fn report_unavailable(all: &Node, service: &str, at: &Node, report: &mut Report) {
    if all.entry(service).is_none() {
        report.error(at, undefined("services", service, all));
    } else if at.at("required").is(true) {
        report
            .error(at, format!("no profile of {service} is enabled: pass --profile, or set required: false"));
    }
}

/// Checks that the resources of the `selected` services are declared, and drops all others.
pub(super) fn resources(root: &mut Node, selected: &[String], report: &mut Report) {
    for kind in RESOURCES {
        let mut used = BTreeSet::new();
        let services = selected.iter().filter_map(|name| root.at("services").entry(name));
        for list in services.flat_map(|service| [service.at(kind), service.at("build").at(kind)]) {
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
        if kind == "secrets" {
            used.extend(backup_secrets(root, selected));
            // A service that is not selected may be built as the base of one that is.
            let builds =
                root.at("services").children().flat_map(|service| service.at("build.secrets").items());
            let names = builds.map(|item| item.at("source").text());
            used.extend(names.filter(|name| is_build_secret(root, name)).map(str::to_owned));
        }
        root.slot(kind).retain(&|name, _| used.contains(name));
    }
}

/// Whether only builds use a secret, so that it must stay on this machine.
pub(crate) fn is_build_secret(root: &Node, name: &str) -> bool {
    let services = root.at("services");
    let names = |list: &Node| list.items().iter().any(|item| item.at("source").text() == name);
    let is_built_with = services.entries().any(|(_, service)| names(service.at("build.secrets")));
    let is_mounted = || services.entries().any(|(_, service)| names(service.at("secrets")));
    let all = || services.entries().map(|(service, _)| service.to_owned()).collect::<Vec<_>>();
    is_built_with && !is_mounted() && !backup_secrets(root, &all()).iter().any(|secret| secret == name)
}

/// The secrets that backups name. No service mounts them, and they may also come from outside the project.
fn backup_secrets(root: &Node, selected: &[String]) -> Vec<String> {
    let services = selected.iter().filter_map(|name| root.at("services").entry(name));
    let owners = services.chain(root.at("volumes").children()).chain([root]);
    let names =
        owners.flat_map(|owner| BACKUP_SECRETS.map(|field| owner.at("x-quorate.backup").at(field).text()));
    names.map(str::to_owned).collect()
}

fn undefined(kind: &str, name: &str, declared: &Node) -> String {
    let known = did_you_mean(
        name,
        declared.entries().map(|(name, _)| name).filter(|name| name.len() <= 64).take(200),
    );
    let hint = known.map(|known| format!("; did you mean {known:?}?")).unwrap_or_default();
    format!("{name:?} is not defined under the top-level {kind}{hint}")
}
