//! A volume's directory. One with a size holds a preallocated ext4 image, which is loop-mounted beside it.
//!
//! Containers mount the subdirectory `data`. That hides `lost+found`, and makes a start fail while the image is not
//! mounted, instead of writing beside it. Every function blocks, and can be repeated after a crash.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Services and `su` often lack the `sbin` directories in their `PATH`.
const SYSTEM_PATH: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];

/// The directory of one volume.
#[derive(Debug, Clone)]
pub(super) struct Disk(pub(super) PathBuf);

/// Why this agent cannot enforce sizes, if it cannot.
pub(super) fn obstacle() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("the agent does not run as root".to_owned());
    }
    if File::open("/dev/loop-control").is_err() {
        return Some("the node has no loop devices".to_owned());
    }
    let missing = ["mkfs.ext4", "fallocate", "mount"].into_iter().find(|tool| find(tool).is_none())?;
    Some(format!("{missing} is not installed"))
}

/// Creates a directory, and its parents, for the agent's user alone.
pub(super) fn private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Whether the data of a volume has a file system of its own.
pub(super) fn is_in_image(data: &Path) -> bool {
    let disk = data.ancestors().nth(2).map(|directory| Disk(directory.to_owned()));
    disk.is_some_and(|disk| disk.data() == data && disk.image().exists())
}

pub(super) fn find(tool: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(SYSTEM_PATH.map(PathBuf::from));
    dirs.map(|dir| dir.join(tool)).find(|file| file.is_file())
}

/// Runs a command on absolute paths, and returns its output.
fn run(command: &str, paths: &[&Path]) -> io::Result<Vec<u8>> {
    let mut words = command.split(' ');
    let tool = words.next().unwrap_or_default();
    let program = find(tool).ok_or_else(|| io::Error::other(format!("{tool} is not installed")))?;
    let output = Command::new(program).args(words).args(paths).stdin(Stdio::null()).output()?;
    // e2fsck exits with 1 after a successful repair.
    if output.status.success() || (tool == "e2fsck" && output.status.code() == Some(1)) {
        return Ok(output.stdout);
    }
    Err(io::Error::other(format!("{tool} failed: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

impl Disk {
    fn image(&self) -> PathBuf {
        self.0.join("disk.img")
    }

    fn mount_point(&self) -> PathBuf {
        self.0.join("mnt")
    }

    /// What containers mount.
    pub(super) fn data(&self) -> PathBuf {
        self.mount_point().join("data")
    }

    fn is_mounted(&self) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|meta| meta.dev()).ok();
        device(&self.mount_point()).is_some_and(|inner| Some(inner) != device(&self.0))
    }

    /// Whether it has been created.
    pub(super) fn exists(&self) -> bool {
        self.image().exists() || self.data().exists()
    }

    /// Creates it if needed, as an image if `size` is not 0, and mounts it.
    pub(super) fn provide(&self, size: u64) -> io::Result<()> {
        private_dir(&self.mount_point())?;
        if size > 0 && !self.exists() {
            let new = self.0.join("disk.new");
            // These options keep ext4 from punching holes, which would give the reserved space back.
            let format = "mkfs.ext4 -F -q -m0 -E nodiscard,lazy_itable_init=0,lazy_journal_init=0";
            let allocate = format!("fallocate -l {size}");
            let made = [allocate.as_str(), format, allocate.as_str()]
                .iter()
                .try_for_each(|step| run(step, &[&new]).map(drop));
            made.inspect_err(|_| drop(fs::remove_file(&new)))?;
            fs::rename(new, self.image())?;
            quorate_base::durable::sync_directory(&self.0)?;
        }
        if self.image().exists() && !self.is_mounted() {
            run("mount -t ext4 -o loop,nodev,nosuid", &[&self.image(), &self.mount_point()])?;
        }
        if !self.data().exists() {
            fs::create_dir_all(self.data())?;
            fs::set_permissions(self.data(), fs::Permissions::from_mode(0o755))?;
        }
        Ok(())
    }

    /// Grows the image offline, and leaves it unmounted. Returns false if it is still mounted somewhere else.
    pub(super) fn grow(&self, size: u64) -> io::Result<bool> {
        if self.unmount().is_err() || !run("losetup -j", &[&self.image()])?.is_empty() {
            return Ok(false);
        }
        let allocate = format!("fallocate -l {size}");
        for step in [allocate.as_str(), "e2fsck -f -p", "resize2fs", allocate.as_str()] {
            run(step, &[&self.image()])?;
        }
        Ok(true)
    }

    /// Unmounts the image, which also frees its loop device.
    pub(super) fn unmount(&self) -> io::Result<()> {
        if self.is_mounted() {
            nix::mount::umount(&self.mount_point())?;
        }
        Ok(())
    }

    /// Deletes the data.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.unmount()?;
        if self.0.exists() { fs::remove_dir_all(&self.0) } else { Ok(()) }
    }
}
