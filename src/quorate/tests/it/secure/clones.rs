//! Copies of a node's data directory, started beside it or in its place.

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

#[test]
fn a_clone_that_advertises_the_address_of_the_only_manager_finds_it_there() {
    let machine = Machine::new();
    let listeners = ["api", "agents", "raft"];
    let advertised =
        listeners.map(|key| format!("--set manager.{key}.advertise={}", machine.address("m1", key)));
    machine.start("m1", &format!("{} {}", machine.init_line("m1"), advertised.join(" ")));
    machine.stop("m1", Signal::SIGTERM);
    machine.ok("cp --archive m1 clone");
    machine.spawn("m1", "quorate node run --data-dir m1");
    until("m1 serves again", || machine.succeeds("quorate job ls"));

    // Like a machine that listens on all of its own addresses, and has its original's name in its configuration.
    let listen = |key: &str| {
        format!("QUORATE_MANAGER_{}__LISTEN={}", key.to_uppercase(), machine.address("clone", key))
    };
    let variables = ["api", "agents", "raft", "admin"].map(listen).join(" ");
    let agent = format!("QUORATE_AGENT_ADMIN__LISTEN={}", machine.address("clone", "agent-admin"));
    machine.spawn("clone", &format!("env {variables} {agent} quorate node run --data-dir clone"));
    let refusal = format!("another manager is running at {}", machine.address("m1", "raft"));
    let log = || std::fs::read_to_string(machine.path("clone.log")).unwrap_or_default();
    until("the clone finds its original", || log().contains(&refusal));
}

#[test]
fn a_first_manager_that_is_restored_to_before_a_ca_rotation_rejoins() {
    let machine = Machine::new();
    let created = machine.start("m1", &machine.init_line("m1"));
    machine.stop("m1", Signal::SIGTERM);
    machine.ok("cp --archive m1 alone");
    machine.spawn("m1", "quorate node run --data-dir m1");
    until("m1 serves again", || machine.succeeds("quorate job ls"));
    for name in ["m2", "m3"] {
        machine.start(name, &machine.join_line(name, created["managerToken"].as_str().unwrap(), "m1"));
    }
    machine.wait_for_voters(&["m1", "m2", "m3"]);
    let original_root = machine.read("m1/tls/ca.pem");
    machine.ok("quorate ca rotate --yes");
    for name in ["m2", "m3"] {
        until("the old root is gone", || {
            !machine.read(&format!("{name}/tls/ca.pem")).contains(&original_root)
        });
    }

    machine.stop("m1", Signal::SIGKILL);
    machine.ok("rm --recursive m1");
    machine.ok("mv alone m1");
    machine.spawn("m1", "quorate node run --data-dir m1");
    let tls = "--tls-ca m2/tls/ca.pem --tls-cert m2/tls/node.pem --tls-key m2/tls/node-key.pem";
    let managers = ["m1", "m2", "m3"].map(|name| machine.address(name, "api")).join(",");
    let status = format!("quorate cluster status -m {managers} {tls}");
    until("m1 is a voter again", || {
        let status = String::from_utf8(machine.command(&status).output().unwrap().stdout).unwrap();
        status.contains("its disk was rolled back") && status.contains("tolerates 1 failure")
    });
}
