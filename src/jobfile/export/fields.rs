//! The inverse of `spec`: a job's values under the keys of the file. Null stands for a default.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::time::format_duration;
use quorate_model::template::{escape, for_each_template};
use quorate_model::{
    ContainerSpec, ImagePull, JobKind, JobSpec, Name, Port, ReschedulePolicy, RestartCondition,
    RestartPolicy, RuntimeKind, StopPolicy, Strategy, Volume,
};
use serde_json::{Value, json};

use crate::spec::DEFAULT_CONTAINER;

pub(super) fn job(spec: &JobSpec) -> Value {
    let constraints: Vec<String> = spec.placement.constraints.iter().map(ToString::to_string).collect();
    let mut job = json!({
        "apiVersion": "quorate/v1",
        "name": spec.name.as_str(),
        "namespace": spec.namespace.as_str(),
        "type": unless(spec.kind.as_str(), "service"),
        "priority": unless(spec.priority, 50),
        "labels": spec.labels,
        "placement": {
            "constraints": constraints,
            "maxPerNode": unless(spec.placement.max_per_node, 0),
            "strategy": spec.placement.strategy.map(Strategy::as_str),
        },
        "restart": restart(&spec.restart, spec.kind),
        "reschedule": reschedule(&spec.reschedule),
        "ports": by_name(&spec.ports, port),
        "volumes": by_name(&spec.volumes, volume),
    });
    let counts = match spec.kind {
        JobKind::Service { replicas } => json!({"replicas": replicas}),
        JobKind::Batch { completions, parallelism } => {
            json!({"completions": completions, "parallelism": unless(parallelism, completions)})
        }
        JobKind::Global | JobKind::GlobalBatch => json!({}),
    };
    let containers = match spec.containers.get(DEFAULT_CONTAINER) {
        Some(only) if spec.containers.len() == 1 => container(only),
        _ => json!({"containers": by_name(&spec.containers, |one| container(one))}),
    };
    for more in [counts, containers, json!(spec.job_options), json!(spec.task_options)] {
        merge(&mut job, more);
    }
    job
}

fn unless<T: PartialEq>(value: T, default: T) -> Option<T> {
    (value != default).then_some(value)
}

fn duration_unless(value: Duration, default: Duration) -> Option<String> {
    unless(value, default).map(format_duration)
}

fn by_name<T>(items: &BTreeMap<Name, T>, convert: impl Fn(&T) -> Value) -> Value {
    items.iter().map(|(name, item)| (name.as_str(), convert(item))).collect()
}

/// Adds the fields of `options.proto`, some of which belong to the groups of the other fields.
fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (Value::Object(known), Value::Object(more)) => {
            for (key, value) in more {
                merge(known.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, more) => *into = more,
    }
}

fn restart(policy: &RestartPolicy, kind: JobKind) -> Value {
    let default = RestartPolicy::default();
    let condition = match policy.condition {
        RestartCondition::Any => "any",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Never => "never",
    };
    json!({
        "condition": unless(condition, if kind.is_batch() { "on-failure" } else { "any" }),
        "attempts": unless(policy.attempts, default.attempts),
        "window": duration_unless(policy.window, default.window),
        "delay": duration_unless(policy.delay, default.delay),
        "maxDelay": duration_unless(policy.max_delay, default.max_delay),
    })
}

fn reschedule(policy: &ReschedulePolicy) -> Value {
    let default = ReschedulePolicy::default();
    json!({
        "attempts": policy.attempts,
        "delay": duration_unless(policy.delay, default.delay),
        "maxDelay": duration_unless(policy.max_delay, default.max_delay),
    })
}

fn port(port: &Port) -> Value {
    let mut value = json!({"container": port.container, "protocol": port.udp.then_some("udp"), "publish": {"port": port.host}});
    merge(&mut value, json!(port.options));
    value
}

fn volume(volume: &Volume) -> Value {
    match volume {
        Volume::Bind { source } => json!({"type": "bind", "source": source}),
        Volume::Tmpfs { size_bytes } => json!({"type": "tmpfs", "size": unless(*size_bytes, 0)}),
        Volume::Named { source, options } => {
            let mut value = json!({"type": "volume", "source": source});
            merge(&mut value, json!(options));
            value
        }
    }
}

/// Its template fields are in the form of a file, in which `$$` is a dollar sign.
fn container(stored: &ContainerSpec) -> Value {
    let mut container = stored.clone();
    if !container.options.expand_variables {
        for_each_template(&mut container, |_, text| *text = escape(text));
    }
    let ContainerSpec {
        runtime,
        image,
        digest: _,
        pull,
        command,
        args,
        env,
        user,
        workdir,
        mounts,
        reserve,
        limit,
        stop,
        options,
    } = container;
    let policy = match pull {
        ImagePull::IfMissing => None,
        ImagePull::Always => Some("always"),
        ImagePull::Never => Some("never"),
    };
    let mounts = mounts.iter().map(|mount| {
        json!({"volume": mount.volume.as_str(), "target": mount.target, "readOnly": unless(mount.read_only, false)})
    });
    let mut value = json!({
        "runtime": unless(runtime, RuntimeKind::default()).map(RuntimeKind::as_str),
        "image": image,
        "imagePull": {"policy": policy},
        "command": command,
        "args": args,
        "env": env,
        "user": user,
        "workdir": workdir,
        "mounts": mounts.collect::<Value>(),
        "resources": {
            "limit": {"cpu": unless(limit.cpu_millis, 0), "memory": unless(limit.memory_bytes, 0), "pids": unless(limit.pids, 0)},
            "reserve": {"cpu": unless(reserve.cpu_millis, 0), "memory": unless(reserve.memory_bytes, 0)},
        },
        "stop": {
            "signal": unless(stop.signal, StopPolicy::default_signal(runtime)),
            "grace": duration_unless(stop.grace, StopPolicy::default().grace),
        },
    });
    merge(&mut value, json!(options));
    value
}
