//! The keys that are not defined in `options.proto`. New spec fields go there, not here.

use std::sync::LazyLock;

use quorate_model::container::STOP_SIGNALS;
use quorate_model::job::MAX_TASKS_PER_JOB;
use quorate_model::{ContainerOptions, JobOptions, PortOptions, TaskOptions, VolumeOptions};
use quorate_proto::fields::Options;

use super::{Choices, Key, Mapping, Type, Words, key};
use crate::variables::Scope;

/// The mappings that the reference documents, each with its title and its path in a job.
pub(crate) fn sections() -> [(&'static str, &'static str, &'static Mapping); 5] {
    [
        ("Job", "", &JOB),
        ("Container", "containers.NAME", &CONTAINER),
        ("Port", "ports.NAME", &PORT),
        ("Volume", "volumes.NAME", &VOLUME),
        ("Mount", "containers.NAME.mounts[]", &MOUNT),
    ]
}

/// The top level of a file: the job's keys and, for the short form, those of a container.
pub(crate) static ROOT: LazyLock<Mapping> =
    LazyLock::new(|| Mapping::of([&JOB.keys[..], &CONTAINER.keys[..]].concat()).planned(JOB.planned));

pub(crate) static JOB: LazyLock<Mapping> = LazyLock::new(|| {
    let kind = choice(&["service", "batch", "global", "global-batch"]);
    Mapping::of(vec![
        key("apiVersion", choice(&["quorate/v1"]), "quorate/v1", "The version of the file format.")
            .required(),
        key("name", Type::Name, "web", "The job's name, unique in its namespace.")
            .required()
            .known_as(&["container_name"]),
        key("namespace", Type::Name, "shop", "The job's namespace. `--namespace` also sets it.")
            .default("default"),
        key(
            "variables",
            Type::Variables,
            "{TAG: latest}",
            "Defaults for `${NAME}`. Even if empty, it turns on substitution in every field.",
        ),
        key("type", kind, "batch", "A service keeps running; a batch runs to completion. The global types do so once on every eligible node.")
            .default("service")
            .known_as(&["kind"]),
        key("replicas", tasks(0), "3", "How many tasks a service runs. 0 stops them all.")
            .default("1")
            .known_as(&["scale", "count"]),
        key("completions", tasks(1), "20", "How many successful runs complete a batch.").default("1"),
        key("parallelism", tasks(1), "4", "How many tasks of a batch run at once. If unset, all do."),
        key("priority", Type::Integer(1, 100), "60", "Jobs with a higher priority are placed first.")
            .default("50"),
        key("labels", Type::Map(Box::new(Type::Scalar), &[]), "{team: shop}", "Labels for `--selector`.")
            .scope(Scope::FreeText),
        group("placement", placement(), "Which nodes run the tasks."),
        key(
            "restart",
            Type::Restart(restart()),
            "on-failure:5",
            "Restarts in place by the agent, even while no manager is reachable.",
        )
        .known_as(&["restart_policy"]),
        group(
            "reschedule",
            reschedule(),
            "Replacement by the leader, possibly on another node, after a task fails or its node is lost.",
        ),
        key("ports", Type::Ports, "['8080:80']", "The ports that the task listens on.")
            .known_as(&["expose", "publish"]),
        key("volumes", Type::Volumes, "['data:/data']", "Volumes to mount. A list also mounts them.")
            .known_as(&["tmpfs"]),
        key(
            "containers",
            Type::Containers,
            "{server: {image: 'web:1'}}",
            "The main container, and others with a `hook`. A single container's fields may be at the top level instead.",
        ),
    ])
    .planned(&[
        "stack",
        "owner",
    ])
    .with_options(JobOptions::FIELDS)
    .with_options(TaskOptions::FIELDS)
});

fn placement() -> Mapping {
    Mapping::of(vec![
        key(
            "constraints",
            Type::List(Box::new(Type::Constraint)),
            "[node.labels.disk != hdd]",
            "Conditions that a node must all meet, such as `node.zone in [a, b]`, `node.kernel >= 5.15` or `distinct_hosts`.",
        )
        .scope(Scope::FreeText),
        key(
            "pool",
            Type::List(Box::new(Type::Scalar)),
            "gpu",
            "The node pools to run in, or `all`. Short for a constraint on `node.pool`.",
        )
        .default("default")
        .known_as(&["node_pool", "pools"]),
        key("maxPerNode", tasks(1), "2", "The most tasks of this job on one node. Unlimited if unset.")
            .known_as(&["max_replicas_per_node"]),
        key(
            "strategy",
            choice(&["spread", "binpack"]),
            "binpack",
            "`spread` balances tasks across nodes; `binpack` fills nodes. If unset, the cluster decides.",
        ),
    ])
}

fn restart() -> Mapping {
    let aliases = vec![
        ("always", "any"),
        ("unless-stopped", "any"),
        ("onfailure", "on-failure"),
        ("no", "never"),
        ("none", "never"),
        ("false", "never"),
    ];
    Mapping::of(vec![
        key(
            "condition",
            aliased_choice(&["any", "on-failure", "never"], aliases),
            "never",
            "Which exits cause a restart or replacement. A batch defaults to `on-failure`.",
        )
        .default("any"),
        key(
            "attempts",
            Type::Integer(0, u32::MAX.into()),
            "5",
            "How many restarts the window allows before the task fails.",
        )
        .default("3")
        .known_as(&["max_attempts"]),
        key("window", Type::Duration, "1h", "The period over which restarts are counted.").default("5m"),
        key("delay", Type::Duration, "1s", "The first delay. It doubles with each restart.").default("2s"),
        key("maxDelay", Type::Duration, "1m30s", "The longest delay.").default("1m"),
    ])
    .planned(&["backoff", "then"])
    .shorthand()
}

fn reschedule() -> Mapping {
    Mapping::of(vec![
        key("attempts", Type::Attempts, "5", "How many replacements in a row are allowed.")
            .default("unlimited"),
        key("delay", Type::Duration, "1s", "The first delay. It doubles with each replacement.")
            .default("5s"),
        key("maxDelay", Type::Duration, "5m", "The longest delay.").default("10m"),
    ])
    .planned(&["backoff"])
}

pub(crate) static CONTAINER: LazyLock<Mapping> = LazyLock::new(|| {
    // Quorate's own tests use the fake runtime, so it is accepted but not documented.
    let runtime = aliased_choice(&["docker", "process"], vec![("fake", "fake")]);
    Mapping::of(vec![
        key("runtime", runtime, "process", "`process` runs a program of the node, without an image.")
            .default("docker"),
        key("image", Type::String, "nginx:1.27", "The image. Its digest is pinned on submission.")
            .docker_only(),
        group("imagePull", image_pull(), "How the image is pulled."),
        key(
            "command",
            Type::Command,
            "[/app/server]",
            "The program. A list replaces the image's entrypoint. A string without `args` keeps the \
             entrypoint and replaces the image's command, as in Compose.",
        )
        .scope(Scope::Command)
        .template()
        .known_as(&["entrypoint"]),
        key("args", Type::Command, "[--listen, ':8080']", "Arguments, which replace the image's command.")
            .scope(Scope::Command)
            .template()
            .known_as(&["cmd", "arguments"]),
        key(
            "env",
            Type::Env,
            "{LOG_LEVEL: info}",
            "Environment variables. A value may be `{secret: NAME}` or `{config: NAME}`.",
        )
        .scope(Scope::FreeText)
        .template()
        .known_as(&["environment"]),
        key(
            "user",
            Type::Scalar,
            "'10001:10001'",
            "`USER[:GROUP]`, by name or number. If unset, the image's.",
        ),
        key("workdir", Type::String, "/app", "The absolute working directory. If unset, the image's.")
            .scope(Scope::FreeText)
            .known_as(&["working_dir"]),
        key("mounts", Type::Mounts, "['/srv/www:/www:ro']", "Where volumes appear in the container.")
            .docker_only()
            .known_as(&["volumes", "volume_mounts"]),
        group("resources", resources(), "CPU, memory and processes."),
        group("stop", stop(), "How the container is stopped."),
    ])
    .planned(&["hook"])
    .with_options(ContainerOptions::FIELDS)
});

fn image_pull() -> Mapping {
    let aliases = ["missing", "if_not_present", "ifnotpresent"].map(|alias| (alias, "if-missing"));
    let policy = aliased_choice(&["if-missing", "always", "never"], aliases.into());
    Mapping::of(vec![
        key("policy", policy, "always", "When the node pulls the image.").default("if-missing").known_as(&[
            "pull_policy",
            "image_pull_policy",
            "pull",
        ]),
    ])
    .shorthand()
}

fn resources() -> Mapping {
    let limit = Mapping::of(vec![
        key("cpu", Type::Cpu, "2", "The CPU limit.").known_as(&["cpus"]),
        key("memory", Type::Size, "512MiB", "The memory limit, at least 6MiB.").known_as(&["mem_limit"]),
        key("pids", Type::Integer(1, 4_194_304), "512", "The limit on processes and threads.")
            .known_as(&["pids_limit"]),
    ]);
    let reserve = Mapping::of(vec![
        key("cpu", Type::Cpu, "500m", "Reserved CPU.").default("0"),
        key("memory", Type::Size, "256MiB", "Reserved memory.").default("0").known_as(&["mem_reservation"]),
    ]);
    Mapping::of(vec![
        group("limit", limit, "What the runtime enforces. Unlimited if unset."),
        group("reserve", reserve, "What the scheduler sets aside on the node.")
            .known_as(&["reservations", "requests"]),
    ])
}

fn stop() -> Mapping {
    // The signals that have the same number on every platform.
    let mut aliases =
        vec![("1", "SIGHUP"), ("2", "SIGINT"), ("3", "SIGQUIT"), ("9", "SIGKILL"), ("15", "SIGTERM")];
    aliases.extend(STOP_SIGNALS.map(|signal| (signal.trim_start_matches("SIG"), signal)));
    Mapping::of(vec![
        key(
            "signal",
            aliased_choice(&STOP_SIGNALS, aliases),
            "SIGINT",
            "The signal that is sent first. If unset, the image's `STOPSIGNAL`, or else `SIGTERM`.",
        )
        .known_as(&["stop_signal"]),
        key("grace", Type::Duration, "30s", "The time until SIGKILL, at most 1h.")
            .default("10s")
            .known_as(&["stop_grace_period", "stop_timeout"]),
    ])
}

pub(crate) static PORT: LazyLock<Mapping> = LazyLock::new(|| {
    let publish = Mapping::of(vec![
        key(
            "port",
            Type::PortRange,
            "80",
            "The port on the node. If only `mode` is set, the cluster chooses one.",
        )
        .known_as(&["published", "host_port", "host"]),
    ]);
    Mapping::of(vec![
        key("container", Type::PortRange, "8080", "The port that the container listens on.")
            .required()
            .known_as(&["target", "container_port", "port"]),
        protocol(),
        group(
            "publish",
            publish.shorthand(),
            "Publishes the port. A fixed port in mode `host` limits the job to one task per node.",
        ),
    ])
    .with_options(PortOptions::FIELDS)
});

/// Compose's long syntax for an item of the `ports` list.
pub(crate) static COMPOSE_PORT: LazyLock<Mapping> = LazyLock::new(|| {
    Mapping::of(vec![
        key("target", Type::PortRange, "80", "The port in the container.")
            .required()
            .known_as(&["container", "container_port"]),
        key("published", Type::PortRange, "8080", "The port on the node."),
        key("host_ip", Type::String, "127.0.0.1", "The address of the node to listen on."),
        key("name", Type::Name, "http", "The port's name."),
        protocol(),
        publish_mode(),
    ])
});

fn protocol() -> Key {
    key("protocol", choice(&["tcp", "udp"]), "udp", "The transport protocol.").default("tcp")
}

fn publish_mode() -> Key {
    key("mode", choice(&["host", "ingress"]), "host", "Publishes on the task's own node, or on every node.")
        .default("host")
}

pub(crate) static VOLUME: LazyLock<Mapping> = LazyLock::new(|| {
    Mapping::of(vec![
        volume_type(),
        key(
            "source",
            Type::String,
            "shop-data",
            "The absolute path of a `bind`, or the name of a `volume` (by default its key).",
        )
        .scope(Scope::FreeText)
        .known_as(&["name", "path"]),
        key("readOnly", Type::Bool, "true", "Makes every mount of the volume read-only.").default("false"),
    ])
    .with_options(VolumeOptions::FIELDS)
});

fn volume_type() -> Key {
    key(
        "type",
        choice(&["bind", "volume", "tmpfs"]),
        "tmpfs",
        "A path on the node, a named volume (created if missing), or memory. Required with \
         `source`, except for a cluster volume.",
    )
    .default("volume")
}

fn tmpfs_size() -> Key {
    key("size", Type::Size, "256MiB", "The size of a `tmpfs`. If unset, the engine decides.")
}

pub(crate) static MOUNT: LazyLock<Mapping> = LazyLock::new(|| {
    Mapping::of(vec![
        key("volume", Type::Name, "data", "A key of the job's `volumes`.")
            .required()
            .known_as(&["source", "name"]),
        key("target", Type::String, "/data", "The absolute path in the container.")
            .required()
            .scope(Scope::FreeText)
            .known_as(&["destination", "mount_path"]),
        key("readOnly", Type::Bool, "true", "Mounts the volume read-only.").default("false"),
    ])
});

/// Compose's long syntax for an item of the `volumes` or `mounts` list.
pub(crate) static COMPOSE_MOUNT: LazyLock<Mapping> = LazyLock::new(|| {
    Mapping::of(vec![
        volume_type().required(),
        key("source", Type::String, "data", "An absolute path on the node, or the name of a volume."),
        key("target", Type::String, "/data", "The absolute path in the container.").required(),
        key("read_only", Type::Bool, "true", "Mounts the volume read-only."),
        group("tmpfs", Mapping::of(vec![tmpfs_size()]), "Options of a `tmpfs`."),
    ])
});

/// Compose's long syntax for a ulimit.
pub(crate) static ULIMIT: LazyLock<Mapping> = LazyLock::new(|| {
    Mapping::of(vec![
        key("soft", Type::Scalar, "1024", "The soft limit.").required(),
        key("hard", Type::Scalar, "4096", "The hard limit.").required(),
    ])
});

fn group(name: &'static str, mapping: Mapping, doc: &'static str) -> Key {
    key(name, Type::Group(mapping), "", doc)
}

fn tasks(min: u64) -> Type {
    Type::Integer(min, MAX_TASKS_PER_JOB.into())
}

fn choice(values: Words) -> Type {
    planned_choice(values, &[])
}

fn planned_choice(values: Words, planned: Words) -> Type {
    Type::Choice(Choices { values, aliases: Vec::new(), planned })
}

fn aliased_choice(values: Words, aliases: Vec<(&'static str, &'static str)>) -> Type {
    Type::Choice(Choices { values, aliases, planned: &[] })
}
