use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_base::Clock;
use quorate_proto::agent::NetworkMap;

use super::{endpoint, sample, table};
use crate::Desired;
use crate::Fault::{self, Dead, DropsLarge};
use crate::plan::{self, avoidance};

pub(super) fn avoiding(faults: &[(u32, Fault)], change: impl FnOnce(&mut NetworkMap)) -> Desired {
    let mut desired = sample(change);
    avoidance::apply(&mut desired.map, &faults.iter().copied().collect());
    desired
}

fn ready(desired: &Desired) -> Vec<u64> {
    desired.map.endpoints.iter().filter(|(_, task)| task.ready).map(|(id, _)| *id).collect()
}

#[test]
fn the_rules_lose_a_replica_but_not_an_only_backend() {
    let withdrawn = sample(|map| map.endpoints.get_mut(&3).unwrap().ready = false);
    for fault in [Dead, DropsLarge] {
        let mut rules = table(&avoiding(&[(2, fault)], |_| {}));
        rules.chain("losses", "", String::new());
        assert_eq!(rules.replacement(), table(&withdrawn).replacement());
    }
}

#[test]
fn a_service_without_a_good_tunnel_keeps_the_least_bad() {
    let remote = |map: &mut NetworkMap| map.endpoints.extend([endpoint(2, 1, 3)]);
    assert_eq!(ready(&avoiding(&[(2, Dead), (3, Dead)], remote)), [2, 3, 4]);
    assert_eq!(ready(&avoiding(&[(2, DropsLarge), (3, Dead)], remote)), [3, 4]);
}

#[test]
fn a_task_stays_if_it_needs_no_tunnel_or_nothing_can_take_its_place() {
    let changes: [fn(&mut NetworkMap); 3] = [
        |map| map.endpoints.get_mut(&3).unwrap().address.clear(),
        |map| map.endpoints.get_mut(&2).unwrap().ready = false,
        |map| map.endpoints.get_mut(&2).unwrap().ports.clear(),
    ];
    for change in changes {
        assert_eq!(avoiding(&[(2, Dead)], change).map.endpoints, sample(change).map.endpoints);
    }
}

#[test]
fn the_address_of_a_replica_with_data_is_refused_only_behind_a_dead_tunnel() {
    let stable = Ipv4Addr::new(10, 211, 0, 9);
    let named = |map: &mut NetworkMap| {
        map.services.get_mut(&1).unwrap().replica_addresses.insert(3, stable.to_string());
        map.services.get_mut(&1).unwrap().replicas_have_data = true;
    };
    let narrow = avoiding(&[(2, DropsLarge)], named).map;
    let dead = avoiding(&[(2, Dead)], named).map;
    assert_eq!(plan::vips(&narrow, 1)[&stable], [Ipv4Addr::new(10, 210, 2, 3)]);
    assert!(!plan::vips(&dead, 1).contains_key(&stable));
    assert_eq!(dead.changed_services(&narrow, false), BTreeSet::from([1]));
    assert_eq!(narrow.changed_services(&dead, false), BTreeSet::from([1]));
}

#[test]
fn a_lost_node_stays_the_last_choice_for_a_while_after_its_return() {
    let start = Clock::system().monotonic();
    let mut probation = avoidance::Probation::default();
    let mut lost = avoiding(&[(2, Dead)], |map| map.peers.get_mut(&2).unwrap().down = true);
    probation.apply(&mut lost.map, start);
    for (seconds, is_avoided) in [(60, true), (69, true), (70, false)] {
        let mut returned = avoiding(&[], |_| {});
        probation.apply(&mut returned.map, start.saturating_add(Duration::from_secs(seconds)));
        assert_eq!(ready(&returned), if is_avoided { vec![2, 4] } else { vec![2, 3, 4] });
        assert_eq!(returned.map.unreachable.len(), usize::from(is_avoided));
    }
}
