//! What a worker says about its disk, to the node's volumes and to the leader.

use quorate_model::disk::{Data, DiskFault, DiskOrder, DiskRole, Found, Link, Step, SyncState};
use quorate_wire::agent::DiskStatus;

use super::{Attempt, Chore, FAILED, Look, PATIENCE, Proposal, REPEAT_PAUSE, Wish, Worker};
use crate::volumes::synchronous::Condition;

/// Each change of the progress is an entry in the log.
const PERCENT_STEP: u64 = 5;
const DISPUTED: &str = "the disks have swapped their roles after the backup that the cluster was restored from: choose the \
    right copy with quorate volume promote NAME --copy COPY --force";
const INCOMPLETE: &str = "its copy is incomplete, and only the node that had the volume before has all the data: bring that \
    back, and do not remove it";
const OUTDATED: &str = "its disk has failed, and the standby copy may have later writes: bring the node of that back, or remove \
    it with quorate node rm to go on without them";
const REFUSED: &str = "DRBD keeps refusing the connection: see dmesg, and run quorate doctor";

impl Worker<'_> {
    pub(super) fn condition(&mut self, wish: &Wish, look: Look, step: Option<Step>) -> Condition {
        let order = wish.order.as_ref();
        let role = order.map(DiskOrder::role).unwrap_or_default();
        let device = look.device();
        let is_mounted = look.is_mounted();
        let is_wanted = order.is_none_or(|order| {
            role == DiskRole::Primary && !order.release && !order.is_on_trial && !self.is_disputed(order)
        });
        let is_usable =
            device.is_some_and(|device| !device.is_suspended) && matches!(step, None | Some(Step::Connect));
        let is_connected = device.is_some_and(|device| matches!(device.link, Link::Connected(_)));
        let peer =
            self.attachment.as_ref().and_then(|disk| disk.endpoints.as_ref()).map(|ends| ends.peer_node);
        let is_lost = role == DiskRole::Primary && look.found == Found::Nothing && step.is_none();
        let is_receiving = is_connected && !is_mounted && role != DiskRole::Primary;
        let status = order.map(|order| {
            let error = self.error(order, look, is_lost, step);
            self.status(order, wish, look, error)
        });
        Condition {
            directory: self.files.directory().to_owned(),
            role,
            exists: look.found != Found::Nothing,
            is_serving: is_mounted && !self.is_changing_mount() && is_wanted && is_usable,
            has_failed: self.failed_at.is_some(),
            is_lost,
            is_being_deleted: wish.is_deleted,
            is_attached: device.is_some(),
            promised_bytes: self.space.promised_bytes,
            source: peer.filter(|_| is_receiving),
            status,
        }
    }

    fn error(&self, order: &DiskOrder, look: Look, is_lost: bool, step: Option<Step>) -> String {
        let primary_data =
            look.device().map(|device| device.data).filter(|_| order.role() == DiskRole::Primary);
        let is_incomplete = primary_data == Some(Data::Inconsistent);
        let awaits_standby = primary_data == Some(Data::Outdated) && order.has_peer;
        let is_lasting = |last: &&Attempt| {
            let is_current = Some(last.step) == step || self.now().since(last.last_at) < 4 * REPEAT_PAUSE;
            is_current && last.last_at.since(last.first_at) >= PATIENCE
        };
        match self.attempt.as_ref().filter(is_lasting) {
            _ if self.is_disputed(order) => DISPUTED.to_owned(),
            _ if is_lost => format!(
                "its files are not in {}: mount the file system that has them, or restore a backup",
                self.files.directory().display()
            ),
            _ if self.failed_at.is_some() => FAILED.to_owned(),
            _ if let Some(text) = self.fault_text(order) => text,
            _ if is_incomplete => INCOMPLETE.to_owned(),
            Some(Attempt { error: Some(error), .. }) => error.clone(),
            Some(Attempt { step: Step::Connect, .. }) => REFUSED.to_owned(),
            _ if awaits_standby => OUTDATED.to_owned(),
            _ => String::new(),
        }
    }

    /// What to do about the fault. A damaged standby needs nobody, and an error would have it replaced.
    fn fault_text(&self, order: &DiskOrder) -> Option<String> {
        let (fault, detail) = self.faults.last()?;
        let directory = self.files.directory().display();
        match (order.role(), fault) {
            (_, DiskFault::Unusable) => Some(detail.to_owned()),
            (DiskRole::Primary, DiskFault::FileSystem) => Some("it is being repaired".to_owned()),
            (DiskRole::Primary, _) => Some(format!(
                "a file in {directory} {}: put the right one back, promote a copy, or restore a backup",
                fault.phrase()
            )),
            _ => None,
        }
    }

    /// The secret and the seed for a new standby, once both are ready.
    fn proposal(&mut self, order: &DiskOrder, may_pair: bool) -> Option<&Proposal> {
        self.proposal.take_if(|proposal| !may_pair || proposal.session != order.session);
        if may_pair && self.proposal.is_none() {
            // One that is under way may be from before the last connection.
            self.chore.take_if(|(chore, _)| *chore == Chore::Survey);
            self.proposal = Some(Proposal { session: order.session, secret: random_secret(), seed: None });
        }
        self.proposal.as_ref().filter(|proposal| proposal.seed.is_some() || !order.awaits_seed)
    }

    fn percent(&self, order: &DiskOrder, look: Look) -> Option<u32> {
        let share = |unsent: u64| 100 - unsent.saturating_mul(100) / self.lacked_bytes.max(1);
        let is_connected = look.device().is_some_and(|device| matches!(device.link, Link::Connected(_)));
        let compared =
            self.comparisons.percent().filter(|_| is_connected && order.state() != SyncState::InSync);
        let percent = look.status?.unsent_bytes.map(share).or(compared)?;
        Some((percent / PERCENT_STEP * PERCENT_STEP) as u32)
    }

    fn status(&mut self, order: &DiskOrder, wish: &Wish, look: Look, error: String) -> DiskStatus {
        let device = look.device();
        let is_followed = !self.is_disputed(order);
        let claim =
            self.memory.as_mut().filter(|_| is_followed).map(|memory| memory.claim(order, look.found));
        // A mount counts once it has turned out to need no repair.
        let is_being_mounted = matches!(self.chore, Some((Chore::Step(Step::Mount), _)));
        let is_mounted = look.is_mounted() && !is_being_mounted;
        let memory = self.memory.filter(|_| is_followed);
        let may_pair = memory.is_some_and(|memory| memory.may_pair(order, look.found)) && !is_being_mounted;
        let (secret, seed) = self
            .proposal(order, may_pair)
            .map(|one| (one.secret.clone(), one.seed.clone()))
            .unwrap_or_default();
        let is_standby = order.role() == DiskRole::Standby;
        // The cluster takes a primary with a fault for one that cannot serve.
        let serves_anyway = is_mounted && !memory.is_some_and(|memory| memory.stands_down(order, look.found));
        let fault = self.faults.last().filter(|_| is_standby || !serves_anyway);
        let is_preparing = device.is_none() || matches!(self.chore, Some((Chore::Prepare, _)));
        DiskStatus {
            id: self.id.clone(),
            namespace: order.namespace.clone(),
            session: order.session,
            claim: claim.unwrap_or_default().into(),
            is_mounted,
            is_connected: device
                .is_some_and(|device| device.is_link_ordered && matches!(device.link, Link::Connected(_))),
            is_released: order.release && device.is_none_or(|device| !device.is_primary) && !self.has_aborted,
            percent: self.percent(order, look),
            error,
            wanted_bytes: device.and_then(|device| self.wanted_bytes(order, wish, device)).unwrap_or(0),
            secret,
            size_bytes: if is_mounted { self.space.file_system_bytes } else { 0 },
            fault: fault.map(|(fault, _)| fault).unwrap_or_default().into(),
            stamp: self.knowledge.stamp(),
            seed,
            parent: if is_standby { self.knowledge.parent() } else { 0 },
            capacity_bytes: self.space.reported_capacity(order),
            promised_bytes: if is_mounted { self.space.promised_bytes } else { 0 },
            has_older: is_standby && self.files.has_older(),
            is_preparing: is_standby && is_preparing,
            comparison: self.comparisons.result(order),
        }
    }
}

/// 122 bits from the kernel's generator. Empty if that cannot be read, which the cluster takes for no proposal.
fn random_secret() -> String {
    let uuid = std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap_or_default();
    uuid.chars().filter(char::is_ascii_alphanumeric).collect()
}
