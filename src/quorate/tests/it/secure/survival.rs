//! `compose check`, `cluster check`, and the end of `compose up`.

use std::process::Child;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::harness::{Machine, until};

const WAITING: &str = "waiting until the stack survives";

/// Machines that are all managers and workers.
fn cluster(names: &[&str]) -> Machine {
    let machine = Machine::new();
    // The harness's own lease is too long to wait for.
    let start =
        |name: &str, line: &str| machine.start(name, &format!("env QUORATE_MANAGER_NODES__LEASE=15s {line}"));
    let first = start("m1", &machine.init_line("m1"));
    for name in &names[1..] {
        start(name, &machine.join_line(name, first["managerToken"].as_str().unwrap(), "m1"));
    }
    machine.wait_for_voters(names);
    // A stack needs networking. Without Docker containers, this mode changes nothing on the machine.
    machine.ok("quorate network configure --mode bridge");
    machine
}

/// The service web is healthy once the file `ready` exists, and worker at once. Both end when the home directory is deleted.
fn write_project(machine: &Machine, settings: &Value) {
    let worker = json!({
        "entrypoint": ["sh", "-c", r#"while [ -e "$$0" ]; do sleep 1; done"#, machine.path("tmp")],
        "restart": "always",
        "x-quorate": {"runtime": "process"},
    });
    let probe = json!({"exec": ["test", "-e", machine.path("ready")], "interval": "1s", "startPeriod": "4m"});
    let mut web = worker.clone();
    web["x-quorate"]["health"] = json!({"readiness": probe});
    let project = json!({"name": "shop", "x-quorate": settings, "services": {"web": web, "worker": worker}});
    machine.write("compose.yaml", &project.to_string());
}

fn promising_cluster() -> Machine {
    let machine = cluster(&["m1", "m2", "m3"]);
    write_project(&machine, &json!({"survive": "node-loss"}));
    machine
}

/// Returns an `up -d` whose own service is healthy, and which waits for the promise because web is not.
fn waiting_up(machine: &Machine) -> Child {
    machine.ok("quorate run -d compose.yaml");
    machine.write("up.err", "");
    let mut up =
        machine.command("quorate compose up -d worker --timeout 2m >up.out 2>up.err").spawn().unwrap();
    until("up waits for the promise", || {
        assert_eq!(up.try_wait().unwrap(), None, "{}", machine.read("up.err"));
        machine.read("up.err").contains(WAITING)
    });
    up
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or_default()
}

#[test]
fn one_machine_fails_the_check_but_not_an_up_without_a_promise() {
    let machine = cluster(&["m1"]);
    write_project(&machine, &json!({}));
    machine.write("ready", "");
    machine.fails(6, "quorate compose check", "up --dry-run");
    let (plan, progress) = machine.exits(0, "quorate compose up");

    let (document, _) = machine.exits(11, "quorate compose -p shop check --format json");
    let report: Value = serde_json::from_str(&document).unwrap();
    let summary = report["summary"].as_str().unwrap();
    assert_eq!(report["verdict"], "SURVIVAL_VERDICT_FAILS");
    assert!(last_line(&progress).contains(summary) && !plan.contains(summary), "{plan}{progress}");

    for (command, name) in [("compose", " web "), ("cluster", " shop-web ")] {
        let (table, _) = machine.exits(11, &format!("quorate {command} check"));
        assert!([name, "stays down", "remedy:"].iter().all(|text| table.contains(text)), "{table}");
        assert_eq!(machine.exits(11, &format!("quorate {command} check -q")).0, "m1\n");
    }
    assert_eq!(machine.exits(0, "quorate compose up -q"), ("default/shop\n".to_owned(), String::new()));
    let (applied, records) = machine.exits(0, "quorate compose up -o json --progress json");
    assert!(serde_json::from_str::<Value>(&applied).unwrap()["changes"].is_array());
    let record: Value = serde_json::from_str(last_line(&records)).unwrap();
    assert!(record["note"].as_str().unwrap().contains(summary), "{records}");
}

#[test]
fn up_waits_for_the_promise_across_a_leader_change_but_not_during_an_outage() {
    let machine = promising_cluster();
    let forecast = machine.ok("quorate compose up --dry-run");
    assert!(forecast.contains("Forecast") && forecast.contains("comes back"), "{forecast}");

    let mut up = waiting_up(&machine);
    machine.exits(11, "quorate compose check");
    machine.fails(
        9,
        "quorate compose up -d worker --wait-timeout 5",
        "was not protected within the time limit",
    );
    machine.ok("quorate cluster transfer-leader");
    machine.write("ready", "");
    let status = up.wait().unwrap();
    let progress = machine.read("up.err");
    assert!(status.success() && last_line(&progress).contains("Survives the loss of any"), "{progress}");
    assert_eq!(machine.json("quorate compose check -o json")["promise"], "SURVIVAL_VERDICT_SURVIVES");

    let host = machine.ok("quorate ps shop-web --columns node --no-headers");
    // The context may know only m1.
    let (idle, other) = if host.trim() == "m2" { ("m3", "m2") } else { ("m2", "m3") };
    machine.stop(idle, Signal::SIGKILL);
    until("the machine is down", || {
        machine.ok("quorate node ls --filter status=down -q --timeout 60s").trim() == idle
    });
    let (_, progress) = machine.exits(0, "quorate compose up web");
    assert!(last_line(&progress).starts_with("warning:") && !progress.contains(WAITING), "{progress}");

    machine.stop(other, Signal::SIGKILL);
    machine.fails(9, "quorate compose check --timeout 2s", "nothing was checked");
}

#[test]
fn up_fails_and_leaves_the_stack_running_if_the_promise_becomes_impossible() {
    let machine = promising_cluster();
    let mut up = waiting_up(&machine);
    let tasks = machine.ok("quorate ps shop-web -q");
    for name in ["m1", "m2", "m3"] {
        machine.ok(&format!("quorate node cordon {name}"));
    }
    machine.write("ready", "");
    let status = up.wait().unwrap();
    let progress = machine.read("up.err");
    assert_eq!(status.code(), Some(4), "{progress}");
    assert!(["is deployed", "worker: ", "remedy: "].iter().all(|text| progress.contains(text)), "{progress}");
    assert_eq!(machine.ok("quorate ps shop-web -q"), tasks);
}
