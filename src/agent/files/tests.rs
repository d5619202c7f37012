//! Deliveries into real directories.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use prost::Message as _;
use quorate_model::files::{FileEntry, FileKind, FileListing, FilePack, SINGLE_FILE};
use quorate_model::options::FilesOptions;
use quorate_pki::Checksum;
use quorate_runtime::docker::copy_time;
use quorate_wire::common::{FileOrigin, ImageBlob};

use super::commit::Writer;
use super::record::Delivery;
use super::tree::Tree;
use super::upload::Source;
use super::{deliver, require_single_file};

const TIME_NS: i64 = 1_700_000_000_123_456_789;

/// A volume, and the number of its last task.
struct Volume {
    root: tempfile::TempDir,
    task: u64,
    copied: Vec<PathBuf>,
    /// That of the next uploads.
    origin: Option<FileOrigin>,
    writer: Option<Writer>,
}

/// `dir/` is a directory, `path -> target` a link, and `path=content` a file.
fn entry(text: &str) -> (FileEntry, &str) {
    let (path, kind, content, target) = match (text.split_once(" -> "), text.split_once('=')) {
        (Some((path, target)), _) => (path, FileKind::Link, "", target),
        (_, Some((path, content))) => (path, FileKind::File, content, ""),
        _ => (text.trim_end_matches('/'), FileKind::Directory, "", ""),
    };
    let mut checksum = Checksum::default();
    checksum.update(content.as_bytes());
    let entry = FileEntry {
        path: path.to_owned().into(),
        kind: kind.into(),
        mode: if kind == FileKind::File { 0o640 } else { 0o750 },
        uid: nix::unistd::geteuid().as_raw(),
        gid: nix::unistd::getegid().as_raw(),
        modified_ns: TIME_NS,
        size_bytes: content.len() as u64,
        digest: if kind == FileKind::File { checksum.hex() } else { String::new() },
        target: target.to_owned().into(),
        sealed: false,
    };
    (entry, content)
}

impl Volume {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("data")).unwrap();
        Self { root, task: 0, copied: Vec::new(), origin: None, writer: None }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join("data").join(path)
    }

    fn write(&self, path: &str, content: &str) {
        fs::write(self.path(path), content).unwrap();
    }

    /// Delivers for a new task of the job `web`, and returns the conflicts.
    fn up(&mut self, entries: &[&str]) -> Vec<String> {
        self.task += 1;
        self.deliver("web", self.task, entries, false)
    }

    /// The next uploads are commits, for a container of this name and user.
    fn follow_git(&mut self, container: &str, user: u32) {
        self.origin = Some(FileOrigin { is_commit: true, ..FileOrigin::default() });
        self.writer = (user != 0).then(|| Writer { name: container.to_owned(), owner: (user, user) });
    }

    /// The recorded owners, which only root can apply.
    fn owners(&self) -> Vec<u32> {
        let file = crate::volumes::delivery_record::file(&self.root.path().join("data"));
        super::record::Record::load(&file).unwrap().unwrap().entries.iter().map(|entry| entry.uid).collect()
    }

    fn deliver(&self, job: &str, task: u64, entries: &[&str], adds_only: bool) -> Vec<String> {
        let store = tempfile::tempdir().unwrap();
        let (listed, contents): (Vec<FileEntry>, String) =
            [&["/"], entries].concat().into_iter().map(entry).unzip();
        fs::write(store.path().join("pack"), &contents).unwrap();
        let blob = Some(ImageBlob { digest: "pack".into(), size_bytes: contents.len() as u64 });
        let listing = FileListing {
            packs: vec![FilePack { blob, entries: listed }],
            adds_only,
            origin: self.origin.clone(),
        };
        fs::write(store.path().join("listing"), listing.encode_to_vec()).unwrap();
        let source = Source { listing: store.path().join("listing"), packs: store.path().to_owned() };
        let delivery = Delivery { upload: entries.join(" "), task, ..Delivery::default() };
        let data = self.root.path().join("data");
        let conflicts =
            deliver::once(&data, job, delivery, &self.copied, self.writer.as_ref(), || source.open(&[]))
                .unwrap();
        conflicts.into_keys().map(|path| String::from_utf8(path).unwrap()).collect()
    }

    /// The content in the notation of [`entry`].
    fn list(&self) -> Vec<String> {
        fn walk(root: &Path, directory: &Path, all: &mut Vec<String>) {
            for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
                let name = path.strip_prefix(root).unwrap().display();
                if let Ok(target) = fs::read_link(&path) {
                    all.push(format!("{name} -> {}", target.display()));
                } else if path.is_dir() {
                    all.push(format!("{name}/"));
                    walk(root, &path, all);
                } else {
                    all.push(format!("{name}={}", fs::read_to_string(&path).unwrap()));
                }
            }
        }
        let mut all = Vec::new();
        walk(&self.path(""), &self.path(""), &mut all);
        all.sort();
        all
    }
}

#[test]
fn a_tree_arrives_with_its_links_modes_and_times() {
    let mut volume = Volume::new();
    let tree = ["a/", "a/b=1", "empty/", "link -> a/b", "none="];
    assert!(volume.up(&tree).is_empty());
    assert_eq!(volume.list(), tree);
    for (path, mode) in [("", 0o750), ("a", 0o750), ("a/b", 0o640)] {
        let metadata = fs::metadata(volume.path(path)).unwrap();
        assert_eq!(metadata.mode() & 0o7777, mode, "{path}");
        assert_eq!(metadata.mtime() * 1_000_000_000 + metadata.mtime_nsec(), TIME_NS, "{path}");
    }
}

#[test]
fn the_changes_of_both_sides_are_merged() {
    let mut volume = Volume::new();
    volume.up(&["edited=1", "gone/", "gone/a=1", "kind=1", "old-name=x", "theirs=1", "unwanted=1"]);
    volume.write("theirs", "2");
    volume.write("upload", "new");
    fs::remove_file(volume.path("unwanted")).unwrap();
    fs::set_permissions(volume.path("edited"), fs::Permissions::from_mode(0o600)).unwrap();
    assert!(volume.up(&["edited=2", "kind/", "kind/a=1", "new-name=x", "theirs=1", "unwanted=1"]).is_empty());
    assert_eq!(volume.list(), ["edited=2", "kind/", "kind/a=1", "new-name=x", "theirs=2", "upload=new"]);
    assert_eq!(fs::metadata(volume.path("edited")).unwrap().mode() & 0o777, 0o600);
    assert_eq!(fs::read_to_string(volume.root.path().join("quorate-files/removed/gone/a")).unwrap(), "1");
}

#[test]
fn a_conflict_overwrites_nothing_and_is_reported_until_it_is_resolved() {
    let mut volume = Volume::new();
    volume.up(&["both=1", "deleted=1", "dir/"]);
    for path in ["both", "deleted", "dir/upload", "new"] {
        volume.write(path, "c");
    }
    let wanted = ["both=2", "new=2"];
    assert_eq!(volume.up(&wanted), ["both", "deleted", "dir", "new"]);
    assert_eq!(volume.list(), ["both=c", "deleted=c", "dir/", "dir/upload=c", "new=c"]);
    assert_eq!(volume.up(&wanted), ["both", "new"]);
    fs::remove_file(volume.path("both")).unwrap();
    volume.write("new", "2");
    assert!(volume.up(&wanted).is_empty());
    assert_eq!(fs::read_to_string(volume.path("both")).unwrap(), "2");
}

#[test]
fn a_database_that_a_container_has_written_gets_no_file() {
    let mut volume = Volume::new();
    volume.up(&["app.db=1", "app.db-wal=1", "pg/", "pg/PG_VERSION=17", "pg/a=1", "pg/b=1", "ro.db=1"]);
    volume.write("app.db", "22");
    fs::remove_file(volume.path("app.db-wal")).unwrap();
    volume.write("pg/a", "22");
    let conflicts =
        volume.up(&["app.db=1", "app.db-wal=3", "pg/", "pg/PG_VERSION=17", "pg/a=1", "pg/c=3", "ro.db=3"]);
    assert_eq!(conflicts, ["app.db-wal", "pg/b", "pg/c"]);
    assert_eq!(volume.list(), ["app.db=22", "pg/", "pg/PG_VERSION=17", "pg/a=22", "pg/b=1", "ro.db=3"]);
}

#[test]
fn a_link_that_a_container_has_planted_is_not_followed() {
    let mut volume = Volume::new();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("a"), "1").unwrap();
    volume.up(&["dir/", "dir/a=1", "file=1"]);
    fs::remove_dir_all(volume.path("dir")).unwrap();
    fs::remove_file(volume.path("file")).unwrap();
    symlink(outside.path(), volume.path("dir")).unwrap();
    symlink(outside.path().join("a"), volume.path("file")).unwrap();
    assert_eq!(volume.up(&["dir/", "dir/b=2", "file=2"]), ["dir/b", "file"]);
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(outside.path().join("a")).unwrap(), "1");
}

#[test]
fn an_older_task_or_another_job_undoes_no_edit() {
    let volume = Volume::new();
    volume.deliver("web", 1, &["a=1"], false);
    volume.deliver("worker", 2, &["a=1"], false);
    volume.deliver("web", 3, &["a=2"], false);
    volume.deliver("web", 1, &["a=1"], false);
    volume.deliver("worker", 4, &["a=1"], false);
    assert_eq!(volume.list(), ["a=2"]);
    volume.deliver("web", 5, &["a=1"], false);
    assert_eq!(volume.list(), ["a=1"], "a rollback");
}

#[test]
fn a_checkout_without_the_data_deletes_nothing() {
    let volume = Volume::new();
    volume.deliver("web", 1, &["photo=1"], false);
    volume.deliver("web", 2, &[".gitkeep="], true);
    assert_eq!(volume.list(), [".gitkeep=", "photo=1"]);
}

#[test]
fn a_volume_that_0_2_0_has_filled_keeps_what_its_containers_did() {
    let mut volume = Volume::new();
    volume.write("untouched", "1");
    let copied_at = SystemTime::UNIX_EPOCH + Duration::from_secs(copy_time(b"1"));
    fs::File::open(volume.path("untouched")).unwrap().set_modified(copied_at).unwrap();
    volume.write("app.db", "1003");
    volume.copied = vec!["deleted".into()];
    let wanted = ["app.db=3", "app.db-wal=3", "deleted=1", "new=1", "untouched=2"];
    assert_eq!(volume.up(&wanted), ["app.db", "app.db-wal"]);
    assert_eq!(volume.list(), ["app.db=1003", "new=1", "untouched=2"]);
    assert!(volume.up(&wanted).is_empty());
}

#[test]
fn the_settings_of_a_database_are_delivered() {
    let mut volume = Volume::new();
    volume.up(&["PG_VERSION=17", "postgresql.conf=1"]);
    volume.write("rows", "1");
    assert!(volume.up(&["PG_VERSION=17", "postgresql.conf=2"]).is_empty());
    assert_eq!(volume.list(), ["PG_VERSION=17", "postgresql.conf=2", "rows=1"]);
}

#[test]
fn a_file_that_a_container_has_mounted_keeps_its_inode() {
    let mut volume = Volume::new();
    volume.up(&["state=long"]);
    let data = volume.root.path().join("data");
    let mounted = super::tree::Tree::open(&data).unwrap().handle(b"state").unwrap();
    deliver::keep_inode(&data, &mounted).unwrap();
    assert!(volume.up(&["state=2"]).is_empty());
    assert_eq!(fs::read_to_string(mounted.path()).unwrap(), "2");
    assert_eq!(volume.list(), ["state=2"]);
}

#[test]
fn a_rollback_waits_for_the_other_jobs_that_have_the_newer_files() {
    let volume = Volume::new();
    for (job, task, entry) in
        [("web", 1, "a=1"), ("worker", 2, "a=1"), ("worker", 3, "a=2"), ("web", 4, "a=2")]
    {
        volume.deliver(job, task, &[entry], false);
    }
    assert_eq!(volume.deliver("web", 5, &["a=1"], false), [""]);
    assert_eq!(volume.list(), ["a=2"]);
    assert!(volume.deliver("worker", 6, &["a=1"], false).is_empty());
    assert_eq!(volume.list(), ["a=1"]);
}

#[test]
fn a_missing_single_file_does_not_become_a_directory() {
    let volume = Volume::new();
    let is_mountable = |source: &str| {
        let files =
            FilesOptions { source: source.into(), path: SINGLE_FILE.into(), ..FilesOptions::default() };
        require_single_file(&Tree::open(&volume.path("")).unwrap(), &files).is_ok()
    };
    assert!(!is_mountable("./data.sqlite"));
    assert!(is_mountable("./data"));
    volume.write(SINGLE_FILE, "rows");
    assert!(is_mountable("./data.sqlite"));
}

#[test]
fn a_commit_removes_only_what_commits_have_delivered() {
    let mut volume = Volume::new();
    let working_tree = ["albums/", "albums/a=1", "both=1"];
    for _rollback in 0..2 {
        volume.origin = None;
        volume.up(&working_tree);
        volume.follow_git("web", 0);
        assert!(volume.up(&["both=2", "new=1"]).is_empty());
        assert_eq!(volume.list(), ["albums/", "albums/a=1", "both=2", "new=1"]);
        assert!(volume.up(&["other=1"]).is_empty());
        assert_eq!(volume.list(), ["albums/", "albums/a=1", "other=1"]);
    }
}

#[test]
fn a_commit_removes_what_a_commit_of_an_earlier_release_has_delivered() {
    let mut volume = Volume::new();
    let earlier_commit = "deleted-by-the-next-commit=1".to_owned();
    volume.up(&[earlier_commit.as_str()]);
    volume.origin = Some(FileOrigin { is_commit: true, earlier_commit, ..FileOrigin::default() });
    volume.up(&["new=1"]);
    assert_eq!(volume.list(), ["new=1"]);
}

#[test]
fn a_commits_files_belong_to_the_first_unprivileged_writer() {
    let mut volume = Volume::new();
    for (container, user, expected) in [("root", 0, 0), ("web", 7, 7), ("other", 8, 7), ("web", 9, 9)] {
        volume.follow_git(container, user);
        volume.task += 1;
        volume.deliver("web", volume.task, &[".gitkeep="], true);
        assert_eq!(volume.owners(), [expected; 2], "{container}");
    }
}

#[test]
fn a_takeover_keeps_owners() {
    let mut volume = Volume::new();
    volume.up(&["a=1"]);
    volume.follow_git("web", 7);
    volume.up(&["a=2", "b=1"]);
    let before = nix::unistd::geteuid().as_raw();
    assert_eq!(volume.owners(), [before, before, 7]);
}
