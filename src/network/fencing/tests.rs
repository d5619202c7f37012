use std::net::Ipv4Addr;

use quorate_model::fencing::InstanceLease;

use super::exchange::{Peer, Request, confirm, requests, take_confirmation};
use super::*;

const RUN: u64 = 42;
const TASK: u64 = 7;
const SLOT: &str = "default/db/0";
const NODE_LEASE: Duration = Duration::from_secs(600);

fn node() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let daemon_dir = dir.path().join("network");
    fs::create_dir(&daemon_dir).unwrap();
    let store = Store::below(dir.path(), &daemon_dir);
    (dir, store)
}

/// One task, with a standby copy on node 2.
fn leases(granted: Duration) -> Leases {
    let instance = Instance {
        slot: SLOT.to_owned(),
        address: Some(Ipv4Addr::new(10, 210, 1, 2)),
        lease: InstanceLease { granted, successors: Some([2].into()), ..InstanceLease::default() },
        ..Instance::default()
    };
    Leases { node_lease: NODE_LEASE, tasks: [(TASK, instance)].into() }
}

fn asked_by(primary: &Store, is_down: bool) -> Vec<(Peer, Request)> {
    primary.publish(&leases(uptime().unwrap() + NODE_LEASE)).unwrap();
    let peer = Peer { address: (Ipv4Addr::LOCALHOST, 1).into(), node: 1, is_down };
    requests(primary, RUN).unwrap().into_iter().map(|(_, request)| (peer, request)).collect()
}

#[test]
fn a_confirmation_extends_the_lease_and_binds_its_node_across_a_reboot() {
    let (_primary_dir, primary) = node();
    let (_standby_dir, standby) = node();
    let (_, request) = confirm(&standby, asked_by(&primary, false)).unwrap().remove(0);
    let deadline = || primary.leases().unwrap().tasks[&TASK].lease.deadline().unwrap();
    let granted = deadline();
    take_confirmation(&primary, RUN + 1, 2, &request).unwrap();
    take_confirmation(&primary, RUN, 3, &request).unwrap();
    assert_eq!(deadline(), granted, "for another daemon, and from another node");
    take_confirmation(&primary, RUN, 2, &request).unwrap();
    assert!(deadline() >= granted + NODE_LEASE);

    let file = standby.daemon_dir.join(promises::FILE);
    for boot in [boot_id(), "earlier"] {
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(boot_id(), boot)).unwrap();
        let promises = Promises::load(&standby).unwrap();
        assert!(promises.remaining(SLOT) + uptime().unwrap() > deadline());
        assert!(promises.remaining("default/db/1").is_zero());
        assert_eq!(Vec::from_iter(promises.ages().into_keys()), [1]);
    }
}

#[test]
fn a_node_refuses_during_a_failover_with_a_successor_and_without_a_disk() {
    let (_primary_dir, primary) = node();
    let (_standby_dir, standby) = node();
    let confirms = |is_down| confirm(&standby, asked_by(&primary, is_down)).is_ok_and(|all| all.len() == 1);
    assert!(confirms(true), "the quorum was lost after the verdict");
    standby.set_leader_until(uptime().unwrap() + NODE_LEASE);
    assert!(confirms(false), "the quorum has returned, and the primary is yet to find it");
    assert!(!confirms(true));
    for (sources, is_confirmed) in [(&[1][..], true), (&[], false), (&[3], false), (&[1, 3], true)] {
        standby.set_incomplete_sources(sources);
        assert_eq!(confirms(true), is_confirmed, "with only incomplete copies from {sources:?}");
    }
    standby.publish(&leases(Duration::ZERO)).unwrap();
    assert!(!confirms(false));
    standby.publish(&Leases::default()).unwrap();
    fs::remove_dir_all(&standby.daemon_dir).unwrap();
    assert!(!confirms(false));
}

#[test]
fn the_kernel_admits_packets_until_just_after_the_deadline() {
    let mut leases = leases(Duration::from_millis(100_500));
    let script = |leases: &Leases, now| filter::script(&filter::deadlines(leases), Duration::from_secs(now));
    assert!(script(&leases, 90).contains("leased { 10.210.1.2 timeout 12000ms }"));
    assert!(script(&leases, 102).ends_with("fenced { 10.210.1.2 }\n"));
    leases.tasks.get_mut(&TASK).unwrap().lease.successors = Some([].into());
    assert!(script(&leases, 102).ends_with("delete table ip quorate_fencing\n"));
}
