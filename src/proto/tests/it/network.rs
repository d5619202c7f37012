//! What the network settings allow, and what they warn about.

use quorate_proto::{Restricted, common::NetworkSettings};

#[test]
fn only_vxlan_with_a_public_end_is_warned_about() {
    for (tunnel, first, second, warns) in [
        ("vxlan", "203.0.113.1", "198.51.100.2", true),
        ("vxlan", "203.0.113.1", "10.0.0.2", true),
        ("vxlan", "2001:db8::1", "2001:db8::2", true),
        ("vxlan", "203.0.113.1", "", false),
        ("vxlan", "172.16.0.1", "100.127.0.2", false),
        ("vxlan", "fd00::1", "::ffff:192.168.0.2", false),
        ("wireguard", "203.0.113.1", "198.51.100.2", false),
    ] {
        let settings =
            NetworkSettings { mode: "overlay".into(), tunnel: tunnel.into(), ..Default::default() };
        let warning = settings.encryption_warning([("n1", first), ("n2", second)]);
        let names_node = warning.map(|text| text.contains(&format!("{first} (n1)")));
        assert_eq!(names_node, warns.then_some(true), "{tunnel} {first} {second}");
    }
}

#[test]
fn open_ports_follow_the_setting_and_exclude_the_gateway() {
    for (setting, expected) in
        [("", vec![1024, 65_535]), ("none", vec![]), ("25,80-1024", vec![25, 1023, 1024])]
    {
        let settings = NetworkSettings {
            open_ports: setting.into(),
            http_port: 80,
            https_port: 8443,
            ..NetworkSettings::default()
        };
        let mut ports = vec![0, 25, 80, 1023, 1024, 8443, 65_535, 66_560];
        ports.retain(|port| settings.is_open_port(*port));
        assert_eq!(ports, expected, "{setting}");
    }
}

#[test]
fn only_a_setting_that_was_never_made_is_warned_about() {
    let settings = NetworkSettings {
        mode: "overlay".into(),
        allow_control_ports: "ci,monitoring".into(),
        allow_docker_networks: "all".into(),
        ..NetworkSettings::default()
    };
    assert!(settings.allows(Restricted::ControlPorts, "ci"));
    assert!(!settings.allows(Restricted::ControlPorts, "c"));
    assert!(settings.allows(Restricted::LinkLocal, "shop"));
    assert!(settings.reach_warning().unwrap().ends_with("configure --allow-link-local none"));
}
