//! Assembles and validates the job of each service.

use std::collections::BTreeMap;

use quorate_jobfile::document::{Format, Problems, Source};
use quorate_jobfile::{LoadOptions, is_container_field, is_field, load_sources};
use quorate_model::{Name, RestartCondition};

use super::{
    Context, Document, Draft, container, copy, data, deploy, hooks, machine, mounts, neighbors, networks,
    paths, ports, protection, proxies, traefik,
};
use crate::keys::{KEYS, Support};
use crate::load::merge;
use crate::settings::{self, HTTPS_ROUTES, MIDDLEWARES, ONE_MACHINE, SERVERS_TRANSPORTS};
use crate::tree::Node;
use crate::{FORM_LABEL, SERVICE_LABEL, Service, names};

/// The name of the container in a job file's single-container form.
const MAIN: &str = "app";
/// The value of [`FORM_LABEL`]. Another one would change every deployed job.
const FORM: &str = "3";

pub(super) fn all(cx: &mut Context<'_>) {
    let model = cx.model;
    check_settings(cx);
    let mut jobs = BTreeMap::new();
    let mut guests = BTreeMap::<&str, Vec<&str>>::new();
    for (name, service) in model.root.at("services").entries() {
        let host = cx.host_of(name);
        let job = cx.job_of(name);
        if host != name {
            guests.entry(host).or_default().extend(model.is_selected(name).then_some(name));
        } else if let Some(other) = jobs.insert(job.clone(), name) {
            cx.report.error(
                service,
                format!("{other} also becomes the job {job}: rename one, or set x-quorate.name"),
            );
        } else if !model.is_selected(name) {
            cx.project.inactive.push(job);
        }
    }
    for name in &model.selected {
        if cx.host_of(name) != name || cx.report.is_full() {
            continue;
        }
        let mut draft = start(cx, name, names::slug(MAIN));
        deploy::apply(cx, &mut draft);
        neighbors::apply(cx, &mut draft);
        machine::join_group(cx, &mut draft);
        proxies::mark_exempt(cx, &mut draft);
        networks::join(cx, &mut draft);
        ports::apply(cx, &mut draft);
        traefik::apply(cx, &mut draft);
        for guest in guests.remove(name.as_str()).unwrap_or_default() {
            add_sidecar(cx, &mut draft, guest);
        }
        finish(cx, draft);
    }
}

fn check_settings(cx: &mut Context<'_>) {
    paths::check_settings(cx);
    let https = cx.setting(HTTPS_ROUTES);
    if !https.is_null() && !https.is(true) && !https.is(false) {
        cx.report.error(https, "expected true or false");
    }
    let transports = cx.setting(SERVERS_TRANSPORTS);
    let are_mappings = transports.is_map() && transports.children().all(Node::is_map);
    if !transports.is_null() && !are_mappings {
        cx.report.error(transports, "expected settings for each name, as in {default: {rootCAs: [ca.pem]}}");
    }
    let middlewares = cx.setting(MIDDLEWARES);
    let are_lists = middlewares.is_map() && middlewares.children().all(Node::is_list);
    if !middlewares.is_null() && !are_lists {
        cx.report.error(
            middlewares,
            "expected a list of rules for each name, as in {auth@file: [basicAuth: staff]}",
        );
    }
}

/// A draft with everything that belongs to the container.
fn start<'a>(cx: &mut Context<'a>, name: &'a str, container_name: Name) -> Draft<'a> {
    let service = cx.model.find("services", name);
    let mut draft = Draft { name, service, job: service.mapping() };
    for key in KEYS.iter().filter(|key| key.support == Support::Field) {
        copy(service, &mut draft.job, &[(key.in_service(), key.text)]);
    }
    container::image(cx, &mut draft, container_name);
    container::apply(cx, &mut draft);
    hooks::commands(cx, &mut draft);
    data::refer(cx, &mut draft);
    mounts::apply(cx, &mut draft);
    machine::name_container(cx, &mut draft);
    proxies::relay_labels(cx, &mut draft);
    draft
}

fn add_sidecar<'a>(cx: &mut Context<'a>, host: &mut Draft<'a>, name: &'a str) {
    let key = Some(names::slug(name))
        .filter(|key| key.as_str() != MAIN && host.job.at("containers").entry(key.as_str()).is_none());
    let key = key.unwrap_or_else(|| names::of_path(name));
    let draft = start(cx, name, key.clone());
    traefik::skip_sidecar(cx, &draft);
    let Draft { service, mut job, .. } = draft;
    let consequence = format!(
        "the service becomes a sidecar of {0}: it starts before {0} and is restarted whenever it exits; its own deploy \
         policies, ports and routes do not apply",
        host.name
    );
    cx.report.unsupported(service.at("network_mode"), consequence);
    deploy::dependencies(cx, host, service);
    job.remove("service");
    job.put("hook", "sidecar");
    for (key, container) in hooks::pre_start(cx, name, &job) {
        // At the same order, a prestart container comes before a sidecar.
        job.set("order", container.at("order").clone());
        *host.job.slot("containers").slot(&key) = container;
    }
    if let Some(volumes) = job.remove("volumes") {
        merge::deep(host.job.slot("volumes"), volumes);
    }
    extend(cx, &mut job, service);
    job.remove(settings::DECRYPT);
    *host.job.slot("containers").slot(key.as_str()) = job;
}

/// Applies the `x-quorate` of `owner`. Mappings merge, null removes a field, and other values replace it.
pub(super) fn extend(cx: &mut Context<'_>, target: &mut Node, owner: &Node) {
    let Some(fields) = owner.get("x-quorate") else { return };
    if !fields.is_map() {
        let message =
            "expected a mapping of fields, each written as FIELD: VALUE; `quorate help x-quorate` lists them";
        cx.report.error(fields, message);
    } else if cx.report.afford(fields, fields.weight()) {
        merge::deep(target, fields.clone());
        drop_nulls(target, &[]);
        // A setting of the conversion, and no job field.
        target.remove(ONE_MACHINE);
    }
}

/// Removes the fields that are null. An unknown key stays for validation to report, because YAML reads a mistyped entry
/// such as `{survive:node-loss}` as a key without a value.
fn drop_nulls(node: &mut Node, path: &[&str]) {
    node.retain(&|key, child| !(child.is_null() && is_field(&[path, &[key]].concat())));
    if node.is_list() {
        let path = [path, &[""]].concat();
        node.children_mut().into_iter().for_each(|item| drop_nulls(item, &path));
    }
    for (key, child) in node.entries_mut() {
        drop_nulls(child, &[path, &[key]].concat());
    }
}

fn finish<'a>(cx: &mut Context<'a>, Draft { name, service, mut job }: Draft<'a>) {
    let model = cx.model;
    let job_name = cx.job_of(name);
    job.put("apiVersion", "quorate/v1");
    job.put("name", job_name.as_str());
    job.put("stack", cx.project.name.as_str());
    if cx.project.namespace != Name::default_namespace() {
        job.put("namespace", cx.project.namespace.as_str());
    }
    *job.slot("labels").slot(SERVICE_LABEL) = service.with(name);
    *job.slot("labels").slot(FORM_LABEL) = service.with(FORM);
    extend(cx, &mut job, &model.root);
    job.retain(&|key, _| !settings::is_of_project(key));
    // Defaults for all services must not make the one-shot ones invalid.
    if job.at("type").text().ends_with("batch") {
        job.retain(&|key, _| !matches!(key, "update" | "migrate"));
    }
    super::image_updates::restrict(cx, &mut job, service);
    protection::lift(cx, &mut job);
    extend(cx, &mut job, service);
    job.remove(settings::DECRYPT);
    paths::declare(cx, &mut job);
    protection::name_secrets(cx, &mut job);
    for (key, expected) in [("stack", &cx.project.name), ("name", &job_name)] {
        if job.at(key).text() != expected.as_str() {
            return cx
                .report
                .error(job.entry(key).unwrap_or(service), format!("the job's {key} cannot be set to this"));
        }
    }
    if job.get("image").is_none() && job.get("runtime").is_none() {
        return cx.report.error(service, "the service needs an image or a build");
    }
    for (key, mut container) in hooks::pre_start(cx, name, &job) {
        if let Some(extension) = job.slot("containers").remove(&key) {
            merge::deep(&mut container, extension);
        }
        *job.slot("containers").slot(&key) = container;
    }
    if let Some(mut containers) = job.remove("containers") {
        let mut main = job.clone();
        main.retain(&|key, _| is_container_field(key));
        job.retain(&|key, _| !is_container_field(key));
        merge::deep(&mut main, containers.remove(MAIN).unwrap_or_else(|| service.mapping()));
        job.set("containers", containers);
        *job.slot("containers").slot(MAIN) = main;
    }
    if cx.report.afford(service, job.weight()) {
        validate(cx, name, &Document::new(&job));
    }
}

fn validate(cx: &mut Context<'_>, name: &str, document: &Document) {
    let source = Source { name: name.to_owned(), text: document.text.clone(), format: Format::Yaml };
    let options = LoadOptions { namespace: Some(cx.project.namespace.clone()), ..LoadOptions::default() };
    // Parsing is most of the cost of a conversion, and most jobs are the same on every cluster.
    let jobs = match cx.earlier.iter().find(|one| one.name == name && one.document.text == document.text) {
        Some(same) => Ok(vec![same.loaded.clone()]),
        None => load_sources([Ok(source)], &options).map(|files| files.jobs),
    };
    let swarm_sign = deploy::swarm_sign(cx, cx.model.find("services", name));
    match jobs {
        Ok(jobs) => cx.project.services.extend(jobs.into_iter().map(|loaded| Service {
            name: name.to_owned(),
            spec: loaded.spec.clone(),
            may_exit: !loaded.spec.kind.is_batch() && loaded.spec.restart.condition != RestartCondition::Any,
            swarm_sign,
            document: document.clone(),
            loaded,
        })),
        Err(Problems(problems)) => {
            let moved = problems.iter().map(|problem| {
                let message =
                    cx.report.redactor.redact(problem.message.trim_start_matches("containers.app."));
                let origin = document.origin(problem.line);
                origin.problem(about_key(origin.key(), &message))
            });
            let moved = Problems(moved.collect());
            cx.report.extend(moved);
        }
    }
}

/// Words an error of the job, `FIELD: REASON`, for the Compose key that set the field. A key of `x-quorate` is the field itself.
fn about_key(key: &str, message: &str) -> String {
    match message.split_once(": ") {
        Some((field, reason)) if key.ends_with(&format!("x-quorate.{field}")) => reason.to_owned(),
        _ => format!("in the job, {message}"),
    }
}
