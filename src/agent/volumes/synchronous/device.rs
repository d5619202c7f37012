//! Carries out the steps of `quorate_model::disk` on a disk that the kernel has.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::disk::{Data, Device, Link, Promotion, Step, take_down};

use super::config::{self, Attachment, Endpoints, Guard};
use super::extents::MIB;
use super::files::Files;
use super::tools::{Failure, run, run_patiently};
use super::{firewall, kernel, metadata, users};

/// Far above the numbers that people and other tools choose.
const FIRST_MINOR: u32 = 61500;
/// All data goes through the journal, which is committed each second. So each `fsync` ends in a write that both machines
/// flush, where an empty flush would not wait for the standby, and no file is ever longer than its data. Deleted files free
/// their room.
const MOUNT: &str =
    "mount -t ext4 -o nodev,nosuid,errors=remount-ro,data=journal,commit=1,discard,noinit_itable";
/// The exit codes of `e2fsck` from this one on say that errors are left.
const UNREPAIRED: i32 = 4;
/// How often, and how many times, an abort looks whether the disk has answered all requests.
const DRAIN_PAUSE: Duration = Duration::from_millis(50);
const DRAIN_LOOKS: usize = 40;
/// The steps of [`take_down`], each tried a few times.
const MAX_SHUTDOWN_STEPS: usize = 20;
const SHUTDOWN_PAUSE: Duration = Duration::from_millis(250);
/// How long an unmount may take before the writes count as suspended.
const UNMOUNT_PATIENCE: Duration = Duration::from_secs(20);

/// Two disks must not choose the same device number.
static ATTACHING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

async fn setup(arguments: &str) -> Result<(), Failure> {
    run(&format!("drbdsetup {arguments}"), &[]).await.map(drop)
}

async fn scan<T: Send + 'static>(minor: u32, work: fn(u32) -> T) -> Result<T, Failure> {
    Ok(tokio::task::spawn_blocking(move || work(minor)).await.map_err(std::io::Error::from)?)
}

/// Frees the loop devices of a file as soon as nothing has them open.
async fn free_loops(file: &Path) -> Result<(), Failure> {
    for device in run("losetup --noheadings --output NAME --associated", &[file]).await?.lines() {
        run("losetup --detach", &[device.as_ref()]).await?;
    }
    Ok(())
}

async fn new_loop(file: &Path) -> Result<PathBuf, Failure> {
    run("losetup --find --show", &[file]).await.map(PathBuf::from)
}

/// Has each write fail by itself, and not at some later flush. A file system without direct I/O is left to `has_lost_writes`.
async fn bypass_cache(device: &Path) {
    let _unsupported = run("losetup --direct-io=on", &[device]).await;
}

/// Hands the files of a disk to the kernel, after removing what an interrupted attempt has left there.
///
/// A disk that `lacks_blocks` without knowing which gets a full copy.
pub(super) async fn attach(
    id: &str,
    files: &Files,
    inodes: [u64; 2],
    lacks_blocks: bool,
) -> Result<Attachment, Failure> {
    let name = config::resource_name(id);
    config::include()?;
    let _absent = setup(&format!("down {name}")).await;
    metadata::apply_activity_log(&files.metadata()).await?;
    let minor = {
        let _only_one = ATTACHING.lock().await;
        let minor = (FIRST_MINOR..).find(|minor| !kernel::is_taken(*minor)).unwrap_or(FIRST_MINOR);
        setup(&format!("new-resource {name}")).await?;
        setup(&format!("new-minor {name} {minor} 0")).await?;
        minor
    };
    let attached = async {
        let data_loop = new_loop(&files.data()).await?;
        let metadata_loop = new_loop(&files.metadata()).await?;
        bypass_cache(&data_loop).await;
        let guard = Guard::Off;
        let rate_kib = config::rate_kib(0);
        let options = format!("--fencing={} {}", guard.fencing(), config::disk_flags(rate_kib));
        setup(&format!(
            "attach {minor} {} {} flexible {options}",
            data_loop.display(),
            metadata_loop.display()
        ))
        .await?;
        if lacks_blocks {
            tracing::warn!(disk = id, "a catch-up was cut short, so the disk needs a full copy");
            setup(&format!("invalidate {minor}")).await?;
        }
        let directory = files.directory().to_owned();
        let disk = Attachment {
            id: id.to_owned(),
            directory,
            minor,
            data_loop,
            metadata_loop,
            guard,
            endpoints: None,
            rate_kib,
            inodes: Some(inodes),
        };
        disk.save()?;
        Ok(disk)
    }
    .await;
    for file in [files.data(), files.metadata()] {
        let _freed_by_the_next_attempt = free_loops(&file).await;
    }
    attached
}

impl Attachment {
    fn files(&self) -> Files {
        Files::at(self.directory.clone())
    }

    /// The device with what else decisions need. `None` if the kernel no longer has it.
    pub(super) fn observe(&self, ordered: Option<&Endpoints>) -> Option<(Device, kernel::Status)> {
        let status = kernel::status(self.minor)?;
        // A container can keep the file system that the host has unmounted. Reading all mounts would cost an idle node more.
        let is_mounted =
            status.is_primary && kernel::file_system_counter(self.minor, "errors_count").is_some();
        let device = Device {
            is_primary: status.is_primary,
            data: status.data,
            link: status.link,
            is_link_ordered: self
                .endpoints
                .as_ref()
                .zip(ordered)
                .is_some_and(|(own, new)| own.is_same_link(new)),
            is_suspended: status.is_suspended,
            is_mounted,
        };
        Some((device, status))
    }

    pub(super) async fn flush_catch_up(&self) -> Result<(), Failure> {
        let minor = self.minor;
        let is_whole = move || {
            kernel::status(minor).is_some_and(|status| matches!(status.data, Data::UpToDate | Data::Outdated))
        };
        self.files().flush_catch_up(is_whole).await
    }

    async fn set_guard(&mut self, guard: Guard) -> Result<(), Failure> {
        setup(&format!("disk-options {} --fencing={}", self.minor, guard.fencing())).await?;
        self.guard = guard;
        Ok(self.save()?)
    }

    /// Also gives a disk that an earlier release has attached all present settings.
    pub(super) async fn set_rate(&mut self, rate_kib: u64) -> Result<(), Failure> {
        if self.rate_kib == 0 {
            bypass_cache(&self.data_loop).await;
        }
        setup(&format!("disk-options {} {}", self.minor, config::disk_flags(rate_kib))).await?;
        self.rate_kib = rate_kib;
        Ok(self.save()?)
    }

    /// Lets a link that was set up before an upgrade compare, without ending it.
    pub(super) async fn add_digests(&mut self) -> Result<(), Failure> {
        let Some(endpoints) = self.endpoints.as_mut().filter(|ends| !ends.has_digests) else { return Ok(()) };
        setup(&format!("net-options {} {}", endpoints.addresses(), config::digest_flag())).await?;
        endpoints.has_digests = true;
        Ok(self.save()?)
    }

    /// Begins to compare a part with the standby's.
    pub(super) async fn compare(self, part_mib: Range<u64>) -> Result<(), Failure> {
        let [start, stop] = [part_mib.start, part_mib.end].map(|mib| mib * (MIB / 512));
        setup(&format!("verify {} --start={start}s --stop={stop}s", self.minor)).await
    }

    pub(super) async fn outdate(&self, device: Device) -> Result<(), Failure> {
        if device.data == Data::Failed {
            return metadata::outdate(&self.files().metadata()).await;
        }
        setup(&format!("outdate {}", self.minor)).await
    }

    /// A standby gives way if both disks have been written, because the cluster has chosen the other.
    pub(super) async fn connect(&mut self, endpoints: Endpoints, is_standby: bool) -> Result<(), Failure> {
        if self.endpoints.as_ref() != Some(&endpoints) {
            firewall::close(self).await;
        }
        self.endpoints = Some(endpoints.clone());
        self.save()?;
        firewall::open(self, &endpoints).await?;
        let yielding = if is_standby { "--discard-my-data" } else { "" };
        let name = config::resource_name(&self.id);
        setup(&format!("connect {name} {} {} {yielding}", endpoints.addresses(), endpoints.flags())).await
    }

    pub(super) async fn disconnect(&self) -> Result<(), Failure> {
        let endpoints =
            self.endpoints.as_ref().ok_or_else(|| "another program has connected it".to_owned())?;
        setup(&format!("disconnect {} --force", endpoints.addresses())).await
    }

    /// Frees the port of a disk that has no peer any more. `drbdadm` fails for all disks while two name the same one.
    pub(super) async fn forget_peer(&mut self) -> Result<(), Failure> {
        firewall::close(self).await;
        self.endpoints = None;
        Ok(self.save()?)
    }

    pub(super) async fn promote(&mut self, promotion: Promotion) -> Result<(), Failure> {
        // Otherwise the next boot would invalidate the only current copy.
        self.flush_catch_up().await?;
        self.set_guard(if promotion == Promotion::Guarded { Guard::On } else { Guard::Off }).await?;
        let force = if promotion == Promotion::Forced { "--force" } else { "" };
        setup(&format!("primary {} {force}", self.minor)).await
    }

    pub(super) async fn demote(&self) -> Result<(), Failure> {
        setup(&format!("secondary {}", self.minor)).await
    }

    /// Must come before [`Self::mount`].
    pub(super) async fn guard(&mut self) -> Result<(), Failure> {
        self.set_guard(Guard::On).await
    }

    /// Whether the mounted file system has an error on record.
    fn has_file_system_error(&self) -> bool {
        kernel::file_system_counter(self.minor, "errors_count").is_some_and(|count| count > 0)
    }

    /// Whether an error has made it read-only. One from an earlier mount is repaired at the next.
    pub(super) fn has_turned_read_only(&self) -> bool {
        self.has_file_system_error() && kernel::is_read_only(self.minor)
    }

    /// Repairs what needs no decision. Waits while the writes are suspended.
    pub(super) async fn mount(self) -> Result<(), Failure> {
        let files = self.files();
        let (device, mount_point) = (self.device(), files.mount_point());
        files.format_if_new(&device).await?;
        if run_patiently(MOUNT, &[&device, &mount_point]).await.is_ok() {
            if !self.has_file_system_error() {
                return Ok(());
            }
            run_patiently("umount", &[&mount_point]).await?;
        }
        tracing::warn!(disk = self.id, "repairing the file system of a synchronous disk");
        if let Err(failure) = run_patiently("e2fsck -f -p", &[&device]).await
            && failure.code.is_none_or(|code| code >= UNREPAIRED)
        {
            let remedy = format!(
                "restore a backup, or get the files from a copy of {} after e2fsck -fy on that copy",
                files.data().display()
            );
            return Err(format!("{}; {remedy}", failure.message).into());
        }
        run_patiently(MOUNT, &[&device, &mount_point]).await.map(drop)
    }

    /// Waits while the writes are suspended.
    pub(super) async fn unmount(self) -> Result<(), Failure> {
        // The engine would go on using its own mount of a volume, and find it empty.
        if scan(self.minor, users::is_in_use).await? {
            return Err("a container still uses it".to_owned().into());
        }
        for point in users::mount_points(self.minor) {
            run_patiently("umount", &[&point]).await?;
        }
        Ok(())
    }

    pub(super) async fn evict(self) -> Result<(), Failure> {
        scan(self.minor, users::kill_all).await?;
        for point in users::mount_points(self.minor) {
            run_patiently("umount --lazy", &[&point]).await?;
        }
        Ok(())
    }

    pub(super) async fn resume(&self) -> Result<(), Failure> {
        setup(&format!("resume-io {}", self.minor)).await
    }

    /// A suspended write has already reached this disk, so DRBD reports it as done. Its writer must be dead by then, and
    /// later writes must fail.
    pub(super) async fn abort(&self, device: Device) -> Result<(), Failure> {
        if device.link != Link::None {
            self.disconnect().await?;
        }
        scan(self.minor, users::kill_all).await?;
        if device.data != Data::Failed {
            self.drain().await?;
            setup(&format!("detach {} --force", self.minor)).await?;
            scan(self.minor, users::kill_all).await?;
        }
        self.resume().await
    }

    /// Stops all requests to the disk itself. If a forced detachment overtakes one that then succeeds, the kernel panics.
    async fn drain(&self) -> Result<(), Failure> {
        setup(&format!("suspend-io {}", self.minor)).await?;
        let is_idle = || kernel::status(self.minor).is_none_or(|status| !status.has_local_requests);
        // One that was let in just before may not be counted at the first look.
        let mut was_idle = false;
        for _ in 0..DRAIN_LOOKS {
            if std::mem::replace(&mut was_idle, is_idle()) && was_idle {
                return Ok(());
            }
            tokio::time::sleep(DRAIN_PAUSE).await;
        }
        Err("the file system that has its files does not finish its writes".to_owned().into())
    }

    pub(super) async fn detach(&self, device: Device) -> Result<(), Failure> {
        // Otherwise it would wait for a peer that may be gone.
        if device.link != Link::None {
            self.disconnect().await?;
        }
        setup(&format!("down {}", config::resource_name(&self.id))).await?;
        firewall::close(self).await;
        self.forget();
        Ok(())
    }

    /// Makes the loop devices as large as their files.
    pub(super) async fn reload_sizes(&self) -> Result<(), Failure> {
        for device in [&self.metadata_loop, &self.data_loop] {
            run("losetup --set-capacity", &[device]).await?;
        }
        Ok(())
    }

    /// Grows a primary. The new part is empty, as is that of a connected standby, and of any that is built later.
    pub(super) async fn resize(self, is_replicating: bool, has_peer: bool) -> Result<(), Failure> {
        let option = match (is_replicating, has_peer) {
            (true, _) => "--assume-clean",
            (false, true) => "--assume-peer-has-space",
            (false, false) => "--assume-peer-has-space --assume-clean",
        };
        run_patiently(&format!("drbdsetup resize {} {option}", self.minor), &[]).await.map(drop)
    }

    /// Unmounts it cleanly if that is possible, and takes it from the kernel.
    async fn take_down(&self) -> Result<(), Failure> {
        let _aborted_below = tokio::time::timeout(UNMOUNT_PATIENCE, self.clone().unmount()).await;
        let _aborted_below = self.demote().await;
        let mut result = Ok(());
        for _ in 0..MAX_SHUTDOWN_STEPS {
            let Some((device, _)) = self.observe(None) else { break };
            result = match take_down(device) {
                Step::Abort => self.abort(device).await,
                Step::Evict => self.clone().evict().await,
                _ => self.detach(device).await,
            };
            tokio::time::sleep(SHUTDOWN_PAUSE).await;
        }
        result
    }
}

/// Takes these disks from the kernel after their agent has stopped. Their files stay.
pub(in crate::volumes) async fn shut_down(ids: impl IntoIterator<Item = String>) {
    let mut has_had_disks = false;
    for id in ids {
        has_had_disks = true;
        if let Some(disk) = Attachment::load(&id)
            && let Err(failure) = disk.take_down().await
        {
            tracing::warn!(disk = id, error = failure.message, "cannot take a synchronous disk down");
        }
    }
    if has_had_disks && config::running_disks().is_empty() {
        config::exclude();
        firewall::remove().await;
    }
}
