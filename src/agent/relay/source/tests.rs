//! Orders with real git and bubblewrap. A shell script stands in for the worker.

mod caching;
mod forge;
mod submodules;

use std::fs;

use quorate_wire::agent::{GitRemote, SourceOutcome, SourceReport};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::*;
use forge::{Forge, TOKEN};

struct Node {
    dir: TempDir,
    sources: Sources,
}

impl Node {
    /// Its worker succeeds if `script` does.
    fn new(script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let executable = dir.path().join("worker");
        fs::write(&executable, format!("#!/bin/sh -e\n{script}\n: >>/var/tmp/outcome\n")).unwrap();
        let sources = Sources {
            executable,
            ..Sources::new(Some(dir.path().join("sources")), None, SourcesConfig::default())
        };
        Self { dir, sources }
    }

    /// All reports, merged.
    async fn serve(&self, remote: GitRemote, deployment: Option<SourceDeployment>) -> SourceReport {
        let order = SourceOrder { remote: Some(remote), deployment, ..SourceOrder::default() };
        let (sender, mut receiver) = mpsc::channel(1000);
        self.sources.serve(&order, &Outbound(sender)).await.unwrap();
        let mut all = SourceReport::default();
        while let Some(Body::Source(report)) = receiver.recv().await.and_then(|request| request.body) {
            all.log.push_str(&report.log);
            all.found = all.found.or(report.found);
            all.outcome = report.outcome;
        }
        all
    }

    async fn deploy(&self, forge: &Forge, deployment: SourceDeployment) -> SourceReport {
        self.serve(forge.remote("app", ""), Some(deployment)).await
    }
}

fn run_of(commit: &str) -> SourceDeployment {
    SourceDeployment { commit: commit.to_owned(), timeout_ms: 120_000, ..SourceDeployment::default() }
}

#[track_caller]
fn success(report: &SourceReport) -> &FoundCommit {
    assert_eq!(report.outcome, Some(SourceOutcome::default()), "{}", report.log);
    report.found.as_ref().unwrap()
}

#[track_caller]
fn assert_fails(report: &SourceReport, fault: SourceFault, text: &str) {
    let outcome = report.outcome.as_ref().unwrap();
    assert!(outcome.fault() == fault && outcome.message.contains(text), "{report:?}");
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        while !condition() {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

#[tokio::test]
async fn every_kind_of_ref_is_resolved_and_fetched() {
    let forge = Forge::start().await;
    let first = forge.commit("a", "1");
    forge.git("tag -a v1 -m v1");
    let second = forge.commit("b", "2");
    forge.git("branch stable");
    forge.git("tag stable HEAD~");
    let node = Node::new("");
    for (git_ref, commit) in [("", &second), ("stable", &second), ("v1", &first), (first.as_str(), &first)] {
        assert_eq!(&success(&node.serve(forge.remote("app", git_ref), None).await).id, commit);
    }
    forge.git("tag -d stable");
    for (path, git_ref) in [("app", "v1"), ("old", "v1"), ("old", first.as_str())] {
        let report = node.serve(forge.remote(path, git_ref), Some(run_of(&first))).await;
        assert_eq!(success(&report).subject, "a");
    }
}

#[tokio::test]
async fn a_problem_of_the_forge_reads_the_same_at_every_poll() {
    let forge = Forge::start().await;
    let mut node = Node::new("");
    for (remote, text) in [
        (GitRemote { token: "wrong-token".to_owned(), ..forge.remote("app", "") }, "refused the credentials"),
        (forge.remote("app", "next"), "no branch or tag \"next\""),
        (forge.remote("app", ""), "no default branch"),
        (forge.remote("away", ""), "redirects"),
    ] {
        let report = node.serve(remote.clone(), None).await;
        assert_fails(&report, SourceFault::Forge, text);
        assert_eq!(node.serve(remote, None).await, report);
    }
    node.sources.poll_timeout = Duration::from_millis(300);
    assert_fails(&node.serve(forge.remote("silent", ""), None).await, SourceFault::Forge, "did not respond");
}

#[tokio::test]
async fn a_node_that_cannot_connect_leaves_the_forge_to_another() {
    let closed = quorate_base::test_util::ReservedPort::new().unwrap();
    let remote = GitRemote { url: format!("http://{}/app", closed.addr()), ..GitRemote::default() };
    let node = Node::new("");
    let report = node.serve(remote.clone(), None).await;
    assert_fails(&report, SourceFault::Node, "cannot connect");
    assert_eq!(node.serve(remote, None).await, report);
}

#[tokio::test]
async fn a_name_that_leads_to_the_node_is_refused_to_a_confined_caller() {
    let forge = Forge::start().await;
    let commit = forge.commit("a", "1");
    let node = Node::new("");
    let mut remote = forge.remote("app", "");
    remote.url = remote.url.replace("127.0.0.1", "localhost");
    assert_eq!(success(&node.serve(remote.clone(), None).await).id, commit);
    remote.confined = true;
    for deployment in [None, Some(run_of(&commit))] {
        let report = node.serve(remote.clone(), deployment).await;
        assert_fails(&report, SourceFault::Forge, "localhost leads to the node itself");
    }
}

#[tokio::test]
async fn only_a_force_push_counts_as_rewritten() {
    let forge = Forge::start().await;
    let first = forge.commit("a", "1");
    let second = forge.commit("a", "2");
    let dropped = forge.commit("a", "3");
    forge.git("reset --hard HEAD~");
    let last = forge.commit("a", "4");
    let node = Node::new("");
    for (previous_commit, expected) in [(first, false), (second, false), (dropped, true)] {
        let report = node.deploy(&forge, SourceDeployment { previous_commit, ..run_of(&last) }).await;
        assert_eq!(success(&report).history_rewritten, expected);
    }
}

#[tokio::test]
async fn the_worker_sees_the_files_as_committed_and_nothing_of_the_node() {
    check_the_workers_view(Switch::Inside).await;
    if sandbox_user().is_some() {
        check_the_workers_view(Switch::Before).await;
    }
}

async fn check_the_workers_view(switch: Switch) {
    let forge = Forge::start().await;
    forge.commit("app/a", "$Id$\n");
    let commit = forge.commit(".gitattributes", "* ident eol=crlf");
    let mut node = Node::new(
        "stat -c '%a %u:%g' /checkout/app /checkout/app/a; wc -c </checkout/app/a; grep CapEff /proc/self/status
        for path in /checkout/.git /repository /etc/shadow /var/lib /sys /run/docker.sock; do
            [ ! -e $path ] || echo sees $path
        done
        for path in /checkout /usr/bin /proc/sys/kernel/hostname; do [ ! -w $path ] || echo writes $path; done
        env | grep -e ^GIT -e ^CARGO -e ^DOCKER || true",
    );
    let socket = node.dir.path().join("socket");
    fs::write(&socket, "").unwrap();
    node.sources.docker_socket = Some(socket);
    node.sources.switch = Mutex::new(switch);
    let expected = format!("Fetching commit {commit}\n755 0:0\n644 0:0\n5\nCapEff: 0000000000000000\n");
    assert_eq!(node.deploy(&forge, run_of(&commit)).await.log, expected);
    let building = node.deploy(&forge, SourceDeployment { allow_build: true, ..run_of(&commit) }).await;
    assert_eq!(
        building.log,
        format!("{expected}sees /run/docker.sock\nDOCKER_HOST=unix:///run/docker.sock\n")
    );
    assert_eq!(*lock(&node.sources.switch), switch);
}

#[tokio::test]
async fn the_log_has_no_credentials_and_no_control_characters() {
    let forge = Forge::start().await;
    let node = Node::new(&format!("printf '\\033[31m{TOKEN}\\a api-token\\n' >&2"));
    let run = SourceDeployment { api_token: "api-token".to_owned(), ..run_of(&forge.commit("a", "1")) };
    assert_eq!(node.deploy(&forge, run).await.log.lines().last(), Some("[hidden] [hidden]"));
}

#[tokio::test]
async fn a_worker_without_a_result_never_succeeds() {
    let forge = Forge::start().await;
    let commit = forge.commit("a", "1");
    for (script, fault, text) in [
        ("exit 0", SourceFault::Node, "without a result"),
        (": >/var/tmp/outcome; exit 1", SourceFault::Node, "without a result"),
        ("grep -q crashed || exit 101", SourceFault::Commit, "crashed"),
        ("printf '\\010\\004\\022\\004lost' >/var/tmp/outcome", SourceFault::Cluster, "lost"),
    ] {
        assert_fails(&Node::new(script).deploy(&forge, run_of(&commit)).await, fault, text);
    }
}

#[tokio::test]
async fn a_commit_past_a_limit_is_refused_and_an_unsettled_stack_restored() {
    let forge = Forge::start().await;
    let compressible = forge.commit("a", "0".repeat(100_000));
    let many = forge.commit("b", "");
    let large = forge.commit("a", fs::read("/bin/sh").unwrap());
    let mut node = Node::new("grep -q exceeds; echo restoring");
    node.sources.limits = Limits { bytes: 8192, files: 1 };
    for (commit, text) in [(compressible, "when checked out"), (many, "1 files"), (large, "when fetched")] {
        for is_unsettled in [false, true] {
            let report = node.deploy(&forge, SourceDeployment { is_unsettled, ..run_of(&commit) }).await;
            assert_fails(&report, SourceFault::Commit, text);
            assert_eq!(report.log.contains("restoring"), is_unsettled);
        }
    }
}

#[tokio::test]
async fn a_renamed_repository_is_followed() {
    let forge = Forge::start().await;
    let commit = forge.commit("a", "1");
    let node = Node::new("");
    for deployment in [None, Some(run_of(&commit))] {
        assert_eq!(success(&node.serve(forge.remote("moved", ""), deployment).await).id, commit);
    }
}

#[tokio::test]
async fn a_forge_is_reached_through_the_nodes_proxy_unless_it_is_exempt() {
    // It serves a request for an absolute URL too, as a proxy does.
    let proxy = Forge::start().await;
    let commit = proxy.commit("a", "1");
    let closed = quorate_base::test_util::ReservedPort::new().unwrap();
    let remote = GitRemote { url: format!("http://{}/app", closed.addr()), ..proxy.remote("", "") };
    let mut node = Node::new("");
    node.sources.config.proxy = Some(crate::config::Proxy::parse(&proxy.remote("", "").url).unwrap());
    for deployment in [None, Some(run_of(&commit))] {
        assert_eq!(success(&node.serve(remote.clone(), deployment).await).id, commit);
    }
    node.sources.config.no_proxy = vec!["127.0.0.1".to_owned()];
    assert_fails(&node.serve(remote, None).await, SourceFault::Node, "cannot connect");
}

#[tokio::test]
async fn an_abandoned_order_leaves_no_process_and_no_file() {
    let forge = Forge::start().await;
    let commit = forge.commit("a", "1");
    let node = Node::new("cd /var/tmp; flock lock sh -c 'mv lock held; tail -f held'");
    let runs = || fs::read_dir(&node.sources.dir).into_iter().flatten().flatten();
    let held = || runs().find_map(|run| fs::File::open(run.path().join("deploy/held")).ok());
    let mut order = Box::pin(node.deploy(&forge, run_of(&commit)));
    tokio::select! {
        report = &mut order => panic!("{report:?}"),
        () = until(|| held().is_some()) => {}
    }
    let lock = held().unwrap();
    assert!(lock.try_lock().is_err());
    drop(order);
    // The cache stays.
    until(|| lock.try_lock().is_ok() && runs().count() == 1).await;
}

#[test]
fn the_nodes_own_manager_is_reached_through_loopback() {
    for (bound, expected) in [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("10.0.0.1:1", "m1:1")] {
        let route = quorate_pki::LocalRoute::new("m1:1", bound.parse().unwrap());
        let mut managers = ["m1:1".to_owned(), "m2:1".to_owned()];
        use_loopback(&mut managers, |address| route.resolve(address));
        assert_eq!(managers, [expected, "m2:1"]);
    }
}

#[tokio::test]
async fn the_files_of_a_crashed_agent_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let left = dir.path().join("source-1");
    fs::create_dir_all(left.join("checkout")).unwrap();
    let _sources = Sources::new(Some(dir.path().to_owned()), None, SourcesConfig::default());
    until(|| !left.exists()).await;
}
