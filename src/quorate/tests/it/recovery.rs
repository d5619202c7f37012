//! Backup, restore and recovery against a real manager, including the safety checks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

/// A single manager, killed on drop.
struct Manager {
    dir: TempDir,
    api: String,
    flags: Vec<String>,
    process: Child,
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.kill();
    }
}

fn free() -> String {
    quorate_base::test_util::ReservedPort::new().unwrap().leak().to_string()
}

fn command(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.env("XDG_CONFIG_HOME", "/nonexistent").args(args).stdin(Stdio::null());
    command
}

fn quorate(args: &[&str]) -> (i32, String, String) {
    let output = command(args).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// The flags of a manager with ports of its own.
fn flags(name: &str, data: &Path) -> Vec<String> {
    let [api, agents, raft, admin] = [(); 4].map(|()| free());
    let data = data.to_str().unwrap().to_owned();
    let flags = [("--name", name.to_owned()), ("--data-dir", data), ("--api-listen", api)];
    let more = [("--agents-listen", agents), ("--raft-listen", raft), ("--admin-listen", admin)];
    flags.into_iter().chain(more).flat_map(|(flag, value)| [flag.to_owned(), value]).collect()
}

fn run(flags: &[String]) -> Child {
    let mut manager = command(&["manager", "run"]);
    manager.args(flags).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

impl Manager {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let flags = flags("m1", &dir.path().join("m1"));
        let manager = Self { api: flags[5].clone(), process: run(&flags), flags, dir };
        manager.ready();
        manager
    }

    /// Waits until linearizable reads succeed.
    fn ready(&self) {
        let args = ["-m", &self.api, "job", "ls", "--timeout", "9s"];
        let tries = (0..10).map(|_| quorate(&args)).find(|(code, ..)| *code == 0);
        assert!(tries.is_some(), "the manager does not come up: {:?}", quorate(&args));
    }

    fn kill(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

/// The contents of every file under a directory.
fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(content(&path))
        } else {
            drop(all.insert(path.clone(), fs::read(&path).unwrap()))
        }
    }
    all
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target)
        } else {
            let _bytes = fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn a_backup_is_saved_checked_and_restored_and_never_over_data() {
    let mut manager = Manager::start();
    let job = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/jobs/web-process.yaml");
    let (code, _, err) = quorate(&["-m", &manager.api, "run", "-d", job]);
    assert_eq!(code, 0, "{err}");
    let file = manager.path("a.backup");
    let file = file.to_str().unwrap();
    let (code, out, err) = quorate(&["-m", &manager.api, "snapshot", "save", file]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.contains("holds     jobs 1, ") && out.trim_end().ends_with(file), "{out}");
    let told = |out: &str| serde_json::from_str::<Value>(out).unwrap();
    // Another cluster's backup is not overwritten.
    let other = Manager::start();
    let (code, _, err) = quorate(&["-m", &other.api, "snapshot", "save", file]);
    assert!(code == 7 && err.contains("is a backup of another cluster, "), "{code}: {err}");
    drop(other);
    let (code, out, _) = quorate(&["snapshot", "inspect", file, "-o", "json"]);
    assert_eq!((code, told(&out)["managers"][0]["name"].as_str()), (0, Some("m1")), "{out}");

    let restore = |flags: &[String]| {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        quorate(&[&["snapshot", "restore", file], flags.as_slice()].concat())
    };
    // Restoring is refused while the cluster is running.
    let mut other = flags("m2", &manager.path("m2"));
    let managers = format!("m1={},m2={}", manager.flags[9], other[9]);
    other.extend(["--managers".to_owned(), managers]);
    let (code, _, err) = restore(&other);
    assert_eq!((code, err.contains("this backup's cluster is still up: m1 is running")), (7, true), "{err}");
    assert!(!manager.path("m2").exists());

    // Restoring into a non-empty directory is refused.
    manager.kill();
    let data = manager.path("m1");
    let before = content(&data);
    let (code, _, err) = restore(&manager.flags);
    assert_eq!(code, 7, "{err}");
    assert!(err.contains("is not empty: nothing in it was changed"), "{err}");
    assert_eq!(content(&data), before);

    fs::rename(&data, manager.path("old")).unwrap();
    let (code, out, err) = restore(&manager.flags);
    assert_eq!((code, err.as_str()), (0, ""), "{out}");
    manager.process = run(&manager.flags);
    manager.ready();
    assert_eq!(quorate(&["-m", &manager.api, "job", "ls", "-q"]).1, "default/web\n");

    // One flipped bit.
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
    let fresh = flags("m1", &manager.path("fresh"));
    for (code, _, err) in [quorate(&["snapshot", "inspect", file]), restore(&fresh)] {
        assert_eq!(code, 5, "{err}");
        assert!(err.contains("is damaged: "), "{err}");
    }
    assert!(!manager.path("fresh").exists(), "nothing was begun");
}

#[test]
fn the_most_recent_data_directory_is_chosen() {
    let mut manager = Manager::start();
    let data = manager.path("m1");
    let copied = manager.path("copy");
    copy(&data, &copied);
    let job = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/jobs/web-process.yaml");
    assert_eq!(quorate(&["-m", &manager.api, "run", "-d", job]).0, 0);
    manager.kill();
    let mut other = Manager::start();
    other.kill();
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let older = text(&copied);
    let newer = text(&data);
    fs::create_dir(manager.path("strange")).unwrap();
    let strange = text(&manager.path("strange"));
    let of = |dirs: &[&str], more: &[&str]| {
        let dirs = dirs.iter().flat_map(|dir| ["--data-dir", dir]);
        let args = ["cluster", "recover"].into_iter().chain(dirs).chain(more.iter().copied());
        quorate(&args.collect::<Vec<_>>())
    };
    let (code, out, err) = of(&[&older, &strange, &newer], &["--dry-run", "-o", "json"]);
    assert_eq!((code, err.as_str()), (0, ""));
    let found: Value = serde_json::from_str(&out).unwrap();
    let chosen = |row: &&Value| row["chosen"] == true;
    let rows = found["dataDirs"].as_array().unwrap();
    let best: Vec<_> = rows.iter().filter(chosen).map(|row| &row["dataDir"]).collect();
    assert_eq!((rows.len(), best), (3, vec![&Value::from(newer.clone())]), "{out}");
    assert!(out.contains("is not a Quorate data directory"), "{out}");
    let (code, _, err) = of(&[&newer, &text(&other.path("m1"))], &["--yes"]);
    assert!(code == 5 && err.contains("belong to different clusters"), "{err}");
    // An unreadable directory may hold the newest data.
    let (code, _, err) = of(&[&older, &text(&manager.path("nowhere"))], &["--yes"]);
    assert!(code == 1 && err.contains("could not be read: "), "{code}: {err}");
}

#[test]
fn recovery_requires_the_cluster_to_be_down() {
    let mut manager = Manager::start();
    let data = manager.path("m1");
    let copied = manager.path("copy");
    let recover = |dir: &Path, more: &[&str]| {
        let args = ["cluster", "recover", "--data-dir", dir.to_str().unwrap()];
        quorate(&[args.as_slice(), more].concat())
    };
    // On the directory of a running manager.
    let (code, _, err) = recover(&data, &["--yes"]);
    assert_eq!(code, 7, "{err}");
    assert!(err.contains(&format!("is in use by process {}", manager.process.id())), "{err}");
    // On a copy, while the cluster has its quorum.
    copy(&data, &copied);
    let before = content(&copied);
    let (code, _, err) = recover(&copied, &["--yes"]);
    assert_eq!(code, 7, "{err}");
    assert!(err.contains("the cluster still has quorum: 1 of 1 managers are running"), "{err}");
    // A manager with another name cannot use the copy.
    let other = command(&["manager", "run"]).args(flags("m2", &copied)).output().unwrap();
    let err = String::from_utf8(other.stderr).unwrap();
    assert!(!other.status.success() && err.contains("belongs to manager \"m1\", this is \"m2\""), "{err}");
    fs::write(copied.join("lock"), &before[&copied.join("lock")]).unwrap();
    assert_eq!(content(&copied), before);

    manager.kill();
    let before = content(&data);
    let (code, out, err) = recover(&data, &["--dry-run"]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.contains("acknowledged write"), "{out}");
    let (code, _, err) = recover(&data, &[]);
    assert!(code == 2 && err.contains("add --yes"), "{err}");
    assert_eq!(content(&data), before, "looking changes nothing");
    let (code, out, err) = recover(&data, &["--yes"]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.contains("manager m1 begins epoch "), "{out}");
    // A second recovery is refused until the manager has run.
    let begun = content(&data);
    let (code, out, err) = recover(&data, &["--yes"]);
    assert!(code == 7 && err.contains("m1 was already recovered or restored: nothing"), "{code}: {err}");
    assert!(out.contains("has not run since: start it") && !out.contains("acknowledged"), "{out}");
    assert_eq!(content(&data), begun);
    let before = err.split("--data-dir ").nth(1).unwrap().trim();
    let (code, out, _) = recover(Path::new(before), &["--dry-run"]);
    assert!(code == 0 && out.contains("acknowledged write"), "{out}");
    manager.process = run(&manager.flags);
    manager.ready();
    manager.kill();
    let (code, out, err) = recover(&data, &["--yes"]);
    assert!(code == 0 && out.contains("no acknowledged write of epoch "), "{out}{err}");

    fs::write(data.join("header"), "torn").unwrap();
    let (code, _, err) = recover(&data, &["--yes"]);
    assert!(code == 5 && err.contains("header is damaged: ") && !err.contains("start again"), "{err}");
}
