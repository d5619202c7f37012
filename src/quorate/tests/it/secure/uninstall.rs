//! `cluster uninstall` on nodes in the foreground. The executable is not an installed one, so it stays.

use super::harness::{Machine, until};

fn three_managers() -> Machine {
    let machine = Machine::new();
    let first = machine.start("m1", &machine.init_line("m1"));
    for name in ["m2", "m3"] {
        machine.start(name, &machine.join_line(name, first["managerToken"].as_str().unwrap(), "m1"));
    }
    machine.wait_for_voters(&["m1", "m2", "m3"]);
    machine
}

fn uninstall(node: &str) -> String {
    format!("quorate cluster uninstall --data-dir {node}")
}

#[test]
fn members_go_one_by_one_and_the_last_ends_the_cluster() {
    let machine = three_managers();
    machine.fails(2, &uninstall("m3"), "The cluster goes on");
    machine.ok(&(uninstall("m3") + " --yes"));
    machine.wait_for_voters(&["m1", "m2"]);
    assert_eq!(machine.ok("quorate node ls -q"), "m1\nm2\n");

    // Without a context, a manager drains and demotes itself.
    machine.ok(&format!("env XDG_CONFIG_HOME=\"$HOME/none\" {} --yes", uninstall("m2")));
    machine.wait_for_voters(&["m1"]);
    machine.ok("quorate node rm m2");

    // The task needs longer than a kill would give it.
    machine.write("log", "");
    let script = r#"trap 'sleep 0.5; echo stopped >> "$0"; exit 0' TERM
                    echo started >> "$0"; while [ -e "$0" ]; do sleep 0.1; done"#;
    let command = serde_json::json!(["sh", "-c", script, machine.path("log")]);
    machine.write(
        "job.yaml",
        &format!("apiVersion: quorate/v1\nname: db\nruntime: process\ncommand: {command}\n"),
    );
    machine.ok("quorate run job.yaml --timeout 60s");
    until("the task has started", || machine.read("log") == "started\n");
    machine.fails(2, &uninstall("m1"), "This ends the cluster");
    for _repeated in 0..2 {
        let list = machine.json(&(uninstall("m1") + " --yes -o json"));
        assert_eq!(list["volumes"], serde_json::json!([]));
    }
    assert_eq!(machine.read("log"), "started\nstopped\n");
    assert!(["m1", "m2", "m3"].iter().all(|node| !machine.path(node).exists()));
}

#[test]
fn a_node_is_removed_without_force_right_after_it_has_left() {
    let machine = Machine::new();
    let first = machine.start("m1", &machine.init_line("m1"));
    machine.start("n1", &machine.join_line("n1", first["agentToken"].as_str().unwrap(), "m1"));
    machine.fails(7, "quorate node rm n1", "still up");
    machine.ok("quorate cluster leave --data-dir n1 --yes");
    machine.ok("quorate node rm n1");
    assert_eq!(machine.ok("quorate node ls -q"), "m1\n");
}
