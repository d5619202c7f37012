//! The keys of a service that describe its container and need more than a copy.

use std::path::Path;

use quorate_model::Name;
use quorate_model::container::STOP_SIGNALS;
use quorate_model::stack::CONTAINER_SERVICE_LABEL;

use super::{Context, Draft, builds, copy, deploy, literal, sealed, swarm};
use crate::files::{is_url, join};
use crate::tree::Node;
use crate::{Build, CONTAINER_PROJECT_LABEL};

pub(super) fn image<'a>(cx: &mut Context<'a>, draft: &mut Draft<'a>, container: Name) {
    let service = draft.service;
    if let Some(policy) = service.get("pull_policy").filter(|policy| policy.text() != "build") {
        let periodic =
            matches!(policy.text(), "daily" | "weekly" | "refresh") || policy.text().starts_with("every_");
        draft.job.set("imagePull.policy", if periodic { policy.with("always") } else { literal(policy) });
    }
    if let Some(image) = service.get("image").filter(|image| image.text().ends_with([':', '@'])) {
        cx.report.error(
            image,
            format!("{:?} has an empty tag: set the variable, or give it a default", image.text()),
        );
    }
    let Some(build) = service.get("build") else { return };
    if !cx.files.enabled && !cx.files.given.is_edit() {
        let message =
            "builds are not available here: name only a published image, or deploy with `quorate compose up`";
        return cx.report.error(build, message);
    }
    let context = build.at("context");
    if !is_url(context.text()) {
        cx.files.require(Path::new(context.text()), context, cx.report);
    }
    let platforms = build.at("platforms");
    if platforms.items().len() > 1 {
        cx.report.unsupported(platforms, "the image is built for one platform only");
    }
    draft.job.put_default("image", builds::default_image(cx, draft.name));
    let image = draft.job.at("image").text().to_owned();
    let bases = builds::bases(cx, draft.name, &container);
    let own = builds::of(cx, draft.name, service, container);
    cx.project.builds.push(Build { image, bases, ..own });
}

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    let service = draft.service;
    entrypoint(service, &mut draft.job);
    for (name, value) in service.at("environment").entries().filter(|(_, value)| !value.is_null()) {
        let value = if value.is_decrypted() {
            sealed::variable(cx, draft.name, name, value)
        } else {
            swarm::template(cx, draft, value)
        };
        *draft.job.slot("env").slot(name) = value;
    }
    if let Some(hostname) = service.get("hostname").map(|name| swarm::template(cx, draft, name)) {
        draft.job.set("hostname", hostname);
    }
    copy(service, &mut draft.job, &[("labels", "containerLabels")]);
    for (key, field) in [("pid", "pid"), ("ipc", "ipc"), ("userns_mode", "engine.userns")] {
        match service.get(key) {
            Some(mode) if mode.text().contains(':') || (key == "userns_mode" && mode.text() != "host") => {
                cx.report.unsupported(mode, "the container gets the engine's default namespace");
            }
            _ => copy(service, &mut draft.job, &[(key, field)]),
        }
    }
    resolver(cx, draft);
    as_under_compose(cx, draft);
    security(cx, draft);
    resources(draft);
    devices(draft);
    super::devices::reservations(cx, draft);
    health(cx, draft);
    stop(cx, draft);
}

/// Converts the `entrypoint` of a service or hook.
pub(super) fn entrypoint(owner: &Node, container: &mut Node) {
    let entrypoint = owner.at("entrypoint");
    if entrypoint.is_list() && entrypoint.items().iter().all(Node::is_empty) {
        container.set("engine.noEntrypoint", entrypoint.with(true));
    } else {
        copy(owner, container, &[("entrypoint", "command")]);
    }
}

fn resolver(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    if let Some(search) = draft.job.entry_mut("dns").and_then(|dns| dns.entry_mut("search")) {
        search.retain(&|_, domain| !domain.is_empty());
    }
    for server in draft.service.at("dns").items() {
        let has_address = |service: &Node| {
            service
                .at("networks")
                .children()
                .any(|network| network.at("ipv4_address").text() == server.text())
        };
        let owner = cx.model.root.at("services").entries().find(|(_, service)| has_address(service));
        if let Some((name, _)) = owner.filter(|_| !server.is_empty()) {
            let remedy = "publish its port 53, and name a node's address";
            cx.report.unsupported(
                server,
                format!("{name} does not get this address, so no name server answers there: {remedy}"),
            );
        }
    }
}

/// What Docker Compose does for a container without being asked.
fn as_under_compose(cx: &Context<'_>, Draft { name, service, job }: &mut Draft<'_>) {
    if service.get("x-quorate.runtime").is_some() || cx.model.root.get("x-quorate.runtime").is_some() {
        return;
    }
    let unset = service.at("environment").entries().filter(|(_, value)| value.is_null());
    for (variable, at) in unset.filter(|(variable, _)| !variable.contains(char::is_whitespace)) {
        job.push("engine.unsetEnv", literal(&at.with(variable)));
    }
    if service.at("healthcheck.test").items().first().is_some_and(|form| form.text() == "CMD-SHELL") {
        job.put("engine.imageShell", true);
    }
    // Docker Compose itself acts only on containers that have more of its labels.
    let labels = [(CONTAINER_PROJECT_LABEL, cx.model.name.as_str()), (CONTAINER_SERVICE_LABEL, *name)];
    for (key, value) in labels.into_iter().filter(|_| !deploy::is_for_swarm(cx, service)) {
        *job.slot("containerLabels").slot(key) = service.with(value);
    }
}

fn security(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    for option in draft.service.at("security_opt").items() {
        let text = match option.text().split_once(['=', ':']) {
            Some(("seccomp", file))
                if !matches!(file, "unconfined" | "builtin") && !file.starts_with('{') =>
            {
                let Some(bytes) = cx.files.content(&join(&cx.model.directory, file), option, cx.report)
                else {
                    continue;
                };
                let profile = serde_json::from_slice::<serde_json::Value>(&bytes);
                let profile =
                    profile.map_err(|error| cx.report.error(option, format!("{file} is not JSON: {error}")));
                let Ok(profile) = profile else { continue };
                format!("seccomp={profile}")
            }
            _ => option.text().to_owned(),
        };
        draft.job.push("security.options", literal(&option.with(text)));
    }
}

fn resources(Draft { service, job, .. }: &mut Draft<'_>) {
    if let Some(quota) = service.at("cpu_quota").int().filter(|quota| *quota > 0) {
        let period = service.at("cpu_period").int().filter(|period| *period > 0).unwrap_or(100_000);
        job.set(
            "resources.limit.cpu",
            service.at("cpu_quota").with(format!("{}m", quota.saturating_mul(1000) / period)),
        );
    }
    for (key, field) in [
        ("cpus", "resources.limit.cpu"),
        ("mem_limit", "resources.limit.memory"),
        ("pids_limit", "resources.limit.pids"),
        ("memswap_limit", "engine.memoryAndSwap"),
        ("deploy.resources.limits.cpus", "resources.limit.cpu"),
        ("deploy.resources.limits.memory", "resources.limit.memory"),
        ("deploy.resources.limits.pids", "resources.limit.pids"),
        ("deploy.resources.reservations.cpus", "resources.reserve.cpu"),
        ("deploy.resources.reservations.memory", "resources.reserve.memory"),
    ] {
        let Some(node) = service.get(key) else { continue };
        let value = match (node.int(), node.text().parse::<f64>()) {
            // No limit.
            (Some(-1 | 0), _) | (_, Ok(0.0)) => continue,
            (Some(bytes), _) if key.contains("mem") && bytes % (1 << 20) == 0 => {
                node.with(format!("{}MiB", bytes >> 20))
            }
            (_, Ok(cores)) if cores > 0.0 => node.with(format!("{}m", (cores * 1000.0).round().max(1.0))),
            _ => literal(node),
        };
        job.set(field, value);
    }
    if service.at("memswap_limit").int() == Some(-1) {
        job.put("engine.unlimitedSwap", true);
    }
}

fn devices(Draft { service, job, .. }: &mut Draft<'_>) {
    for device in service.at("devices").items() {
        let parts =
            ["source", "target", "permissions"].into_iter().filter_map(|key| device.get(key)).map(Node::text);
        if device.at("source").text().contains('=') {
            let mut request = device.mapping();
            request.put("driver", "cdi");
            request.push("capabilities", device.with("cdi"));
            request.push("ids", literal(device.at("source")));
            job.push("engine.deviceRequests", request);
        } else {
            job.push("devices", literal(&device.with(parts.collect::<Vec<_>>().join(":"))));
        }
    }
}

fn health(cx: &mut Context<'_>, Draft { service, job, .. }: &mut Draft<'_>) {
    let Some(check) = service.get("healthcheck") else { return };
    let test = check.at("test");
    let mut probe = check.mapping();
    let words = match test.items().split_first().map(|(kind, rest)| (kind.text(), rest)) {
        _ if check.at("disable").is(true) => return job.put("health.ignoreImage", true),
        Some(("NONE", _)) => return job.put("health.ignoreImage", true),
        Some(("CMD", rest @ [_, ..])) => rest.to_vec(),
        Some(("CMD-SHELL", rest @ [_, ..])) => [&[test.with("/bin/sh"), test.with("-c")][..], rest].concat(),
        Some(_) => {
            return cx.report.error(test, "expected [CMD, PROGRAM, …], [CMD-SHELL, COMMAND] or [NONE]");
        }
        None if check.entries().all(|(key, _)| key == "disable") => return,
        None => {
            return cx
                .report
                .unsupported(check, "the image's check keeps its own timings; repeat its test here");
        }
    };
    probe.set("exec", literal(&test.with(words)));
    copy(
        check,
        &mut probe,
        &[("retries", "failures"), ("start_period", "startPeriod"), ("start_interval", "startInterval")],
    );
    for key in ["interval", "timeout"] {
        // To the engine, zero means the default.
        probe.set(
            key,
            check.get(key).filter(|time| time.text() != "0s").cloned().unwrap_or_else(|| check.with("30s")),
        );
    }
    job.put("health.ignoreImage", true);
    // Swarm replaces an unhealthy container, and Compose does not.
    job.set(if deploy::follows_swarm(service) { "health.liveness" } else { "health.readiness" }, probe);
}

fn stop(cx: &mut Context<'_>, Draft { service, job, .. }: &mut Draft<'_>) {
    if let Some(signal) = service.get("stop_signal") {
        let name = format!("SIG{}", signal.text().to_ascii_uppercase().trim_start_matches("SIG"));
        if STOP_SIGNALS.contains(&name.as_str()) || matches!(signal.text(), "1" | "2" | "3" | "9" | "15") {
            job.set("stop.signal", signal.clone());
        } else {
            cx.report.unsupported(
                signal,
                format!("the image's signal is sent; use one of {}", STOP_SIGNALS.join(", ")),
            );
        }
    }
}
