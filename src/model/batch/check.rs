//! The rules between the batch fields. `apply` runs them, so they use neither the cron parser nor time zones.

use std::{collections::BTreeSet, time::Duration};

use super::run::{MAX_PARAMETER_BYTES, unknown_parameter};
use crate::{
    InvalidList, JobKind, JobSpec, RestartCondition, options::format::duration, task::cut,
    template::time_format,
};

const MAX_CRON_LINES: usize = 16;
const MAX_NAME_BYTES: usize = 63;

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    let options = &spec.job_options;
    let fields = [
        ("deadline", !options.deadline.is_empty()),
        ("keepFinished", !options.keep_finished.is_empty()),
        ("periodic", options.periodic.is_some()),
        ("parameters", !options.parameters.is_empty()),
        ("payload", options.payload.is_some()),
    ];
    for (path, _) in fields.into_iter().filter(|(_, set)| *set && !spec.kind.is_batch()) {
        out.push(path, "applies only to batches: set type: batch, or remove it");
    }
    if options.indexed && !matches!(spec.kind, JobKind::Batch { .. }) {
        out.push("indexed", "needs completions: set type: batch, or remove it");
    }
    if duration(&options.deadline) == Some(Duration::ZERO) {
        out.push("deadline", "must be greater than 0: remove it for no deadline");
    }
    if let Some(one_off) = &spec.task_options.one_off {
        let is_single_task = spec.kind == JobKind::Batch { completions: 1, parallelism: 1 };
        if !is_single_task || spec.is_template() || spec.restart.condition != RestartCondition::Never {
            out.push("oneOff", "needs a plain batch of one task, with restart.condition never");
        }
        if one_off.remove && !one_off.attach {
            out.push("oneOff.remove", "needs attach: use keepFinished for a job without a client");
        }
    }
    if spec.is_template() {
        check_template(spec, out);
        check_parameters(spec, out);
    }
}

fn check_template(spec: &JobSpec, out: &mut InvalidList) {
    let options = &spec.job_options;
    if let Some(periodic) = &options.periodic {
        let lines = periodic.cron.len();
        if lines > MAX_CRON_LINES {
            out.push("periodic.cron", format!("too many entries: {lines}, at most {MAX_CRON_LINES}"));
        }
        if options.payload.is_some_and(|payload| payload.required()) {
            out.push("payload.required", "a scheduled run has no payload: make it optional");
        }
    }
    if !options.routes.is_empty() {
        out.push("routes", "the runs of a job cannot share a route: remove it");
    }
    for (name, _) in spec.ports.iter().filter(|(_, port)| port.is_ingress()) {
        out.push(format!("ports.{name}"), "the runs of a job cannot share an ingress port: use mode host");
    }
    for request in spec.volume_requests().filter(|request| request.options.per_slot) {
        let reason = "every run would leave its own volumes behind: use one volume or a tmpfs";
        out.push(format!("volumes.{}.perSlot", request.key), reason);
    }
}

fn check_parameters(spec: &JobSpec, out: &mut InvalidList) {
    let parameters = &spec.job_options.parameters;
    let mut seen = BTreeSet::new();
    for (index, parameter) in parameters.iter().enumerate() {
        let path = format!("parameters[{index}]");
        let name = &parameter.name;
        let legal = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
        if name.len() > MAX_NAME_BYTES || !name.chars().all(legal) {
            let name = cut(name, MAX_NAME_BYTES);
            out.push(
                path,
                format!("invalid name {name:?}: use up to {MAX_NAME_BYTES} letters, digits, _ and -"),
            );
        } else if !seen.insert(name) {
            out.push(path, format!("{name} is listed twice"));
        } else if parameter.required && !parameter.default.is_empty() {
            out.push(path, format!("{name} is required and has a default: remove one of them"));
        } else if parameter.required && spec.job_options.periodic.is_some() {
            out.push(path, format!("a scheduled run has no value for {name}: give it a default instead"));
        }
    }
    if parameters.iter().map(|one| one.name.len() + one.default.len()).sum::<usize>() > MAX_PARAMETER_BYTES {
        out.push("parameters", format!("names and defaults exceed {} KiB", MAX_PARAMETER_BYTES >> 10));
    }
}

/// Checks the use of a variable in the container field `path`. `None` if it is not a batch variable.
pub(crate) fn check_variable(spec: &JobSpec, path: &str, variable: &str) -> Option<Result<(), String>> {
    let require = |met: bool, rule: &str| Some(met.ok_or_else(|| format!("${{{variable}}} {rule}")));
    if variable == "task.index" {
        return require(spec.job_options.indexed, "needs `indexed: true`");
    }
    if let Some(name) = variable.strip_prefix("param.") {
        if spec.job_options.parameters.iter().all(|parameter| parameter.name != name) {
            return Some(Err(unknown_parameter(spec, name)));
        }
    } else if variable != "run.number" && time_format(variable).is_none() {
        return None;
    } else if !spec.is_template() {
        return require(false, "needs a periodic or parameterized job");
    }
    // Elsewhere, a value would select a program, a volume or a DNS name.
    let is_data =
        path != "command[0]" && ["command[", "args[", "env."].iter().any(|one| path.starts_with(one));
    require(is_data, "is allowed only in a program's arguments and in environment values")
}
