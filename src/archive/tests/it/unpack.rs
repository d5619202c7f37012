//! Where entries go, and what happens to that which is already there.

use std::os::unix::process::CommandExt;
use std::process::Command;

use quorate_archive::{ErrorKind, unpack};
use tar::EntryType;

use crate::support::*;

#[test]
fn the_destination_receives_or_names_the_entries() {
    let tree = Tree::new("mkdir old; ln -s /old link");
    let bytes = archive(&[directory("d", 0o755), file("d/f", "x"), hard_link("d/g", "d/f")]);
    tree.unpack("link", &bytes).unwrap();
    tree.unpack("../new/", &bytes).unwrap();
    tree.unpack("link/renamed", &archive(&[file("./f", "x")])).unwrap();
    assert_eq!(tree.query("find * -type f | sort"), "new/f new/g old/d/f old/d/g old/renamed");
    assert_fails(tree.unpack("no/parent", &bytes), ErrorKind::NotFound, "no/");
    assert_fails(tree.unpack("slash/", &archive(&[file("f", "")])), ErrorKind::NotFound, "final slash");
    assert_fails(
        tree.unpack("two", &archive(&[file("a", ""), file("b", "")])),
        ErrorKind::Conflict,
        "second",
    );
    assert_fails(
        tree.unpack("one", &archive(&[hard_link("a", "new/f")])),
        ErrorKind::InvalidArchive,
        "outside",
    );
}

#[test]
fn existing_files_and_directories_are_not_damaged() {
    let tree = Tree::new("mkdir d; chmod 711 . d; echo old >f; ln f other; ln -s other link");
    assert_fails(tree.unpack("", &archive(&[file("d", "")])), ErrorKind::Conflict, "is a directory");
    assert_fails(tree.unpack("", &archive(&[directory("f", 0o755)])), ErrorKind::Conflict, "not a directory");
    assert_fails(tree.unpack("f", &file("f", "new")[..514]), ErrorKind::InvalidArchive, "truncated");
    assert_eq!(tree.query("cat f; ls -A"), "old d f link other");
    let entries = [directory(".", 0o777), directory("d", 0o777), file("f", "new\n"), file("link", "")];
    tree.unpack("", &archive(&entries)).unwrap();
    assert_eq!(tree.query("cat f other; stat -c %a . d"), "new old 711 711");
}

#[test]
fn entries_may_repeat_and_come_in_any_order() {
    let bytes = archive(&[
        directory("early", 0o750),
        file("late/implied/f", "first"),
        file("early/f", ""),
        directory("late", 0o710),
        entry(EntryType::XGlobalHeader, "global", 0o644, "12 mtime=77\n"),
        file("late/implied/f", "second"),
        hard_link("early/f", "early/f"),
    ]);
    let tree = Tree::new("");
    tree.restore(&bytes).unwrap();
    tree.run("mkdir unpacked");
    tree.unpack("unpacked", &bytes).unwrap();
    for top in [".", "unpacked"] {
        let script = format!(
            "cd {top}; stat -c %a@%Y early late late/*/f; stat -c %a late/*; ls -A early; cat late/*/f"
        );
        assert_eq!(tree.query(&script), "750@1000 710@1000 644@77 755 f second");
    }
}

#[test]
fn restore_tolerates_only_the_loss_of_foreign_attributes() {
    let with = |record| archive(&[pax(&[record]), file("f", "")]);
    assert_eq!(Tree::new("").restore(&with("SCHILY.xattr.com.apple.a=b")).unwrap().warnings.len(), 1);
    Tree::new("").restore(&with("SCHILY.xattr.system.nfs4_acl=b")).unwrap();
    for record in ["SCHILY.xattr.system.posix_acl_access=b", "SCHILY.acl.access=user:alice:rwx"] {
        Tree::new("").restore(&with(record)).unwrap_err();
        assert_eq!(Tree::new("").unpack("", &with(record)).unwrap().warnings.len(), 1);
    }
}

#[test]
fn the_owner_can_be_overridden_as_root() {
    let tree = Tree::new("");
    let bytes = archive(&[entry(EntryType::Regular, "d/f", 0o6755, ""), symlink("d/l", "f")]);
    unpack(&tree.root(), "".as_ref(), Some((5, 6)), &mut bytes.as_slice()).unwrap();
    assert_eq!(tree.query("stat -c %u:%g:%a d d/*"), "5:6:755 5:6:755 5:6:777");
}

#[test]
fn a_file_does_not_replace_a_device_as_root() {
    let tree = Tree::new("mknod device c 4000 1");
    assert_fails(tree.unpack("device", &archive(&[file("f", "")])), ErrorKind::Conflict, "is a device");
}

#[test]
fn an_ordinary_user_keeps_ownership_and_fills_read_only_directories() {
    let is_root = rustix::process::geteuid().is_root();
    if is_root && ran_in_child(Command::new("/proc/self/exe").uid(65534).gid(65534).env_remove("TMPDIR")) {
        return;
    }
    let bytes = archive(&[
        directory("d", 0o500),
        directory("closed", 0),
        pax(&["SCHILY.devmajor=4000"]),
        entry(EntryType::Char, "device", 0o600, ""),
        pax(&["uid=1", "gid=1", "SCHILY.xattr.user.a=b"]),
        entry(EntryType::Regular, "d/f", 0o6555, ""),
        file("closed/f", ""),
    ]);
    let tree = Tree::new("");
    let warnings = tree.unpack("", &bytes).unwrap().warnings;
    assert!(matches!(&warnings[..], [warning] if warning.contains("device")), "{warnings:?}");
    assert_fails(tree.unpack("d", &bytes), ErrorKind::Conflict, "permissions");
    assert_eq!(tree.query("stat -c %a closed d d/f; chmod 700 *"), "0 500 555");
    assert_eq!(xattrs(&tree.path("d/f")), ["user.a=b"]);
    assert_fails(
        Tree::new("").restore(&archive(&[pax(&["uid=1"]), file("f", "")])),
        ErrorKind::Conflict,
        "owner",
    );
}
