use std::collections::BTreeMap;

use quorate_base::Rng;
use quorate_proto::agent::{MapEndpoint, NetworkMap};

use super::{endpoint, needs_sweep, sample, table, topology};
use crate::plan::ruleset::Ruleset;
use crate::plan::{flows, ports};

#[test]
fn an_unready_task_leaves_the_balancers_but_not_its_network() {
    let table = table(&sample(|map| map.endpoints.get_mut(&2).unwrap().ready = false));
    assert_eq!(table.sets["vips"].elements["10.211.0.1"], "goto vip1");
    assert_eq!(table.sets["vip1"].elements["10.211.0.1 . 0"], "10.210.2.3");
    assert_eq!(table.sets["port1"].elements["udp . 8001 . 0"], "10.210.2.3");
    assert_eq!(table.sets["port1_ports"].elements["udp . 8001 . 0"], "81");
    assert_eq!(Vec::from_iter(table.sets["network1"].elements.keys()), ["10.210.1.2", "10.210.2.3"]);
    assert!(!table.sets.contains_key("network2"), "no local task is in it");
}

#[test]
fn a_replaced_task_changes_only_its_element() {
    let after = sample(|map| map.endpoints.get_mut(&4).unwrap().address = "10.210.2.9".into());
    assert_eq!(
        table(&after).changes_from(&table(&sample(|_| {}))),
        "delete element inet quorate vip1 { 10.211.0.2 . 0 }\nadd element inet quorate vip1 { 10.211.0.2 . 0 : 10.210.2.9 }\n"
    );
}

#[test]
fn text_from_the_map_never_reaches_the_rules() {
    let text = "1 }; flush ruleset";
    let desired = sample(|map| {
        let web = map.services.get_mut(&1).unwrap();
        web.name = text.into();
        web.vip = text.into();
        web.ingress[0].host_ip = text.into();
        map.peers.get_mut(&2).unwrap().address = text.into();
        map.endpoints.get_mut(&2).unwrap().address = text.into();
    });
    assert!(!table(&desired).replacement().contains("flush"));
}

/// The rules of each chain and the elements of each `@set`.
pub(super) type Kernel = BTreeMap<String, Vec<String>>;

/// Refuses what the kernel refuses: duplicates, missing objects and dangling references.
pub(super) fn execute(kernel: &mut Kernel, script: &str) {
    for line in script.lines() {
        let words: Vec<_> = line.splitn(6, ' ').collect();
        let name = format!("{}{}", if ["chain", "rule"].contains(&words[1]) { "" } else { "@" }, words[4]);
        match (words[0], words[1]) {
            (verb, "element") => {
                let set = kernel.get_mut(&name).unwrap();
                for element in words[5].trim_matches(['{', '}', ' ']).split(", ") {
                    let found =
                        set.iter().position(|old| old.split(" : ").next() == element.split(" : ").next());
                    assert_eq!(found.is_some(), verb == "delete", "{line}");
                    match found {
                        Some(index) => drop(set.remove(index)),
                        None => set.push(element.into()),
                    }
                }
                set.sort();
            }
            (_, "rule") => kernel.get_mut(&name).unwrap().push(words[5].into()),
            ("flush", _) => kernel.get_mut(&name).unwrap().clear(),
            ("add", _) => assert!(kernel.insert(name, Vec::new()).is_none(), "{line}"),
            _ => assert!(kernel.remove(&name).is_some(), "{line}"),
        }
        // Only what a line adds can refer to something that is missing, unless it deletes a chain or a set.
        let deletes_object = words[0] == "delete" && words[1] != "element";
        let all = kernel.values().filter(|_| deletes_object).flatten().map(String::as_str);
        for text in all.chain(words.get(5).copied()) {
            for (before, word) in text.split(' ').zip(text.split(' ').skip(1)) {
                let word = word.trim_end_matches(',');
                let is_reference = word.starts_with('@') || ["goto", "jump"].contains(&before);
                assert!(!is_reference || kernel.contains_key(word), "{word} is missing after {line}");
            }
        }
    }
}

#[test]
fn increments_are_valid_and_equal_a_full_load() {
    let mut rng = Rng::seeded(1);
    let mut kernel = Kernel::new();
    let mut old = Ruleset::default();
    for _ in 0..25 {
        let new = table(&sample(|map| {
            map.settings.as_mut().unwrap().tunnel =
                if rng.chance(0.2) { "wireguard" } else { "vxlan" }.into();
            map.settings.as_mut().unwrap().allow_control_ports =
                if rng.chance(0.5) { "all" } else { "none" }.into();
            let mut either = || 1 + u32::from(rng.chance(0.5));
            map.endpoints = (2..8).map(|id| endpoint(id, either(), either())).collect();
            map.endpoints.values_mut().for_each(|task| task.ready = rng.chance(0.6));
        }));
        let mut fresh = Kernel::new();
        execute(&mut fresh, &new.changes_from(&Ruleset::default()));
        execute(&mut kernel, &new.changes_from(&old));
        assert_eq!(kernel, fresh);
        old = new;
    }
}

#[test]
fn only_flows_that_the_rules_no_longer_make_are_stale() {
    let desired = sample(|map| map.endpoints.get_mut(&3).unwrap().ready = false);
    for (source, (to, port), (backend, backend_port), stale) in [
        ("10.210.1.2", ("10.211.0.1", 9), ("10.210.1.2", 9), false),
        ("10.210.1.2", ("10.211.0.1", 9), ("10.210.2.3", 9), true),
        ("10.210.1.2", ("10.211.0.1", 9), ("10.211.0.1", 9), true),
        ("10.210.1.2", ("10.210.2.3", 9), ("10.210.2.3", 9), false),
        ("10.210.2.9", ("10.210.1.2", 9), ("10.210.1.2", 9), true),
        ("10.210.1.2", ("10.210.1.1", 53), ("10.210.1.1", 7453), false),
        ("10.210.1.2", ("10.210.1.1", 53), ("10.210.1.1", 53), true),
        ("10.0.0.9", ("10.0.0.1", 8001), ("10.210.1.2", 81), false),
        ("10.0.0.9", ("10.0.0.1", 8001), ("10.210.2.3", 81), true),
        ("10.0.0.1", ("10.210.2.9", 9), ("10.210.2.9", 9), false),
        ("10.210.1.1", ("10.210.2.9", 9), ("10.210.2.9", 9), false),
        ("10.210.1.2", ("10.210.2.9", 9), ("10.210.2.9", 9), true),
        ("10.0.0.9", ("10.0.0.1", 5000), ("172.17.0.2", 80), false),
    ] {
        let line = format!(
            "udp      17 29 src={source} dst={to} sport=1 dport={port} [UNREPLIED] src={backend} dst={source} sport={backend_port} dport=1"
        );
        let found = flows::stale(&topology(&desired), &desired.map, &ports::plan(&desired), &line);
        assert_eq!(!found.is_empty(), stale, "{line}");
    }
}

#[test]
fn only_a_change_that_can_leave_a_flow_behind_calls_for_a_sweep() {
    type Change = fn(&mut NetworkMap);
    fn add_task(map: &mut NetworkMap, service: u32, ready: bool) {
        let (id, task) = endpoint(5, service, 2);
        map.endpoints.insert(id, MapEndpoint { ready, ..task });
    }
    let same: Change = |_| {};
    let starting: Change = |map| add_task(map, 2, false);
    let serving: Change = |map| add_task(map, 2, true);
    let without_db: Change = |map| drop(map.endpoints.remove(&4));
    let moved: Change = |map| {
        add_task(map, 2, false);
        map.endpoints.get_mut(&5).unwrap().address = "10.210.2.9".into();
    };
    let other_port: Change = |map| map.services.get_mut(&1).unwrap().ingress[0].count = 1;
    let other_peer: Change = |map| map.peers.get_mut(&2).unwrap().address = "10.0.0.9".into();
    for (name, before, now, expected) in [
        ("nothing", same, same, false),
        ("a task starts", same, starting, false),
        ("a further task serves", starting, serving, false),
        ("a task stops serving", serving, starting, true),
        ("an unready task is gone", starting, same, true),
        ("an unready task moves", starting, moved, true),
        ("the first task serves", without_db, same, true),
        ("a UDP port changes", same, other_port, true),
        ("a peer changes", same, other_peer, true),
    ] {
        assert_eq!(needs_sweep(sample(before), sample(now)), expected, "{name}");
    }
}

#[test]
fn an_address_without_an_interface_refuses_even_established_connections() {
    let mut kernel = Kernel::new();
    execute(&mut kernel, &table(&sample(|_| {})).changes_from(&Ruleset::default()));
    for chain in ["filter_forward", "filter_output"] {
        let mut before_accepting = kernel[chain].iter().take_while(|rule| !rule.ends_with("accept"));
        assert!(before_accepting.any(|rule| rule == "rt ip nexthop 10.210.1.0 goto refuse"), "{chain}");
    }
}

#[test]
fn old_rules_serve_a_task_only_if_its_isolation_is_the_same() {
    let loaded = sample(|_| {}).map;
    let served = |desired: crate::Desired| crate::overlay::served_tasks(&loaded, &desired.map, 1).len();
    assert_eq!(served(sample(|map| map.endpoints.get_mut(&2).unwrap().ready = false)), 1);
    assert_eq!(served(sample(|map| map.endpoints.get_mut(&2).unwrap().networks = vec![2])), 0);
    assert_eq!(served(sample(|map| map.endpoints.extend([endpoint(5, 1, 1)]))), 1);
}
