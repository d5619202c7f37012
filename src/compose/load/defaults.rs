//! Fills in what the merged files imply.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use super::env_file::EnvFile;
use super::interpolate::{self, Environment};
use super::{RESOURCES, merge};
use crate::decrypt::Encrypted;
use crate::files::Files;
use crate::report::Report;
use crate::tree::Node;

/// What depends on the directory or variables of a project, which may be an included one.
pub(super) fn of_project(
    project: &mut Node,
    directory: &Path,
    environment: &Environment,
    report: &mut Report,
) {
    let mut lookup = |at: &Node, name: &str, is_secret: bool| {
        report.note_if_empty(name, environment.get(name).map(String::as_str));
        let value = environment.get(name).filter(|value| report.afford(at, value.len()))?;
        if !is_secret {
            report.record_variable(name, value);
        }
        Some(interpolate::inherited(at, name, value, report))
    };
    let mut inherit = |pairs: Option<&mut Node>| {
        for (name, node) in pairs.into_iter().flat_map(Node::entries_mut).filter(|(_, node)| node.is_null()) {
            if let Some(value) = lookup(node, name, false) {
                *node = value;
            }
        }
    };
    for service in project.each_mut("services") {
        inherit(service.entry_mut("environment"));
        for hooks in ["pre_start", "post_start", "pre_stop"] {
            service.each_mut(hooks).into_iter().for_each(|hook| inherit(hook.entry_mut("environment")));
        }
        if let Some(build) = service.entry_mut("build").filter(|build| build.is_map()) {
            build.put_default("context", directory.display().to_string());
            inherit(build.entry_mut("args"));
            build.slot("args").retain(&|_, value| !value.is_null());
        }
    }
    for kind in ["secrets", "configs"] {
        for data in project.each_mut(kind) {
            if let Some(value) = lookup(data, data.at("environment").text(), kind == "secrets")
                && data.get("content").is_none()
            {
                data.set("content", value);
            }
        }
    }
}

pub(super) fn complete(root: &mut Node, project: &str) {
    root.put("name", project);
    root.each_mut("services").into_iter().for_each(service);
    root.slot("networks").slot("default");
    for kind in RESOURCES {
        for (key, resource) in root.slot(kind).entries_mut() {
            let name =
                if resource.at("external").is(true) { key.to_owned() } else { format!("{project}_{key}") };
            resource.put_default("name", name);
        }
    }
}

fn service(service: &mut Node) {
    if service.get("network_mode").is_none() && service.get("networks").is_none() {
        service.set("networks.default", service.mapping());
    }
    for port in service.each_mut("ports") {
        port.put_default("protocol", "tcp");
        port.put_default("mode", "ingress");
    }
    for mount in service.each_mut("volumes").into_iter().filter(|mount| mount.at("bind").is_map()) {
        mount.put_default("bind.create_host_path", true);
    }
    for (kind, directory) in [("secrets", "/run/secrets/"), ("configs", "/"), ("devices", "")] {
        for reference in service.each_mut(kind) {
            reference.put_default("target", format!("{directory}{}", reference.at("source").text()));
        }
    }
    merge::deduplicate(service);
    let shared = ["network_mode", "ipc", "pid"].map(|key| service.at(key));
    let shared = shared.into_iter().filter_map(|node| Some(node.with(node.text().strip_prefix("service:")?)));
    let linked = service.at("links").children().chain(service.at("volumes_from").children());
    let linked = linked.filter(|node| !node.text().starts_with("container:"));
    let implied: Vec<Node> =
        linked.filter_map(|node| Some(node.with(node.text().split(':').next()?))).chain(shared).collect();
    for other in implied {
        let dependency = service.slot("depends_on").slot(other.text());
        if dependency.is_null() {
            *dependency = other.mapping();
        }
    }
    for dependency in service.each_mut("depends_on") {
        dependency.put_default("condition", "service_started");
        dependency.put_default("required", true);
    }
}

/// The variables that were entered in place of a `.env`, as the `env_file` at `item`.
fn entered_variables(item: &Node, environment: &Environment, report: &mut Report) -> Vec<(String, Node)> {
    let mut values = Vec::new();
    for (name, value) in environment {
        if report.sources.entered.contains(name)
            && report.afford(item, name.len() + value.len() + item.weight())
        {
            report.record_variable(name, value);
            values.push((name.clone(), interpolate::inherited(item, name, value, report)));
        }
    }
    values
}

/// Reads a service's `env_file` and `label_file`. Values in the Compose file take precedence.
pub(super) fn read_files(service: &mut Node, environment: &Environment, files: &Files, report: &mut Report) {
    // What one service decrypts must not affect another, whose job would then depend on the selection.
    let shared = report.decrypted.clone();
    for (name, value) in service.at("environment").entries() {
        report.track_variable(name, value);
    }
    for (list, target) in [("env_file", "environment"), ("label_file", "labels")] {
        let list = service.remove(list).unwrap_or_default();
        let mut values = BTreeMap::new();
        for item in list.items() {
            let path = Path::new(item.get("path").unwrap_or(item).text());
            let format = item.at("format");
            if !matches!(format.text(), "" | "raw") {
                report.error(format, "unknown format: use raw, or remove it");
            }
            if target == "environment" && files.given.is_missing_dotenv(path) {
                values.extend(entered_variables(item, environment, report));
                continue;
            }
            let is_optional = item.at("required").is(false);
            let is_absent = if files.enabled { !files.exists(path) } else { !files.is_candidate(path) };
            if is_optional && is_absent {
                if !files.enabled && !files.given.is_edit() {
                    report.warn(item, "this optional file is skipped: add it to the files if it is needed");
                }
                continue;
            }
            if !files.require(path, item, report) {
                continue;
            }
            let used = RefCell::new(Vec::new());
            let outer = |name: &str| {
                used.borrow_mut().extend(environment.get_key_value(name));
                environment.get(name).cloned().or_else(|| service.at(target).entry(name)?.scalar().ok())
            };
            if let Some(source) = files.source(path, item, report) {
                report.sources.add_file(&source);
                if target == "labels" && Encrypted::recognize(&source).is_some() {
                    report.error(
                        item,
                        "the file is encrypted by SOPS, but labels are public: use a plain file",
                    );
                    continue;
                }
                let raw = format.text() == "raw";
                let file =
                    EnvFile { source: &source, reference: item, raw, outer: &outer, may_name_stack: false };
                file.read(files, &mut values, report);
            }
            for (name, value) in used.into_inner() {
                report.record_variable(name, value);
            }
        }
        for (name, value) in values {
            if service.at(target).entry(&name).is_none() {
                *service.slot(target).slot(&name) = value;
            }
        }
    }
    report.decrypted = shared;
}
