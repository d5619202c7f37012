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
    let is_clean = || !machine.path("m1").exists() && !machine.path("units/quorate.service").exists();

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
