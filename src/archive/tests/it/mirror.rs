//! Mirrors, compared with the source by other code than their own.

use std::os::unix::fs::MetadataExt as _;

use quorate_archive::ErrorKind;
use quorate_archive::mirror::{self, Manifest, Output, Scan};

use crate::support::{Tree, assert_fails};

const EVERYTHING_IS_SETTLED: i64 = i64::MAX;

/// The manifest, the patch, and the bytes that were read.
fn scan(tree: &Tree, previous: Option<&Manifest>, settled_before: i64) -> (Manifest, Vec<u8>, u64) {
    let mut patch = Vec::new();
    let mut read = 0;
    let progress = &mut |bytes| {
        read += bytes;
        Ok(())
    };
    let storage = tempfile::tempfile().unwrap();
    let scan = Scan { root: &tree.root(), previous, storage, settled_before, progress };
    (mirror::scan(scan, Output::Patch(&mut patch)).unwrap(), patch, read)
}

fn apply(tree: &Tree, mut patch: &[u8]) {
    mirror::apply(&tree.root(), &mut patch).unwrap();
    assert!(patch.is_empty());
}

#[track_caller]
fn assert_equal(source: &Tree, copy: &Tree, manifest: &Manifest) {
    assert_eq!(source.describe(""), copy.describe(""));
    assert_eq!(scan(copy, None, 0).0.digest(), manifest.digest());
}

const START: &str = "mkdir -p d/e; echo a >a; ln a d/a2; echo b >d/e/b; ln -s ../a d/s; mkfifo p; : >empty
    seq 60000 >big; truncate -s 3M sparse; echo x >>sparse; chmod 2750 d; touch -d @-5 a";

/// Each turns entries into another kind, or changes a file in another way.
const CHANGES: [&str; 14] = [
    "echo A | dd of=big bs=1 seek=70000 conv=notrunc status=none",
    "dd if=/dev/zero of=big bs=64k seek=1 count=2 conv=notrunc status=none",
    "truncate -s 65540 big",
    "truncate -s 1M big; echo end >>big",
    "rm -rf a; echo new >a",
    "rm -rf 0; ln big 0",
    "rm -rf d; echo file >d",
    "rm -rf d; mkdir -p d/a2; ln big d/z",
    "rm -rf p; ln -s big p; rm -rf q; ln -P p q",
    "rm -rf empty; mkdir empty; mkfifo empty/p",
    "cp big other; mv other big",
    "chmod 4711 big; touch -d @7 . big",
    "rm -rf sparse; : >sparse",
    "printf Z | dd of=big bs=1 seek=3 conv=notrunc status=none; touch -d @7 big",
];

#[test]
fn any_sequence_of_changes_is_followed_even_if_each_patch_is_interrupted() {
    for step in [1, 3, 5, 9, 11, 13] {
        let source = Tree::in_memory(START);
        let copy = Tree::in_memory("");
        let (mut manifest, patch, _) = scan(&source, None, 0);
        apply(&copy, &patch);
        assert_equal(&source, &copy, &manifest);
        for (round, change) in CHANGES.iter().cycle().step_by(step).take(CHANGES.len()).enumerate() {
            source.run(change);
            let (next, patch, _) = scan(&source, Some(&manifest), 0);
            let cut = patch.len() * round / CHANGES.len();
            assert_fails(
                mirror::apply(&copy.root(), &mut &patch[..cut]),
                ErrorKind::InvalidArchive,
                "incomplete",
            );
            apply(&copy, &patch);
            apply(&copy, &patch);
            assert_equal(&source, &copy, &next);
            manifest = next;
        }
    }
}

#[test]
fn only_changed_files_are_read_and_only_changed_blocks_are_sent() {
    let source = Tree::in_memory("seq 200000 >cold; seq 200000 >hot; truncate -s 1T sparse");
    let size = source.path("hot").metadata().unwrap().len();
    let (first, _, read) = scan(&source, None, EVERYTHING_IS_SETTLED);
    assert_eq!((read, first.data_bytes()), (2 * size, 2 * size));

    // A write within the same tick of the clock would not show, which is what `settled_before` is for.
    source.run(r#"before=$(stat -c %z hot)
        while [ "$(stat -c %z hot)" = "$before" ]; do printf x | dd of=hot bs=1 seek=99999 conv=notrunc status=none; done"#);
    let (_, patch, read) = scan(&source, Some(&first), EVERYTHING_IS_SETTLED);
    assert_eq!((read, patch.len() >> 16), (size, 1));
}

#[test]
fn a_file_that_changed_recently_is_read_again_whatever_its_times() {
    let source = Tree::in_memory("echo one >file");
    let changed_at = source.path("file").metadata().unwrap().ctime();
    let (unsettled, ..) = scan(&source, None, changed_at);
    let (settled, _, read) = scan(&source, Some(&unsettled), changed_at + 1);
    assert_eq!(read, 4);
    assert_eq!(scan(&source, Some(&settled), 0).2, 0);
    assert_eq!(scan(&source, Some(&settled.copy_to(tempfile::tempfile().unwrap()).unwrap()), 0).2, 4);
}

#[test]
fn a_copy_in_any_state_is_repaired_from_its_own_manifest() {
    let source = Tree::in_memory(START);
    let copy = Tree::in_memory(&format!("{START}; {}; mkdir -p x/y; echo b >a", CHANGES[..8].join("; ")));
    let mut sent = Vec::new();
    scan(&copy, None, EVERYTHING_IS_SETTLED).0.write_to(&mut sent).unwrap();
    let theirs = Manifest::read_from(&mut sent.as_slice(), tempfile::tempfile().unwrap()).unwrap();

    let storage = tempfile::tempfile().unwrap();
    let progress = &mut |_| Ok(());
    let scan = Scan { root: &source.root(), previous: Some(&theirs), storage, settled_before: 0, progress };
    let manifest = mirror::scan(scan, Output::Tree(&copy.root())).unwrap();
    assert_equal(&source, &copy, &manifest);
    assert!(copy.path("sparse").metadata().unwrap().blocks() <= 128);
}

#[test]
fn owners_devices_and_attributes_are_copied_and_removed_as_root() {
    let source =
        Tree::new("mkdir d; echo a >d/a; mknod null c 1 3; ln -s a d/s; chown -hR 5:6 d; chmod 6755 d/a");
    let attribute = |name: &str, value: Option<&[u8]>| match value {
        Some(value) => {
            rustix::fs::setxattr(source.path("d/a"), name, value, rustix::fs::XattrFlags::empty()).unwrap()
        }
        None => rustix::fs::removexattr(source.path("d/a"), name).unwrap(),
    };
    attribute("user.old", Some(b"1"));
    attribute("trusted.kept", Some(b"\0\n"));
    let copy = Tree::new("");
    let (first, patch, _) = scan(&source, None, 0);
    apply(&copy, &patch);
    assert_equal(&source, &copy, &first);

    attribute("user.old", None);
    source.run("echo more >>d/a; chown 7 d/a; chmod 4755 d/a");
    let (second, patch, _) = scan(&source, Some(&first), 0);
    apply(&copy, &patch);
    assert_equal(&source, &copy, &second);
}

#[test]
fn releasing_frees_space_without_taking_any_and_changes_no_result() {
    let source = Tree::in_memory(START);
    let copy = Tree::in_memory("");
    let (mut manifest, patch, _) = scan(&source, None, 0);
    apply(&copy, &patch);
    let renames = ["mv d/e/b d/e/a; truncate -s 5 big", "mv d/e d/c"];
    for change in renames.into_iter().chain(CHANGES) {
        source.run(change);
        let (next, patch, _) = scan(&source, Some(&manifest), 0);
        mirror::release(&copy.root(), &mut patch.as_slice()).unwrap();
        if change == renames[0] {
            copy.run("test ! -e d/e/b; test ! -e d/e/a; test $(stat -c %s big) = 5");
        }
        apply(&copy, &patch);
        assert_equal(&source, &copy, &next);
        manifest = next;
    }
}
