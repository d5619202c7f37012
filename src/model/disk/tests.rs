use quorate_proto::agent::{DiskLink, DiskSeed};

use super::*;
use crate::{ClusterVersion, capability};

const CONNECTED: Link = Link::Connected(Peer { is_primary: false, is_up_to_date: true, differs: false });

/// Whether a primary whose standby is recorded as stale outdates its disk, which is found failed with `link`.
fn outdates(earlier_links: &[Link], link: Link) -> bool {
    let order = DiskOrder {
        role: DiskRole::Primary.into(),
        state: SyncState::Stale.into(),
        has_peer: true,
        ..DiskOrder::default()
    };
    let found = |data, link| {
        Found::Device(Device {
            is_primary: true,
            data,
            link,
            is_link_ordered: true,
            is_suspended: false,
            is_mounted: true,
        })
    };
    let mut memory = Memory::new(&order);
    for link in earlier_links {
        let _step = memory.next(&order, found(Data::UpToDate, *link));
    }
    memory.next(&order, found(Data::Failed, link)) == Some(Step::Outdate)
}

#[test]
fn a_failed_primary_is_outdated_even_if_its_connection_has_ended_since() {
    assert!(outdates(&[Link::Connecting], CONNECTED));
    assert!(outdates(&[Link::Connecting, CONNECTED], Link::Connecting));
    assert!(outdates(&[CONNECTED], Link::None));
}

#[test]
fn a_primary_that_has_failed_while_no_agent_ran_is_outdated() {
    assert!(outdates(&[], Link::Connecting));
}

#[test]
fn a_primary_that_has_failed_alone_need_not_wait_for_its_standby() {
    assert!(!outdates(&[CONNECTED, Link::Connecting], Link::Connecting));
}

const ATTACHED: Device = Device {
    is_primary: false,
    data: Data::UpToDate,
    link: Link::None,
    is_link_ordered: false,
    is_suspended: false,
    is_mounted: false,
};

/// One in a later session than the agent's first.
fn order(role: DiskRole, state: SyncState) -> DiskOrder {
    DiskOrder {
        role: role.into(),
        state: state.into(),
        session: 2,
        has_peer: true,
        keeps_evidence: true,
        link: Some(DiskLink::default()),
        ..DiskOrder::default()
    }
}

fn decision(order: &DiskOrder, evidence: Evidence, found: Found) -> (Option<Step>, DiskClaim) {
    let mut memory = Memory { evidence, ..Memory::new(&DiskOrder::default()) };
    (memory.next(order, found), memory.claim(order, found))
}

/// The cluster orders seeds, trials and comparisons only from such agents.
#[test]
fn this_agent_says_that_it_keeps_evidence() {
    assert!(capability::supported().contains(&capability::spec_capability(ClusterVersion::V6.0)));
}

#[test]
fn a_damaged_standby_is_taken_down_and_made_anew_only_from_a_seed() {
    let evidence = Evidence { fault: DiskFault::Truncated, ..Evidence::default() };
    let waiting = DiskOrder { awaits_seed: true, ..order(DiskRole::Standby, SyncState::Stale) };
    assert_eq!(decision(&waiting, evidence, Found::Device(ATTACHED)).0, Some(Step::Detach));
    assert_eq!(decision(&waiting, evidence, Found::Files).0, None);

    let seeded =
        DiskOrder { awaits_seed: false, seed: Some(DiskSeed { id: 2, ..DiskSeed::default() }), ..waiting };
    assert_eq!(decision(&seeded, evidence, Found::Files).0, Some(Step::Create));
    assert_eq!(
        decision(&seeded, Evidence { seed: 2, ..Evidence::default() }, Found::Files).0,
        Some(Step::Attach)
    );
}

#[test]
fn an_altered_primary_stands_down_only_for_a_good_standby() {
    let evidence = Evidence { fault: DiskFault::Altered, ..Evidence::default() };
    let serving = Found::Device(Device { is_primary: true, is_mounted: true, ..ATTACHED });
    let with = |state| decision(&order(DiskRole::Primary, state), evidence, serving);
    assert_eq!(with(SyncState::InSync), (Some(Step::Abort), DiskClaim::Unable));
    assert_eq!(with(SyncState::Stale), (Some(Step::Connect), DiskClaim::Unspecified));
}

#[test]
fn a_primary_whose_standby_has_taken_writes_alone_does_not_ask_to_go_on() {
    let evidence = Evidence { generation: 8, ..Evidence::default() };
    let with = |peer_parent| {
        let order = DiskOrder { peer_parent, ..order(DiskRole::Primary, SyncState::InSync) };
        decision(&order, evidence, Found::Device(ATTACHED))
    };
    assert_eq!(with(8), (Some(Step::Outdate), DiskClaim::Unspecified));
    assert_eq!(with(6), (None, DiskClaim::Alone));
}

#[test]
fn a_disk_on_trial_neither_connects_nor_completes_writes() {
    let suspended = Device { is_primary: true, is_mounted: true, is_suspended: true, ..ATTACHED };
    for (release, device, step) in [(true, ATTACHED, Step::Connect), (false, suspended, Step::Resume)] {
        let with = |is_on_trial| {
            let order = DiskOrder { release, is_on_trial, ..order(DiskRole::Primary, SyncState::Stale) };
            decision(&order, Evidence::default(), Found::Device(device)).0
        };
        assert_eq!((with(false), with(true)), (Some(step), None));
    }
}
