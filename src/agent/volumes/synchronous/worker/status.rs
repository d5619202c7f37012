//! What a worker says about its disk, to the node's volumes and to the leader.

use quorate_model::disk::{Data, DiskOrder, DiskRole, Found, Link, Step, may_pair};
use quorate_wire::agent::DiskStatus;

use super::{Attempt, FAILED, Look, PATIENCE, REPEAT_PAUSE, Wish, Worker};
use crate::volumes::headroom;
use crate::volumes::synchronous::Condition;
use crate::volumes::synchronous::upkeep::wanted_size;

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
        let is_mounted = device.is_some_and(|device| device.is_mounted);
        let is_wanted =
            order.is_none_or(|order| role == DiskRole::Primary && !order.release && !self.is_disputed(order));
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
            is_mounted,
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
            _ if is_incomplete => INCOMPLETE.to_owned(),
            Some(Attempt { error: Some(error), .. }) => error.clone(),
            Some(Attempt { step: Step::Connect, .. }) => REFUSED.to_owned(),
            _ if awaits_standby => OUTDATED.to_owned(),
            _ => String::new(),
        }
    }

    fn status(&mut self, order: &DiskOrder, wish: &Wish, look: Look, error: String) -> DiskStatus {
        let device = look.device();
        let is_followed = !self.is_disputed(order);
        let claim =
            self.memory.as_mut().filter(|_| is_followed).map(|memory| memory.claim(order, look.found));
        let is_mounted = device.is_some_and(|device| device.is_mounted);
        if claim.is_none() || !may_pair(order, look.found) {
            self.secret.clear();
        } else if self.secret.is_empty() {
            self.secret = random_secret();
        }
        let share = |unsent: u64| 100 - unsent.saturating_mul(100) / self.lacked_bytes.max(1);
        DiskStatus {
            id: self.id.clone(),
            namespace: order.namespace.clone(),
            session: order.session,
            claim: claim.unwrap_or_default().into(),
            is_mounted,
            is_connected: device
                .is_some_and(|device| device.is_link_ordered && matches!(device.link, Link::Connected(_))),
            is_released: order.release && device.is_some_and(|device| !device.is_primary),
            percent: look.unsent_bytes.map(|unsent| (share(unsent) / PERCENT_STEP * PERCENT_STEP) as u32),
            error,
            wanted_bytes: self.wanted_bytes(wish).filter(|_| is_mounted).unwrap_or(0),
            secret: self.secret.clone(),
            size_bytes: if is_mounted { self.file_system_bytes } else { 0 },
        }
    }

    /// ext4 has these numbers in memory, so reading them does not wait.
    fn wanted_bytes(&self, wish: &Wish) -> Option<u64> {
        let size_bytes =
            Some(self.file_system_bytes).filter(|bytes| *bytes > 0 && !self.is_changing_mount())?;
        let (free_bytes, _) = headroom::space(&self.files.mount_point()).ok()?;
        wanted_size(size_bytes, free_bytes, wish.reserved_bytes)
    }
}

/// 122 bits from the kernel's generator. Empty if that cannot be read, which the cluster takes for no proposal.
fn random_secret() -> String {
    let uuid = std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap_or_default();
    uuid.chars().filter(char::is_ascii_alphanumeric).collect()
}
