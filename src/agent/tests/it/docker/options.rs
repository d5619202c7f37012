//! Spec options, confirmed by `docker inspect` and from inside the container.

use quorate_runtime::streams::LogRead;
use quorate_wire::status::Reason;
use serde_json::{Value, from_value, json};
use tokio::net::TcpSocket;

use super::streams::{Caller, after, exec, lines, order, read, text, tty};
use super::*;

fn with_options(mut work: Work, options: Value) -> Work {
    work.spec.options = from_value(options).unwrap();
    work
}

/// Asserts that a section of `docker inspect` has the fields of `expected`.
fn assert_inspect(work: &Work, section: &str, expected: &Value) {
    let all: Value = serde_json::from_str(&docker(&["inspect", &work.unit.to_string()])).unwrap();
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&all[0].pointer(section).unwrap()[key], value, "{section}/{key}");
    }
}

/// Runs the commands in the container and compares their output.
async fn assert_inside(work: &mut Work, checks: &[(&str, &str)]) {
    let (commands, expected): (Vec<_>, Vec<_>) = checks.iter().copied().unzip();
    work.spec.command[2] = commands.join("\n");
    assert_eq!(outcome(&engine(), work).await.1, expected.join("\n"));
}

#[tokio::test]
async fn container_options_take_effect() {
    let cluster = Cluster::new();
    let options = json!({
        "hostname": "web-1", "containerLabels": {"team": "shop"}, "init": true, "ipc": "shareable",
        "security": {"capAdd": ["KILL"], "capDrop": ["ALL"], "readOnlyRoot": true, "noNewPrivileges": true},
        "ulimits": {"nofile": "100:200"}, "sysctls": {"net.core.somaxconn": "77"}, "shmSize": 2 << 20,
        "devices": ["/dev/zero:/dev/blank:r"], "extraHosts": ["db:127.0.0.9"], "groups": ["44"],
        "dns": {"servers": ["127.0.0.54"], "search": ["shop.test"], "options": ["ndots:2"]},
        "logs": {"driver": "local", "options": {"mode": "blocking"}, "maxSize": 50_000, "maxFiles": 1},
    });
    let mut work = with_options(cluster.shell(1, ""), options);
    let checks = [
        ("hostname", "web-1"),
        ("cat /proc/1/comm", "docker-init"),
        ("grep CapEff /proc/self/status", "CapEff:\t0000000000000020"),
        ("grep NoNewPrivs /proc/self/status", "NoNewPrivs:\t1"),
        ("touch /new 2>&1", "touch: /new: Read-only file system"),
        ("ulimit -Sn; ulimit -Hn", "100\n200"),
        ("cat /proc/sys/net/core/somaxconn", "77"),
        ("df -k /dev/shm | awk 'END {print $2}'", "2048"),
        ("head -c 3 /dev/blank | wc -c", "3"),
        ("grep -w db /etc/hosts", "127.0.0.9\tdb"),
        ("id -G", "0 44"),
        ("grep '^[a-z]' /etc/resolv.conf | sort", "nameserver 127.0.0.54\noptions ndots:2\nsearch shop.test"),
    ];
    assert_inside(&mut work, &checks).await;
    let logs = json!({"mode": "blocking", "max-size": "50000", "max-file": "1", "compress": "false"});
    assert_inspect(&work, "/HostConfig/LogConfig", &json!({"Type": "local", "Config": logs}));
    assert_inspect(&work, "/HostConfig", &json!({"IpcMode": "shareable"}));
    assert_inspect(&work, "/Config/Labels", &json!({"team": "shop", "quorate.task": "t1"}));
    assert_eq!(text(&lines(&engine(), &work, LogRead::default()).await[0]), "web-1");
}

#[tokio::test]
async fn namespace_and_confinement_options_take_effect() {
    let cluster = Cluster::new();
    let options = json!({"pid": "host", "ipc": "host"});
    let mut work = with_options(cluster.shell(1, ""), options);
    work.options = from_value(json!({"network": {"mode": "host"}})).unwrap();
    assert_inside(&mut work, &[("test $$ != 1 && echo shared", "shared")]).await;
    let host = json!({"PidMode": "host", "IpcMode": "host", "NetworkMode": "host"});
    assert_inspect(&work, "/HostConfig", &host);

    let options = json!({"security": {"options": ["systempaths=unconfined", "seccomp=unconfined"]}});
    let mut work = with_options(cluster.shell(2, ""), options);
    work.options = from_value(json!({"network": {"mode": "none"}})).unwrap();
    let checks = [("grep -c eth0 /proc/net/dev", "0"), ("grep -c ' /proc/' /proc/mounts", "0")];
    assert_inside(&mut work, &checks).await;
    assert_inspect(&work, "/HostConfig", &json!({"SecurityOpt": ["seccomp=unconfined"]}));

    // Created but not started: an engine that is itself confined cannot grant every capability.
    let work = with_options(cluster.shell(3, "true"), json!({"security": {"privileged": true}}));
    engine().create(&work).await.unwrap();
    assert_inspect(&work, "/HostConfig", &json!({"Privileged": true}));
}

/// Reserves a port and the one after it.
fn two_ports() -> Option<(ReservedPort, TcpSocket)> {
    let first = ReservedPort::new().unwrap();
    let second = TcpSocket::new_v4().unwrap();
    // Bind before allowing reuse, or this could share another test's reservation.
    second.bind((first.addr().ip(), first.addr().port().checked_add(1)?).into()).ok()?;
    second.set_reuseaddr(true).unwrap();
    Some((first, second))
}

#[tokio::test]
async fn port_and_volume_options_take_effect() {
    let cluster = Cluster::new();
    let runtime = engine();
    let reserved = until("two consecutive ports", two_ports).await;
    let host = reserved.0.addr().port();
    let mut work = cluster.shell(1, "stat -f -c %T /data >/data/index.html; exec httpd -f -p 81 -h /data");
    let options = from_value(json!({"count": 2, "publish": {"hostIp": "127.0.0.1"}})).unwrap();
    work.ports = [(name("http"), Port { container: 80, host: Some(host), udp: false, options })].into();
    let source = format!("quorate-test-{}", cluster.0.to_lowercase());
    let options = json!({"driver": "local", "driverOptions": {"type": "tmpfs", "device": "tmpfs"}});
    let volume = Volume::Named { source: source.clone(), options: from_value(options).unwrap() };
    work.volumes = [(name("data"), volume)].into();
    work.spec.mounts = vec![Mount { volume: name("data"), target: "/data".to_owned(), read_only: false }];
    run(&runtime, &work).await;
    let response = get_index(host + 1).await;
    assert!(response.ends_with("\r\n\r\ntmpfs\n"), "{response}");
    let bound = |port: u16| json!([{"HostIp": "127.0.0.1", "HostPort": port.to_string()}]);
    let ports = json!({"80/tcp": bound(host), "81/tcp": bound(host + 1)});
    assert_inspect(&work, "/NetworkSettings/Ports", &ports);
    drop(cluster);
    docker(&["volume", "rm", &source]);
}

#[tokio::test]
async fn terminal_logs_resume_across_long_lines_and_restarts() {
    let cluster = Cluster::new();
    let runtime = engine();
    let script = "tty; echo err >&2; printf '%020000d\\n' 0; printf end";
    let work = with_options(cluster.shell(1, script), json!({"tty": true}));
    outcome(&runtime, &work).await;
    runtime.start(&work).await.unwrap();
    soon("the exit", runtime.wait(&work.unit)).await.unwrap();
    let all = lines(&runtime, &work, LogRead::default()).await;
    let output: String =
        all.iter().map(|line| text(line) + if line.unfinished { "" } else { "\n" }).collect();
    assert_eq!(output.replace(&"0".repeat(20_000), "long"), "/dev/pts/0\nerr\nlong\nend".repeat(2));
    // A line's cursor also depends on the second in which the read began.
    let contents = |lines: &[_]| lines.iter().map(text).collect::<Vec<_>>();
    for (index, line) in all.iter().enumerate() {
        let rest = lines(&runtime, &work, LogRead { follow: true, ..after(line) }).await;
        assert_eq!(contents(&rest), contents(&all[index + 1..]));
    }
}

#[tokio::test]
async fn exec_works_with_a_terminal_and_an_unreadable_log_driver_is_named() {
    let cluster = Cluster::new();
    let runtime = engine();
    let options = json!({"tty": true, "logs": {"driver": "none"}});
    let work = with_options(cluster.shell(1, "exec sleep 600"), options);
    run(&runtime, &work).await;
    let command = ["sh", "-c", "echo out; echo err >&2; exit 3"];
    for (order, stdout, stderr) in
        [(order(&command), "out\n", "err\n"), (tty(&command), "out\r\nerr\r\n", "")]
    {
        let (code, output) = exec(&runtime, &work, order, Caller::rest).await;
        assert_eq!((code.unwrap(), output), (3, (stdout.to_owned(), stderr.to_owned())));
    }
    let error = read(&runtime, &work, LogRead::default()).await.unwrap_err();
    assert_eq!(error.reason, Reason::Unsupported);
    assert!(error.message.contains("log driver \"none\" cannot be read"), "{error:?}");
}

#[tokio::test]
async fn options_that_the_engine_refuses_are_permanent_faults() {
    let cluster = Cluster::new();
    let runtime = engine();
    let cases = [
        (json!({"logs": {"options": {"colour": "red"}}}), "colour"),
        (json!({"devices": ["/dev/no-such-device"]}), "/dev/no-such-device"),
        (json!({"sysctls": {"no.such.key": "1"}}), "no.such.key"),
        (json!({"sysctls": {"net.core.somaxconn": "many"}}), "somaxconn"),
        (json!({"groups": ["no-such-group"]}), "no-such-group"),
    ];
    for (task, (options, culprit)) in (1..).zip(cases) {
        let work = with_options(cluster.shell(task, "true"), options);
        let fault = match runtime.create(&work).await {
            Ok(_) => runtime.start(&work).await.unwrap_err(),
            Err(fault) => fault,
        };
        assert!(fault.class == FaultClass::Permanent && fault.message.contains(culprit), "{fault:?}");
    }
}
