//! Every configuration key has the same effect from the environment as from a file.

use std::collections::BTreeSet;

use clap::{Args, Command, FromArgMatches};

use super::flags::{AgentRunArgs, ManagerRunArgs};
use super::layers::Schema;
use super::{agent, manager};

fn parse<A: Args + FromArgMatches>(flags: &str) -> A {
    let command = A::augment_args(Command::new("run")).no_binary_name(true);
    A::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace()).unwrap()).unwrap()
}

/// The arguments of `manager run`.
pub(super) fn manager_run(flags: &str) -> ManagerRunArgs {
    parse(flags)
}

/// The arguments of `agent run`.
pub(super) fn agent_run(flags: &str) -> AgentRunArgs {
    parse(flags)
}

/// Loads configuration files and variables, and formats the result for comparison.
type Load = fn(Vec<String>, Vec<(String, String)>) -> String;

/// `samples` has one TOML line per key, each with a value that differs from `base` and from the default.
fn check_every_key(schema: Schema, base: &str, samples: &str, load: Load) {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let base = file("base.toml", base);
    let defaults = load(vec![base.clone()], Vec::new());
    let mut untested: BTreeSet<&str> = schema.keys.iter().chain(schema.tables).copied().collect();
    // Nested tables can be set only in a file.
    untested.remove("storage");
    for key in &untested {
        assert!(
            include_str!("../../../docs/reference/configuration.md").contains(&format!("| `{key}` |")),
            "{key} is undocumented"
        );
    }
    for line in samples.trim().lines().chain(COMMON) {
        let (key, value) = line.trim().split_once(" = ").unwrap();
        untested.remove(key);
        let expected = load(vec![base.clone(), file("key.toml", line)], Vec::new());
        assert_ne!(expected, defaults, "{key} has no effect");
        let plain = value.replace(['"', '[', ']', '{', '}', ' '], "");
        for text in [plain].into_iter().chain(value.starts_with('[').then(|| value.to_owned())) {
            assert_eq!(load(vec![base.clone()], vec![(schema.variable(key), text)]), expected, "{key}");
        }
    }
    assert!(untested.is_empty(), "add a sample for {untested:?}");
}

const COMMON: [&str; 7] = [
    r#"tls.dir = "keys""#,
    r#"node.name = "other""#,
    r#"node.data_dir = "elsewhere""#,
    r#"admin.listen = "127.0.0.1:8480""#,
    r#"log.level = "warn,quorate_raft=debug""#,
    r#"log.format = "json""#,
    r#"tls.mode = "plaintext-anywhere""#,
];

#[test]
fn every_manager_key_works_from_the_environment() {
    let samples = r#"
        api.listen = "127.0.0.1:8420"
        api.advertise = "m1:8420"
        api.drain_delay = "9s"
        agents.listen = "127.0.0.1:8421"
        agents.advertise = "m1:8421"
        cluster.join = ["m2:7422", "m3:7422"]
        cluster.managers = {m1 = "127.0.0.1:7422", m2 = "m2:7422"}
        raft.listen = "127.0.0.1:8422"
        raft.advertise = "m1:8422"
        raft.profile = "wan"
        raft.heartbeat = "20ms"
        raft.election_timeout = ["1s", "2s"]
        raft.snapshot_every = 1_000
        scheduler.strategy = "binpack"
        nodes.lease = "9s"
        nodes.orphan_after = "2h"
        nodes.suspect_for = "5m"
        node.dedicated = true
        node.zone = "a"
        node.disk_reserve = "64MiB"
        tls.api_names = ["lb.example", "10.0.0.9"]
        tls.api_cert = "api.pem"
        tls.api_key = "api-key.pem"
        backup.dir = "/other"
        backup.every = "2h"
        backup.keep = 3
        watches.history_size = "8MiB"
        tasks.history = 0"#;
    let base =
        "node = {name = 'm1', data_dir = 'd'}\ntls = {api_cert = 'c', api_key = 'k'}\nbackup.dir = '/b'";
    check_every_key(manager::SCHEMA, base, samples, |files, variables| {
        let mut args = manager_run("");
        args.config = files;
        format!("{:?}", manager::load(&args, variables, None).unwrap())
    });
}

#[test]
fn every_agent_key_works_from_the_environment() {
    let samples = r#"
        node.labels = {zone = "a", rack = 7}
        node.labels.disk = "ssd"
        node.reserved.cpu = 0.5
        node.reserved.memory = "128MiB"
        node.capacity.cpu = 8
        node.capacity.memory = "8GiB"
        node.max_tasks = 10
        node.max_tasks = 2_000
        devices = {fpga = 2}
        devices.tty = ["/dev/a", "/dev/b"]
        managers = ["m1:7421", "m2:7421"]
        runtimes = ["process"]
        docker.socket = "engine.sock"
        docker.auth_file = "auth.json"
        docker.outage_grace = "9s"
        secrets_dir = "memory"
        keep_secrets = true
        sources.proxy = "http://proxy:3128"
        sources.no_proxy = ["forge.internal", "10.0.0.9"]
        volumes_dir = "/volumes"
        network.enabled = false
        network.interface = "eth1"
        network.address = "10.0.0.1"
        network.mtu = 1300
        network.dns = ["10.0.0.9", "10.0.0.8:54"]
        network.listen = "10.0.0.1"
        network.proxy = false
        network.full_map = true
        network.trusted_proxies = ["10.0.0.0/24", "10.1.0.1"]
        network.proxy_protocol = ["10.0.1.0/24"]
        network.response_timeout = "1m"
        network.upload_pause = "1m"
        network.download_pause = "1m"
        network.idle_timeout = "3m"
        network.max_header_size = "1MiB"
        network.max_header_fields = 500
        network.access_log = "/var/log/access.log"
        network.address_hook = "/usr/local/bin/take-address"
        orphan_grace = "5s"
        pressure.disk_used_percent = 80
        pressure.disk_free = "1GiB"
        pressure.memory_available_percent = 9
        logs.max_size = "1MiB"
        logs.max_files = 7"#;
    let base = "node = {name = 'n1', data_dir = 'd', capacity = {cpu = 2, memory = '1GiB'}}";
    check_every_key(agent::SCHEMA, base, samples, |files, variables| {
        let mut args = agent_run("");
        args.config = files;
        let shim = crate::process::shim_command().unwrap();
        format!("{:?}", agent::load(&args, variables, None, shim).unwrap())
    });
}

#[test]
fn ipv6_brackets_are_not_list_brackets() {
    let args = manager_run("--name m1 --data-dir d --join [::1]:1,[::1]:2");
    assert_eq!(manager::load(&args, [], None).unwrap().config.join, ["[::1]:1", "[::1]:2"]);
}
