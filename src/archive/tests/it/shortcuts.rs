//! Scans that visit, read and send less. Their copies must equal the source all the same.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::process::{Command, Stdio};

use quorate_archive::mirror::{self, Demand, Manifest, Options, Output, Scan, Scope, Written};

use crate::support::{Tree, ran_in_child};

/// Enough for changes to be tracked.
const IDLE_FILES: u64 = 5000;

/// Both ends of a standby copy.
struct Pair {
    source: Tree,
    copy: Tree,
    sent: Option<Manifest>,
    described: Option<Manifest>,
    settled_before: i64,
}

/// What an update has taken.
#[derive(Debug, Default)]
struct Cost {
    visited: u64,
    read: u64,
    sent: usize,
    read_back: u64,
    demand: u64,
}

fn file() -> File {
    tempfile::tempfile_in("/dev/shm").unwrap()
}

fn options(scope: Scope<'_>) -> Options<'_> {
    Options { scope, sends_pages: true, finds_renames: true, written: None }
}

impl Pair {
    fn new(script: &str) -> Self {
        let source = Tree::in_memory(script);
        Self { source, copy: Tree::in_memory(""), sent: None, described: None, settled_before: 0 }
    }

    /// Gives the source a file system on which no other test causes events. Needs a mount namespace.
    fn tracked(script: &str) -> Self {
        let mut pair = Self::new("mount -t tmpfs none \"$PWD\"");
        pair.source.run(&format!("mkdir idle; cd idle; seq {IDLE_FILES} | xargs touch; cd ..; {script}"));
        pair.update(Scope::Full);
        pair
    }

    /// Captures the changes, applies them as after a crash in the middle and one at the end, and reads the copy back.
    fn update(&mut self, scope: Scope<'_>) -> Cost {
        let mut cost = Cost::default();
        let progress = &mut |bytes| {
            cost.visited += u64::from(bytes == 0);
            cost.read += bytes;
            Ok(())
        };
        let previous = self.sent.as_ref();
        let settled_before = self.settled_before;
        let scan = Scan { root: &self.source.root(), previous, storage: file(), settled_before, progress };
        let capture = mirror::capture(scan, options(scope), file(), &mut None).unwrap();
        let mut patch = Vec::new();
        let sent = capture.finish(file(), Output::Patch(&mut patch), &mut |_| Ok(())).unwrap();
        cost.sent = patch.len();

        let root = self.copy.root();
        let mut demand = Demand::default();
        demand.add(&root, &mut patch.as_slice()).unwrap();
        cost.demand = demand.peak_bytes();
        let mut written = Written::default();
        for length in [patch.len() / 2, patch.len()] {
            assert_eq!(mirror::hold(&root, &mut &patch[..length]).is_ok(), length == patch.len());
        }
        for length in [patch.len() / 2, patch.len(), patch.len()] {
            mirror::release(&root, &mut patch.as_slice()).unwrap();
            let applied = mirror::apply_noting(&root, &mut &patch[..length], &mut written);
            assert_eq!(applied.is_ok(), length == patch.len(), "{applied:?}");
        }

        let progress = &mut |bytes| {
            cost.read_back += bytes;
            Ok(())
        };
        let previous = self.described.as_ref();
        let scan = Scan { root: &root, previous, storage: file(), settled_before: i64::MAX, progress };
        let reading = Options { written: Some(&written), sends_pages: false, ..options(Scope::Changed) };
        let described = mirror::scan_with(scan, reading, Output::None).unwrap();
        assert_eq!(described.digest(), sent.digest());
        let records = |manifest: &Manifest| {
            let mut bytes = Vec::new();
            manifest.write_to(&mut bytes).unwrap();
            bytes
        };
        assert!(records(&described) == records(&sent), "the manifests differ");
        assert_eq!(self.source.describe(""), self.copy.describe(""));
        self.sent = Some(sent);
        self.described = Some(described);
        cost
    }

    fn unmount(self) {
        self.source.run("umount -l \"$PWD\"");
    }
}

fn ran_with_own_mounts() -> bool {
    ran_in_child(Command::new("unshare").arg("--mount").arg(std::env::current_exe().unwrap()))
}

/// Changes among a few names, so that they meet each other's results. Those that make no sense at the time just fail.
fn random_changes(seed: &mut u64) -> String {
    let mut below = |limit: u64| {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (*seed >> 33) % limit
    };
    const PATHS: [&str; 10] = ["a", "b", "d", "d/a", "d/e", "d/e/b", "idle/25x", "z", "z/a", "z/e"];
    let changes = (0..1 + below(8)).map(|_| {
        let one = PATHS[below(10) as usize];
        let other = PATHS[below(10) as usize];
        let number = below(300_000);
        let change = match below(13) {
            0 | 1 => format!("seq {number} {} >{one}", number + number / 8),
            2 => format!("echo {number} | dd of={one} bs=1 seek={number} conv=notrunc"),
            3 => format!("truncate -s {number} {one}"),
            4 | 5 => format!("mv -T {one} {other}"),
            6 => format!("mv -T {one} swap && {{ mv -T {other} {one}; mv -T swap {other} || rm -r swap; }}"),
            7 => format!("ln -T {one} {other}"),
            8 => format!("rm -r {one}"),
            9 => format!("mkdir -p {one}"),
            10 => {
                format!("test -f {one} && mkdir t && {{ ln {one} t/link; echo {number} >>t/link; rm -r t; }}")
            }
            11 => format!("dd if=/dev/zero of={one} bs=4k seek={} count=20 conv=notrunc", number >> 12),
            _ => format!("chmod 7{}0 {one}; cp {one} new && mv -T new {one}", number % 8),
        };
        format!("{{ {change}; }} 2>/dev/null || :\n")
    });
    changes.collect()
}

#[test]
fn random_changes_are_followed_with_pages_and_renames() {
    for mut seed in 0..4 {
        let mut pair = Pair::new("mkdir -p d/e idle z; seq 50000 >a; seq 70000 >d/e/b");
        for _ in 0..40 {
            let changes = random_changes(&mut seed);
            println!("{changes}");
            pair.source.run(&changes);
            pair.update(Scope::Untracked);
        }
    }
}

#[test]
fn random_changes_are_followed_without_visiting_idle_files_as_root() {
    if ran_with_own_mounts() {
        return;
    }
    let mut pair = Pair::tracked("mkdir -p d/e z; seq 50000 >a; seq 70000 >d/e/b");
    let mut seed = 7;
    for _ in 0..40 {
        let changes = random_changes(&mut seed);
        pair.source.run(&changes);
        let cost = pair.update(Scope::ChangedOrOpen(&|| Some(BTreeSet::new())));
        assert!(cost.visited < 50, "{cost:?} after {changes}");
    }
    pair.unmount();
}

#[test]
fn a_write_through_a_mapping_is_found_while_it_is_open_and_once_it_is_closed_as_root() {
    if ran_with_own_mounts() {
        return;
    }
    const WRITER: &str = "import mmap, os, sys
descriptor = os.open(sys.argv[1], os.O_RDWR); mapped = mmap.mmap(descriptor, 0); os.close(descriptor)
for line in sys.stdin: mapped[:1] = line[:1].encode(); print(flush=True)";
    let mut pair = Pair::tracked("echo 0 >mapped");
    let path = pair.source.path("mapped");
    let inode = path.metadata().unwrap().ino();
    let mut command = Command::new("python3");
    command.args(["-c", WRITER]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().unwrap();
    let mut lines = BufReader::new(writer.stdout.take().unwrap()).lines();
    let mut write = |digit: u8| {
        writeln!(writer.stdin.as_mut().unwrap(), "{digit}").unwrap();
        lines.next().unwrap().unwrap();
    };
    for digit in 1..3 {
        write(digit);
        assert_eq!(pair.update(Scope::ChangedOrOpen(&|| Some(BTreeSet::from([inode])))).visited, 1);
    }
    write(3);
    assert!(pair.update(Scope::ChangedOrOpen(&|| None)).visited > IDLE_FILES);
    write(4);
    writer.wait().unwrap();
    assert_eq!(pair.update(Scope::ChangedOrOpen(&|| Some(BTreeSet::new()))).visited, 1);
    pair.unmount();
}

#[test]
fn lost_events_and_other_file_systems_lead_to_a_full_scan_as_root() {
    if ran_with_own_mounts() {
        return;
    }
    let mut pair = Pair::tracked("echo 1 >rows; mkdir mount");
    let nothing_open = Scope::ChangedOrOpen(&|| Some(BTreeSet::new()));
    let limit: u32 =
        fs::read_to_string("/proc/sys/fs/fanotify/max_queued_events").unwrap().trim().parse().unwrap();
    pair.source.run(&format!("mkdir t; cd t; seq {limit} | xargs touch; cd ..; rm -r t; echo 2 >rows"));
    assert!(pair.sent.as_ref().unwrap().has_lost_track());
    assert!(pair.update(nothing_open).visited > IDLE_FILES);
    assert!(!pair.sent.as_ref().unwrap().has_lost_track());
    assert_eq!(pair.update(nothing_open).visited, 0);

    pair.source.run("mount -t tmpfs none mount");
    pair.update(Scope::Full);
    pair.source.run("echo 3 >mount/rows");
    assert!(pair.update(nothing_open).visited > IDLE_FILES);
    pair.unmount();
}

#[test]
fn renamed_files_are_neither_sent_nor_read_and_need_no_space() {
    let mut pair = Pair::new("mkdir photos; for i in $(seq 300); do seq $i 20000 >photos/$i; done");
    pair.settled_before = i64::MAX;
    pair.update(Scope::Untracked);
    for change in ["mv photos holiday", "mv holiday zoo; mkdir holiday"] {
        pair.source.run(change);
        let cost = pair.update(Scope::Untracked);
        assert!(cost.read == 0 && cost.sent < 300 * 100 && cost.demand < 300 * 300, "{cost:?}");
    }
}

#[test]
fn rotated_logs_are_not_sent_again() {
    let mut pair = Pair::new("seq 100000 >log; seq 5 100000 >log.1");
    pair.update(Scope::Untracked);
    pair.source.run("echo last >>log; mv log.1 log.2; mv log log.1; echo first >log");
    let cost = pair.update(Scope::Untracked);
    assert!(cost.sent < 70_000, "{cost:?}");
}

#[test]
fn a_large_busy_file_costs_its_changed_pages() {
    let mut pair = Pair::new("seq 2500000 >table");
    let table = File::options().write(true).open(pair.source.path("table")).unwrap();
    pair.update(Scope::Untracked);
    // This one learns the hashes of the pages.
    pair.update(Scope::Untracked);
    (0..10).for_each(|number| table.write_all_at(b"changed", number * 1_000_000).unwrap());
    let cost = pair.update(Scope::Untracked);
    assert!(cost.sent < 11 * 4096 && cost.read_back <= 11 << 16 && cost.demand == 0, "{cost:?}");
}

#[test]
fn the_demand_is_what_a_patch_adds_beyond_what_it_frees() {
    let mut pair = Pair::new("head -c 3000000 /dev/urandom >old");
    let in_megabytes = |cost: Cost| (cost.demand + 500_000) / 1_000_000;
    assert_eq!(in_megabytes(pair.update(Scope::Untracked)), 3);
    pair.source.run("head -c 4000000 /dev/urandom >new; rm old");
    assert_eq!(in_megabytes(pair.update(Scope::Untracked)), 1);
    pair.source.run("truncate -s 1000000 new; head -c 2000000 /dev/urandom >another");
    assert_eq!(in_megabytes(pair.update(Scope::Untracked)), 0);
}

#[test]
fn a_thorough_scan_of_a_copy_finds_what_reading_back_has_left_out() {
    let mut pair = Pair::new("seq 100000 >table");
    pair.update(Scope::Untracked);
    pair.source.run("echo more >>table");
    pair.update(Scope::Untracked);
    let read = |scope| {
        let mut read = 0;
        let progress = &mut |bytes| {
            read += bytes;
            Ok(())
        };
        let previous = pair.described.as_ref();
        let scan = Scan { root: &pair.copy.root(), previous, storage: file(), settled_before: 0, progress };
        mirror::scan_with(scan, options(scope), Output::None).unwrap();
        read
    };
    assert_eq!(
        [Scope::Changed, Scope::Full].map(read),
        [0, pair.copy.path("table").metadata().unwrap().len()]
    );
}
