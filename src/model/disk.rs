//! What a node does with a synchronous disk, and what it asks the cluster to record (ADR 0079).
//!
//! Agents and the simulator both decide by this module. A mounted primary is always *guarded*: when it loses a standby that
//! was up to date, the kernel suspends all writes. Only [`Step::Resume`] or the standby's return lets them complete.

pub use quorate_proto::{
    agent::{DiskClaim, DiskOrder, DiskRole},
    common::SyncState,
};

/// What a disk's own metadata says about its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The device has given up the disk, after an I/O error or [`Step::Abort`].
    Failed,
    /// It is being filled, or has never been.
    Inconsistent,
    /// It is whole, but the other disk may have later writes.
    Outdated,
    /// It knows of no write that it lacks.
    UpToDate,
}

/// The connection to the other disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// None is attempted.
    None,
    /// The kernel keeps trying.
    Connecting,
    /// It works.
    Connected(Peer),
}

/// The other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// Whether it may write.
    pub is_primary: bool,
    /// Whether it has every write.
    pub is_up_to_date: bool,
}

/// A disk that the kernel has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Device {
    /// Whether it may write.
    pub is_primary: bool,
    /// The state of its own data.
    pub data: Data,
    /// Its connection.
    pub link: Link,
    /// Whether that was set up as the order says.
    pub is_link_ordered: bool,
    /// Whether writes wait.
    pub is_suspended: bool,
    /// Whether its file system is mounted.
    pub is_mounted: bool,
}

impl Device {
    fn peer(self) -> Option<Peer> {
        match self.link {
            Link::Connected(peer) => Some(peer),
            Link::None | Link::Connecting => None,
        }
    }

    /// Whether each of its writes reaches the ordered standby, and that has all earlier ones.
    fn is_replicating(self) -> bool {
        self.is_link_ordered && self.peer().is_some_and(|peer| peer.is_up_to_date && !peer.is_primary)
    }
}

/// What a node finds of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// It has no files.
    Nothing,
    /// It has files that the kernel does not use.
    Files,
    /// The kernel has it.
    Device(Device),
}

/// One change to a disk. Each can be repeated, and the next is decided from what is found afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Make its files.
    Create,
    /// Hand them to the kernel.
    Attach,
    /// Take them back.
    Detach,
    /// Try to reach the other disk.
    Connect,
    /// Drop the connection without asking the other disk.
    Disconnect,
    /// Become the primary.
    Promote(Promotion),
    /// Stop being it.
    Demote,
    /// Guard it, and mount it.
    Mount,
    /// Unmount it if no container uses it.
    Unmount,
    /// Kill what uses it, and unmount it.
    Evict,
    /// Complete the suspended writes without the standby.
    Resume,
    /// Disconnect, give up the disk and kill the writers, so that no suspended write is ever reported as done.
    Abort,
    /// Note in the metadata of a failed disk that it has missed writes.
    Outdate,
}

/// The right by which a disk becomes the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// The standby is recorded as stale.
    Alone,
    /// The standby is connected. The disk is guarded first, so the step fails if that has just changed.
    Guarded,
    /// It is outdated, but there is no other disk any more.
    Forced,
}

/// What an agent knows of a disk beyond what it finds. None of it needs to outlive the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// The last session in which the standby may have been claimed to be in sync. Such a claim can still be committed.
    claimed: u64,
    /// Whether [`Step::Outdate`] was done since the disk was attached.
    pub has_outdated: bool,
    /// Whether the disk was last seen working without a connection. If it has failed since, no other disk has taken its writes.
    was_alone: bool,
}

impl Memory {
    /// That of an agent which has got its first order for a disk. An earlier agent may have made a claim in that session.
    #[must_use]
    pub const fn new(first: &DiskOrder) -> Self {
        Self { claimed: first.session, has_outdated: false, was_alone: false }
    }

    /// Whether the cluster will promote no other disk by itself until this node claims that it may.
    fn may_write_alone(self, order: &DiskOrder) -> bool {
        order.state() != SyncState::InSync && order.session > self.claimed
    }

    /// What to report in the order's session. It must be asked for before each report, because a claim binds the node.
    pub fn claim(&mut self, order: &DiskOrder, found: Found) -> DiskClaim {
        let (DiskRole::Primary, Found::Device(device)) = (order.role(), found) else {
            return DiskClaim::Unspecified;
        };
        if device.is_replicating() {
            if !device.is_mounted {
                return DiskClaim::Unspecified;
            }
            self.claimed = self.claimed.max(order.session);
            return DiskClaim::InSync;
        }
        if device.data != Data::UpToDate && may_pair(order, found) {
            return DiskClaim::Outdated;
        }
        // Otherwise the standby has the better data.
        let has_data = device.data == Data::UpToDate || is_last_resort(order, device);
        let will_write = device.is_primary || !order.release;
        if has_data && will_write && !self.may_write_alone(order) {
            DiskClaim::Alone
        } else {
            DiskClaim::Unspecified
        }
    }

    /// The next step towards the order. `None` if there is nothing to do, or the cluster must respond first.
    #[must_use]
    pub fn next(&mut self, order: &DiskOrder, found: Found) -> Option<Step> {
        if let Found::Device(device) = found {
            self.was_alone = device.peer().is_none() && (self.was_alone || device.data != Data::Failed);
        }
        match (order.role(), found) {
            (DiskRole::Unspecified, _) | (DiskRole::Parked, Found::Nothing | Found::Files) => None,
            (DiskRole::Parked, Found::Device(device)) => Some(take_down(device)),
            // An empty disk must never stand in for a primary that is lost.
            (DiskRole::Primary, Found::Nothing) => order.is_new.then_some(Step::Create),
            (DiskRole::Standby, Found::Nothing) => Some(Step::Create),
            (_, Found::Files) => Some(Step::Attach),
            (DiskRole::Primary, Found::Device(device)) => self.as_primary(order, device),
            (DiskRole::Standby, Found::Device(device)) => self.as_standby(order, device),
        }
    }

    fn as_standby(self, order: &DiskOrder, device: Device) -> Option<Step> {
        if device.is_primary {
            return Some(take_down(device));
        }
        // The primary goes on without waiting, and the metadata would still call this disk whole after a boot.
        if device.data == Data::Failed {
            return Some(if self.has_outdated { Step::Detach } else { Step::Outdate });
        }
        mend_link(order, device)
    }

    fn as_primary(self, order: &DiskOrder, device: Device) -> Option<Step> {
        if device.data == Data::Failed {
            return self.as_failed_primary(order, device);
        }
        if device.is_suspended {
            return if self.may_write_alone(order) { Some(Step::Resume) } else { mend_link(order, device) };
        }
        if device.link != Link::None && !device.is_link_ordered {
            return Some(Step::Disconnect);
        }
        match (order.release, device.is_primary, device.is_mounted) {
            (true, _, true) => Some(Step::Unmount),
            (true, true, false) => Some(Step::Demote),
            (true, false, false) | (false, true, true) => mend_link(order, device),
            (false, true, false) => {
                (self.may_write_alone(order) || device.is_replicating()).then_some(Step::Mount)
            }
            (false, false, _) => self.take_over(order, device),
        }
    }

    /// While it is connected to a whole standby, it serves from that until the cluster swaps the roles.
    fn as_failed_primary(self, order: &DiskOrder, device: Device) -> Option<Step> {
        // A standby that was catching up may just have finished, and one that is replaced may have been in sync.
        let has_former_link = device.link != Link::None && !device.is_link_ordered;
        let may_have_missed_writes = order.state() == SyncState::InSync || !self.was_alone || has_former_link;
        if may_have_missed_writes && !self.has_outdated {
            return Some(Step::Outdate);
        }
        let is_serving = device.is_mounted && device.is_replicating() && !order.release;
        (!is_serving).then(|| take_down(device))
    }

    /// It does not connect first, because a standby that catches up cannot be promoted, and the cluster may still rely on it.
    fn take_over(self, order: &DiskOrder, device: Device) -> Option<Step> {
        if is_last_resort(order, device) {
            return self.may_write_alone(order).then_some(Step::Promote(Promotion::Forced));
        }
        if device.data != Data::UpToDate {
            return mend_link(order, device);
        }
        // This is the fence: the former primary can complete no write without this disk.
        if device.peer().is_some_and(|peer| peer.is_primary) {
            return Some(Step::Disconnect);
        }
        if self.may_write_alone(order) {
            return Some(Step::Promote(Promotion::Alone));
        }
        device.is_replicating().then_some(Step::Promote(Promotion::Guarded))
    }
}

/// Whether a primary may propose the secret for a new standby. Until it has let go of the former one, a failure of its own
/// disk could still leave writes there alone.
#[must_use]
pub fn may_pair(order: &DiskOrder, found: Found) -> bool {
    let is_unpaired = order.role() == DiskRole::Primary && order.has_peer && order.link.is_none();
    is_unpaired
        && matches!(found, Found::Device(device) if device.link == Link::None && device.data != Data::Failed)
}

fn is_last_resort(order: &DiskOrder, device: Device) -> bool {
    device.data == Data::Outdated && !order.has_peer
}

fn mend_link(order: &DiskOrder, device: Device) -> Option<Step> {
    match device.link {
        Link::None => order.link.is_some().then_some(Step::Connect),
        Link::Connecting | Link::Connected(_) => (!device.is_link_ordered).then_some(Step::Disconnect),
    }
}

/// The next step towards a disk that the kernel no longer has.
#[must_use]
pub fn take_down(device: Device) -> Step {
    let can_complete_writes = device.data != Data::Failed || device.link != Link::None || device.is_suspended;
    match (device.is_primary, device.is_mounted) {
        (true, _) if can_complete_writes => Step::Abort,
        (_, true) => Step::Evict,
        (_, false) => Step::Detach,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNECTED: Link = Link::Connected(Peer { is_primary: false, is_up_to_date: true });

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
}
