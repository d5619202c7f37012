//! Secrets and configs on a real mTLS cluster, and its restore.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use quorate_base::test_util::ReservedPort;
use quorate_storage::SnapshotFile;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::home::Home;

/// Every secret value starts with this.
const MARKER: &str = "q7Marker3x";
const JOB: &str = "\
apiVersion: quorate/v1
name: web
env: {PASSWORD: {secret: DB_password}, CONTROL: plain-control}
secrets: [DB_password]
configs: [site.conf]
restart: {delay: 100ms}
stop: {grace: 1s}
update: {minHealthy: 0s}
";

/// A node's process, killed on drop.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct Bed {
    home: Home,
    tmpfs: TempDir,
    /// The command that sets up the dedicated manager m1.
    init: String,
}

fn port() -> String {
    ReservedPort::new().unwrap().leak().to_string()
}

impl Bed {
    /// Starts a manager and an agent, and creates the secret and the config of [`JOB`].
    fn start(runtime: &str) -> (Self, Daemon, Daemon) {
        let ports =
            ["api", "agents", "raft", "admin"].map(|name| format!("--set manager.{name}.listen={}", port()));
        let node = "--foreground --listen 127.0.0.1 -o jsonl";
        let init = format!(
            "cluster init {node} --dedicated --name m1 {} --set manager.nodes.lease=60s",
            ports.join(" ")
        );
        let bed = Self { home: Home::new(), tmpfs: tempfile::tempdir_in("/dev/shm").unwrap(), init };
        let (manager, created) = bed.set_up("m1", &bed.init);
        let [token, address, key] =
            ["agentToken", "address", "unlockKey"].map(|field| created[field].as_str().unwrap());
        bed.home.write("input/unlock.key", key);
        let join = format!(
            "cluster join {node} --name n1 --token {token} {address} --runtime {runtime} --set agent.admin.listen={} \
             --set agent.secrets_dir={} --set agent.pressure.disk_used_percent=100",
            port(),
            bed.tmpfs.path().display()
        );
        let (agent, _) = bed.set_up("n1", &join);
        bed.home.write("input/one", &format!("{MARKER}-one\n"));
        bed.home.write("input/site", "site");
        bed.home.ok("quorate secret create DB_password < input/one");
        bed.home.ok("quorate config create site.conf input/site");
        (bed, manager, agent)
    }

    fn spawn(&self, node: &str, command: &str) -> Daemon {
        let out = File::create(self.home.path(&format!("{node}.out"))).unwrap();
        let log = File::options().append(true).create(true).open(self.home.path("nodes.log")).unwrap();
        let line = format!("quorate {command} --data-dir {node} --log-level info,quorate=trace,openraft=off");
        Daemon(self.home.command(&line).stdout(out).stderr(log).spawn().unwrap())
    }

    fn set_up(&self, node: &str, command: &str) -> (Daemon, Value) {
        let mut daemon = self.spawn(node, command);
        let out = format!("{node}.out");
        self.until("the node is ready", || {
            assert!(daemon.0.try_wait().unwrap().is_none(), "{}", self.home.read("nodes.log"));
            self.home.read(&out).ends_with('\n')
        });
        (daemon, serde_json::from_str(&self.home.read(&out)).unwrap())
    }

    fn until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let clock = quorate_base::Clock::system();
        let deadline = clock.monotonic().saturating_add(Duration::from_secs(60));
        while !condition() {
            assert!(
                clock.monotonic() < deadline,
                "timed out waiting until {what}\n{}",
                self.home.read("nodes.log")
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Runs a task that copies its values to `input/seen`, and exits when that file is removed.
    fn run_process(&self) {
        let script =
            "echo $PASSWORD $(cat $QUORATE_SECRETS_DIR/DB_password $QUORATE_CONFIGS_DIR/site.conf) > seen
            while [ -e seen ]; do sleep 0.1; done";
        self.home.write("input/task.sh", script);
        let dir = self.home.path("input");
        self.home.write(
            "web.yaml",
            &format!("{JOB}runtime: process\ncommand: [sh, task.sh]\nworkdir: {}", dir.display()),
        );
        self.home.ok("quorate run web.yaml");
        self.sees("one");
    }

    fn sees(&self, version: &str) {
        let expected = format!("{MARKER}-{version} {MARKER}-{version} site\n");
        self.until(&expected, || {
            fs::read_to_string(self.home.path("input/seen")).is_ok_and(|seen| seen == expected)
        });
    }

    fn crash_task(&self) {
        fs::remove_file(self.home.path("input/seen")).unwrap();
    }

    /// Empties the tmpfs, as a reboot does.
    fn clear_tmpfs(&self) {
        fs::read_dir(&self.tmpfs)
            .unwrap()
            .for_each(|entry| fs::remove_dir_all(entry.unwrap().path()).unwrap());
    }

    /// The files other than the test's input that contain `text` once they are decompressed.
    fn containing(&self, text: &str) -> Vec<String> {
        let contains = |path: &PathBuf| {
            let mut bytes = fs::read(path).unwrap_or_default();
            if let Ok(snapshot) = SnapshotFile::load(path) {
                snapshot.read(|state| state.read_to_end(&mut bytes)).unwrap();
            }
            let bytes = zstd::decode_all(bytes.as_slice()).unwrap_or(bytes);
            String::from_utf8_lossy(&bytes).contains(text)
        };
        let root = self.home.path("");
        let found =
            files(&root).into_iter().filter(|path| !path.starts_with(root.join("input"))).filter(contains);
        found.map(|path| path.strip_prefix(&root).unwrap().display().to_string()).collect()
    }
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => Vec::from_iter(path.is_file().then(|| path.to_owned())),
    }
}

#[test]
fn a_secret_reaches_its_task_and_no_file_log_backup_or_bundle() {
    let (bed, _manager, _agent) = Bed::start("process");
    let home = &bed.home;
    bed.run_process();
    home.write("input/two", &format!("{MARKER}-two"));
    assert!(home.ok("quorate secret rotate DB_password input/two").contains("version 2; updating web"));
    assert_eq!(home.ok("quorate exec 'web[0]' -- printenv PASSWORD"), format!("{MARKER}-two\n"));
    assert!(home.ok("quorate run web.yaml").contains("unchanged"));
    home.ok("quorate job revert web 1");
    bed.sees("one");

    home.write("input/big", &MARKER.repeat(51_201));
    home.write("input/wrong.key", &format!("QKEY-1-{}", "A".repeat(43)));
    for (code, command, message) in [
        (5, "secret create big input/big", "at most 500 KiB"),
        (5, "secret create empty", "must not be empty"),
        (5, &format!("secret create inline {MARKER}"), "give the path of a file"),
        (7, "secret create DB_password input/one", "already exists"),
        (6, "secret rotate missing input/one", "there is no secret default/missing"),
        (7, "secret rm DB_password -y", "in use by web"),
        (5, "cluster unlock < input/wrong.key", "wrong unlock key"),
        (5, "cluster unlock < input/one", "invalid unlock key"),
    ] {
        let (_, error) = home.exits(code, &format!("quorate {command}"));
        assert!(error.contains(message) && !error.contains(MARKER), "{command}: {error}");
    }

    home.ok("quorate snapshot save a.backup");
    let bundle = home.ok("quorate debug bundle --include-env --out bundle.tar.zst");
    assert!(bundle.contains("manager_m1/logs.jsonl") && bundle.contains("node_n1/logs.jsonl"), "{bundle}");
    home.ok("quorate secret inspect DB_password -o json > inspect.json");
    let control = bed.containing("plain-control");
    for place in ["a.backup", "bundle.tar.zst", "m1/manager/log", "n1/agent/ledger", "n1/agent/tasks"] {
        assert!(control.iter().any(|path| path.starts_with(place)), "the search misses {place}: {control:?}");
    }
    assert_eq!(bed.containing(MARKER), [""; 0]);
    assert_eq!(bed.containing("QKEY-1-"), ["m1.out"]);
    let mut keys = bed.containing("PRIVATE KEY");
    keys.sort();
    assert_eq!(keys, ["m1/tls/node-key.pem", "n1/tls/node-key.pem"]);

    home.ok("quorate stop web -y");
    bed.until("the values leave the node", || files(bed.tmpfs.path()).is_empty());
    home.ok("quorate stop web --purge -y");
    home.ok("quorate secret rm DB_password -y");
    assert_eq!(home.ok("quorate secret ls"), "no secrets\n");
    assert_eq!(home.ok("quorate config inspect site.conf@1 --value"), "site");
}

#[test]
fn a_backup_and_the_unlock_key_restore_the_cluster_on_a_new_machine() {
    let (bed, manager, agent) = Bed::start("process");
    let home = &bed.home;
    bed.run_process();
    let tasks = home.ok("quorate ps -q");
    home.ok("quorate cluster autolock on");
    home.ok("quorate snapshot save a.backup");
    let restore = "quorate snapshot restore a.backup --name m1 --data-dir new";
    let with_key = format!("{restore} --unlock-key-file input/unlock.key");
    home.write("wrong.key", &format!("QKEY-1-{}", "A".repeat(43)));
    home.fails(2, restore, "--unlock-key-file");
    home.fails(5, &format!("{restore} --unlock-key-file wrong.key"), "wrong unlock key");
    home.fails(7, &with_key, "m1 is running");
    assert!(!home.path("new").exists());

    // A restarted agent needs no manager for values that it has.
    drop((manager, agent));
    bed.crash_task();
    let _agent = bed.spawn("n1", "node run");
    bed.sees("one");

    bed.clear_tmpfs();
    bed.crash_task();
    home.ok(&with_key);
    let (manager, _) = bed.set_up("new", &bed.init);
    bed.sees("one");
    assert_eq!(home.ok("quorate ps -q"), tasks);
    bed.until("autolock erases the key file", || !home.path("new/manager/keyring").exists());

    drop(manager);
    home.ok("quorate cluster recover --data-dir new -y");
    let _manager = bed.spawn("new", "node run");
    bed.clear_tmpfs();
    bed.crash_task();
    let shows_lock =
        |output: std::process::Output| String::from_utf8_lossy(&output.stdout).contains("m1 is locked");
    bed.until("the task says why it waits", || home.command("quorate ps").output().is_ok_and(shows_lock));
    home.ok("quorate cluster unlock < input/unlock.key");
    bed.sees("one");
}

#[test]
fn kept_secrets_bring_a_task_back_without_a_manager_and_go_with_it() {
    let (bed, manager, agent) = Bed::start("process");
    let home = &bed.home;
    bed.run_process();
    let vault = home.path("n1/agent/kept-secrets");
    let has_copy =
        || files(&vault).iter().any(|path| path.file_name().unwrap().as_encoded_bytes()[0].is_ascii_digit());
    assert!(!vault.exists());

    // The running task has no copy, like one that an earlier release started.
    drop(agent);
    let settings = home.read("n1/agent.toml");
    home.write("n1/agent.toml", &format!("keep_secrets = true\n{settings}"));
    let agent = bed.spawn("n1", "node run");
    bed.until("the running task has a copy", has_copy);
    assert_eq!(bed.containing(MARKER), [""; 0]);

    drop((manager, agent));
    bed.clear_tmpfs();
    bed.crash_task();
    let agent = bed.spawn("n1", "node run");
    bed.sees("one");

    let _manager = bed.set_up("m1", &bed.init);
    home.ok("quorate stop web -y");
    bed.until("the copy goes with the task", || !has_copy());

    drop(agent);
    home.write("n1/agent.toml", &settings);
    let _agent = bed.spawn("n1", "node run");
    bed.until("the key goes with the setting", || !vault.exists());
}

mod docker {
    use super::*;

    /// Removes the job's container even if the test fails.
    struct Purge<'a>(&'a Home);

    impl Drop for Purge<'_> {
        fn drop(&mut self) {
            let _best_effort = self.0.command("quorate stop web --purge -y --timeout 30s").output();
        }
    }

    #[test]
    fn a_container_gets_read_only_files_in_memory_again_after_a_reboot() {
        let socket = std::env::var("DOCKER_HOST").unwrap_or_else(|_| "/var/run/docker.sock".to_owned());
        let (bed, _manager, _agent) = Bed::start(&format!("docker --docker-socket {socket}"));
        let home = &bed.home;
        let _purge = Purge(&bed.home);
        let container =
            "image: quorate-test/busybox:1\nimagePull: never\nuser: '1000'\ncommand: [sleep, '300']";
        home.write("web.yaml", &format!("{JOB}{container}"));
        home.ok("quorate run web.yaml");
        let show = "quorate exec 'web[0]' -- sh -c 'echo $PASSWORD; cat /run/secrets/DB_password /site.conf /proc/mounts'";
        let seen = home.ok(show);
        assert!(seen.contains("/run/secrets/DB_password tmpfs ro,"), "{seen}");
        bed.clear_tmpfs();
        home.ok("quorate task restart 'web[0]'");
        bed.until("the values are fetched again", || !files(bed.tmpfs.path()).is_empty());
        let expected = format!("{MARKER}-one\n{MARKER}-one\nsite");
        bed.until("the container has them", || {
            home.command(show).output().unwrap().stdout.starts_with(expected.as_bytes())
        });
        assert_eq!(bed.containing(MARKER), [""; 0]);
    }
}
