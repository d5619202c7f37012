//! Advertised addresses that lead nowhere. A reserved port refuses connections, like a NAT's outside from the inside.

use super::harness::Machine;

#[test]
fn a_node_that_cannot_reach_its_advertised_address_serves_itself() {
    let machine = Machine::new();
    let outside = |key: &str| machine.address("router", key);
    let flags =
        ["api", "agents", "raft"].map(|key| format!("--set manager.{key}.advertise={}", outside(key)));
    let created = machine.start("m1", &format!("{} {}", machine.init_line("m1"), flags.join(" ")));
    machine.run_job(1);
    assert_eq!(machine.ok("quorate exec 'web[0]' -- echo relayed"), "relayed\n");
    let exported = machine.ok("quorate context export");
    assert!(exported.contains(&outside("api")) && !exported.contains(&machine.address("m1", "api")));

    // Another node could enroll at the inner address, but never connect.
    let join = machine.join_line("n1", created["agentToken"].as_str().unwrap(), "m1");
    machine.fails(9, &join, &format!("the cluster advertises {}", outside("agents")));
    assert!(!machine.path("n1").exists());
    machine.ok("quorate stop web --purge --yes");
}

#[test]
fn a_manager_that_cannot_be_dialled_back_joins_once_its_address_is_corrected() {
    let machine = Machine::new();
    let created = machine.start("m1", &machine.init_line("m1"));
    let join = machine.join_line("m2", created["managerToken"].as_str().unwrap(), "m1");
    let closed = machine.address("router", "closed");
    for (key, address, why) in [
        ("raft", &closed, "Connection refused"),
        ("agents", &closed, "Connection refused"),
        ("raft", &machine.address("m1", "raft"), "it leads to another machine or program"),
    ] {
        let line = format!("{join} --set manager.{key}.advertise={address}");
        machine.fails(9, &line, &format!("manager m1 cannot connect to this machine at {address} ({why})"));
        assert!(!machine.path("m2").exists());
    }
    assert_eq!(machine.start("m2", &join)["role"], "manager");
}
