//! The JSON that each option adds to the create request.

use serde_json::{Value, from_value, json, to_value};

use super::*;
use crate::fault::FaultClass;

const LIMITS: LogLimits = LogLimits { file_bytes: 1_000, files: 3 };

fn request(options: Value) -> Result<Value, Fault> {
    let labels = Some([("quorate.task".to_owned(), "t7".to_owned())].into());
    let mut body = ContainerCreateBody { labels, ..ContainerCreateBody::default() };
    apply_container(&mut body, from_value(options).unwrap(), LIMITS)?;
    Ok(to_value(body).unwrap())
}

#[test]
fn each_option_sets_only_its_own_fields() {
    for (options, expected) in [
        (json!({"security": {}, "dns": {}, "pid": "private"}), json!({})),
        (json!({"init": false}), json!({"Init": false})),
        (json!({"ulimits": {"core": "0:-1"}}), json!({"Ulimits": [{"Name": "core", "Soft": 0, "Hard": -1}]})),
        (json!({"sysctls": {"a.b": "1"}}), json!({"Sysctls": {"a.b": "1"}})),
        (json!({"shmSize": 4096}), json!({"ShmSize": 4096})),
        (
            json!({"devices": ["/a:/b:r"]}),
            json!({"Devices": [{"PathOnHost": "/a", "PathInContainer": "/b", "CgroupPermissions": "r"}]}),
        ),
        (json!({"extraHosts": ["db:::1"]}), json!({"ExtraHosts": ["db:::1"]})),
        (json!({"groups": ["44"]}), json!({"GroupAdd": ["44"]})),
        (json!({"pid": "host", "ipc": "private"}), json!({"PidMode": "host", "IpcMode": "private"})),
        (
            json!({"dns": {"servers": ["::1"], "search": ["a"], "options": ["b"]}}),
            json!({"Dns": ["::1"], "DnsSearch": ["a"], "DnsOptions": ["b"]}),
        ),
        (json!({"security": {"capAdd": ["KILL"]}}), json!({"CapAdd": ["KILL"]})),
        (json!({"security": {"capDrop": ["ALL"]}}), json!({"CapDrop": ["ALL"]})),
        (json!({"security": {"privileged": true}}), json!({"Privileged": true})),
        (json!({"security": {"readOnlyRoot": true}}), json!({"ReadonlyRootfs": true})),
        (
            json!({"security": {"noNewPrivileges": true, "options": ["no-new-privileges=false"]}}),
            json!({"SecurityOpt": ["no-new-privileges=true"]}),
        ),
        (
            json!({"security": {"options": ["systempaths=unconfined", "label=disable"]}}),
            json!({"SecurityOpt": ["label=disable"], "MaskedPaths": [], "ReadonlyPaths": []}),
        ),
    ] {
        let mut host = request(options).unwrap()["HostConfig"].take();
        host.as_object_mut().unwrap().remove("LogConfig");
        assert_eq!(host, expected);
    }
}

#[test]
fn the_images_health_check_can_be_disabled() {
    assert_eq!(
        request(json!({"health": {"ignoreImage": true}})).unwrap()["Healthcheck"],
        json!({"Test": ["NONE"]})
    );
    assert_eq!(request(json!({"health": {}})).unwrap()["Healthcheck"], Value::Null);
}

#[test]
fn user_labels_never_override_the_agents() {
    let body = request(json!({"containerLabels": {"quorate.task": "t1", "team": "shop"}})).unwrap();
    assert_eq!(body["Labels"], json!({"quorate.task": "t7", "team": "shop"}));
}

#[test]
fn rotation_defaults_apply_only_to_file_drivers_and_can_be_overridden() {
    let single = json!({"max-size": "1000", "max-file": "1", "compress": "false"});
    for (logs, expected) in [
        (json!({"driver": "local"}), json!({"max-size": "1000", "max-file": "3"})),
        (json!({"maxFiles": 1}), json!({"max-size": "1000", "max-file": "1"})),
        (json!({"options": {"max-size": "5m"}}), json!({"max-size": "5m", "max-file": "3"})),
        (json!({"options": {"max-size": "5m"}, "maxSize": 9}), json!({"max-size": "9", "max-file": "3"})),
        (json!({"driver": "local", "maxFiles": 1}), single.clone()),
        (json!({"driver": "local", "options": {"max-file": "1"}}), single),
        (json!({"driver": "journald", "options": {"tag": "a"}}), json!({"tag": "a"})),
        (json!({"driver": "none"}), Value::Null),
    ] {
        let config = &request(json!({"logs": logs})).unwrap()["HostConfig"]["LogConfig"];
        assert_eq!(config["Type"], logs["driver"].as_str().unwrap_or("json-file"));
        assert_eq!(config["Config"], expected, "{logs}");
    }
}

#[test]
fn malformed_values_are_permanent_faults() {
    for (options, expected) in [
        (json!({"hostname": "rack 1"}), "invalid host name \"rack 1\""),
        (json!({"devices": ["zero"]}), "invalid device \"zero\""),
        (json!({"ulimits": {"core": "2:1"}}), "invalid ulimit core=\"2:1\""),
    ] {
        let fault = request(options).unwrap_err();
        assert!(fault.class == FaultClass::Permanent && fault.message.starts_with(expected), "{fault:?}");
    }
}

#[test]
fn port_ranges_are_bound_only_on_a_bridge() {
    let options = from_value(json!({"count": 2, "publish": {"hostIp": "::1"}})).unwrap();
    let port = Port { container: 53, host: Some(65_534), udp: true, options };
    let ports = [(Name::parse("port", "dns").unwrap(), port)].into();
    let bindings = json!({
        "53/udp": [{"HostIp": "::1", "HostPort": "65534"}],
        "54/udp": [{"HostIp": "::1", "HostPort": "65535"}],
    });
    for (mode, expected) in [
        ("", json!({"PortBindings": bindings})),
        ("host", json!({"NetworkMode": "host"})),
        ("none", json!({"NetworkMode": "none"})),
    ] {
        let mut body = ContainerCreateBody::default();
        apply_task(&mut body, from_value(json!({"network": {"mode": mode}})).unwrap(), &ports);
        assert_eq!(body.exposed_ports.unwrap(), ["53/udp", "54/udp"]);
        assert_eq!(to_value(body.host_config).unwrap(), expected);
    }
}

#[test]
fn a_volume_gets_its_driver_and_options() {
    let options = volume(from_value(json!({"driver": "nfs", "driverOptions": {"a": "b"}})).unwrap());
    assert_eq!(to_value(options).unwrap(), json!({"DriverConfig": {"Name": "nfs", "Options": {"a": "b"}}}));
}
