//! Mounts inside the tree. Each test runs in its own mount namespace.

use std::io::Read;
use std::process::{Command, Stdio};

use quorate_archive::ErrorKind;

use crate::support::*;

fn ran_in_namespace() -> bool {
    ran_in_child(Command::new("unshare").arg("--mount").arg(std::env::current_exe().unwrap()))
}

#[test]
fn kernel_file_systems_are_not_entered_as_root() {
    if ran_in_namespace() {
        return;
    }
    let tree = Tree::new("mkdir proc; unshare --pid --fork mount -t proc -o ro proc proc");
    let (bytes, summary) = tree.pack("").unwrap();
    assert_eq!(names(&bytes), "./ ./proc/");
    assert_eq!(summary.warnings.len(), 1);
    assert_fails(tree.pack("proc/version"), ErrorKind::Conflict, "kernel");
    assert_fails(tree.unpack("proc", &bytes), ErrorKind::Conflict, "kernel");
    assert_fails(tree.unpack("", &archive(&[file("proc/f", "")])), ErrorKind::Conflict, "kernel");
    tree.run("umount proc");
}

#[test]
fn full_read_only_and_mounted_destinations_stay_intact_as_root() {
    if ran_in_namespace() {
        return;
    }
    let tree =
        Tree::new("mkdir d; mount -t tmpfs -o size=128k none d; echo old >d/f; touch f; mount --bind d/f f");
    let bytes = archive(&[file("f", &"x".repeat(1 << 20))]);
    assert_fails(tree.unpack("d", &bytes), ErrorKind::NoSpace, "free some space");
    assert_fails(tree.unpack("f", &bytes), ErrorKind::Conflict, "mount point");
    tree.run("mount -o remount,ro d");
    assert_fails(tree.unpack("d", &bytes), ErrorKind::Conflict, "writable");
    assert_eq!(tree.query("umount f; cat d/f; find . | sort; umount d"), "old . ./d ./d/f ./f");
}

#[test]
fn a_mount_point_of_another_namespace_is_not_replaced_as_root() {
    let tree = Tree::new("mkdir d; touch source 'a b' 'd/a b'");
    let mut container = Command::new("unshare")
        .args(["--mount", "sh", "-ec", "mount --bind source 'a b'; echo; exec cat"])
        .current_dir(tree.query("pwd"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    container.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let bytes = archive(&[file("a b", "new")]);
    assert_fails(tree.unpack("", &bytes), ErrorKind::Conflict, "mount point");
    tree.unpack("d", &bytes).unwrap();

    container.wait().unwrap();
    tree.unpack("", &bytes).unwrap();
}
