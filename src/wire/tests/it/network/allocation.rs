//! Settings, addresses and dynamic ports.

use quorate_model::TaskState;
use quorate_wire::agent::{TaskSpec, assignment, network_map};

use super::*;

fn assigned(lab: &Lab, task: Option<TaskId>) -> TaskSpec {
    assignment(&lab.state, lab.state.task(task.unwrap()).unwrap()).unwrap().spec.unwrap()
}

#[test]
fn bad_settings_are_refused() {
    let lab = &mut cluster(json!({"mode": "overlay"}));
    let node = join(lab, 1);
    expect(lab, run("a/web", "ingress=81 route=x.test"), "");
    place(lab, "a/web", node).unwrap();
    for (settings, message) in [
        (json!({"mode": "mesh"}), "unknown mode"),
        (json!({"taskRange": "10.0.0.0/8"}), "overlaps the task range"),
        (json!({"taskRange": "10.1.2.3/16"}), "use 10.1.0.0/16"),
        (json!({"taskRange": "fd00::/16"}), "use IPv4"),
        (json!({"taskRange": "10.1.0.0/25"}), "smaller than one node's"),
        (json!({"serviceRange": "127.1.0.0/16"}), "reserved"),
        (json!({"serviceRange": "192.0.2.0/24"}), "overlaps 192.0.2.1"),
        (json!({"dynamicPorts": "4000-3000"}), "invalid range"),
        (json!({"httpPort": 81}), "81/tcp is taken"),
        (json!({"taskRange": "10.1.0.0/16"}), "job a/web has tasks"),
        (json!({"mode": "off"}), "job a/web has tasks"),
    ] {
        expect(lab, configure(settings), message);
    }
}

#[test]
fn exhausted_ranges_are_explained_and_can_be_widened() {
    let lab = &mut cluster(
        json!({"mode": "overlay", "taskRange": "10.1.0.0/29", "nodePrefix": 29, "serviceRange": "10.2.0.0/30"}),
    );
    let first = join(lab, 1);
    let second = join(lab, 2);
    let job = lab.job(spec("a/web", "")).unwrap();
    expect(lab, run("a/db", ""), "");
    expect(lab, run("a/more", ""), "no virtual address is free in 10.2.0.0/30");
    expect(lab, run("a/more", "dnsrr"), "");
    let task = place(lab, "a/web", first).unwrap();
    lab.report(task, TaskState::Failed).unwrap();
    for host in [3, 4, 5, 6, 2] {
        let task = place(lab, "a/web", first);
        let network = assigned(lab, task).network.unwrap();
        assert_eq!((network.address, network.gateway.as_str()), (format!("10.1.0.{host}"), "10.1.0.1"));
    }
    let need = lab.state.network_need(job, &spec("a/web", ""));
    for (node, why) in [(first, "all 5 task addresses"), (second, "no subnet is free")] {
        assert_eq!(place(lab, "a/web", node), None);
        assert!(lab.state.network_obstacle(need, node).unwrap().contains(why));
    }
    let before = network_map(&lab.state);
    expect(lab, configure(json!({"taskRange": "10.1.0.0/24", "serviceRange": "10.2.0.0/24"})), "");
    let after = network_map(&lab.state);
    assert_eq!((&before.services, &before.peers[&first.0]), (&after.services, &after.peers[&first.0]));
    assert!(place(lab, "a/web", second).is_some());
}

#[test]
fn a_job_from_before_networking_stays_as_it_is_until_it_lists_a_network() {
    let lab = &mut Lab::new();
    expect(lab, run("a/old", "ingress=81"), "networking is off");
    expect(lab, run("a/old", ""), "");
    expect(lab, configure(json!({"mode": "overlay"})), "");
    let node = join(lab, 1);
    expect(lab, run("a/old", "route=x.test"), "networks: [default]");
    for (words, connected) in [("", false), ("image=b", false), ("net=default", true)] {
        expect(lab, run("a/old", words), "");
        let task = place(lab, "a/old", node);
        assert_eq!(assigned(lab, task).network.is_some(), connected, "{words}");
    }
}

#[test]
fn agents_and_balancers_agree_on_ports() {
    for (mode, words, host, target) in [
        ("overlay", "ingress=81", 0, Some("10.210.0.2:8080")),
        ("overlay", "ingress", 0, Some("10.210.0.2:8080")),
        ("bridge", "ingress=81", 30000, Some("127.0.0.1:30000")),
        ("bridge", "ingress", 30001, Some("127.0.0.1:30001")),
        ("off", "host", 30000, None),
    ] {
        let lab = &mut cluster(json!({"mode": mode}));
        let node = join(lab, 1);
        expect(lab, run("a/web", words), "");
        let task = place(lab, "a/web", node);
        assert_eq!(assigned(lab, task).ports["http"].host, host, "{mode} {words}");
        let map = network_map(&lab.state);
        let found = map.endpoints.values().find_map(|one| {
            one.ingress_target(map.services[&one.service].ingress[0].port, false, "127.0.0.1")
        });
        assert_eq!(found.map(|address| address.to_string()).as_deref(), target);
    }
}
