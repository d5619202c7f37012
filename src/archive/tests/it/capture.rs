//! Captures, which must show the moment at which they were made.

use std::process::Command;

use quorate_archive::mirror::{self, LargeFile, Manifest, Options, Output, Scan};

use crate::support::{Tree, ran_in_child};

const START: &str = "mkdir d; seq 900000 >big; cp big d/other; ln big link; echo a >small; echo z >z";
const CHANGES: [&str; 5] = [
    ":",
    "printf X | dd of=big bs=1 seek=70000 conv=notrunc status=none; echo b >small",
    "truncate -s 5000000 big; seq 1000 >>d/other",
    "dd if=/dev/zero of=big bs=64k seek=3 count=2 conv=notrunc status=none; mv d/other d/renamed",
    "rm -r d; cp big d; truncate -s 20M big",
];

/// Follows the changes, and overwrites the source between the two parts of each capture. Returns the most that a first part has
/// read, and the last large file among that.
fn follow(source: &Tree, directory: &str) -> (u64, Option<LargeFile>) {
    let run = |script: &str| source.run(&format!("cd {directory}; {script}"));
    let root = quorate_archive::Root::open(&source.path(directory)).unwrap();
    let copy = Tree::in_memory("");
    let file = || tempfile::tempfile().unwrap();
    let mut previous: Option<Manifest> = None;
    let mut max_read = 0;
    let mut largest = None;
    run(START);
    for change in CHANGES {
        run(change);
        let expected = source.describe(directory);
        let mut read = 0;
        let progress = &mut |bytes| {
            read += bytes;
            Ok(())
        };
        let scan =
            Scan { root: &root, previous: previous.as_ref(), storage: file(), settled_before: 0, progress };
        let capture = mirror::capture(scan, Options::default(), file(), &mut largest).unwrap();
        max_read = max_read.max(read);
        run("head -c 9 /dev/urandom | dd of=big bs=1 seek=1000000 conv=notrunc status=none; echo later >>z");

        let mut patch = Vec::new();
        let manifest = capture.finish(file(), Output::Patch(&mut patch), &mut |_| Ok(())).unwrap();
        mirror::apply(&copy.root(), &mut patch.as_slice()).unwrap();
        assert_eq!(copy.describe(""), expected, "{change}");
        assert!(change != CHANGES[1] || patch.len() < 3 << 16, "only changed blocks are sent");
        let progress = &mut |_| Ok(());
        let scan = Scan { root: &copy.root(), previous: None, storage: file(), settled_before: 0, progress };
        assert_eq!(mirror::scan(scan, Output::None).unwrap().digest(), manifest.digest(), "{change}");
        previous = Some(manifest);
    }
    (max_read, largest)
}

#[test]
fn without_reflinks_a_capture_reads_the_files_and_names_the_largest() {
    let (_, largest) = follow(&Tree::in_memory("mkdir data"), "data");
    assert_eq!(largest, Some(LargeFile { name: "\"big\"".to_owned(), bytes: 20 << 20 }));
}

#[test]
fn with_reflinks_a_capture_reads_no_large_file_as_root() {
    if ran_in_child(Command::new("unshare").arg("--mount").arg(std::env::current_exe().unwrap())) {
        return;
    }
    let source = Tree::new("truncate -s 320M image; mkfs.xfs -q image; mkdir xfs; mount -o loop image xfs");
    let (max_read, largest) = follow(&source, "xfs");
    source.run("umount xfs");
    assert!(max_read < 100, "{max_read}");
    assert_eq!(largest, None);
}
