//! A service's lifecycle hooks: commands in its container, and containers that run before it.

use super::{Context, Draft, copy, deploy, literal, sealed};
use crate::keys;
use crate::names;
use crate::tree::Node;

/// Compose sets no limit, but a hook that hangs must not hold up a stop or an update for ever.
const TIMEOUT: &str = "5m";
/// What a `pre_start` container takes over from its service's.
const INHERITED: [&str; 13] = [
    "runtime",
    "image",
    "imagePull",
    "engine.platform",
    "engine.userns",
    "env",
    "user",
    "groups",
    "workdir",
    "mounts",
    "mountOptions",
    "secrets",
    "configs",
];

/// Converts `post_start` and `pre_stop`.
pub(super) fn commands(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    let Draft { service, job, .. } = draft;
    let mut convert = |key: &str| -> Vec<Node> {
        let (complete, empty): (Vec<&Node>, Vec<&Node>) =
            service.at(key).items().iter().partition(|hook| hook.get("command").is_some());
        empty
            .into_iter()
            .for_each(|hook| cx.report.unsupported(hook, "the hook has no command, so nothing runs"));
        complete.into_iter().map(command).collect()
    };
    convert("post_start").into_iter().for_each(|hook| job.push("postStart", hook));
    let mut stop_hooks = convert("pre_stop").into_iter();
    if let Some(first) = stop_hooks.next() {
        job.set("stop.preStop", first);
    }
    stop_hooks.for_each(|hook| job.push("stop.hooks", hook));
}

fn command(hook: &Node) -> Node {
    let mut converted = hook.mapping();
    copy(hook, &mut converted, &[("command", "exec"), ("privileged", "privileged")]);
    copy_settings(hook, &mut converted);
    converted.put("timeout", TIMEOUT);
    converted
}

/// The settings that all kinds of hooks have.
fn copy_settings(hook: &Node, target: &mut Node) {
    copy(hook, target, &[("user", "user"), ("working_dir", "workdir")]);
    for (name, value) in hook.at("environment").entries().filter(|(_, value)| !value.is_null()) {
        *target.slot("env").slot(name) = literal(value);
    }
}

/// The named prestart containers for the `pre_start` of a service, given its job in the single-container form.
pub(super) fn pre_start(cx: &mut Context<'_>, name: &str, job: &Node) -> Vec<(String, Node)> {
    let service = cx.model.find("services", name);
    let hooks = service.at("pre_start").items();
    if hooks.is_empty() || !cx.report.afford(service, job.weight().saturating_mul(hooks.len())) {
        return Vec::new();
    }
    let has_several_tasks =
        deploy::is_global(service) || deploy::replicas(service).and_then(Node::int) > Some(1);
    let mut containers = Vec::new();
    for (order, hook) in (0_i64..).zip(hooks) {
        if has_several_tasks && !hook.at("per_replica").is(true) {
            let remedy = "set per_replica: true, or use a service that this one awaits with service_completed_successfully";
            cx.report
                .unsupported(hook, format!("it runs before every replica, and not once for all: {remedy}"));
        }
        for (_, value) in hook.entries().filter(|(key, _)| keys::find(keys::PRE_START, key).is_none()) {
            cx.report.unsupported(value, "the hook runs without it; use a prestart container in x-quorate");
        }
        let mut container = container(hook, job);
        container.put("order", order);
        let owner = format!("{name}-pre-start-{}", order + 1);
        for (variable, value) in hook.at("environment").entries().filter(|(_, value)| value.is_decrypted()) {
            *container.slot("env").slot(variable) = sealed::variable(cx, &owner, variable, value);
        }
        containers.push((names::slug(&owner).to_string(), container));
    }
    containers
}

fn container(hook: &Node, job: &Node) -> Node {
    let mut container = hook.mapping();
    let has_own_image = hook.get("image").is_some();
    for field in INHERITED.into_iter().filter(|field| !(has_own_image && *field == "imagePull")) {
        if let Some(value) = job.get(field) {
            container.set(field, value.clone());
        }
    }
    remove_tmpfs(&mut container, job);
    copy(
        hook,
        &mut container,
        &[("image", "image"), ("command", "args"), ("privileged", "security.privileged")],
    );
    super::container::entrypoint(hook, &mut container);
    copy_settings(hook, &mut container);
    container.put("hook", "prestart");
    container
}

/// As in Compose, a tmpfs mount belongs to the service's own container.
fn remove_tmpfs(container: &mut Node, job: &Node) {
    let is_tmpfs = |mount: &&Node| {
        job.at("volumes")
            .entry(mount.at("volume").text())
            .is_some_and(|volume| volume.at("type").text() == "tmpfs")
    };
    let mut targets: Vec<&str> =
        job.at("mounts").items().iter().filter(is_tmpfs).map(|mount| mount.at("target").text()).collect();
    // A read-only copy of the project's files only has the form of a tmpfs.
    for copied in job.at("mountOptions").items().iter().filter(|options| options.get("files").is_some()) {
        targets.retain(|target| *target != copied.at("target").text());
    }
    for field in ["mounts", "mountOptions"] {
        if let Some(list) = container.entry_mut(field) {
            list.retain(&|_, entry| !targets.contains(&entry.at("target").text()));
        }
    }
}
