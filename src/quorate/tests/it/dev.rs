//! `quorate dev` with real processes.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_base::test_util::ReservedPort;

use crate::support::home::Home;

pub(crate) const DEV: &str = "quorate dev --listen 127.0.0.1:0";

pub(crate) struct Dev<'a> {
    home: &'a Home,
    process: Child,
    banner: String,
}

impl<'a> Dev<'a> {
    /// Starts the cluster and waits for its banner.
    pub(crate) fn start(home: &'a Home, mut command: Command) -> Self {
        let log = std::fs::File::create(home.path("dev.log")).unwrap();
        let process = command.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut dev = Self { home, process, banner: String::new() };
        let mut out = BufReader::new(dev.process.stdout.take().unwrap());
        while !dev.banner.contains("Press Ctrl-C") {
            assert_ne!(out.read_line(&mut dev.banner).unwrap(), 0, "{}", home.read("dev.log"));
        }
        dev
    }

    pub(crate) fn api(&self) -> &str {
        self.banner.split_whitespace().skip_while(|word| *word != "API").nth(1).unwrap()
    }

    /// A command line for this cluster.
    pub(crate) fn line(&self, args: &str) -> String {
        format!("quorate -m {} {args}", self.api())
    }

    /// Runs a task that handles SIGTERM with the shell command `on_term`, and returns its PID.
    fn run_task(&self, on_term: &str) -> String {
        // The loop ends with the test's directory, so that a failed test leaks no process.
        self.home.write(
            "task.sh",
            &format!("trap '{on_term}' TERM; echo $$ > pid; while [ -e pid ]; do sleep 0.2; done"),
        );
        let job =
            "apiVersion: quorate/v1\nname: j\nruntime: process\ncommand: [sh, task.sh]\nstop: {grace: 5m}";
        self.home.write("j.yaml", &format!("{job}\nworkdir: {}\n", self.home.path("").display()));
        self.home.ok(&self.line("run j.yaml"));
        eventually("the task writes its PID", || {
            self.home.path("pid").exists() && self.home.read("pid").ends_with('\n')
        });
        self.home.read("pid").trim().to_owned()
    }

    fn signal(&self, name: &str) {
        self.home.ok(&format!("sh -c 'kill -{name} {}'", self.process.id()));
    }

    /// Sends a signal, expects a clean exit and returns standard error.
    pub(crate) fn stop(mut self, signal: &str) -> String {
        self.signal(signal);
        let status = self.process.wait().unwrap();
        let log = self.home.read("dev.log");
        assert!(status.success(), "{status}: {log}");
        log
    }
}

impl Drop for Dev<'_> {
    fn drop(&mut self) {
        if matches!(self.process.try_wait(), Ok(None)) {
            self.signal("TERM");
            let _ = self.process.wait();
        }
    }
}

pub(crate) fn eventually(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..3000 {
        if condition() {
            return;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("timed out waiting until {what}");
}

fn is_running(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn temporary_files(home: &Home) -> usize {
    std::fs::read_dir(home.path("tmp")).unwrap().count()
}

#[test]
fn the_suggested_commands_work_despite_another_current_context() {
    let home = Home::new();
    let elsewhere = ReservedPort::new().unwrap();
    home.ok(&format!("quorate context set prod -m {} -n shop", elsewhere.addr()));
    let contexts = home.read(".config/quorate/contexts.toml");
    let dev = Dev::start(&home, home.command(DEV));
    assert!(dev.banner.contains("process only") && dev.banner.contains("missing.sock"), "{}", dev.banner);
    let node = home.json(&dev.line("node inspect dev"));
    let capabilities = node["node"]["capabilities"].as_array().unwrap();
    assert!(
        quorate_model::capability::supported().iter().all(|one| capabilities.iter().any(|has| has == one))
    );

    let outputs: Vec<_> =
        dev.banner.lines().filter(|line| line.starts_with("  quorate ")).map(|line| home.ok(line)).collect();
    assert_eq!(outputs.len(), 5, "{}", dev.banner);
    assert!(outputs[2].contains("running") && outputs[3].starts_with("hello[0] | "), "{outputs:?}");
    assert_eq!(home.read("dev.log"), "");
    assert_eq!(home.read(".config/quorate/contexts.toml"), contexts);
}

#[test]
fn a_plan_with_variables_applies_as_printed_and_inspect_shows_container_options() {
    let home = Home::new();
    let dev = Dev::start(&home, home.command(DEV));
    home.write("a.yaml", "apiVersion: quorate/v1\nname: a\nreplicas: 0\nimage: a\nhostname: ${HOST}\n");
    let plan = home.ok(&dev.line("plan a.yaml --var HOST=web"));
    home.ok(&dev.line(plan.rsplit_once("quorate ").unwrap().1));
    let job = home.json(&dev.line("job inspect a"));
    assert_eq!(job["job"]["spec"]["containers"]["app"]["options"]["hostname"], "web");
}

#[test]
fn a_temporary_cluster_stops_its_tasks_gracefully_and_leaves_nothing() {
    for signal in ["INT", "HUP"] {
        let home = Home::new();
        // The test runner itself may be running under nohup.
        let dev = Dev::start(&home, home.command(&format!("env --default-signal=HUP {DEV}")));
        let pid = dev.run_task("touch stopped; exit");
        assert_eq!((is_running(&pid), temporary_files(&home)), (true, 1));
        dev.stop(signal);
        assert_eq!((is_running(&pid), temporary_files(&home)), (false, 0));
        assert!(home.path("stopped").exists());
    }
}

#[test]
fn a_second_interrupt_kills_tasks_that_do_not_stop() {
    let home = Home::new();
    let dev = Dev::start(&home, home.command(DEV));
    let pid = dev.run_task("touch ignored");
    dev.signal("INT");
    eventually("the task receives SIGTERM", || home.path("ignored").exists());
    dev.stop("INT");
    assert_eq!((is_running(&pid), temporary_files(&home)), (false, 0));
}

#[test]
fn a_persistent_cluster_adopts_its_tasks_after_a_restart() {
    let home = Home::new();
    let line = format!("{DEV} --data-dir 'my data'");
    let dev = Dev::start(&home, home.command(&line));
    let pid = dev.run_task("exit");
    let tasks = "ps -a --columns id,state,restarts,instance";
    let before = home.ok(&dev.line(tasks));
    home.fails(1, &line, &format!("in use by process {}", dev.process.id()));
    let log = dev.stop("INT");
    assert!(log.contains("1 task is still running") && is_running(&pid), "{log}");

    let resume = log.lines().last().unwrap();
    let dev = Dev::start(&home, home.command(&format!("{resume} --listen 0")));
    assert_eq!(home.ok(&dev.line(tasks)), before);
    assert_eq!(home.ok(&dev.line("exec 'j[0]' -- cat pid")).trim(), pid);
    home.ok(&dev.line("stop j"));
    assert!(!is_running(&pid));
}

#[test]
fn startup_errors_name_the_cause_and_leave_nothing() {
    let home = Home::new();
    home.write("file", "");
    for dir in ["file", "file/data"] {
        home.fails(
            1,
            &format!("{DEV} --data-dir {dir}"),
            &format!("cannot write to the data directory {dir}"),
        );
    }
    home.fails(1, &format!("env TMPDIR=file {DEV}"), "set TMPDIR");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    home.fails(1, &format!("quorate dev --listen {}", taken.local_addr().unwrap()), "with --listen");
    assert_eq!(temporary_files(&home), 0);
}

#[test]
fn connection_errors_suggest_how_to_get_a_cluster() {
    let home = Home::new();
    let closed = ReservedPort::new().unwrap();
    home.ok("quorate job init");
    for args in ["ps", "run example.yaml", "cluster status", "cluster members", "raft status"] {
        let (_, err) = home.exits(9, &format!("quorate -m {} --timeout 5s {args}", closed.addr()));
        assert!(err.contains("quorate cluster init --ssh") && err.contains("quorate dev"), "{err}");
    }
}

mod docker {
    use super::*;

    #[test]
    fn containers_run_with_their_options_and_are_removed_on_exit() {
        let images = concat!(env!("CARGO_MANIFEST_DIR"), "/../../chaos/images.sh");
        let inspect = |args: &[&str]| Command::new("docker").arg("inspect").args(args).output().unwrap();
        assert!(inspect(&["quorate-test/busybox:1"]).status.success(), "build the test image with {images}");
        let home = Home::new();
        let mut command = home.command(DEV);
        command
            .env_remove("DOCKER_HOST")
            .envs(std::env::var_os("DOCKER_HOST").map(|host| ("DOCKER_HOST", host)));
        let dev = Dev::start(&home, command);
        assert!(dev.banner.contains("process, docker "), "{}", dev.banner);
        let job = "apiVersion: quorate/v1\nname: j\nimage: quorate-test/busybox:1\ncommand: [sleep, '600']";
        home.write("j.yaml", &format!("{job}\nhostname: web\nstop: {{grace: 1s}}\n"));
        home.ok(&dev.line("run j.yaml"));
        let id = home.ok(&dev.line("ps --columns instance --no-headers"));
        assert_eq!(inspect(&["--format", "{{.Config.Hostname}}", id.trim()]).stdout, b"web\n");
        dev.stop("INT");
        assert!(!inspect(&[id.trim()]).status.success());
    }
}
