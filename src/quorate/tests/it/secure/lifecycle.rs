//! A cluster from its first command to the loss of its first manager.

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

#[test]
fn a_cluster_grows_changes_roles_and_rotates_its_ca_without_restarting_a_task() {
    let machine = Machine::new();
    let first = machine.start("m1", &machine.init_line("m1"));
    let token = |key: &str| first[key].as_str().unwrap();
    // Unused until the CA has been rotated.
    machine.write("exported", &machine.ok("quorate context export"));
    machine.ok("quorate context import laptop exported");
    machine.start("m2", &machine.join_line("m2", token("managerToken"), "m1"));
    machine.start("m3", &(machine.join_line("m3", token("managerToken"), "m2") + " --dedicated"));
    assert_eq!(machine.start("n1", &machine.join_line("n1", token("agentToken"), "m3"))["role"], "agent");
    let untouched = machine.read(".config/quorate/contexts.toml");
    machine.wait_for_voters(&["m1", "m2", "m3"]);
    assert_eq!(machine.ok("quorate node ls -q"), "m1\nm2\nn1\n");
    let tasks = machine.run_job(3);

    machine.ok("quorate node promote n1");
    machine.fails(7, "quorate cluster leave --data-dir m2 --yes", "node demote m2");
    machine.ok("quorate node demote m2");
    machine.wait_for_voters(&["m1", "m3", "n1"]);
    until("m2 has deleted the cluster's state", || !machine.path("m2/manager").exists());

    machine.ok("quorate ca rotate --yes");
    machine.fails(8, &machine.join_line("n2", token("agentToken"), "m1"), "rotated");
    machine.write(".config/quorate/contexts.toml", &untouched);
    machine.ok("quorate --context laptop node ls");
    until("the context has learned the managers", || {
        machine.ok("quorate --context laptop node ls");
        machine.ok("quorate context show laptop").contains(&machine.address("n1", "api"))
    });
    machine.stop("m1", Signal::SIGKILL);
    for context in ["admin", "laptop"] {
        machine.ok(&format!("quorate --context {context} cluster token create --timeout 60s"));
    }
    machine.spawn("m1", "quorate node run --data-dir m1");
    for slot in 0..3 {
        until("the task is reachable", || machine.succeeds(&format!("quorate exec 'web[{slot}]' -- true")));
    }
    assert_eq!(machine.live_tasks(), tasks);

    machine.ok("quorate node rm m2 --force --yes");
    until("m2 is refused", || machine.read("m2/health.json").contains("removed from the cluster"));
    machine.ok("quorate cluster leave --data-dir m2 --yes");
    assert!(!machine.path("m2").exists());
    assert_eq!(machine.live_tasks().iter().filter(|pid| tasks.contains(pid)).count(), 2);
    machine.ok("quorate stop web --purge --yes");
}
