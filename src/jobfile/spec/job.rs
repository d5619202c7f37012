//! Builds a job with its policies, ports and volumes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    Constraint, ContainerSpec, JobKind, JobSpec, Name, Placement, Port, PortOptions, ReschedulePolicy,
    RestartCondition, RestartPolicy, Strategy, Volume, VolumeOptions, survival::NODE_LOSS,
};
use quorate_proto::fields::Options;

use super::{DEFAULT_CONTAINER, by_name, container, duration, name, options, string, string_map};
use crate::document::{Entry, Node, Report, Value};
use crate::grammar::CONTAINER;
use crate::resolve::parse_range;

/// Builds the job of `root`, which is complete only if no error was reported. `namespace` is the command line's.
pub(crate) fn build(root: &Node, namespace: Option<&Name>, errors: &mut Report) -> Option<JobSpec> {
    if !root.is_mapping() {
        return None;
    }
    let mut containers = containers(root, errors);
    let read_only =
        root.field("volumes").entries().iter().filter(|entry| entry.node.field("readOnly").is_true());
    let read_only: BTreeSet<&str> = read_only.map(|entry| entry.key.as_str()).collect();
    for mount in containers.values_mut().flat_map(|container| &mut container.mounts) {
        mount.read_only |= read_only.contains(mount.volume.as_str());
    }
    let kind = kind(root, errors);
    check_promotion(root, errors);
    Some(JobSpec {
        namespace: namespace_of(root.field("namespace"), namespace, errors),
        priority: root.field("priority").as_integer().unwrap_or(50),
        labels: string_map(root.field("labels")),
        placement: placement(root.field("placement"), errors),
        restart: restart(
            root.field("restart"),
            matches!(kind, Some(JobKind::Batch { .. } | JobKind::GlobalBatch)),
        ),
        reschedule: reschedule(root.field("reschedule")),
        ports: by_name(root.field("ports"), |entry| port(entry, errors)),
        volumes: by_name(root.field("volumes"), |entry| volume(entry, errors)),
        containers,
        task_options: options::build(root, errors),
        job_options: options::build(root, errors),
        // Last, so that the fields above report their errors in any case.
        name: name(root.field("name"))?,
        kind: kind?,
    })
}

/// A spec cannot tell `false` from unset, so the copy would be promoted against the file's word.
fn check_promotion(root: &Node, errors: &mut Report) {
    let is_promising = root.field("survive").as_str() == Some(NODE_LOSS);
    let choice = root.field("standby.autoPromote");
    if is_promising && choice.value != Value::Null && !choice.is_true() {
        let reason = "survive: node-loss promotes the copy automatically: remove this, or set survive: none";
        errors.push(choice.at, format!("standby.autoPromote: {reason}"));
    }
}

fn namespace_of(node: &Node, requested: Option<&Name>, errors: &mut Report) -> Name {
    let given = name(node);
    if let (Some(given), Some(requested)) = (&given, requested)
        && given != requested
    {
        errors.push(
            node.at,
            format!("namespace: the file says {given}, the command line says {requested}: make them agree"),
        );
    }
    given.or_else(|| requested.cloned()).unwrap_or_else(Name::default_namespace)
}

fn kind(root: &Node, errors: &mut Report) -> Option<JobKind> {
    let count = |key| root.field(key).as_integer();
    let mut refuse = |keys: &[&str], reason: &str| {
        for entry in keys.iter().filter_map(|key| root.get(key)) {
            errors.push(entry.key_at, format!("{} {reason}", entry.key));
        }
    };
    let word = root.get("type").map_or(Some("service"), |entry| entry.node.as_str())?;
    if matches!(word, "global" | "global-batch") {
        refuse(
            &["replicas", "completions", "parallelism"],
            "does not apply to a global job, which runs one task on every eligible node: remove it",
        );
        return Some(if word == "global" { JobKind::Global } else { JobKind::GlobalBatch });
    }
    if word == "batch" {
        refuse(&["replicas"], "is for services: a batch has completions and parallelism");
        let completions = count("completions").unwrap_or(1);
        return Some(JobKind::Batch {
            completions,
            parallelism: count("parallelism").unwrap_or(completions),
        });
    }
    refuse(&["completions", "parallelism"], "is for batches: set type: batch, or use replicas");
    Some(JobKind::Service { replicas: count("replicas").unwrap_or(1) })
}

/// The constraint that `placement.pool` stands for.
fn pool(node: &Node, errors: &mut Report) -> Option<Constraint> {
    let pools = super::strings(node);
    let text = match pools.as_slice() {
        [] => return None,
        [pool] if pool.is_empty() || pool == quorate_model::pool::DEFAULT_POOL => return None,
        _ if pools.iter().any(|pool| pool == "all" || pool == "*") => "node.pool is set".to_owned(),
        [pool] => format!("node.pool == {pool}"),
        _ => format!("node.pool in {}", quorate_model::constraint::format_list(&pools)),
    };
    Constraint::parse("placement.pool", &text)
        .map_err(|invalid| errors.push(node.at, invalid.to_string()))
        .ok()
}

fn placement(node: &Node, errors: &mut Report) -> Placement {
    let pool = pool(node.field("pool"), errors);
    let constraints = node.field("constraints").items().iter().enumerate().filter_map(|(index, item)| {
        Constraint::parse(&format!("placement.constraints[{index}]"), item.as_str()?)
            .map_err(|invalid| errors.push(item.at, invalid.to_string()))
            .ok()
    });
    Placement {
        constraints: constraints.chain(pool).collect(),
        max_per_node: node.field("maxPerNode").as_integer().unwrap_or(0),
        strategy: match node.field("strategy").as_str() {
            Some("spread") => Some(Strategy::Spread),
            Some("binpack") => Some(Strategy::Binpack),
            _ => None,
        },
    }
}

fn restart(node: &Node, batch: bool) -> RestartPolicy {
    let default = RestartPolicy::default();
    RestartPolicy {
        condition: match (node.field("condition").as_str(), batch) {
            (Some("never"), _) => RestartCondition::Never,
            (Some("on-failure"), _) | (None, true) => RestartCondition::OnFailure,
            _ => RestartCondition::Any,
        },
        attempts: node.field("attempts").as_integer().unwrap_or(default.attempts),
        window: duration(node.field("window")).unwrap_or(default.window),
        delay: duration(node.field("delay")).unwrap_or(default.delay),
        max_delay: duration(node.field("maxDelay")).unwrap_or(default.max_delay),
    }
}

fn reschedule(node: &Node) -> ReschedulePolicy {
    let default = ReschedulePolicy::default();
    ReschedulePolicy {
        attempts: node.field("attempts").as_integer(),
        delay: duration(node.field("delay")).unwrap_or(default.delay),
        max_delay: duration(node.field("maxDelay")).unwrap_or(default.max_delay),
    }
}

fn port(Entry { key, node, .. }: &Entry, errors: &mut Report) -> Option<Port> {
    let range = |path| parse_range(node.field(path).as_str()?).ok();
    let (container, length) = range("container")?;
    let mut options: PortOptions = options::build(node, errors);
    if options.count == 0 {
        options.count = length;
    }
    for path in ["container", "publish.port"] {
        if let Some((_, length @ 2..)) = range(path)
            && length != options.count
        {
            let message =
                format!("the range has {length} ports, but container or count gives {}", options.count);
            errors.push(node.field(path).at, format!("ports.{key}.{path}: {message}"));
        }
    }
    let host = range("publish.port").map(|(first, _)| first);
    Some(Port { container, host, udp: node.field("protocol").as_str() == Some("udp"), options })
}

fn volume(Entry { key, key_at, node }: &Entry, errors: &mut Report) -> Option<Volume> {
    let kind = match node.get("type") {
        Some(entry) => entry.node.as_str()?,
        None if node.get("source").is_none() => "volume",
        None if ["managed", "size", "class", "perSlot", "external"]
            .iter()
            .any(|key| node.get(key).is_some()) =>
        {
            "volume"
        }
        None => {
            errors.push(*key_at, format!("volumes.{key}.type is missing: use bind, volume or tmpfs"));
            return None;
        }
    };
    for entry in node.entries() {
        let applies = match entry.key.as_str() {
            "source" => kind != "tmpfs",
            "size" => kind != "bind",
            other => kind == "volume" || VolumeOptions::FIELDS.iter().all(|field| field.name != other),
        };
        if !applies {
            errors.push(
                entry.key_at,
                format!("volumes.{key}.{} does not apply to type {kind}: remove it", entry.key),
            );
        }
    }
    if kind == "bind" && node.get("source").is_none() {
        errors.push(*key_at, format!("volumes.{key}.source is missing: add an absolute path on the node"));
    }
    let source = string(node.field("source"));
    Some(match kind {
        "bind" => Volume::Bind { source: source? },
        "tmpfs" => Volume::Tmpfs { size_bytes: node.field("size").as_integer().unwrap_or(0) },
        _ => Volume::Named {
            source: source.unwrap_or_else(|| key.clone()),
            options: options::build(node, errors),
        },
    })
}

fn containers(root: &Node, errors: &mut Report) -> BTreeMap<Name, Box<ContainerSpec>> {
    let mut short = root.entries().iter().filter(|entry| CONTAINER.key(&entry.key).is_some());
    let Some(long) = root.get("containers") else {
        if short.next().is_none() {
            errors.push(root.at, "the job has no container: set image or containers");
        }
        return DEFAULT_CONTAINER
            .parse()
            .map(|name| (name, container::build(root, "", errors)))
            .into_iter()
            .collect();
    };
    for entry in short {
        errors.push(
            entry.key_at,
            format!("{} cannot be used next to containers: move it into the container", entry.key),
        );
    }
    if long.node.is_mapping() && long.node.entries().is_empty() {
        errors.push(long.key_at, "containers is empty: a job needs one");
    }
    by_name(&long.node, |entry| {
        Some(container::build(&entry.node, &format!("containers.{}", entry.key), errors))
    })
}
