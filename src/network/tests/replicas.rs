//! The stable addresses of replicas, in the name server and in the rules.

use std::net::Ipv4Addr;

use quorate_proto::agent::{MapEndpoint, NetworkMap};

use super::{endpoint, sample};
use crate::Desired;
use crate::dns::zone::Zone;
use crate::plan;

const FIRST: &str = "10.211.0.10";
const SECOND: &str = "10.211.0.11";

/// `web` has named replicas: task 2 in slot 0 and task 3 in slot 1. Task 4 is their client.
fn named(change: impl FnOnce(&mut NetworkMap)) -> Desired {
    sample(|map| {
        let web = map.services.get_mut(&1).unwrap();
        web.replica_name = "shop-web".into();
        web.replica_addresses = [(0, FIRST.into()), (1, SECOND.into())].into();
        for (id, slot, address) in [(2, 0, FIRST), (3, 1, SECOND)] {
            task(map, id).slot = slot;
            task(map, id).replica_address = address.into();
        }
        task(map, 4).networks.push(1);
        change(map);
    })
}

fn task(map: &mut NetworkMap, id: u64) -> &mut MapEndpoint {
    map.endpoints.get_mut(&id).unwrap()
}

fn resolve(desired: &Desired, client: u64, name: &str) -> Vec<String> {
    let addresses = Zone::new(&desired.map).resolve(&desired.map.endpoints[&client], name);
    addresses.into_iter().flatten().map(|address| address.to_string()).collect()
}

fn backends(desired: &Desired, address: &str) -> Vec<String> {
    let vips = plan::vips(&desired.map, 1);
    vips.get(&address.parse::<Ipv4Addr>().unwrap()).into_iter().flatten().map(ToString::to_string).collect()
}

#[test]
fn clients_get_the_ready_replicas_and_members_get_all() {
    assert_eq!(resolve(&named(|_| {}), 4, "web"), [FIRST, SECOND]);
    let one_ready = named(|map| task(map, 2).ready = false);
    assert_eq!(resolve(&one_ready, 4, "web"), [SECOND]);
    assert_eq!(resolve(&one_ready, 3, "web"), [FIRST, SECOND]);
    assert_eq!(resolve(&one_ready, 4, "shop-web-1"), [FIRST]);
    assert_eq!(backends(&one_ready, FIRST), ["10.210.1.2"]);
}

#[test]
fn a_service_resolves_without_a_ready_task_and_without_any() {
    let none_ready = named(|map| [2, 3].into_iter().for_each(|id| task(map, id).ready = false));
    assert_eq!(resolve(&none_ready, 4, "web"), [FIRST, SECOND]);
    let no_task = named(|map| map.endpoints.retain(|id, _| *id == 4));
    assert_eq!(resolve(&no_task, 4, "web"), [FIRST]);
    assert!(resolve(&no_task, 4, "shop-web-1").is_empty());
}

#[test]
fn flows_are_swept_when_the_task_behind_a_stand_in_changes() {
    let updating = |is_primary| {
        named(|map| {
            map.services.get_mut(&1).unwrap().updating = true;
            task(map, 3).ready = false;
            task(map, 3).primary = is_primary;
        })
    };
    assert_eq!(backends(&updating(true), SECOND), backends(&updating(false), SECOND));
    assert!(super::needs_sweep(updating(true), updating(false)));
}

#[test]
fn a_replica_has_a_stand_in_during_an_update_but_not_after_a_crash() {
    let crashed = named(|map| drop(map.endpoints.remove(&3)));
    assert!(backends(&crashed, SECOND).is_empty());
    let updating = named(|map| {
        map.endpoints.remove(&3);
        map.services.get_mut(&1).unwrap().updating = true;
    });
    assert_eq!(backends(&updating, SECOND), ["10.210.1.2"]);
    // The first replica must not meet itself at its peer's address.
    let table = super::table(&updating);
    assert_eq!(Vec::from_iter(table.sets["absent_peers"].elements.keys()), ["10.210.1.2 . 10.211.0.11"]);
}

#[test]
fn a_replica_on_a_lost_machine_has_a_stand_in_until_its_successor_is_ready() {
    let mut silent = named(|_| {});
    plan::avoidance::apply(&mut silent.map, &[(2, crate::Fault::Dead)].into());
    assert_eq!(backends(&silent, SECOND), ["10.210.1.2"]);
    for (is_ready, backend) in [(false, "10.210.1.2"), (true, "10.210.1.5")] {
        let replaced = named(|map| {
            map.peers.get_mut(&2).unwrap().down = true;
            task(map, 3).ready = false;
            map.endpoints.extend([endpoint(5, 1, 1)]);
            task(map, 5).slot = 1;
            task(map, 5).ready = is_ready;
        });
        assert_eq!(backends(&replaced, SECOND), [backend]);
    }
}

#[test]
fn the_host_name_of_an_absent_replica_does_not_lead_to_the_next_one() {
    let without_first = |hostname: &str| {
        named(|map| {
            map.endpoints.remove(&2);
            task(map, 3).hostname = hostname.into();
        })
    };
    assert_eq!(resolve(&without_first("other"), 4, "web-1"), [SECOND]);
    assert!(resolve(&without_first("web-2"), 4, "web-1").is_empty());
    assert_eq!(resolve(&without_first("web-2"), 4, "1.web"), [SECOND]);
}

#[test]
fn a_replica_with_its_own_data_has_no_stand_in() {
    let updating = named(|map| {
        task(map, 3).ready = false;
        let web = map.services.get_mut(&1).unwrap();
        web.updating = true;
        web.replicas_have_data = true;
    });
    assert_eq!(backends(&updating, SECOND), ["10.210.2.3"]);
    assert_eq!(resolve(&updating, 4, "web"), [FIRST]);
}

#[test]
fn connections_to_a_stand_in_end_only_after_the_update() {
    let pairs = |updating| {
        let desired = named(|map| map.services.get_mut(&1).unwrap().updating = updating);
        let table = super::table(&desired);
        let elements = |set: &str| Vec::from_iter(table.sets[set].elements.keys().cloned());
        [elements("settled_replicas"), elements("replica_tasks")].concat()
    };
    assert!(pairs(true).is_empty());
    assert_eq!(pairs(false), [FIRST, SECOND, "10.211.0.10 . 10.210.1.2", "10.211.0.11 . 10.210.2.3"]);
}

#[test]
fn a_name_that_two_stacks_use_means_the_callers_own() {
    let desired = named(|map| {
        let mut other = map.services[&1].clone();
        other.stack = "staging".into();
        map.services.insert(3, other);
        map.endpoints.extend([endpoint(5, 3, 2)]);
        task(map, 5).networks = vec![1];
        for id in [1, 2] {
            map.services.get_mut(&id).unwrap().stack = "production".into();
        }
    });
    assert_eq!(resolve(&desired, 4, "web"), [FIRST, SECOND]);
    assert_eq!(resolve(&desired, 5, "web"), ["10.210.2.5"]);
}
