//! Keeps an eye on the files below DRBD, and stamps them.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_base::Mono;
use quorate_base::sync::lock;
use quorate_model::disk::{
    Data, Device, DiskFault, DiskOrder, DiskRole, DiskStamp, Evidence, Link, Seal, Stamp,
};

use super::faults::Faults;
use super::{LONG_PAUSE, Look, Worker};
use crate::volumes::synchronous::files::{Files, blocking};
use crate::volumes::synchronous::images::Images;
use crate::volumes::synchronous::metadata::Header;
use crate::volumes::synchronous::sentry::Post;
use crate::volumes::synchronous::tools::Failure;

/// The least time between two stamps, each of which is an entry in the log. An image that is younger is found by the
/// comparison that follows its boot.
const STAMP_INTERVAL: Duration = Duration::from_secs(5);
/// The open files of an attached disk. Work that is still waiting for them when it is detached finds `None`.
#[derive(Debug, Clone)]
pub(super) struct SharedImages(Arc<Mutex<Option<Images>>>);

impl SharedImages {
    pub(super) async fn with<T: Send + 'static>(
        self,
        work: impl FnOnce(&mut Images) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        blocking(move || work(lock(&self.0).as_mut().ok_or(io::ErrorKind::NotConnected)?)).await
    }
}

/// What one examination of the files has found.
#[derive(Debug, Default)]
pub(super) struct Findings {
    fault: DiskFault,
    stamp: Option<Stamp>,
    header: Header,
    /// Set if they were opened for it.
    images: Option<Images>,
}

impl Findings {
    fn of(images: &Images, fault: DiskFault) -> Self {
        Self { fault, stamp: images.stamp(), header: images.header().unwrap_or_default(), images: None }
    }
}

/// Files that are ready for the kernel, unless they have a fault.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) fault: DiskFault,
    /// Whether the machine has stopped uncleanly during a catch-up.
    pub(super) lacks_blocks: bool,
    pub(super) inodes: [u64; 2],
    was_sealed: bool,
    images: Images,
}

impl Opened {
    /// For files that the kernel has not taken after all.
    pub(super) async fn close(mut self) -> Result<(), Failure> {
        blocking(move || if self.was_sealed { seal(&mut self.images) } else { Ok(()) }).await
    }
}

/// Blocks.
fn seal(images: &mut Images) -> io::Result<()> {
    images.stamp().map_or(Ok(()), |stamp| images.write_stamp(Stamp { seal: Seal::Intact, ..stamp }))
}

/// What the worker knows about the files.
#[derive(Default)]
pub(super) struct Knowledge {
    held: Option<(SharedImages, Arc<Post>)>,
    pub(super) inspection: Option<BoxFuture<'static, Result<Findings, Failure>>>,
    /// When the last one began, and the state of the device then.
    inspected: Option<(Mono, Data, Link)>,
    /// When the last stamp was written, and the device's count of writes then.
    stamped: Option<(Mono, u64)>,
    /// Whether the next stamp calls for a comparison.
    pub(super) must_doubt: bool,
    /// Whether another program has written a file. The inspection that follows may find out more.
    was_written: bool,
    stamp: Option<DiskStamp>,
    attached_as: u64,
    header: Header,
}

impl Knowledge {
    pub(super) fn post(&self) -> Option<Arc<Post>> {
        self.held.as_ref().map(|(_, post)| Arc::clone(post))
    }

    pub(super) fn images(&self) -> Option<SharedImages> {
        self.held.as_ref().map(|(images, _)| images.clone())
    }

    pub(super) const fn stamp(&self) -> Option<DiskStamp> {
        self.stamp
    }

    pub(super) const fn parent(&self) -> u64 {
        self.header.parent
    }

    /// Whether no stamp is waiting for its time.
    pub(super) fn is_settled(&self, look: Look) -> bool {
        self.stamped.zip(look.status).is_none_or(|((_, kib), now)| kib == now.written_kib)
    }

    /// For a disk that the kernel no longer has.
    pub(super) fn let_go(&mut self) {
        (self.held, self.inspection, self.inspected, self.stamped) = (None, None, None, None);
        self.was_written = false;
    }

    fn learn(&mut self, findings: &Findings) {
        self.stamp = findings.stamp.map(|stamp| stamp.record).or(self.stamp);
        self.header = findings.header;
    }
}

/// Examines the files of an attached disk, and stamps them as `next` says. Blocks.
fn inspect(images: &mut Images, order: &DiskOrder, next: Option<Next>) -> io::Result<Findings> {
    let fault = images.examine(order)?;
    if let Some(next) = next.filter(|_| fault == DiskFault::Unspecified) {
        images.write_stamp(next(images.stamp().unwrap_or_default(), order))?;
    }
    Ok(Findings::of(images, fault))
}

/// Whether the other disk has every acknowledged write, as for a standby and for a primary on trial.
pub(super) fn is_replaceable(order: &DiskOrder) -> bool {
    order.role() == DiskRole::Standby || order.is_on_trial
}

/// Makes the next stamp.
type Next = fn(Stamp, &DiskOrder) -> Stamp;

/// Opens and examines the files of a disk that an earlier agent has attached with these `inodes`. Blocks.
fn adopt(files: &Files, order: &DiskOrder, inodes: Option<[u64; 2]>) -> io::Result<Findings> {
    let removed = Findings { fault: DiskFault::Removed, ..Findings::default() };
    let mut images = match Images::open(&order.id, &files.images(), false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(removed),
        opened => opened?,
    };
    let found = images.inodes()?;
    if inodes.is_some_and(|inodes| inodes != found) {
        return Ok(removed);
    }
    let findings = inspect(&mut images, order, None)?;
    Ok(Findings { images: Some(images), ..findings })
}

impl Worker<'_> {
    pub(super) fn evidence(&self, order: &DiskOrder) -> Evidence {
        let known = &self.knowledge;
        Evidence {
            fault: self.faults.current(),
            seed: known.stamp.map_or(0, |stamp| stamp.seed),
            attached_as: known.attached_as,
            generation: known.header.generation,
            can_revert: !order.has_peer && self.files.has_older() && self.files.has_unflushed_catch_up(),
        }
    }

    /// Whether the files of a disk that an earlier agent has attached are still to be examined.
    pub(super) fn is_blind(&self) -> bool {
        self.knowledge.held.is_none() && self.faults.last().is_none()
    }

    /// For files that have just been made.
    pub(super) fn begin_anew(&mut self, order: &DiskOrder) {
        let stamp = order.keeps_evidence.then(|| Stamp::first(order).record);
        self.knowledge = Knowledge { stamp, ..Knowledge::default() };
        self.faults = Faults::default();
    }

    pub(super) fn inspect_if_due(&mut self, order: &DiskOrder, device: Device, written_kib: u64) {
        let now = self.now();
        let post = self.knowledge.post();
        let known = &mut self.knowledge;
        known.was_written |= post.as_ref().is_some_and(|post| post.take_written());
        let is_written =
            known.stamped.is_none_or(|(at, kib)| kib != written_kib && now.since(at) >= STAMP_INTERVAL);
        let must_stamp = order.keeps_evidence && known.held.is_some() && (is_written || known.must_doubt);
        let is_overtaken =
            self.faults.last().is_none() && known.stamp.is_some_and(|own| own.number < order.stamp);
        let is_old = |(at, data, link): (Mono, Data, Link)| {
            now.since(at) >= LONG_PAUSE || (data, link) != (device.data, device.link)
        };
        let was_handled = post.is_some_and(|post| post.take_handled());
        if is_overtaken {
            return self.find_fault(DiskFault::RolledBack, String::new());
        }
        if !(must_stamp || was_handled || known.inspected.is_none_or(is_old)) {
            return;
        }
        known.inspected = Some((now, device.data, device.link));
        let next: Next = if known.must_doubt { Stamp::opened } else { Stamp::advanced };
        if must_stamp {
            (known.stamped, known.must_doubt) = (Some((now, written_kib)), false);
        }
        let (order, files) = (order.clone(), self.files.clone());
        let inodes = self.attachment.as_ref().and_then(|disk| disk.inodes);
        known.inspection = Some(match known.images() {
            Some(images) => {
                Box::pin(images.with(move |own| inspect(own, &order, must_stamp.then_some(next))))
            }
            None => Box::pin(blocking(move || adopt(&files, &order, inodes))),
        });
    }

    pub(super) fn end_inspection(&mut self, result: Result<Findings, Failure>) {
        self.knowledge.inspection = None;
        match result {
            Ok(mut findings) => {
                self.knowledge.learn(&findings);
                if let Some(images) = findings.images.take() {
                    // Nothing has watched them since the last agent.
                    self.knowledge.must_doubt = true;
                    self.hold(images);
                }
                if findings.fault != DiskFault::Unspecified {
                    self.find_fault(findings.fault, String::new());
                }
            }
            Err(failure) => self.note_upset(&failure),
        }
        if std::mem::take(&mut self.knowledge.was_written) {
            self.find_fault(DiskFault::Altered, String::new());
        }
    }

    /// Examines the files before an attachment, and stamps them as being in use.
    pub(super) async fn open_files(&mut self, order: &DiskOrder) -> Result<Opened, Failure> {
        let (order, files) = (order.clone(), self.files.clone());
        let (opened, findings) = blocking(move || {
            let mut images = Images::open(&order.id, &files.images(), false)?;
            let fault = images.examine(&order)?;
            let stamp = images.stamp().unwrap_or_default();
            let was_sealed = stamp.seal == Seal::Intact;
            // Without another disk, what it has is all there is.
            let lacks_blocks = files.has_unflushed_catch_up() && !was_sealed && order.has_peer;
            // A primary goes on with altered files if nothing takes over, so it must find them unsealed next time.
            let is_tolerated = fault == DiskFault::Altered && order.role() == DiskRole::Primary;
            if order.keeps_evidence && (fault == DiskFault::Unspecified || is_tolerated) {
                images.write_stamp(stamp.opened(&order))?;
            }
            let findings = Findings::of(&images, fault);
            Ok((Opened { fault, lacks_blocks, inodes: images.inodes()?, was_sealed, images }, findings))
        })
        .await?;
        self.knowledge.learn(&findings);
        Ok(opened)
    }

    /// For files that the kernel has just got.
    pub(super) fn hold_files(&mut self, opened: Opened) {
        self.knowledge.attached_as = self.knowledge.stamp.map_or(0, |stamp| stamp.number);
        self.knowledge.stamped = self.knowledge.stamp.map(|_| (self.now(), 0));
        self.hold(opened.images);
    }

    fn hold(&mut self, images: Images) {
        let Some(disk) = &self.attachment else { return };
        let post = self.disks.sentry.post(disk.minor, &self.parent.path, &self.files.images());
        self.knowledge.held = Some((SharedImages(Arc::new(Mutex::new(Some(images)))), post));
    }

    /// For files that the kernel has just given back. They are sealed if nothing has gone wrong.
    pub(super) async fn close_files(
        &mut self,
        device: Device,
        order: Option<&DiskOrder>,
    ) -> Result<(), Failure> {
        let (images, fault, files) = (self.knowledge.images(), self.faults.current(), self.files.clone());
        let is_clean = device.data != Data::Failed
            && fault == DiskFault::Unspecified
            && !self.knowledge.must_doubt
            && !self.knowledge.was_written;
        // Nothing else would show these to the next agent.
        let lacks_blocks =
            matches!(fault, DiskFault::LostWrites | DiskFault::Altered) && order.is_some_and(is_replaceable);
        self.knowledge.let_go();
        blocking(move || {
            if lacks_blocks {
                files.mark_unflushed()?;
            }
            let images = images.and_then(|shared| lock(&shared.0).take());
            images.filter(|_| is_clean).map_or(Ok(()), |mut images| seal(&mut images))
        })
        .await
    }
}
