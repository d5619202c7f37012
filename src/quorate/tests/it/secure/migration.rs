//! The procedure that moves a plaintext cluster to mutual TLS.

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
const ALL: [&str; 4] = ["m1", "m2", "m3", "n1"];

fn start(machine: &Machine, name: &str, mode: &str) {
    let daemon = if MANAGERS.contains(&name) {
        let ports = ["api", "agents", "raft", "admin"]
            .map(|key| format!("--{key}-listen {}", machine.address(name, key)));
        let members = MANAGERS.map(|one| format!("{one}={}", machine.address(one, "raft")));
        format!("quorate manager run {} --managers {}", ports.join(" "), members.join(","))
    } else {
        let admin = machine.address(name, "admin");
        let manager = machine.address("m1", "agents");
        format!("env QUORATE_AGENT_ADMIN__LISTEN={admin} quorate agent run --managers {manager}")
    };
    machine.spawn(name, &format!("{daemon} --name {name} --data-dir {name} --security {mode}"));
}

fn wait_ready(machine: &Machine, name: &str) {
    until(&format!("{name} is ready"), || machine.get(name, "admin", "/readyz").contains("200 OK"));
}

fn restart(machine: &Machine, name: &str, mode: &str) {
    machine.stop(name, Signal::SIGTERM);
    start(machine, name, mode);
    wait_ready(machine, name);
}

#[test]
fn a_plaintext_cluster_moves_to_mutual_tls_without_restarting_a_task() {
    let machine = Machine::new();
    ALL.iter().for_each(|name| start(&machine, name, "plaintext-anywhere"));
    ALL.iter().for_each(|name| wait_ready(&machine, name));
    let addresses = MANAGERS.map(|name| machine.address(name, "api")).join(",");
    machine.ok(&format!("quorate context set prod -m {addresses} --security plaintext-anywhere"));
    let tasks = machine.run_job(2);

    machine.ok("quorate ca init --name m1 --dir m1/tls");
    restart(&machine, "m1", "mtls-permissive");
    let admin = "--tls-ca admin-ca.pem --tls-cert admin.pem --tls-key admin-key.pem";
    machine.ok(&format!("quorate context set secure -m {addresses} {admin}"));
    for (name, role) in [("m2", "manager"), ("m3", "manager"), ("n1", "agent")] {
        until(&format!("{name} has a certificate"), || {
            machine.succeeds("quorate cluster transfer-leader m1")
                && machine.succeeds(&format!(
                    "quorate --context secure cluster token create -q --role {role} > token"
                ))
                && machine.succeeds(&format!(
                    "quorate ca enroll --name {name} --dir {name}/tls --token-file token {}",
                    machine.address("m1", "agents")
                ))
        });
    }
    ALL[1..].iter().for_each(|name| restart(&machine, name, "mtls-permissive"));
    machine.ok("quorate ps");
    machine.ok("quorate context use secure");
    ALL.iter().rev().for_each(|name| restart(&machine, name, "mtls"));

    until("the task is reachable", || machine.succeeds("quorate exec 'web[0]' -- true"));
    assert_eq!(machine.live_tasks(), tasks);
    assert!(!machine.succeeds("quorate ps --security plaintext-anywhere --timeout 1s"));
    machine.wait_for_voters(&MANAGERS);
    machine.ok("quorate stop web --purge --yes");
}
