//! Nodes whose addresses change. Every address in 127.0.0.0/8 is local, so a move keeps the reserved ports.

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

#[test]
fn all_managers_move_at_once_without_restarting_a_task() {
    let machine = Machine::new();
    let first = machine.start("m1", &machine.init_line("m1"));
    for (name, token) in [("m2", "managerToken"), ("m3", "managerToken"), ("n1", "agentToken")] {
        machine.start(name, &machine.join_line(name, first[token].as_str().unwrap(), "m1"));
    }
    machine.wait_for_voters(&["m1", "m2", "m3"]);
    machine.write("exported", &machine.ok("quorate context export"));
    machine.ok("quorate context import laptop exported");
    let tasks = machine.run_job(4);
    let nodes = ["m1", "m2", "m3", "n1"];
    for name in nodes {
        let known = || machine.read(&format!("{name}/tls/managers")).lines().count();
        until(&format!("{name} knows all managers"), || known() == 3);
    }

    let line = "quorate node set-address m1=127.0.0.11 m2=127.0.0.12 m3=127.0.0.13";
    machine.fails(7, &format!("{line} --data-dir m1"), "stop it first");
    machine.fails(6, "quorate node set-address m9=127.0.0.19 --data-dir m1", "list only managers");
    for name in nodes {
        machine.stop(name, Signal::SIGKILL);
    }
    for name in nodes {
        machine.ok(&format!("{line} --data-dir {name}"));
        assert!(machine.ok(&format!("{line} --data-dir {name}")).contains("keeps the address"));
        machine.spawn(name, &format!("quorate node run --data-dir {name}"));
    }

    until("the membership has the new addresses", || {
        let members = machine.command("quorate cluster members -o json").output().unwrap().stdout;
        let members = String::from_utf8(members).unwrap();
        [("m1", "127.0.0.11"), ("m2", "127.0.0.12"), ("m3", "127.0.0.13")]
            .iter()
            .all(|(name, host)| members.contains(&machine.address(name, "raft").replace("127.0.0.1", host)))
    });
    let moved = machine.address("m2", "api").replace("127.0.0.1", "127.0.0.12");
    machine.ok(&format!("quorate context set laptop -m {moved} --refresh"));
    for slot in 0..4 {
        let exec = format!("quorate --context laptop exec 'web[{slot}]' -- true");
        until("the task is reachable", || machine.succeeds(&exec));
    }
    assert_eq!(machine.live_tasks(), tasks);
    machine.ok("quorate stop web --purge --yes");
}

#[test]
fn a_manager_without_its_address_waits_and_keeps_its_data() {
    let machine = Machine::new();
    machine.start("m1", &machine.init_line("m1"));
    let tasks = machine.run_job(1);
    machine.stop("m1", Signal::SIGTERM);
    let raft = machine.address("m1", "raft");
    let settings = machine.read("m1/manager.toml");
    // No machine has this address, which is reserved for documentation. It is only bound, never dialled.
    machine.write("m1/manager.toml", &settings.replace(&raft, &raft.replace("127.0.0.1", "203.0.113.1")));
    machine.spawn("m1", "quorate node run --data-dir m1");
    until("the node says what to do", || {
        let health = std::fs::read_to_string(machine.path("m1/health.json")).unwrap_or_default();
        health.contains("node set-address") && health.contains("agent: ")
    });
    machine.stop("m1", Signal::SIGTERM);

    machine.write("m1/manager.toml", &settings);
    machine.spawn("m1", "quorate node run --data-dir m1");
    until("the task is reachable", || machine.succeeds("quorate exec 'web[0]' -- true"));
    assert_eq!(machine.live_tasks(), tasks);
    machine.ok("quorate stop web --purge --yes");
}
