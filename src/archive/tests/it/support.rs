//! Temporary trees, and archives built block by block.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_archive::{Error, ErrorKind, Root, Summary};
use tar::{EntryType, Header};

pub(crate) struct Tree(tempfile::TempDir);

impl Tree {
    /// A directory that a shell script has filled.
    pub(crate) fn new(script: &str) -> Self {
        let tree = Self(tempfile::tempdir().unwrap());
        tree.run(script);
        tree
    }

    /// For tests that sync thousands of times.
    pub(crate) fn in_memory(script: &str) -> Self {
        let tree = Self(tempfile::tempdir_in("/dev/shm").unwrap());
        tree.run(script);
        tree
    }

    pub(crate) fn run(&self, script: &str) -> Vec<u8> {
        stdout(Command::new("sh").args(["-ec", script]).env("LC_ALL", "C").current_dir(&self.0))
    }

    /// The script's output, on one line.
    pub(crate) fn query(&self, script: &str) -> String {
        String::from_utf8(self.run(script)).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn root(&self) -> Root {
        Root::open(self.0.path()).unwrap()
    }

    pub(crate) fn pack(&self, path: &str) -> Result<(Vec<u8>, Summary), Error> {
        let mut bytes = Vec::new();
        quorate_archive::pack(&self.root(), path.as_ref(), &mut bytes).map(|summary| (bytes, summary))
    }

    pub(crate) fn unpack(&self, path: &str, mut bytes: &[u8]) -> Result<Summary, Error> {
        quorate_archive::unpack(&self.root(), path.as_ref(), None, &mut bytes)
    }

    pub(crate) fn restore(&self, mut bytes: &[u8]) -> Result<Summary, Error> {
        quorate_archive::restore(&self.root(), &mut bytes)
    }

    /// All that an archive must preserve, with a line for each file.
    pub(crate) fn describe(&self, directory: &str) -> Vec<String> {
        let top = self.path(directory);
        let mut pending = vec![top.clone()];
        let mut lines = Vec::new();
        while let Some(path) = pending.pop() {
            let status = path.symlink_metadata().unwrap();
            if status.is_dir() {
                pending.extend(path.read_dir().unwrap().map(|child| child.unwrap().path()));
            }
            let name = path.strip_prefix(&top).unwrap();
            let inode = (status.mode(), status.uid(), status.gid(), status.nlink(), status.rdev());
            let mtime = (status.mtime(), status.mtime_nsec());
            let contents = status.is_file().then(|| (status.len(), checksum(&path)));
            lines.push(format!("{:?}", (name, inode, mtime, contents, path.read_link().ok(), xattrs(&path))));
        }
        lines.sort();
        lines
    }
}

fn checksum(path: &Path) -> u64 {
    fs::read(path).unwrap().iter().fold(0, |sum, &byte| sum.wrapping_mul(31).wrapping_add(byte.into()))
}

pub(crate) fn xattrs(path: &Path) -> Vec<String> {
    let mut keys = [0; 4096];
    let mut value = [0; 4096];
    let length = rustix::fs::llistxattr(path, &mut keys).unwrap();
    let mut pairs = Vec::new();
    for key in
        keys[..length].split(|&byte| byte == 0).filter(|&key| !matches!(key, b"" | b"security.selinux"))
    {
        let length = rustix::fs::lgetxattr(path, key, &mut value).unwrap();
        pairs.push(format!("{}={}", key.escape_ascii(), value[..length].escape_ascii()));
    }
    pairs.sort();
    pairs
}

fn stdout(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

/// Runs the current test again through `command`, which starts this executable. Returns false in that process.
pub(crate) fn ran_in_child(command: &mut Command) -> bool {
    const MARKER: &str = "QUORATE_ARCHIVE_TEST_CHILD";
    if std::env::var_os(MARKER).is_some() {
        return false;
    }
    let output = stdout(command.args(["--exact", std::thread::current().name().unwrap()]).env(MARKER, "1"));
    assert!(String::from_utf8(output).unwrap().contains(" 1 passed"));
    true
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, Error>, kind: ErrorKind, text: &str) {
    let Err(error) = result else { panic!("expected {kind:?} with {text:?}") };
    assert!(error.kind == kind && error.message.contains(text), "expected {kind:?} with {text:?}: {error:?}");
}

/// The sorted names in an archive.
pub(crate) fn names(bytes: &[u8]) -> String {
    let tree = Tree::new("");
    fs::write(tree.path("archive"), bytes).unwrap();
    tree.query("tar -tf archive >names; sort names")
}

/// `data` is the target of a link, and otherwise the contents.
pub(crate) fn entry(kind: EntryType, name: &str, mode: u32, mut data: &str) -> Vec<u8> {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    if matches!(kind, EntryType::Link | EntryType::Symlink) {
        header.set_link_name_literal(std::mem::take(&mut data)).unwrap();
    }
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(rustix::process::geteuid().as_raw().into());
    header.set_gid(rustix::process::getegid().as_raw().into());
    header.set_mtime(1000);
    header.set_size(data.len() as u64);
    header.set_cksum();
    let mut bytes = [header.as_bytes(), data.as_bytes()].concat();
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}

pub(crate) fn file(name: &str, contents: &str) -> Vec<u8> {
    entry(EntryType::Regular, name, 0o644, contents)
}

pub(crate) fn directory(name: &str, mode: u32) -> Vec<u8> {
    entry(EntryType::Directory, name, mode, "")
}

pub(crate) fn symlink(name: &str, target: &str) -> Vec<u8> {
    entry(EntryType::Symlink, name, 0o777, target)
}

pub(crate) fn hard_link(name: &str, target: &str) -> Vec<u8> {
    entry(EntryType::Link, name, 0o644, target)
}

pub(crate) fn pax(records: &[&str]) -> Vec<u8> {
    let data: String = records.iter().map(|record| format!("{:08} {record}\n", record.len() + 10)).collect();
    entry(EntryType::XHeader, "pax", 0o644, &data)
}

pub(crate) fn sparse_file(name: &str, map: &str, data: &str) -> Vec<u8> {
    let records = pax(&["GNU.sparse.major=1", "GNU.sparse.minor=0", "GNU.sparse.realsize=100"]);
    [records, file(name, &format!("{map:\0<512}{data}"))].concat()
}

pub(crate) fn archive(entries: &[Vec<u8>]) -> Vec<u8> {
    [entries.concat(), vec![0; 1024]].concat()
}
