//! Failed and repeated `cluster init` and `cluster join` commands.

use std::os::unix::fs::PermissionsExt as _;

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

#[test]
fn a_failed_init_leaves_nothing_behind() {
    let machine = Machine::new();
    let init = machine.init_line("m1");
    let fails = |code, line: &str, message| {
        machine.fails(code, line, message);
        assert!(!machine.path("m1").exists() && !machine.path(".config").exists(), "{line}");
    };
    for (code, flags, message) in [
        (5, "--set manager.raft.profil=wan", "did you mean"),
        (5, "--set raft.profile=wan", "start the key with"),
        (5, "--set manager.tls.mode=plaintext-anywhere", "manages this setting"),
        (5, "--label 'a b=c'", "invalid label key"),
        (5, "--cert-lifetime 1s", "lifetime"),
        (2, "--security plaintext-anywhere", "mutual TLS"),
    ] {
        fails(code, &format!("{init} {flags}"), message);
    }
    // The last step fails, when the node is already running.
    fails(1, &format!("env -u HOME {init}"), "cannot locate the contexts file");
    let _taken = std::net::TcpListener::bind(machine.address("m1", "raft")).unwrap();
    fails(1, &init, "choose another --port");

    machine.write("m1/agent/ledger", "precious");
    machine.fails(7, &init, "not empty");
    machine.fails(6, "quorate cluster leave --data-dir m1 --force --yes", "no node");
    assert_eq!(machine.read("m1/agent/ledger"), "precious");
}

#[test]
fn bad_tokens_are_refused_and_commands_can_be_repeated() {
    let machine = Machine::new();
    let foreign =
        machine.start("other", &machine.init_line("other"))["agentToken"].as_str().unwrap().to_owned();
    machine.stop("other", Signal::SIGTERM);
    assert_eq!(machine.start("m1", &machine.init_line("m1"))["context"], "admin-2");
    let [expired, revoked, good] =
        ["1s", "1h", "1h"].map(|ttl| machine.ok(&format!("quorate cluster token create -q --ttl {ttl}")));
    machine.ok(&format!("quorate cluster token revoke {revoked}"));
    let is_listed =
        |token: &str| machine.ok("quorate cluster token ls -q").lines().any(|id| token.contains(id));
    until("the token has expired", || !is_listed(&expired));
    assert!(is_listed(&good) && !is_listed(&revoked));
    let wrong = format!("{}-{}", good.rsplit_once('-').unwrap().0, "0".repeat(32));
    let escalated = good.replace("agent", "manager");
    for (code, token) in
        [(8, &*expired), (8, &revoked), (8, &foreign), (8, &wrong), (8, &escalated), (5, &good[..90])]
    {
        let (_, error) = machine.exits(code, &machine.join_line("n1", token, "m1"));
        assert!(
            error.contains("token") && !error.contains(token.trim().rsplit('-').next().unwrap()),
            "{error}"
        );
        assert!(!machine.path("n1").exists());
    }

    machine.write("token", &format!("\u{feff}{}\r\n", good.trim()));
    let join = format!(
        "quorate cluster join --foreground {} {}",
        machine.address("m1", "agents"),
        machine.flags("n1")
    );
    machine.start("n1", &format!("{join} --token-file token"));
    assert!(
        machine.ok(&format!("env QUORATE_JOIN_TOKEN={} {join}", good.trim())).contains("already running")
    );
    machine.fails(7, &format!("{join} --token-file token --label a=b"), "other options");
    machine.fails(7, &machine.join_line("n1", &foreign, "m1"), "another CA");
    machine.fails(7, &machine.init_line("n1"), "already an agent");
    machine.fails(7, "quorate node run --data-dir n1", "is running");
    machine.fails(5, &machine.join_line("n2", &good, "m1").replace("--name n2", "--name n1"), "n1");
    assert_eq!(machine.json(&(machine.init_line("m1") + " -o json"))["context"], "admin-2");
    assert!(!machine.succeeds("quorate node demote m1"));

    for path in ["m1", "n1", ".config/quorate/contexts.toml"] {
        assert_eq!(machine.path(path).metadata().unwrap().permissions().mode() & 0o077, 0, "{path}");
    }
    assert!(machine.ok("quorate context export").contains("qrt_"));
    assert!(
        !(machine.ok("quorate context show") + &machine.ok("quorate context ls -o json")).contains("qrt_")
    );
    let elsewhere = format!("quorate node ls -m {} --tls-ca m1/tls/ca.pem", machine.address("m1", "api"));
    machine.exits(8, &elsewhere);
    machine.ok(&format!("{elsewhere} --tls-cert m1/tls/node.pem --tls-key m1/tls/node-key.pem"));
    let expiry = r#"quorate_certificate_expiry_timestamp_seconds{certificate="node"}"#;
    assert!(machine.get("n1", "agent-admin", "/metrics").contains(expiry));
    assert!(
        machine.get("m1", "admin", "/metrics").contains(r#"quorate_deployments{status="rolled_back"} 0"#)
    );
}

#[test]
fn kept_volumes_survive_a_failed_setup_and_do_not_prevent_the_next() {
    let machine = Machine::new();
    let init = machine.init_line("m1");
    machine.write("m1/volumes/shop_db/disk.img", "precious");
    // The last step fails, when the node is already running.
    machine.fails(1, &format!("env -u HOME {init}"), "cannot locate the contexts file");
    machine.start("m1", &init);
    machine.stop("m1", Signal::SIGTERM);
    machine.ok("quorate cluster leave --data-dir m1 --force --yes");
    assert_eq!(machine.read("m1/volumes/shop_db/disk.img"), "precious");
}
