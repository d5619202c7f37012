//! Brings one disk to what its order says, and keeps it there.

mod maintenance;
mod status;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use quorate_base::Mono;
use quorate_model::disk::{Data, Device, DiskOrder, DiskRole, Found, Memory, Step, take_down};

use super::config::{Attachment, Endpoints};
use super::files::Files;
use super::tools::Failure;
use super::upkeep::Flushes;
use super::{Disks, Shutdown, Wishes, device};
use crate::volumes::class_dir::ClassDir;
use crate::volumes::headroom;

/// How often the kernel's state is read. Suspended writes wait half of this on average.
pub(super) const POLL: Duration = Duration::from_millis(250);
/// The pause before the same step is taken again.
const REPEAT_PAUSE: Duration = Duration::from_millis(500);
/// The pause before a disk that has failed is attached again, and between two checks of its firewall.
const LONG_PAUSE: Duration = Duration::from_secs(10);
/// A step that has been needed for this long without a break is reported. Many fail once, while the peer changes too.
const PATIENCE: Duration = Duration::from_secs(10);

const FAILED: &str =
    "the file system that has its files is full or has failed: free some space, or repair it";

/// Work that waits while the writes are suspended, and so runs beside the steps that end a suspension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Chore {
    Step(Step),
    Flush,
    /// Grows the file system to this size.
    Fill(u64),
    Resize,
}

/// The step that was taken last.
#[derive(Debug)]
struct Attempt {
    step: Step,
    first_at: Mono,
    last_at: Mono,
    error: Option<String>,
}

/// What a look at the disk has found.
#[derive(Debug, Clone, Copy)]
struct Look {
    found: Found,
    unsent_bytes: Option<u64>,
}

impl Look {
    const fn device(self) -> Option<Device> {
        match self.found {
            Found::Device(device) => Some(device),
            Found::Nothing | Found::Files => None,
        }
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
    chore: Option<(Chore, BoxFuture<'static, Result<(), Failure>>)>,
    /// Since when the disk has been unusable after an I/O error.
    failed_at: Option<Mono>,
    /// Whether this agent has made the device give up its disk, which is no failure.
    has_aborted: bool,
    flushes: Flushes,
    /// The size that the loop device is known to have.
    loop_bytes: u64,
    /// The same for the file system.
    file_system_bytes: u64,
    /// The most that the standby has lacked since it began to catch up.
    lacked_bytes: u64,
    /// When the disk last tried to grow, or checked its firewall.
    maintained_at: Option<Mono>,
    secret: String,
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
            flushes: Flushes::default(),
            loop_bytes: 0,
            file_system_bytes: 0,
            lacked_bytes: 0,
            maintained_at: None,
            secret: String::new(),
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
            let step = self.decide(&wish, look);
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
            let chore = OptionFuture::from(self.chore.as_mut().map(|(_, work)| work));
            let ended = tokio::select! {
                Some(result) = chore => Some(result),
                _ = changes.changed() => None,
                () = self.disks.clock.sleep(POLL) => None,
            };
            if let Some(result) = ended {
                self.end_chore(result);
            }
        }
    }

    fn look(&mut self, order: Option<&DiskOrder>) -> Look {
        let ordered = order.and_then(|order| Endpoints::of(order.link.as_ref()?));
        let Some((device, status)) = self.attachment.as_ref().and_then(|disk| disk.observe(ordered.as_ref()))
        else {
            // Another program has taken it down.
            self.attachment.take().inspect(Attachment::forget);
            let found = if self.files.exist() { Found::Files } else { Found::Nothing };
            return Look { found, unsent_bytes: None };
        };
        if device.data == Data::Failed && !self.has_aborted && self.failed_at.is_none() {
            tracing::error!(disk = self.id, "a synchronous disk has failed: {FAILED}");
            self.failed_at = Some(self.now());
        }
        self.lacked_bytes = status.unsent_bytes.map_or(0, |bytes| bytes.max(self.lacked_bytes));
        Look { found: Found::Device(device), unsent_bytes: status.unsent_bytes }
    }

    /// Following it could mount stale data, or overwrite the newest with that.
    fn is_disputed(&self, order: &DiskOrder) -> bool {
        let (changed_ms, is_primary) = role_of(order);
        self.last_role.is_some_and(|(last_ms, was_primary)| changed_ms < last_ms && is_primary != was_primary)
    }

    fn decide(&mut self, wish: &Wish, look: Look) -> Option<Step> {
        if wish.is_deleted || wish.shutdown == Some(Shutdown::Abort) {
            let is_in_the_way = |device: &Device| wish.is_deleted || device.is_mounted;
            return look.device().filter(is_in_the_way).map(take_down);
        }
        let Some(order) = wish.order.as_ref().filter(|order| !self.is_disputed(order)) else {
            let must_unmount =
                wish.shutdown.is_some() && look.device().is_some_and(|device| device.is_mounted);
            return must_unmount.then_some(Step::Unmount);
        };
        self.memory.get_or_insert_with(|| Memory::new(order)).next(order, look.found)
    }

    fn may_take(&self, step: Step) -> bool {
        let ends_suspension = matches!(step, Step::Resume | Step::Abort | Step::Connect | Step::Disconnect);
        let is_repeated = self.attempt.as_ref().filter(|last| last.step == step);
        let is_too_soon = is_repeated.is_some_and(|last| self.now().since(last.last_at) < REPEAT_PAUSE);
        let has_recovered = |failed_at: Mono| {
            self.now().since(failed_at) >= LONG_PAUSE && headroom::check(self.files.directory()).is_ok()
        };
        let would_fail_again = step == Step::Attach && !self.failed_at.is_none_or(has_recovered);
        (self.chore.is_none() || ends_suspension) && !is_too_soon && !would_fail_again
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

    async fn execute(&mut self, step: Step, order: Option<&DiskOrder>, look: Look) -> Result<(), Failure> {
        let Some((disk, device)) = self.attachment.as_mut().zip(look.device()) else {
            return self.bring_up(step, order).await;
        };
        let chore = match step {
            Step::Mount => {
                disk.guard().await?;
                disk.clone().mount().boxed()
            }
            Step::Unmount => disk.clone().unmount().boxed(),
            Step::Evict => disk.clone().evict().boxed(),
            Step::Connect => {
                let endpoints = order.and_then(|order| Endpoints::of(order.link.as_ref()?));
                let endpoints = endpoints.ok_or_else(|| "the order has no valid addresses".to_owned())?;
                return disk
                    .connect(endpoints, order.is_some_and(|order| order.role() == DiskRole::Standby))
                    .await;
            }
            Step::Disconnect => return disk.disconnect().await,
            Step::Promote(promotion) => return disk.promote(promotion).await,
            Step::Demote => return disk.demote().await,
            Step::Resume => return disk.resume().await,
            Step::Abort => {
                self.has_aborted = true;
                return disk.abort(device).await;
            }
            Step::Detach => return disk.detach(device).await,
            Step::Outdate => {
                self.files.outdate().await?;
                self.memory.iter_mut().for_each(|memory| memory.has_outdated = true);
                return Ok(());
            }
            Step::Create | Step::Attach => return Ok(()),
        };
        self.chore = Some((Chore::Step(step), chore));
        Ok(())
    }

    async fn bring_up(&mut self, step: Step, order: Option<&DiskOrder>) -> Result<(), Failure> {
        if let (Step::Create, Some(order)) = (step, order) {
            self.parent.check()?;
            return self.files.create(order).await;
        }
        self.loop_bytes = self.files.size_bytes();
        self.attachment = Some(device::attach(&self.id, &self.files).await?);
        self.memory.iter_mut().for_each(|memory| memory.has_outdated = false);
        self.has_aborted = false;
        self.failed_at = None;
        self.file_system_bytes = 0;
        Ok(())
    }

    fn end_chore(&mut self, result: Result<(), Failure>) {
        let Some((chore, _)) = self.chore.take() else { return };
        match (chore, result) {
            (Chore::Step(step), result) => {
                let now = self.now();
                if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.step == step) {
                    attempt.error = result.err().map(|failure| failure.message);
                    attempt.last_at = now;
                }
            }
            (Chore::Fill(bytes), Ok(())) => self.file_system_bytes = bytes,
            (_, Ok(())) => {}
            (_, Err(failure)) => {
                tracing::warn!(disk = self.id, ?chore, error = failure.message, "upkeep has failed")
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
