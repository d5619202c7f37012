//! What a node does with a synchronous disk, and what it asks the cluster to record (ADR 0079).
//!
//! Agents and the simulator both decide by this module. A mounted primary is always *guarded*: when it loses a standby that
//! was up to date, the kernel suspends all writes. Only [`Step::Resume`] or the standby's return lets them complete.

mod stamp;
#[cfg(test)]
mod tests;

pub use quorate_proto::{
    agent::{DiskClaim, DiskFault, DiskOrder, DiskRole, DiskStamp},
    common::SyncState,
};

pub use self::stamp::{Seal, Stamp};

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
    /// Whether a finished comparison has found blocks that differ. DRBD sends those only after a new connection.
    pub differs: bool,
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
    #[must_use]
    pub fn is_replicating(self) -> bool {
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
    /// Make its files. A standby that has some keeps its data, of which only what differs is sent.
    Create,
    /// Put the whole state from before an unfinished catch-up in place.
    Revert,
    /// Hand them to the kernel.
    Attach,
    /// Take them back.
    Detach,
    /// Try to reach the other disk. A standby that will have to catch up keeps its whole state first.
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
    /// Note in its metadata that it has missed writes.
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

/// What a node has found out about the files below DRBD.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Evidence {
    /// What is wrong with them. The node clears it to try again.
    pub fault: DiskFault,
    /// The ID of the seed from which they were built.
    pub seed: u64,
    /// The number of the stamp with which they were attached.
    pub attached_as: u64,
    /// The DRBD generation of their data.
    pub generation: u64,
    /// Whether they are partly caught up, and the whole state from before is kept.
    pub can_revert: bool,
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
    /// The node keeps this up to date.
    pub evidence: Evidence,
}

impl Memory {
    /// That of an agent which has got its first order for a disk. An earlier agent may have made a claim in that session.
    #[must_use]
    pub fn new(first: &DiskOrder) -> Self {
        Self { claimed: first.session, has_outdated: false, was_alone: false, evidence: Evidence::default() }
    }

    /// Whether a primary must leave its disk alone, because of its fault.
    #[must_use]
    pub fn stands_down(self, order: &DiskOrder, found: Found) -> bool {
        let has_good_standby = order.state() == SyncState::InSync || order.is_on_trial;
        let is_mounted = matches!(found, Found::Device(device) if device.is_mounted);
        order.role() == DiskRole::Primary
            && match self.evidence.fault {
                DiskFault::Unspecified => false,
                // It is only a suspicion.
                DiskFault::Altered => has_good_standby,
                // The kernel still has the file, which may be the only way to the data.
                DiskFault::Removed if is_mounted => has_good_standby,
                _ => true,
            }
    }

    /// Whether the standby has taken writes after this disk had failed, which its own metadata does not say.
    fn is_superseded(self, order: &DiskOrder, device: Device) -> bool {
        let is_parent = order.peer_parent != 0 && order.peer_parent == self.evidence.generation;
        is_parent && device.data == Data::UpToDate && !device.is_primary && device.peer().is_none()
    }

    /// Whether an image from before this attachment could still pass for the disk.
    fn awaits_record(self, order: &DiskOrder) -> bool {
        order.keeps_evidence && order.stamp < self.evidence.attached_as
    }

    /// Whether a primary may propose the secret for a new standby. Until it has let go of the former one, a failure of its own
    /// disk could still leave writes there alone.
    #[must_use]
    pub fn may_pair(self, order: &DiskOrder, found: Found) -> bool {
        let Found::Device(device) = found else { return false };
        // The standby is overwritten from the seed. An outdated disk is mounted only after it has connected.
        let may_seed = device.is_mounted || (device.data == Data::Outdated && !order.is_on_trial);
        is_unpaired(order, device) && !self.stands_down(order, found) && (may_seed || !order.awaits_seed)
    }

    /// Whether the cluster will promote no other disk by itself until this node claims that it may.
    fn may_write_alone(self, order: &DiskOrder) -> bool {
        order.state() != SyncState::InSync && order.session > self.claimed
    }

    /// What to report in the order's session. It must be asked for before each report, because a claim binds the node.
    pub fn claim(&mut self, order: &DiskOrder, found: Found) -> DiskClaim {
        if self.stands_down(order, found) {
            return DiskClaim::Unable;
        }
        let (DiskRole::Primary, Found::Device(device)) = (order.role(), found) else {
            return DiskClaim::Unspecified;
        };
        if order.is_on_trial && device.data != Data::UpToDate {
            return if device.data == Data::Failed { DiskClaim::Unable } else { DiskClaim::Outdated };
        }
        if device.is_replicating() {
            if !device.is_mounted {
                return DiskClaim::Unspecified;
            }
            self.claimed = self.claimed.max(order.session);
            return DiskClaim::InSync;
        }
        if device.data != Data::UpToDate && is_unpaired(order, device) {
            return DiskClaim::Outdated;
        }
        // Otherwise the standby has the better data.
        let has_data = (device.data == Data::UpToDate && !self.is_superseded(order, device))
            || is_last_resort(order, device);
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
        if let Some(step) = self.repair(order) {
            return match found {
                Found::Device(device) => Some(take_down(device)),
                Found::Nothing | Found::Files => Some(step),
            };
        }
        // It waits for a seed.
        let is_unusable_standby = order.role() == DiskRole::Standby
            && (self.evidence.fault.is_damage() || (order.awaits_seed && found == Found::Nothing));
        let is_set_aside = is_unusable_standby || self.stands_down(order, found);
        let step = match (order.role(), found) {
            (_, Found::Device(device)) if is_set_aside => Some(take_down(device)),
            _ if is_set_aside => None,
            (DiskRole::Unspecified, _) | (DiskRole::Parked, Found::Nothing | Found::Files) => None,
            (DiskRole::Parked, Found::Device(device)) => Some(take_down(device)),
            // An empty disk must never stand in for a primary that is lost.
            (DiskRole::Primary, Found::Nothing) => order.is_new.then_some(Step::Create),
            (DiskRole::Standby, Found::Nothing) => Some(Step::Create),
            (_, Found::Files) => Some(Step::Attach),
            (DiskRole::Primary, Found::Device(device)) => self.as_primary(order, device),
            (DiskRole::Standby, Found::Device(device)) => self.as_standby(order, device),
        };
        step.filter(|step| !self.is_premature(order, found, *step))
    }

    /// Whether the cluster must first record the disk's stamp, or the end of its trial.
    fn is_premature(self, order: &DiskOrder, found: Found, step: Step) -> bool {
        match step {
            Step::Promote(_) => self.awaits_record(order),
            // The standby may not have heard of the trial yet.
            Step::Connect => self.awaits_record(order) || order.is_on_trial,
            // A late claim can begin a trial after a task has started, and the standby must keep every acknowledged write.
            Step::Resume => order.is_on_trial && matches!(found, Found::Device(device) if device.is_mounted),
            _ => false,
        }
    }

    /// What must be done to the files before the kernel gets them.
    fn repair(self, order: &DiskOrder) -> Option<Step> {
        let Evidence { fault, seed, can_revert, .. } = self.evidence;
        match order.role() {
            DiskRole::Primary => (can_revert && !order.has_peer).then_some(Step::Revert),
            DiskRole::Standby => {
                let has_new_seed = order.seed.as_ref().is_some_and(|new| new.id != seed);
                // No seed will come, so it gets a full copy.
                let is_left_to_itself = fault.is_damage() && !order.keeps_evidence;
                (has_new_seed || is_left_to_itself).then_some(Step::Create)
            }
            DiskRole::Parked | DiskRole::Unspecified => None,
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
        let must_resend = device.peer().is_some_and(|peer| peer.differs) && self.may_write_alone(order);
        if must_resend || (device.link != Link::None && !device.is_link_ordered) {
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
        if self.is_superseded(order, device) {
            return Some(Step::Outdate);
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

/// Whether a working primary has a standby without a secret, and has let go of the former one.
fn is_unpaired(order: &DiskOrder, device: Device) -> bool {
    let lacks_link = order.role() == DiskRole::Primary && order.has_peer && order.link.is_none();
    lacks_link && device.link == Link::None && device.data != Data::Failed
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
