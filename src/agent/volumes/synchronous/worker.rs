//! Brings one disk to what its order says, and keeps it there.

mod comparison;
mod evidence;
mod faults;
mod maintenance;
mod space;
mod status;
mod steps;

use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use quorate_base::Mono;
use quorate_model::disk::{
    Data, Device, DiskFault, DiskOrder, DiskRole, Found, Link, Memory, Step, take_down,
};
use quorate_wire::agent::DiskSeed;

use self::comparison::Comparisons;
use self::evidence::Knowledge;
use self::faults::Faults;
use self::space::Space;
use super::config::{Attachment, Endpoints};
use super::files::Files;
use super::sentry::POLL;
use super::tools::Failure;
use super::{Disks, Shutdown, Wishes, kernel};
use crate::volumes::class_dir::ClassDir;
use crate::volumes::headroom;

/// The pause before the same step is taken again.
const REPEAT_PAUSE: Duration = Duration::from_millis(500);
/// The pause before a disk that has failed is attached again, and between two looks at one that is idle.
const LONG_PAUSE: Duration = Duration::from_secs(10);
/// A step that has been needed for this long without a break is reported. Many fail once, while the peer changes too.
const PATIENCE: Duration = Duration::from_secs(10);

const FAILED: &str =
    "the file system that has its files is full or has failed: free some space, or repair it";

/// Work that can take long or wait for suspended writes, and so runs beside the steps that end a suspension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Chore {
    Step(Step),
    /// Keeps the whole state before a catch-up.
    Prepare,
    /// Deletes that again.
    Tidy,
    /// Finds what a seed or a comparison must cover.
    Survey,
    /// Begins the next part of a comparison.
    Compare,
    /// Grows the files to this size.
    Extend(u64),
    Resize,
    /// Grows the file system to this size.
    Fill(u64),
}

/// Only a survey has a result.
type Outcome = Result<Option<DiskSeed>, Failure>;

/// The step that was taken last.
#[derive(Debug)]
struct Attempt {
    step: Step,
    first_at: Mono,
    last_at: Mono,
    error: Option<String>,
}

/// What a primary proposes for its next standby.
#[derive(Debug)]
struct Proposal {
    /// The session in which it is made. A seed must not predate a connection to an earlier standby.
    session: u64,
    secret: String,
    seed: Option<DiskSeed>,
}

/// What a look at the disk has found.
#[derive(Debug, Clone, Copy)]
struct Look {
    found: Found,
    status: Option<kernel::Status>,
}

impl Look {
    const fn device(self) -> Option<Device> {
        match self.found {
            Found::Device(device) => Some(device),
            Found::Nothing | Found::Files => None,
        }
    }

    fn is_mounted(self) -> bool {
        self.device().is_some_and(|device| device.is_mounted)
    }
}

pub(super) struct Worker<'a> {
    disks: &'a Disks,
    id: String,
    files: Files,
    parent: ClassDir,
    attachment: Option<Attachment>,
    memory: Option<Memory>,
    last_role: Option<(u64, bool)>,
    attempt: Option<Attempt>,
    chore: Option<(Chore, BoxFuture<'static, Outcome>)>,
    /// Since when the disk has been unusable after an I/O error.
    failed_at: Option<Mono>,
    /// Whether this agent has made the device give up its disk, which is no failure.
    has_aborted: bool,
    knowledge: Knowledge,
    faults: Faults,
    space: Space,
    comparisons: Comparisons<'a>,
    /// The most that the standby has lacked since it began to catch up.
    lacked_bytes: u64,
    /// When the disk last tried to grow, or checked its firewall.
    maintained_at: Option<Mono>,
    /// When upkeep last failed.
    upset_at: Option<Mono>,
    proposal: Option<Proposal>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(disks: &'a Disks, id: String) -> Self {
        let class = disks.wishes.borrow().orders.get(&id).map(|order| order.class.clone());
        let (files, parent) = disks.locate(&id, &class.unwrap_or_default());
        Self {
            disks,
            attachment: Attachment::load(&id),
            last_role: files.last_role(),
            id,
            files,
            parent,
            memory: None,
            attempt: None,
            chore: None,
            failed_at: None,
            has_aborted: false,
            knowledge: Knowledge::default(),
            faults: Faults::default(),
            space: Space::default(),
            comparisons: Comparisons::default(),
            lacked_bytes: 0,
            maintained_at: None,
            upset_at: None,
            proposal: None,
        }
    }

    fn now(&self) -> Mono {
        self.disks.clock.monotonic()
    }

    /// Ends once the disk is deleted, and returns its ID.
    pub(super) async fn run(mut self) -> String {
        let mut changes = self.disks.wishes.subscribe();
        loop {
            let wish = Wish::of(&changes.borrow_and_update(), &self.id);
            let look = self.look(wish.order.as_ref());
            if wish.is_deleted && look.device().is_none() && self.delete().await {
                return self.id;
            }
            if let Some(order) = &wish.order {
                self.weigh_evidence(order, look);
                self.measure_space(order, look);
            }
            let step = self.decide(&wish, look);
            // The copy before a catch-up can take long, and nothing but the connection may wait for it.
            self.chore.take_if(|(chore, _)| *chore == Chore::Prepare && step != Some(Step::Connect));
            let condition = self.condition(&wish, look, step);
            self.disks.announce(&self.id, condition);
            match step {
                Some(step) if self.may_take(step) => {
                    Box::pin(self.take(step, &wish, look)).await;
                    continue;
                }
                Some(_) => {}
                None => Box::pin(self.maintain(&wish, look)).await,
            }
            let is_idle = step.is_none() && !wish.is_deleted && self.is_idle(wish.order.as_ref(), look);
            let post = self.knowledge.post();
            let chore = OptionFuture::from(self.chore.as_mut().map(|(_, work)| work));
            tokio::select! {
                Some(outcome) = chore => self.end_chore(outcome),
                Some(result) = OptionFuture::from(self.knowledge.inspection.as_mut()) => self.end_inspection(result),
                _ = changes.changed() => {}
                Some(()) = OptionFuture::from(post.as_ref().map(|post| post.news())) => {}
                () = self.disks.clock.sleep(if is_idle { LONG_PAUSE } else { POLL }) => {}
            }
        }
    }

    /// Whether nothing is due unless the sentry or the leader has news.
    fn is_idle(&self, order: Option<&DiskOrder>, look: Look) -> bool {
        let is_watched = look.device().is_none() || self.knowledge.post().is_some();
        let is_growing =
            order.zip(look.device()).is_some_and(|(order, device)| self.is_growing(order, device));
        let awaits_files = look.found == Found::Nothing;
        is_watched
            && self.knowledge.is_settled(look)
            && self.faults.are_absent()
            && !self.comparisons.is_active()
            && !is_growing
            && !awaits_files
    }

    fn look(&mut self, order: Option<&DiskOrder>) -> Look {
        let ordered = order.and_then(|order| Endpoints::of(order.link.as_ref()?));
        let Some((mut device, status)) =
            self.attachment.as_ref().and_then(|disk| disk.observe(ordered.as_ref()))
        else {
            // Another program may have taken it down.
            self.attachment.take().inspect(Attachment::forget);
            self.knowledge.let_go();
            self.comparisons = Comparisons::default();
            let found = if self.files.exist() { Found::Files } else { Found::Nothing };
            return Look { found, status: None };
        };
        if device.data == Data::Failed && !self.has_aborted && self.failed_at.is_none() {
            tracing::error!(disk = self.id, "a synchronous disk has failed: {FAILED}");
            self.failed_at = Some(self.now());
        }
        match &mut device.link {
            // The remaining parts come first.
            Link::Connected(peer) => peer.differs &= !self.comparisons.is_active(),
            Link::None | Link::Connecting => self.comparisons.interrupt(),
        }
        self.lacked_bytes = status.unsent_bytes.map_or(0, |bytes| bytes.max(self.lacked_bytes));
        Look { found: Found::Device(device), status: Some(status) }
    }

    /// Following it could mount stale data, or overwrite the newest with that.
    fn is_disputed(&self, order: &DiskOrder) -> bool {
        let (changed_ms, is_primary) = role_of(order);
        self.last_role.is_some_and(|(last_ms, was_primary)| changed_ms < last_ms && is_primary != was_primary)
    }

    fn decide(&mut self, wish: &Wish, look: Look) -> Option<Step> {
        let is_done_for_now =
            wish.shutdown.is_some() && look.device().is_none_or(|device| !device.is_primary);
        if wish.is_deleted || is_done_for_now || wish.shutdown == Some(Shutdown::Abort) {
            return look.device().map(take_down);
        }
        let Some(order) = wish.order.as_ref().filter(|order| !self.is_disputed(order)) else {
            let step = if look.is_mounted() { Step::Unmount } else { Step::Demote };
            return wish.shutdown.map(|_| step);
        };
        let evidence = self.evidence(order);
        let memory = self.memory.get_or_insert_with(|| Memory::new(order));
        memory.evidence = evidence;
        let step = memory.next(order, look.found);
        let relies_on_files = matches!(step, Some(Step::Connect | Step::Promote(_)));
        step.filter(|_| !(relies_on_files && self.is_blind()))
    }

    fn may_take(&self, step: Step) -> bool {
        let ends_suspension = matches!(step, Step::Resume | Step::Abort | Step::Connect | Step::Disconnect);
        let is_unhindered = self.chore.as_ref().is_none_or(|(chore, _)| match chore {
            Chore::Prepare | Chore::Tidy => ends_suspension && step != Step::Connect,
            _ => ends_suspension,
        });
        let is_repeated = self.attempt.as_ref().filter(|last| last.step == step);
        // Each attempt stamps the files, which is an entry in the log.
        let is_hopeless = step == Step::Attach && self.faults.current() == DiskFault::Unusable;
        let pause = if is_hopeless { LONG_PAUSE } else { REPEAT_PAUSE };
        let is_too_soon = is_repeated.is_some_and(|last| self.now().since(last.last_at) < pause);
        let has_recovered = |failed_at: Mono| {
            self.now().since(failed_at) >= LONG_PAUSE && headroom::check(self.files.directory()).is_ok()
        };
        let would_fail_again = step == Step::Attach && !self.failed_at.is_none_or(has_recovered);
        is_unhindered && !is_too_soon && !would_fail_again
    }

    async fn take(&mut self, step: Step, wish: &Wish, look: Look) {
        let now = self.now();
        let earlier =
            self.attempt.take().filter(|last| last.step == step && now.since(last.last_at) < PATIENCE);
        if earlier.is_none() {
            tracing::info!(disk = self.id, ?step, "changing a synchronous disk");
        }
        let error = self.execute(step, wish.order.as_ref(), look).await.err().map(|failure| failure.message);
        if let Some(error) =
            error.as_ref().filter(|new| earlier.as_ref().is_none_or(|last| last.error.as_ref() != Some(new)))
        {
            tracing::warn!(disk = self.id, ?step, error, "cannot change a synchronous disk yet");
        }
        // A first attempt that is only slow is no failure.
        let first_at = earlier.as_ref().map_or(self.now(), |last| last.first_at);
        // A chore fails later.
        let error = error.or(earlier.and_then(|last| last.error).filter(|_| self.chore.is_some()));
        self.attempt = Some(Attempt { step, first_at, last_at: self.now(), error });
    }

    fn begin(&mut self, chore: Chore, work: impl Future<Output = Result<(), Failure>> + Send + 'static) {
        self.chore = Some((chore, Box::pin(async move { work.await.map(|()| None) })));
    }

    fn end_chore(&mut self, outcome: Outcome) {
        let Some((chore, _)) = self.chore.take() else { return };
        match (chore, outcome) {
            (Chore::Step(step), outcome) => {
                let now = self.now();
                if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.step == step) {
                    attempt.error = outcome.err().map(|failure| failure.message);
                    attempt.last_at = now;
                }
            }
            // The connection need not wait, and has not been refused.
            (Chore::Prepare, Ok(_)) => self.attempt = None,
            (Chore::Survey, Ok(Some(survey))) => self.use_survey(survey),
            (Chore::Extend(bytes), Ok(_)) => self.space.loop_bytes = bytes,
            (Chore::Fill(bytes), Ok(_)) => self.space.file_system_bytes = bytes,
            (_, Ok(_)) => {}
            (_, Err(failure)) => {
                self.comparisons.interrupt();
                self.note_upset(&failure);
            }
        }
    }

    /// Returns whether the files are gone.
    async fn delete(&mut self) -> bool {
        // Files on a file system that is absent have not been deleted.
        let may_be_hidden = self.disks.class_dirs().any(|parent| parent.check().is_err());
        if (may_be_hidden && !self.files.directory().exists()) || self.files.remove().await.is_err() {
            return false;
        }
        tracing::info!(disk = self.id, "deleted a synchronous disk");
        self.disks.conditions.send_if_modified(|all| all.remove(&self.id).is_some());
        self.disks.deleted.send_if_modified(|done| done.insert(self.id.clone()));
        true
    }

    fn is_changing_mount(&self) -> bool {
        matches!(self.chore, Some((Chore::Step(_), _)))
    }
}

/// The part of the [`Wishes`] that is about one disk.
struct Wish {
    order: Option<DiskOrder>,
    is_deleted: bool,
    reserved_bytes: u64,
    shutdown: Option<Shutdown>,
}

impl Wish {
    fn of(wishes: &Wishes, id: &str) -> Self {
        let with_shutdown = |order: &DiskOrder| DiskOrder {
            release: order.release || wishes.shutdown.is_some(),
            ..order.clone()
        };
        Self {
            order: wishes.orders.get(id).map(with_shutdown),
            is_deleted: wishes.delete.contains(id),
            reserved_bytes: wishes.reserved_bytes.get(id).copied().unwrap_or(0),
            shutdown: wishes.shutdown,
        }
    }
}

fn role_of(order: &DiskOrder) -> (u64, bool) {
    (order.role_changed_ms, order.role() == DiskRole::Primary)
}
