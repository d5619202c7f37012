use serde_json::{Value, from_value, json};

use super::*;
use crate::{
    Port, RuntimeKind,
    job::tests::{paths, service},
};

fn with_container(options: Value) -> JobSpec {
    let mut spec = service(1);
    spec.containers.values_mut().next().unwrap().options = from_value(options).unwrap();
    spec.normalize();
    spec
}

/// Ports named p0, p1, …, each from its container port, host port, count and host IP.
fn with_ports(mode: &str, ports: &[(u16, Option<u16>, u32, &str)]) -> JobSpec {
    let mut spec = service(1);
    spec.task_options = from_value(json!({"network": {"mode": mode}})).unwrap();
    for (index, &(container, host, count, ip)) in ports.iter().enumerate() {
        let options = from_value(json!({"count": count, "publish": {"hostIp": ip}})).unwrap();
        spec.ports
            .insert(format!("p{index}").parse().unwrap(), Port { container, host, udp: false, options });
    }
    spec.normalize();
    spec
}

#[test]
fn spelling_out_defaults_changes_nothing() {
    assert_eq!(
        with_container(json!({"security": {"privileged": false}, "dns": {}, "pid": "private"})),
        service(1)
    );
    let spec = with_ports("bridge", &[(80, Some(80), 1, "")]);
    assert!(spec.is_basic());
    assert_eq!(spec.task_options, TaskOptions::default());
}

#[test]
fn any_option_is_found_and_needs_new_tasks() {
    for (spec, fields) in [
        (with_container(json!({"init": false})), "containers.app.init"),
        (with_container(json!({"containerLabels": {"empty": ""}})), "containers.app.containerLabels"),
        (with_container(json!({"logs": {"maxSize": 1024}})), "containers.app.logs.maxSize"),
        (with_ports("none", &[]), "network.mode"),
        (with_ports("", &[(80, Some(80), 2, "::1")]), "ports.p0.count, ports.p0.publish.hostIp"),
    ] {
        assert_eq!(spec.validate(), Ok(()));
        assert_eq!(Vec::from_iter(spec.set_fields().into_iter().map(|set| set.path)).join(", "), fields);
        assert_eq!((spec.required_version(), spec.newest_fields().as_str()), (ClusterVersion::FLOOR, ""));
        assert!(!spec.runs_like(&service(1)), "{fields}");
    }
}

#[test]
fn values_have_one_canonical_spelling() {
    for (format, text, canonical) in [
        (Format::Capability, "cap_net_admin", "NET_ADMIN"),
        (Format::Ip, "[0::1]", "::1"),
        (Format::HostEntry, "db=[::1]", "db:::1"),
        (Format::HostEntry, "node=host-gateway", "node:host-gateway"),
        (Format::Device, "/dev/fuse", "/dev/fuse:/dev/fuse:rwm"),
        (Format::Device, "/dev/a:r", "/dev/a:/dev/a:r"),
        (Format::SecurityOption, "label:user:USER", "label=user:USER"),
        (Format::SecurityOption, "no-new-privileges", "no-new-privileges=true"),
        (Format::Ulimit, "1024", "1024:1024"),
        (Format::Ulimit, "0:unlimited", "0:-1"),
        (Format::Duration, "90s", "1m30s"),
        (Format::Amount, "all", "100%"),
        (Format::Amount, "0 %", "0"),
        (Format::Ratio, "12.5%", "0.125"),
        (Format::FileMode, "0o40", "0040"),
    ] {
        assert_eq!(format::canonical(format, text).as_deref(), Ok(canonical));
        assert_eq!(format::canonical(format, canonical).as_deref(), Ok(canonical));
    }
}

#[test]
fn an_invalid_value_is_reported_at_its_path() {
    for (options, path) in [
        (json!({"hostname": "a b"}), "hostname"),
        (json!({"hostname": "a-${task.slot}"}), "hostname"),
        (json!({"hostname": "a-${task.slto}", "expandVariables": true}), "hostname"),
        (json!({"hostname": "a-${port.http}", "expandVariables": true}), "hostname"),
        (json!({"containerLabels": {"quorate.job": "other"}}), "containerLabels"),
        (json!({"security": {"capAdd": ["KILL", "NET_ADMN"]}}), "security.capAdd[1]"),
        (json!({"security": {"options": ["seccomp=profile.json"]}}), "security.options[0]"),
        (json!({"ulimits": {"files": "1"}}), "ulimits.files"),
        (json!({"ulimits": {"nofile": "-1:5"}}), "ulimits.nofile"),
        (json!({"sysctls": {"": "1"}}), "sysctls"),
        (json!({"sysctls": {"a": "\0"}}), "sysctls.a"),
        (json!({"shmSize": u64::MAX}), "shmSize"),
        (json!({"devices": ["/dev/a:/dev/b:rx"]}), "devices[0]"),
        (json!({"extraHosts": ["a\nb:192.0.2.1"]}), "extraHosts[0]"),
        (json!({"groups": vec!["a"; 257]}), "groups"),
        (json!({"pid": "container:x"}), "pid"),
        (json!({"logs": {"driver": "syslog", "maxFiles": 2}}), "logs.maxFiles"),
        (json!({"secrets": [{"name": "a", "mode": "4755"}]}), "secrets[0].mode"),
        (json!({"stop": {"preStop": {"timeout": "1s"}}}), "stop.preStop.exec"),
    ] {
        assert_eq!(paths(&with_container(options)), [format!("containers.app.{path}")]);
    }
    assert_eq!(
        with_container(json!({"hostname": "a-${task.slot}", "expandVariables": true})).validate(),
        Ok(())
    );
}

#[test]
fn the_process_runtime_refuses_container_settings() {
    let mut spec = with_container(json!({"tty": true, "expandVariables": true}));
    let app = spec.containers.values_mut().next().unwrap();
    app.runtime = RuntimeKind::Process;
    app.image = None;
    app.command = vec!["true".into()];
    assert_eq!(paths(&spec), ["containers.app.tty"]);
}

#[test]
fn ranges_and_the_host_network_occupy_node_ports() {
    let occupied = |spec: JobSpec| spec.host_ports().map(|(port, _)| port).collect::<Vec<_>>();
    assert_eq!(occupied(with_ports("", &[(80, Some(65534), 2, ""), (90, None, 2, "")])), [65534, 65535]);
    assert_eq!(occupied(with_ports("host", &[(90, None, 2, "")])), [90, 91]);
}

#[test]
fn ports_that_cannot_be_bound_are_refused() {
    let pair = |a, b| paths(&with_ports("", &[(80, Some(80), 3, a), (90, Some(82), 0, b)]));
    assert_eq!(pair("", "::1"), ["ports.p1.publish.port"]);
    assert_eq!(pair("0.0.0.0", "127.0.0.1"), ["ports.p1.publish.port"]);
    assert!(pair("0.0.0.0", "::").is_empty() && pair("127.0.0.1", "127.0.0.2").is_empty());
    for (mode, port, path) in [
        ("", (65535, None, 2, ""), "ports.p0.container"),
        ("", (1, None, 1025, ""), "ports.p0.count"),
        ("", (1, None, u32::MAX, ""), "ports"),
        ("", (80, None, 0, "::1"), "ports.p0.publish.hostIp"),
        ("host", (80, Some(81), 0, ""), "ports.p0.publish.port"),
        ("none", (80, Some(80), 0, ""), "ports.p0.publish.port"),
    ] {
        assert_eq!(paths(&with_ports(mode, &[port]))[0], path);
    }
}

#[test]
fn only_an_engine_volume_takes_a_name_suffix() {
    let problems = |options: Value| {
        let mut spec = with_container(json!({"mountOptions": [{"target": "/data", "nameSuffix": "_a"}]}));
        let mount =
            crate::Mount { volume: "data".parse().unwrap(), target: "/data".into(), read_only: false };
        let volume = crate::Volume::Named { source: "data".into(), options: from_value(options).unwrap() };
        spec.volumes.insert(mount.volume.clone(), volume);
        spec.containers.values_mut().next().unwrap().mounts.push(mount);
        paths(&spec)
    };
    assert!(problems(json!({})).is_empty());
    for options in [json!({"managed": true}), json!({"external": true}), json!({"perSlot": true})] {
        assert_eq!(problems(options), ["containers.app.mountOptions[0].nameSuffix"]);
    }
}
