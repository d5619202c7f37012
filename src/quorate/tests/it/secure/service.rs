//! The systemd integration, against a stand-in for `systemctl` and a notification socket of the test's own.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::harness::{Machine, until};

const SYSTEMCTL: &str = r#"#!/bin/sh
echo "$*" >> calls
if [ "$1" = enable ] && [ -e broken ]; then echo 'Job failed' >&2; exit 1; fi
"#;

#[test]
fn init_installs_a_service_that_notifies_and_leave_removes_it() {
    let machine = Machine::new();
    machine.write("units/systemctl", SYSTEMCTL);
    std::fs::set_permissions(machine.path("units/systemctl"), std::fs::Permissions::from_mode(0o755))
        .unwrap();
    // The real systemctl is not on this path.
    let quorate = format!("env -u QUORATE_FOREGROUND PATH=units '{}'", env!("CARGO_BIN_EXE_quorate"));
    let init = format!("{quorate} cluster init --unit-dir units {}", machine.flags("m1"));
    let installed = ["m1", "units/quorate.service", "units/system.slice.d"];
    let is_clean = || installed.iter().all(|path| !machine.path(path).exists());

    machine.write("broken", "");
    machine.fails(1, &init, "Job failed");
    assert!(is_clean());
    std::fs::remove_file(machine.path("broken")).unwrap();
    machine.write("calls", "");

    machine.spawn("init", &init);
    until("the unit is enabled", || machine.read("calls").contains("enable"));
    let socket = UnixDatagram::bind(machine.path("notify")).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut received = String::new();
    let mut expect = |text: &str| {
        while !received.contains(text) {
            let mut buffer = [0; 1024];
            let length = socket.recv(&mut buffer).unwrap();
            received.push_str(&String::from_utf8_lossy(&buffer[..length]));
        }
    };
    let unit = machine.read("units/quorate.service");
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    machine.spawn(
        "m1",
        &format!("env NOTIFY_SOCKET=\"$HOME/notify\" WATCHDOG_USEC=600000000 WATCHDOG_PID=$$ {command}"),
    );
    for text in ["READY=1", "WATCHDOG=1", "STATUS=manager: leader m1"] {
        expect(text);
    }
    until("init reports the unit", || machine.read("init.out").contains("systemd unit quorate.service"));

    assert!(installed.iter().all(|path| machine.path(path).exists()));

    let tasks = machine.run_job(1);
    machine.stop("m1", Signal::SIGTERM);
    expect("STOPPING=1");
    assert_eq!(machine.live_tasks(), tasks);

    machine.fails(7, &format!("{quorate} cluster leave --data-dir m1 --yes"), "only manager");
    machine.fails(2, &format!("{quorate} cluster leave --data-dir m1 --force"), "--yes");
    machine.ok(&format!("{quorate} cluster leave --data-dir m1 --force --yes"));
    assert!(is_clean() && machine.live_tasks().is_empty());
    let calls = "daemon-reload\nenable --now quorate.service\ndisable --now quorate.service\ndaemon-reload\n";
    assert_eq!(machine.read("calls"), calls);
}

#[test]
fn a_machine_shutdown_stops_containers_in_order_and_costs_no_restart() {
    let machine = Machine::new();
    machine.start("m1", &machine.init_line("m1"));
    machine.write("log", "");
    let script = r#"trap 'sleep 0.3; echo "stop $1" >> "$0"; exit 0' INT
                    echo "start $1" >> "$0"; while [ -e "$0" ]; do sleep 0.1; done"#;
    let container = |name: &str| {
        serde_json::json!({
            "runtime": "process",
            "command": ["sh", "-c", script, machine.path("log"), name],
            "stop": { "signal": "SIGINT" },
        })
    };
    let mut sidecar = container("sidecar");
    sidecar["hook"] = "sidecar".into();
    let job = serde_json::json!({
        "apiVersion": "quorate/v1",
        "name": "web",
        "containers": { "main": container("main"), "proxy": sidecar },
    });
    machine.write("job.yaml", &job.to_string());
    machine.ok("quorate run job.yaml --timeout 60s");
    let starts = || machine.read("log").matches("start").count();
    until("both containers have started", || starts() == 2);

    machine.stop("m1", Signal::SIGPWR);
    assert!(machine.read("log").ends_with("stop main\nstop sidecar\n"), "{}", machine.read("log"));

    machine.spawn("m1", "quorate node run --data-dir m1");
    until("both containers have started again", || starts() == 4);
    let tasks = || machine.json("quorate ps web -o json")["tasks"].clone();
    until("the task is reported as running", || {
        machine.succeeds("quorate ps web") && tasks()[0]["runningSince"].is_string()
    });
    assert_eq!(tasks().as_array().unwrap().len(), 1);
    assert_eq!(tasks()[0]["restarts"].as_u64().unwrap_or(0), 0);
}
