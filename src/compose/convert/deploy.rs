//! The job's type, placement, restarts, updates and dependencies.

use std::time::Duration;

use quorate_base::format_duration;
use quorate_model::options::format::duration;

use super::{Context, Draft, copy, literal, swarm};
use crate::SwarmSign;
use crate::tree::Node;

/// The default of `update.healthyDeadline`.
const HEALTHY_DEADLINE: Duration = Duration::from_secs(300);
/// The longest duration of a job file.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// More than an agent counts, so that it never gives up.
const ENDLESS_RESTARTS: i64 = 10_000;
/// As in Docker.
const FIRST_RESTART_DELAY: &str = "100ms";

pub(super) fn is_global(service: &Node) -> bool {
    service.at("deploy.mode").text().starts_with("global")
}

/// Whether its tasks must run on several nodes.
pub(super) fn is_spread(service: &Node) -> bool {
    let placement = service.at("deploy.placement");
    is_global(service)
        || ["max_replicas_per_node", "preferences"].iter().any(|key| placement.get(key).is_some())
}

/// Whether it was written for Swarm, and so expects a virtual address.
pub(super) fn is_for_swarm(cx: &Context<'_>, service: &Node) -> bool {
    swarm_sign(cx, service).is_some()
}

/// The first sign that it was written for Swarm. Compose honours `replicas` and `restart_policy` too, and its users add
/// constraints here.
pub(super) fn swarm_sign(cx: &Context<'_>, service: &Node) -> Option<SwarmSign> {
    let root = &cx.model.root;
    let has_overlay = root.at("networks").children().any(|network| network.at("driver").text() == "overlay");
    let has_swarm_key = is_spread(service)
        || ["mode", "update_config", "rollback_config", "labels"]
            .iter()
            .any(|key| service.at("deploy").get(key).is_some());
    let is_stack_format = root.at("version").scalar().is_ok_and(|version| version.starts_with('3'));
    let signs = [
        (service.get("deploy.endpoint_mode").is_some(), SwarmSign::EndpointMode),
        (has_overlay, SwarmSign::OverlayNetwork),
        (follows_swarm(service) && has_swarm_key, SwarmSign::DeployKey),
        (follows_swarm(service) && is_stack_format, SwarmSign::Version),
    ];
    signs.into_iter().find_map(|(is_present, sign)| is_present.then_some(sign))
}

/// Whether Swarm's defaults apply where they differ from Compose's.
pub(super) fn follows_swarm(service: &Node) -> bool {
    service.get("restart").is_none() && service.at("deploy").entries().any(|(key, _)| key != "resources")
}

pub(super) fn is_batch(cx: &Context<'_>, draft: &Draft<'_>) -> bool {
    match draft.service.get("x-quorate.type") {
        Some(kind) => kind.text().ends_with("batch"),
        None if replicas(draft.service).and_then(Node::int) == Some(0) => false,
        None => {
            draft.service.at("deploy.mode").text().ends_with("-job") || cx.uses.one_shot.contains(draft.name)
        }
    }
}

pub(super) fn replicas(service: &Node) -> Option<&Node> {
    service.get("deploy.replicas").or(service.get("scale"))
}

pub(super) fn apply<'a>(cx: &mut Context<'a>, draft: &mut Draft<'a>) {
    let service = draft.service;
    let batch = is_batch(cx, draft);
    let mode = service.at("deploy.mode");
    let global = is_global(service);
    if !matches!(mode.text(), "" | "replicated" | "global" | "replicated-job" | "global-job") {
        cx.report.error(mode, "unknown mode: use replicated, global, replicated-job or global-job");
    }
    match (global, batch) {
        (true, true) => draft.job.put("type", "global-batch"),
        (true, false) => draft.job.put("type", "global"),
        (false, true) => draft.job.put("type", "batch"),
        (false, false) => {}
    }
    match replicas(service) {
        Some(count) if service.get("scale").is_some_and(|scale| scale.int() != count.int()) => {
            cx.report.error(count, "differs from scale: remove one of them");
        }
        Some(count) if global => cx.report.unsupported(count, "a global service has one task on each node"),
        Some(count) => draft.job.set(if batch { "completions" } else { "replicas" }, count.clone()),
        None => {}
    }
    if let Some(labels) = service.get("deploy.labels") {
        draft.job.set("labels", literal(&cx.labels(labels)));
    }
    swarm::placement(cx, draft);
    restart(cx, draft, batch);
    update(cx, draft, batch);
    dependencies(cx, draft, service);
}

fn restart(cx: &mut Context<'_>, Draft { service, job, .. }: &mut Draft<'_>, batch: bool) {
    let policy = service.at("deploy.restart_policy");
    let short = service.at("restart");
    let (word, limit) = short.text().split_once(':').unwrap_or((short.text(), "0"));
    let (at, word) = policy.get("condition").map_or((short, word), |condition| (condition, condition.text()));
    let condition = match word {
        "no" | "none" | "false" => "never",
        "always" | "unless-stopped" | "any" => "any",
        "" if follows_swarm(service) => "any",
        "" if batch => "never",
        "" | "on-failure" => "on-failure",
        _ => {
            return cx
                .report
                .error(at, format!("unknown policy {word:?}: use no, always, unless-stopped or on-failure"));
        }
    };
    job.put("restart.condition", if batch && condition == "any" { "on-failure" } else { condition });
    copy(
        policy,
        job,
        &[("delay", "restart.delay"), ("delay", "restart.maxDelay"), ("delay", "reschedule.delay")],
    );
    if duration(policy.at("delay").text()).is_some_and(|delay| !delay.is_zero()) {
        copy(policy, job, &[("delay", "reschedule.maxDelay")]);
    }
    // Docker restarts the same container however often it exits, so its files stay.
    let restarts_in_place = !batch && condition != "never" && !is_for_swarm(cx, service);
    let window = policy.get("window").filter(|window| window.text() != "0s");
    match policy.at("max_attempts").int().or(limit.parse().ok()) {
        None => cx.report.error(short, "expected a number of attempts, as in on-failure:3"),
        Some(0) if restarts_in_place => {
            job.put("restart.attempts", ENDLESS_RESTARTS);
            if policy.get("delay").is_none() {
                job.put("restart.delay", FIRST_RESTART_DELAY);
            }
        }
        Some(0) => {}
        Some(attempts) => {
            job.put("restart.attempts", attempts);
            job.put("restart.window", format_duration(WEEK));
            job.put("reschedule.attempts", 0);
        }
    }
    if let Some(window) = window {
        job.set("restart.window", window.clone());
    }
}

fn update(cx: &mut Context<'_>, Draft { service, job, .. }: &mut Draft<'_>, batch: bool) {
    for (key, field) in [("deploy.update_config", "update"), ("deploy.rollback_config", "update.rollback")] {
        let Some(config) = service.get(key) else { continue };
        if batch {
            cx.report.unsupported(
                config,
                "a one-shot service has no rolling updates; it runs again when it changes",
            );
            continue;
        }
        let mut policy = config.mapping();
        // The defaults are Swarm's.
        for (from, to, default) in [
            ("parallelism", "parallelism", "1"),
            ("delay", "delay", "0s"),
            ("order", "order", "stop-first"),
            ("monitor", "minHealthy", "5s"),
            ("max_failure_ratio", "maxFailureRatio", "0"),
            ("failure_action", "onFailure", "pause"),
        ] {
            policy.set(to, config.get(from).map_or_else(|| config.with(default), literal));
        }
        if config.at("parallelism").int() == Some(0) {
            policy.put("parallelism", "all");
        }
        // Swarm does not roll back a rollback either.
        if field == "update.rollback" && config.at("failure_action").text() == "rollback" {
            policy.put("onFailure", "pause");
        }
        job.set(field, policy);
    }
    // A slow start that the health check allows must not fail the deployment.
    let check = service.at("healthcheck");
    let time = |key: &str, default| duration(check.at(key).text()).unwrap_or(Duration::from_secs(default));
    let retries = check.at("retries").int().and_then(|retries| u32::try_from(retries).ok()).unwrap_or(3);
    let allowed = time("interval", 30).saturating_mul(retries).saturating_add(time("start_period", 0));
    if allowed > HEALTHY_DEADLINE && !batch {
        job.put("update.healthyDeadline", format_duration(allowed.min(WEEK)));
    }
}

/// Adds the dependencies of `service`, which is the draft's own or one of its sidecars.
pub(super) fn dependencies<'a>(cx: &mut Context<'a>, draft: &mut Draft<'a>, service: &'a Node) {
    let own = cx.job_of(draft.name);
    for (other, how) in service.at("depends_on").entries().filter(|(other, _)| cx.model.is_selected(other)) {
        let job = cx.job_of(other);
        if job == own
            || draft.job.at("dependsOn").items().iter().any(|known| known.at("job").text() == job.as_str())
        {
            continue;
        }
        let mut dependency = how.mapping();
        dependency.put("job", job.as_str());
        copy(how, &mut dependency, &[("condition", "condition")]);
        for (key, value, field) in [("required", false, "optional"), ("restart", true, "restart")] {
            if how.at(key).is(value) {
                dependency.put(field, true);
            }
        }
        draft.job.push("dependsOn", dependency);
    }
}
