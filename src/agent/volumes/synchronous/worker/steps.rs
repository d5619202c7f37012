//! Carries out the step that the model has chosen.

use quorate_model::disk::{Data, Device, DiskFault, DiskOrder, DiskRole, Step, SyncState};

use super::evidence::is_replaceable;
use super::space::Space;
use super::{Chore, Look, Worker};
use crate::volumes::synchronous::config::Endpoints;
use crate::volumes::synchronous::device;
use crate::volumes::synchronous::tools::{Failure, load_modules};

impl Worker<'_> {
    pub(super) async fn execute(
        &mut self,
        step: Step,
        order: Option<&DiskOrder>,
        look: Look,
    ) -> Result<(), Failure> {
        let Some((disk, device)) = self.attachment.as_mut().zip(look.device()) else {
            return self.bring_up(step, required(order)?).await;
        };
        match step {
            Step::Mount => {
                disk.guard().await?;
                let mount = disk.clone().mount();
                self.begin(Chore::Step(step), mount);
            }
            Step::Unmount => {
                let unmount = disk.clone().unmount();
                self.begin(Chore::Step(step), unmount);
            }
            Step::Evict => {
                let evict = disk.clone().evict();
                self.begin(Chore::Step(step), evict);
            }
            Step::Connect => self.connect(required(order)?, device).await?,
            Step::Disconnect => disk.disconnect().await?,
            Step::Promote(promotion) => disk.promote(promotion).await?,
            Step::Demote => disk.demote().await?,
            Step::Resume => disk.resume().await?,
            Step::Abort => {
                self.has_aborted = true;
                disk.abort(device).await?;
            }
            Step::Detach => {
                disk.detach(device).await?;
                self.close_files(device, order).await?;
            }
            Step::Outdate => {
                disk.outdate(device).await?;
                self.memory.iter_mut().for_each(|memory| memory.has_outdated = device.data == Data::Failed);
            }
            Step::Create | Step::Revert | Step::Attach => {}
        }
        Ok(())
    }

    /// A disk that is about to catch up is prepared for that first, and connects when the step comes again.
    async fn connect(&mut self, order: &DiskOrder, device: Device) -> Result<(), Failure> {
        let is_standby = order.role() == DiskRole::Standby;
        let endpoints = order.link.as_ref().and_then(Endpoints::of);
        let endpoints = endpoints.ok_or_else(|| "the order has no valid addresses".to_owned())?;
        // Its handler may have ended the last attempt: a primary that has crashed sends blocks even to a standby in sync.
        let has_tried =
            self.attachment.as_ref().is_some_and(|disk| disk.endpoints.as_ref() == Some(&endpoints));
        let is_behind = device.data != Data::UpToDate
            || (is_standby && (has_tried || order.state() != SyncState::InSync));
        if is_behind && !self.files.may_catch_up() {
            let is_worth_keeping = device.data != Data::Inconsistent;
            self.begin(Chore::Prepare, self.files.clone().prepare_catch_up(is_worth_keeping));
            return Ok(());
        }
        self.follow_rate(order).await?;
        let Some(disk) = &mut self.attachment else { return Ok(()) };
        disk.connect(endpoints, is_standby).await
    }

    async fn bring_up(&mut self, step: Step, order: &DiskOrder) -> Result<(), Failure> {
        match step {
            Step::Create => {
                self.parent.check()?;
                self.files.create(order, self.faults.current()).await?;
                self.begin_anew(order);
            }
            Step::Revert => {
                tracing::warn!(disk = self.id, "a disk goes back to its state from before the catch-up");
                self.files.revert(order).await?;
                self.begin_anew(order);
            }
            _ => self.attach(order).await?,
        }
        Ok(())
    }

    async fn attach(&mut self, order: &DiskOrder) -> Result<(), Failure> {
        load_modules().await?;
        let opened = self.open_files(order).await?;
        // Replacing it is faster than a full copy.
        let fault = match opened.fault {
            DiskFault::Unspecified
                if opened.lacks_blocks && is_replaceable(order) && order.keeps_evidence =>
            {
                DiskFault::Interrupted
            }
            fault => fault,
        };
        if fault != DiskFault::Unspecified {
            self.find_fault(fault, String::new());
            return Ok(());
        }
        self.space = Space::of(self.files.size_bytes());
        match device::attach(&self.id, &self.files, opened.inodes, opened.lacks_blocks).await {
            Ok(attachment) => self.attachment = Some(attachment),
            Err(failure) => return opened.close().await.and(Err(failure)),
        }
        self.hold_files(opened);
        self.memory.iter_mut().for_each(|memory| memory.has_outdated = false);
        self.has_aborted = false;
        self.failed_at = None;
        Ok(())
    }
}

fn required(order: Option<&DiskOrder>) -> Result<&DiskOrder, Failure> {
    order.ok_or_else(|| "it has no order".to_owned().into())
}
