//! The commands that show and maintain a cluster's credentials and health.

use std::collections::BTreeMap;

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

#[test]
fn an_administrator_manages_credentials_and_diagnoses_a_stopped_node() {
    let machine = Machine::new();
    machine.start("m1", &machine.init_line("m1"));
    policies(&machine);
    certificates(&machine);
    unlock_key(&machine);
    upgrade_plan(&machine);
    web_ui(&machine);
    doctor(&machine);
}

fn lists(machine: &Machine, command: &str, name: &str) -> bool {
    machine.ok(&format!("quorate {command} -q")).lines().any(|line| line == name)
}

fn policies(machine: &Machine) {
    machine.write("p.yaml", "name: shell\nrules:\n  - verbs: '*'\n    resources: [task]\n");
    machine.ok("quorate auth policy apply p.yaml");
    assert!(lists(machine, "auth policy ls", "shell"));
    assert!(machine.ok("quorate auth policy inspect shell").contains("task"));

    machine.write("token", &machine.ok("quorate auth token create ann --policy shell"));
    assert!(lists(machine, "auth token ls", "ann"));
    let identity = machine.ok("quorate --auth-token-file token auth whoami");
    assert!(identity.contains("ann") && identity.contains("shell"), "{identity}");
    machine.fails(7, "quorate auth policy rm shell", "ann");

    machine.ok("quorate auth token revoke ann");
    machine.fails(8, "quorate --auth-token-file token auth whoami", "revoked");
    machine.ok("quorate auth policy rm shell");
    machine.fails(6, "quorate auth policy inspect shell", "there is no policy");
}

fn certificates(machine: &Machine) {
    assert_eq!(machine.ok("quorate ca root").trim(), machine.read("m1/tls/ca.pem").trim());
    assert!(machine.ok("quorate ca info").contains("1 of 1 use this root"));

    let id = machine.ok("quorate ca issue ci --policy reader -q");
    assert!(lists(machine, "ca ls", id.trim()));
    let credentials = "--tls-ca ci-ca.pem --tls-cert ci.pem --tls-key ci-key.pem";
    let as_ci = format!("quorate -m {} {credentials}", machine.address("m1", "api"));
    machine.ok(&format!("{as_ci} job ls"));
    machine.exits(8, &format!("{as_ci} ca issue other --policy admin"));

    machine.ok("quorate ca revoke ci");
    machine.exits(8, &format!("{as_ci} job ls"));
    machine.fails(6, "quorate ca revoke ci", "there is no certificate");
}

fn unlock_key(machine: &Machine) {
    machine.write("old.key", &machine.ok("quorate cluster unlock-key"));
    machine.write("new.key", &machine.ok("quorate cluster unlock-key --rotate"));
    assert!(machine.ok("quorate cluster unlock < new.key").contains("the key is correct"));
    machine.fails(5, "quorate cluster unlock < old.key", "wrong unlock key");
}

fn upgrade_plan(machine: &Machine) {
    assert!(machine.ok("quorate cluster upgrade-plan").starts_with("every manager and agent runs"));
    let plan = machine.ok("quorate cluster upgrade-plan --to 999.0.0");
    assert!(
        plan.starts_with("next: upgrade leader m1") && plan.contains("fewer than three voters"),
        "{plan}"
    );
    machine.fails(2, "quorate cluster upgrade-plan --to newest", "expected a version");
    machine.write("cut.deb", "!<arch>\ndebian-binary");
    machine.fails(5, "quorate cluster upgrade --ssh 127.0.0.1 --package cut.deb", "cut.deb is damaged");
}

fn web_ui(machine: &Machine) {
    let address = machine.address("ui", "http");
    let (_, port) = address.rsplit_once(':').unwrap();
    let line = format!("quorate ui --port {port}");
    let report = machine.start("ui", &line);
    assert!(report["url"].as_str().unwrap().starts_with(&format!("http://{address}/ui/#key=")));
    assert!(machine.get("ui", "http", "/ui/").contains("<html"));
    assert!(machine.get("ui", "http", "/v1/jobs").contains("open the whole link"));
    machine.fails(1, &line, "choose another --port");
    machine.stop("ui", Signal::SIGINT);
}

/// The result and the detail of each check, by name. Some checks depend on the host, so any may decide the exit code.
fn examine(machine: &Machine) -> BTreeMap<String, String> {
    let line = "env QUORATE_AGENT_RUNTIMES=process quorate doctor --data-dir m1 -o 'template={{name}}={{result}}: {{detail}}'";
    let output = machine.command(line).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(i32::from(text.contains("=failed: "))), "{output:?}");
    let checks = text.lines().filter_map(|line| line.split_once('='));
    checks.map(|(name, finding)| (name.to_owned(), finding.to_owned())).collect()
}

fn doctor(machine: &Machine) {
    until("the node knows its manager", || examine(machine).contains_key("manager m1"));
    let running = examine(machine);
    assert_eq!(running["node"], "ok: m1 is running");
    assert_eq!(running["address"], "ok: 127.0.0.1");
    assert!(running["manager m1"].starts_with("ok: "), "{running:?}");

    machine.stop("m1", Signal::SIGTERM);
    let stopped = examine(machine);
    assert!(stopped["node"].starts_with("failed: m1 is not running"), "{stopped:?}");
    assert!(stopped["node"].contains("node run"), "{stopped:?}");
    assert!(stopped["manager m1"].contains("m1 is probably stopped"), "{stopped:?}");
}
