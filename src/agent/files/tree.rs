//! Access to a directory that containers can change. No operation follows a symbolic link, so none leaves the directory.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, OFlag, openat};
use nix::sys::stat::{Mode, UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use quorate_model::files::{FileEntry, FileKind, is_valid_path};
use quorate_pki::Checksum;

const NANOS: i64 = 1_000_000_000;

/// An open directory.
pub(super) struct Tree(File);

/// A name in an open directory.
pub(super) struct Place {
    directory: File,
    name: PathBuf,
}

/// An open directory or regular file.
pub(super) struct Handle(File);

fn through(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Opens a name without reading it, so that a device or a pipe has no effect.
fn open_at(directory: &File, name: &OsStr, flags: OFlag) -> io::Result<File> {
    let flags = flags | OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(openat(directory, name, flags, Mode::empty())?.into())
}

/// The directory that contains `path`. `None` for the root.
pub(super) fn parent(path: &[u8]) -> Option<&[u8]> {
    let end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    (!path.is_empty()).then(|| &path[..end])
}

/// The directories above `path`, from the root down.
pub(super) fn ancestors(path: &[u8]) -> Vec<&[u8]> {
    let mut all: Vec<&[u8]> = std::iter::successors(parent(path), |path| parent(path)).collect();
    all.reverse();
    all
}

pub(super) fn join(directory: &[u8], name: &[u8]) -> Vec<u8> {
    if directory.is_empty() { name.to_vec() } else { [directory, b"/", name].concat() }
}

impl Tree {
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        File::open(root).map(Self)
    }

    /// Fails with `NotFound` if a directory above `path` is missing, and with `NotADirectory` if something else is in its place.
    pub(super) fn place(&self, path: &[u8]) -> io::Result<Place> {
        if !is_valid_path(path) {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        let mut names: Vec<&OsStr> = path.split(|byte| *byte == b'/').map(OsStr::from_bytes).collect();
        let name = names.pop().filter(|name| !name.is_empty()).unwrap_or(OsStr::new(".")).into();
        let mut directory = self.0.try_clone()?;
        for name in names {
            directory = open_at(&directory, name, OFlag::O_DIRECTORY)?;
        }
        Ok(Place { directory, name })
    }

    pub(super) fn handle(&self, path: &[u8]) -> io::Result<Handle> {
        self.place(path)?.handle()
    }

    /// The entry at `path`, without its digest. A special file has no kind.
    pub(super) fn entry(&self, path: &[u8]) -> io::Result<Option<FileEntry>> {
        let found = self.place(path).and_then(|place| {
            let metadata = fs::symlink_metadata(place.path())?;
            let target = if metadata.is_symlink() { fs::read_link(place.path())? } else { PathBuf::new() };
            Ok(FileEntry {
                path: path.to_vec().into(),
                target: target.into_os_string().into_vec().into(),
                ..describe(&metadata)
            })
        });
        match found {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// The names in a directory.
    pub(super) fn names(&self, path: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let handle = self.handle(path)?;
        fs::read_dir(handle.path())?.map(|entry| Ok(entry?.file_name().into_vec())).collect()
    }

    /// Creates an empty directory or file at `path`, and the directories above it, unless something is there.
    pub(super) fn ensure(&self, path: &[u8], is_file: bool) -> io::Result<()> {
        for one in ancestors(path).into_iter().chain([path]) {
            let place = self.place(one)?;
            let created = if is_file && one == path {
                File::create_new(place.path()).map(drop)
            } else {
                fs::create_dir(place.path())
            };
            created.or_else(|error| {
                if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
            })?;
        }
        Ok(())
    }

    /// Makes everything that was written to its file system durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(nix::unistd::syncfs(&self.0)?)
    }
}

fn describe(metadata: &Metadata) -> FileEntry {
    let kind = match metadata.file_type() {
        kind if kind.is_file() => FileKind::File,
        kind if kind.is_dir() => FileKind::Directory,
        kind if kind.is_symlink() => FileKind::Link,
        _ => FileKind::Unspecified,
    };
    FileEntry {
        kind: kind.into(),
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        modified_ns: metadata.mtime().saturating_mul(NANOS).saturating_add(metadata.mtime_nsec()),
        size_bytes: if kind == FileKind::File { metadata.len() } else { 0 },
        ..FileEntry::default()
    }
}

impl Place {
    /// For calls that do not follow a link in the last name. Valid while `self` lives.
    pub(super) fn path(&self) -> PathBuf {
        through(&self.directory).join(&self.name)
    }

    fn handle(&self) -> io::Result<Handle> {
        let file = open_at(&self.directory, self.name.as_os_str(), OFlag::empty())?;
        let kind = file.metadata()?.file_type();
        if !kind.is_dir() && !kind.is_file() {
            return Err(io::Error::other(format!("{} is no directory or regular file", self.name.display())));
        }
        Ok(Handle(file))
    }

    /// Sets the owner, the mode and the modification time.
    pub(super) fn set_attributes(&self, entry: &FileEntry) -> io::Result<()> {
        // Without root the files belong to the agent's user. A new owner clears the set-user-ID bit, so it comes first.
        if nix::unistd::geteuid().is_root() {
            std::os::unix::fs::lchown(self.path(), Some(entry.uid), Some(entry.gid))?;
        }
        if entry.kind() != FileKind::Link {
            let handle = self.handle()?;
            fs::set_permissions(handle.path(), Permissions::from_mode(entry.mode & 0o7777))?;
        }
        let time = TimeSpec::new(entry.modified_ns.div_euclid(NANOS), entry.modified_ns.rem_euclid(NANOS));
        Ok(utimensat(AT_FDCWD, &self.path(), &TimeSpec::UTIME_OMIT, &time, UtimensatFlags::NoFollowSymlink)?)
    }
}

impl Handle {
    /// Leads to this very file, whatever becomes of its name. Valid while `self` lives.
    pub(super) fn path(&self) -> PathBuf {
        through(&self.0)
    }

    pub(super) fn is_directory(&self) -> io::Result<bool> {
        Ok(self.0.metadata()?.is_dir())
    }

    pub(super) fn inode(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.ino())
    }

    /// Gives a regular file the content of `source`.
    pub(super) fn overwrite(&self, source: &Path) -> io::Result<()> {
        if !self.0.metadata()?.is_file() {
            return Err(io::Error::other("it is no longer a regular file"));
        }
        let mut file = File::options().write(true).open(self.path())?;
        // The file is cut last, so that it is never empty and its blocks are reused.
        let length = io::copy(&mut File::open(source)?, &mut file)?;
        file.set_len(length)
    }

    /// SHA-256 of a file's content.
    pub(super) fn digest(&self) -> io::Result<String> {
        let mut file = File::open(self.path())?;
        let mut checksum = Checksum::default();
        let mut buffer = vec![0; 64 << 10];
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok(checksum.hex()),
                length => checksum.update(&buffer[..length]),
            }
        }
    }
}
