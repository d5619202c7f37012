//! Manager configuration: precedence, defaults and error messages.

use quorate_pki::Security;

use super::*;

fn args(line: &str) -> ManagerRunArgs {
    crate::config::tests::manager_run(line)
}

/// Loads a file's text (if any) with an environment and flags.
fn load_all(file: Option<&str>, environment: &[(&str, &str)], flags: &str) -> Result<Loaded, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("manager.toml");
    let mut args = args(flags);
    if let Some(text) = file {
        std::fs::write(&path, text).unwrap();
        args.config.push(path.to_string_lossy().into_owned());
    }
    let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let shown = |problems: Problems| {
        let place = |one: &quorate_jobfile::document::Problem| match one.line {
            0 => format!("{}: {}", one.file, one.message),
            _ => format!("{}:{}: {}", one.line, one.column, one.message),
        };
        problems.0.iter().map(place).collect::<Vec<_>>().join("\n")
    };
    load(&args, environment, None).map_err(shown)
}

const FULL: &str = r#"
node = { name = "m1", data_dir = "/var/lib/quorate" }
api = { listen = "0.0.0.0:8420", advertise = "10.0.0.1:8420", drain_delay = "30s" }
agents = { listen = "127.0.0.1:8421" }
admin = { listen = "127.0.0.1:8480" }
scheduler = { strategy = "binpack" }
nodes = { lease = "10s" }
log = { level = "info,quorate_raft=debug", format = "json" }
tls = { mode = "plaintext-anywhere" }

[raft]
listen = "127.0.0.1:8422"
heartbeat = "100ms"
election_timeout = ["600ms", "1200ms"]
snapshot_every = 10_000

[cluster.managers]
m1 = "127.0.0.1:8422"
m2 = "127.0.0.1:8522"
"#;

#[test]
fn a_complete_file_is_loaded() {
    let Loaded { config, log, .. } = load_all(Some(FULL), &[], "").unwrap();
    assert_eq!(
        (config.name.as_str(), config.data_dir.as_path()),
        ("m1", std::path::Path::new("/var/lib/quorate"))
    );
    assert_eq!(config.api.advertised(config.api.listen), "10.0.0.1:8420");
    assert_eq!(config.admin.listen.port(), 8480);
    assert_eq!(config.drain, Duration::from_secs(30));
    assert_eq!(config.consensus.timers.election_max, Duration::from_millis(1_200));
    assert_eq!(config.consensus.snapshot_every, 10_000);
    assert_eq!(
        (config.settings.strategy, config.settings.node_lease),
        (Strategy::Binpack, Duration::from_secs(10))
    );
    assert_eq!(config.security, Security::PlaintextAnywhere);
    assert_eq!(config.managers.len(), 2);
    assert_eq!(log.filter, "info,quorate_raft=debug");
    assert_eq!(log.identity, Identity::Manager("m1".into()));
}

#[test]
fn the_example_file_is_valid() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/manager.toml");
    let config = load(&args(&format!("-c {path}")), [], None).unwrap().config;
    assert_eq!((config.name.as_str(), config.managers.len()), ("m1", 3));
}

#[test]
fn two_flags_are_enough_and_the_rest_has_its_defaults() {
    let config = load_all(None, &[], "--name m1 --data-dir d").unwrap().config;
    let ports = [config.api.listen, config.agents.listen, config.raft.listen, config.admin.listen];
    assert_eq!(ports, [7420, 7421, 7422, 7480].map(loopback));
    assert_eq!(config.managers, [("m1".parse().unwrap(), "127.0.0.1:7422".to_owned())].into());
    assert_eq!(config.consensus, RaftConfig::default());
    assert_eq!((config.settings, config.security), (Settings::default(), Security::default()));
}

#[test]
fn a_joining_manager_ignores_the_initial_members() {
    let config = load_all(Some(FULL), &[], "--name m9 --join 10.0.0.1:8422,m2:8422").unwrap().config;
    assert_eq!((config.join, config.managers.len()), (vec!["10.0.0.1:8422".into(), "m2:8422".into()], 0));
    let refused = load_all(None, &[], "--name m1 --data-dir d --join m2").unwrap_err();
    assert_eq!(
        refused,
        "--join: cluster.join: \"m2\" is not a valid address: expected HOST:PORT, such as 10.0.0.1:7420"
    );
}

#[test]
fn the_environment_overrides_the_file_and_flags_override_both() {
    let environment = [
        ("QUORATE_MANAGER_RAFT__HEARTBEAT", "200ms"),
        ("QUORATE_MANAGER_API__LISTEN", "127.0.0.1:1"),
        ("PATH", "x"),
    ];
    let config = load_all(Some(FULL), &environment, "--api-listen 127.0.0.1:2").unwrap().config;
    assert_eq!(config.consensus.timers.heartbeat, Duration::from_millis(200));
    assert_eq!(config.api.listen, loopback(2));
    let environment = [
        ("QUORATE_MANAGER_RAFT__ELECTION_TIMEOUT", "1s, 2s"),
        ("QUORATE_MANAGER_RAFT__SNAPSHOT_EVERY", "5_000"),
        ("QUORATE_MANAGER_CLUSTER__MANAGERS", "m3=127.0.0.1:8622"),
    ];
    let config = load_all(Some(FULL), &environment, "").unwrap().config;
    assert_eq!(config.consensus.timers.election_min, Duration::from_secs(1));
    assert_eq!((config.consensus.snapshot_every, config.managers.len()), (5_000, 3));
}

#[test]
fn only_an_explicit_election_timeout_stops_the_timers_from_adapting() {
    for (raft, adapts) in [
        ("", true),
        ("profile = \"wan\"", true),
        ("heartbeat = \"20ms\"", true),
        ("election_timeout = [\"100ms\", \"200ms\"]", false),
    ] {
        let file = format!("node = {{name = \"m1\", data_dir = \"d\"}}\nraft = {{{raft}}}\n");
        assert_eq!(
            load_all(Some(&file), &[], "").unwrap().config.consensus.adaptive_timers,
            adapts,
            "{raft}"
        );
    }
}

#[test]
fn a_profile_sets_all_timers_and_single_ones_override_it() {
    let timers = |raft: &str| {
        let file = format!("node = {{name = \"m1\", data_dir = \"d\"}}\nraft = {{{raft}}}\n");
        load_all(Some(&file), &[], "").unwrap().config.consensus.timers
    };
    let ms = Duration::from_millis;
    assert_eq!(timers(""), Timers::LAN);
    assert_eq!(timers("profile = \"lan\""), Timers::LAN);
    assert_eq!(timers("profile = \"wan\""), Timers::WAN);
    assert_eq!(
        timers("profile = \"wan\", heartbeat = \"400ms\""),
        Timers { heartbeat: ms(400), ..Timers::WAN }
    );
    let slow = timers("profile = \"wan\", election_timeout = [\"3s\", \"6s\"]");
    assert_eq!(slow, Timers { election_min: ms(3_000), election_max: ms(6_000), ..Timers::WAN });
}

#[test]
fn errors_name_their_origin_and_a_fix() {
    refused(&[
        ("apy = {listen = \"x\"}", "2:1: unknown setting \"apy\"; did you mean \"api\"?"),
        (
            "[raft]\nheartbaet = \"1s\"",
            "3:1: unknown setting \"raft.heartbaet\"; did you mean \"raft.heartbeat\"?",
        ),
        ("zzz = 1", "2:1: unknown setting \"zzz\"; see docs/reference/configuration.md"),
        ("raft = 5", "2:8: raft: expected a table, found 5"),
        (
            "api = {listen = \"7420\"}",
            "2:17: api.listen: \"7420\" is not a valid listen address: expected IP:PORT, such as 127.0.0.1:7420",
        ),
        (
            "api = {listen = \"0.0.0.0:7420\"}",
            "2:17: api.listen: 0.0.0.0:7420 is a wildcard address: set api.advertise to the address that others should connect to",
        ),
        (
            "api = {advertise = \"m1\"}",
            "2:20: api.advertise: \"m1\" is not a valid address: expected HOST:PORT, such as 10.0.0.1:7420",
        ),
        ("raft = {heartbeat = 50}", "2:21: raft.heartbeat: 50 has no unit: write 50s or 50ms"),
        (
            "scheduler = {strategy = \"pack\"}",
            "2:25: scheduler.strategy: \"pack\" is unknown; use spread or binpack",
        ),
        ("nodes = {lease = \"1ms\"}", "2:18: nodes.lease: must be 3s to 10m"),
        (
            "log = {format = \"xml\"}",
            "2:17: log.format: log format \"xml\" is unknown; use text, json or auto",
        ),
        (
            "tls = {mode = \"none\"}",
            "2:15: tls.mode: unknown security mode \"none\"; use mtls, mtls-permissive, plaintext-loopback or plaintext-anywhere",
        ),
        (
            "[cluster.managers]\nm2 = \"127.0.0.1:1\"",
            "1:16: node.name: m1 is not listed in cluster.managers (m2): add it, or correct the name",
        ),
        (
            "[cluster.managers]\nm1 = \"127.0.0.1:1\"",
            "3:6: cluster.managers.m1: 127.0.0.1:1 is not this manager's Raft address (127.0.0.1:7422): make it agree \
             with raft.listen or raft.advertise",
        ),
        (
            "[cluster.managers]\nM1 = \"a:1\"",
            "3:6: cluster.managers.M1: 'M' at position 1 of \"M1\": only a-z, 0-9 and '-' are allowed",
        ),
    ]);
}

#[test]
fn timers_that_do_not_fit_are_refused_where_they_were_given() {
    refused(&[
        (
            "raft = {heartbeat = \"1s\", election_timeout = [\"150ms\", \"300ms\"]}",
            "2:21: raft.heartbeat: heartbeat interval 1s is invalid for a minimum election \
             timeout of 150ms: it must be at least 5ms and at most half of that timeout",
        ),
        (
            "raft = {profile = \"wan\", election_timeout = [\"150ms\", \"300ms\"]}",
            "2:45: raft.election_timeout: heartbeat interval 250ms is invalid for a minimum election \
             timeout of 150ms: it must be at least 5ms and at most half of that timeout",
        ),
        (
            "raft = {election_timeout = [\"150ms\", \"151ms\"]}",
            "2:28: raft.election_timeout: election timeout range 150ms to 151ms must span at least one \
             heartbeat interval (40ms) to avoid split votes",
        ),
        (
            "raft = {profile = \"moon\"}",
            "2:19: raft.profile: \"moon\" is unknown; use lan, or wan for managers in several regions",
        ),
        (
            "raft = {election_timeout = [\"2s\", \"1s\"]}",
            "2:28: raft.election_timeout: expected a minimum and a larger maximum, such as [\"150ms\", \"300ms\"]",
        ),
    ]);
}

/// Checks the first error reported for each snippet, appended to a minimal file.
fn refused(files: &[(&str, &str)]) {
    let head = "node = {name = \"m1\", data_dir = \"d\"}\n";
    for (text, expected) in files {
        let found = load_all(Some(&format!("{head}{text}\n")), &[], "").map(drop).unwrap_err();
        assert_eq!(found.lines().next(), Some(*expected), "{text}: {found}");
    }
}

#[test]
fn errors_name_the_variable_or_flag() {
    let flags = "--name m1 --data-dir d";
    let environment: &[(&str, &str, &str)] = &[
        (
            "QUORATE_MANAGER_RAFT__HEARTBET",
            "1s",
            "QUORATE_MANAGER_RAFT__HEARTBET: unknown setting \"raft.heartbet\"; did you mean \"raft.heartbeat\"?",
        ),
        (
            "QUORATE_MANAGER_RAFT__SNAPSHOT_EVERY",
            "many",
            "QUORATE_MANAGER_RAFT__SNAPSHOT_EVERY: raft.snapshot_every: expected an integer from 100 to 100000000, \
             found the string \"many\"",
        ),
        (
            "QUORATE_MANAGER_CLUSTER__MANAGERS",
            "m1",
            "QUORATE_MANAGER_CLUSTER__MANAGERS: \"m1\" is not KEY=VALUE (for example, a=1,b=2)",
        ),
    ];
    for (name, value, expected) in environment {
        assert_eq!(load_all(None, &[(name, value)], flags).unwrap_err(), *expected);
    }
    assert_eq!(
        load_all(None, &[], &format!("{flags} --raft-listen x")).unwrap_err(),
        "--raft-listen: raft.listen: \"x\" is not a valid listen address: expected IP:PORT, such as 127.0.0.1:7420"
    );
    assert_eq!(
        load_all(None, &[], "--name M1").unwrap_err(),
        "--name: node.name: 'M' at position 1 of \"M1\": only a-z, 0-9 and '-' are allowed\n\
         configuration: node.data_dir is required: set --data-dir, QUORATE_MANAGER_NODE__DATA_DIR, or node.data_dir in a \
         file (-c)"
    );
    // Required keys are not also reported as missing.
    let missing = load(&args("-c /nonexistent.toml"), [], None).unwrap_err();
    assert_eq!(missing.to_string(), "/nonexistent.toml: no such file");
}

#[test]
fn backups_need_a_directory_outside_the_data() {
    let load = |table: &str| {
        load_all(Some(&format!("backup = {{ {table} }}")), &[], "--name m1 --data-dir /data")
            .map(|loaded| loaded.config.backup.map(|backup| (backup.every.as_secs(), backup.keep)))
    };
    assert_eq!(load(""), Ok(None));
    assert_eq!(load("dir = '/data-backups'"), Ok(Some((3_600, 48))));
    assert_eq!(load("dir = '/b', every = '10m', keep = 3"), Ok(Some((600, 3))));
    for (table, expected) in [
        ("every = '1h'", "set backup.dir"),
        ("dir = 'b'", "absolute path"),
        ("dir = '/data/b'", "outside it"),
        ("dir = '/b', every = '5ms'", "at least 1s"),
        ("dir = '/b', keep = 0", "backup.keep"),
    ] {
        let error = load(table).unwrap_err();
        assert!(error.contains(expected), "{table}: {error}");
    }
}

#[test]
fn the_watch_history_size_is_bounded() {
    let size = |text| {
        let environment = [("QUORATE_MANAGER_WATCHES__HISTORY_SIZE", text)];
        load_all(None, &environment, "--name m1 --data-dir d").map(|loaded| loaded.config.watches.bytes)
    };
    assert_eq!(size("8MiB"), Ok(8 << 20));
    for text in ["64KiB", "2GiB"] {
        assert!(size(text).unwrap_err().contains("use 1MiB to 1GiB"), "{text}");
    }
}
