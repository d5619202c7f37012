use crate::plan::firewall::{docker_bridges, docker_drops_forwarded, removals, repairs};

const INPUT: &str = "\
-A INPUT -i qr-+ -p tcp -m tcp --dport 7453 -j ACCEPT
-A INPUT -i qr-+ -p udp -m udp --dport 7453:7454 -j ACCEPT
-A INPUT -i qr-+ -p udp -m udp --dport 7422 -j ACCEPT
";
const JUMP: &str = "-A FORWARD -j DOCKER-USER\n";
const OURS: &str = "-A FORWARD -i qr-+ -j ACCEPT\n-A FORWARD -o qr-+ -j ACCEPT\n";
const DOCKER: &str = "-A FORWARD -o docker0 -j DOCKER\n";

#[test]
fn the_rules_of_an_earlier_release_move_behind_the_operators() {
    let user = OURS.replace("FORWARD", "DOCKER-USER") + "-A DOCKER-USER -d 192.0.2.1/32 -j DROP\n";
    assert_eq!(
        repairs(&[INPUT, JUMP, DOCKER, &user].concat()),
        [
            "-D DOCKER-USER -i qr-+ -j ACCEPT",
            "-D DOCKER-USER -o qr-+ -j ACCEPT",
            "-I FORWARD 2 -o qr-+ -j ACCEPT",
            "-I FORWARD 2 -i qr-+ -j ACCEPT",
        ]
    );
}

#[test]
fn only_misplaced_rules_are_moved() {
    for (forward, in_place) in [
        ([JUMP, OURS, DOCKER], true),
        (["", DOCKER, OURS], true),
        ([OURS, JUMP, DOCKER], false),
        ([JUMP, DOCKER, OURS], false),
    ] {
        let listing = [INPUT, &forward.concat()].concat();
        let last = repairs(&listing).pop();
        assert_eq!(last.as_deref(), (!in_place).then_some("-I FORWARD 2 -i qr-+ -j ACCEPT"), "{listing}");
        assert_eq!(removals(&listing).len(), 5);
    }
}

#[test]
fn bridges_are_found_in_the_rules_of_old_and_new_engines() {
    let listing = [DOCKER, OURS, "-A DOCKER-BRIDGE -o legacy0 -j DOCKER\n"].concat();
    assert_eq!(Vec::from_iter(docker_bridges(&listing)), ["docker0", "legacy0"]);
}

#[test]
fn the_drop_policy_follows_the_engines_configuration() {
    for (config, drops) in [
        ("", true),
        (r#"{"iptables": true, "live-restore": true}"#, true),
        (r#"{"ip-forward-no-drop": true}"#, false),
        (r#"{"iptables": false}"#, false),
        (r#"{"firewall-backend": "nftables"}"#, false),
    ] {
        assert_eq!(docker_drops_forwarded(config.as_bytes()), drops, "{config}");
    }
}
