//! Trees survive this crate and GNU tar, in both directions.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};

use rustix::fs::{XattrFlags, lsetxattr};

use crate::support::*;

const TAR: &str = "tar --xattrs --xattrs-include='*' --numeric-owner -p";

/// `user::rwx,user:54321:r--,group::r-x,mask::r-x,other::---`
const ACL: &[u8] =
    b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x04\0\x31\xd4\0\0\x04\0\x05\0\xff\xff\xff\xff\
                     \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

fn set_xattr(tree: &Tree, name: &str, key: &str, value: &[u8]) {
    lsetxattr(tree.path(name), key, value, XattrFlags::empty()).unwrap();
}

fn sample() -> Tree {
    let tree = Tree::new(
        r#"long=$(printf '%0200d\377\n.' 0)
        mkdir -p "$long/$long" shared/plain sticky
        seq 50000 >file; touch empty shared/file "$(printf 'a\377')"; mkfifo fifo
        echo x >"$long/$long/a"; ln "$long/$long/a" "$long/b"; ln file second; ln file third
        ln -s "x//$long/./" long-link; ln -s file link
        truncate -s 1M holes "$long/holes" sparse; echo end >>"$long/holes"
        chmod 6755 file; chmod 1777 sticky; chmod 751 .
        touch -d @-86400.25 empty; touch -h -d @1234.000000005 link"#,
    );
    let sparse = fs::File::options().write(true).open(tree.path("sparse")).unwrap();
    for index in 1..40 {
        sparse.write_all_at(b"data", index * 20_000).unwrap();
    }
    tree
}

#[track_caller]
fn assert_same(source: &Tree, copy: &Tree) {
    let expected = source.describe("");
    let actual = copy.describe("");
    assert_eq!(actual.len(), expected.len());
    for (actual, expected) in actual.iter().zip(&expected) {
        assert_eq!(actual, expected);
    }
}

fn restored(bytes: &[u8]) -> Tree {
    let copy = Tree::new("");
    assert_eq!(copy.restore(bytes).unwrap().warnings, [""; 0]);
    copy
}

/// Copies from this crate to itself, to GNU tar, and from GNU tar.
fn copies(source: &Tree) -> [Tree; 3] {
    let (bytes, summary) = source.pack("").unwrap();
    assert_eq!(summary.warnings, [""; 0]);
    assert!(bytes.len() < 1 << 20, "holes were sent");
    let saved = tempfile::NamedTempFile::new().unwrap();
    fs::write(&saved, &bytes).unwrap();
    let extracted = Tree::new(&format!("{TAR} -xf {:?}", saved.path()));
    [restored(&bytes), extracted, restored(&source.run(&format!("{TAR} --format=pax -Scf - .")))]
}

#[test]
fn names_links_times_and_attributes_survive() {
    let source = sample();
    set_xattr(&source, "file", "user.a=b%3D", b"\n\0\xff\n9 a=b\n");
    set_xattr(&source, "sparse", "user.empty", b"");
    set_xattr(&source, "", "user.top", b"top");
    set_xattr(&source, "empty", "system.posix_acl_access", ACL);
    set_xattr(&source, "sticky", "system.posix_acl_default", ACL);
    for copy in copies(&source) {
        assert_same(&source, &copy);
    }
    let (bytes, summary) = source.pack("").unwrap();
    let copy = Tree::new("");
    assert_eq!(copy.unpack("new", &bytes).unwrap(), summary);
    assert_eq!(copy.describe("new"), source.describe(""));
}

#[test]
fn owners_devices_and_capabilities_survive_as_root() {
    let source = sample();
    source.run("mknod char c 4000 70000; mknod block b 4000 1; chown -hR 4000000000:3000000 .; chown -h 7 link; chmod 6755 file");
    set_xattr(&source, "file", "security.capability", b"\x01\0\0\x02\x0a\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
    set_xattr(&source, "link", "trusted.link", b"value");
    for copy in copies(&source) {
        assert_same(&source, &copy);
    }
}

#[test]
fn a_sparse_file_over_8_gib_stays_sparse() {
    let source = Tree::new("truncate -s 9G large; echo end >>large");
    let old_format = restored(&source.run("tar --format=gnu -Scf - ."));
    for copy in copies(&source).into_iter().chain([old_format]) {
        assert_eq!(copy.query("stat -c %s large; tail -c 4 large"), "9663676420 end");
        assert!(copy.path("large").metadata().unwrap().blocks() < 1024);
    }
}

#[test]
fn older_formats_are_read() {
    let deep = Tree::new("long=$(printf %090d 0); mkdir $long; echo x >$long/$long");
    let plain = Tree::new("mkdir a; echo x >a/b");
    for (source, format, mtime) in
        [(sample(), "gnu -S", -5), (sample(), "oldgnu -S", 5), (deep, "ustar", 5), (plain, "v7", 5)]
    {
        let script = format!("find . -exec touch -h -d @{mtime} {{}} +; tar --format={format} -cf - .");
        assert_same(&source, &restored(&source.run(&script)));
    }
}

#[test]
fn default_acls_do_not_leak() {
    let source = Tree::new("mkdir -p shared/plain; touch shared/file; mkfifo shared/fifo");
    set_xattr(&source, "shared", "system.posix_acl_default", ACL);
    set_xattr(&source, "shared", "system.posix_acl_access", ACL);
    for bytes in [source.pack("").unwrap().0, source.run("tar --acls -cf - .")] {
        let copy = Tree::new("");
        set_xattr(&copy, "", "system.posix_acl_default", ACL);
        copy.restore(&bytes).unwrap();
        assert_same(&source, &copy);
    }
}
