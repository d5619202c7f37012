//! Lists the files that frozen processes can change without an event, through a memory mapping or a descriptor. Blocks.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

/// Adds the inode numbers of those of a cgroup's processes. Fails if they may have others.
pub(super) fn add_cgroup(cgroup: &Path, inodes: &mut BTreeSet<u64>) -> io::Result<()> {
    for entry in fs::read_dir(cgroup)? {
        // It runs containers of its own, whose overlay mounts hide their writes on some kernels.
        if entry?.file_type()?.is_dir() {
            return Err(io::Error::other("the container has cgroups of its own"));
        }
    }
    let processes = fs::read_to_string(cgroup.join("cgroup.procs"))?;
    processes.lines().try_for_each(|pid| add_process(&Path::new("/proc").join(pid), inodes))
}

fn add_process(process: &Path, inodes: &mut BTreeSet<u64>) -> io::Result<()> {
    let maps = fs::read(process.join("maps"))?;
    if maps.is_empty() {
        return Err(io::Error::other("a process has outlived its main thread"));
    }
    inodes.extend(String::from_utf8_lossy(&maps).lines().filter_map(shared_inode));
    for descriptor in fs::read_dir(process.join("fd"))? {
        // The file may be on a server that does not respond.
        let found =
            statx(CWD, descriptor?.path(), AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE | StatxFlags::INO)?;
        inodes.extend(FileType::from_raw_mode(found.stx_mode.into()).is_file().then_some(found.stx_ino));
    }
    Ok(())
}

/// The inode of a line of `/proc/PID/maps`, unless writes to the mapping stay private.
fn shared_inode(line: &str) -> Option<u64> {
    let mut fields = line.split_ascii_whitespace();
    fields.nth(1).filter(|permissions| permissions.ends_with('s'))?;
    fields.nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn only_a_shared_mapping_counts() {
        let line = |permissions| format!("7f10-7f20 {permissions} 00000000 fe:00 4711   /data/a b (deleted)");
        assert_eq!(
            ["rw-s", "r--s", "rw-p"].map(|one| shared_inode(&line(one))),
            [Some(4711), Some(4711), None]
        );
    }

    #[test]
    fn the_files_of_a_cgroup_are_listed_unless_it_has_others_below_it() {
        let cgroup = tempfile::tempdir().unwrap();
        let file = tempfile::tempfile().unwrap();
        let inode = file.metadata().unwrap().ino();
        let mut command = Command::new("sh");
        command.args(["-c", "echo; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(file);
        let mut child = command.spawn().unwrap();
        io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        fs::write(cgroup.path().join("cgroup.procs"), format!("{}\n", child.id())).unwrap();

        let mut inodes = BTreeSet::new();
        add_cgroup(cgroup.path(), &mut inodes).unwrap();
        assert!(inodes.contains(&inode));
        fs::create_dir(cgroup.path().join("inner")).unwrap();
        assert!(add_cgroup(cgroup.path(), &mut inodes).is_err());
        child.wait().unwrap();
    }
}
