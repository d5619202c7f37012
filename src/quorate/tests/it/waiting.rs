//! Commands against a fake manager: waiting, errors, pagination and interrupts.

use std::process::Command;

use quorate_base::sync::lock;
use quorate_model::InvalidList;
use quorate_wire::api::*;
use quorate_wire::common::{NodeUsage, ResponseMeta, TaskProgress, TaskUsage};
use quorate_wire::status::{ApiError, Reason};

use crate::support::{Fake, WRITTEN, group, job};

/// For a wait that is meant to time out. It also limits the calls before it, which must succeed on a busy machine.
const GIVE_UP_AFTER: &str = "5s";

/// A task that must be seen to stay up.
fn just_started() -> Task {
    let running = TaskState::Running.into();
    Task {
        state: running,
        desired_state: running,
        running_since: Some(Default::default()),
        ..Task::default()
    }
}

fn file(dir: &tempfile::TempDir) -> String {
    let path = dir.path().join("web.yaml");
    std::fs::write(&path, "apiVersion: quorate/v1\nname: web\nreplicas: 2\nimage: web:1\n").unwrap();
    path.to_string_lossy().into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn run_waits_for_a_view_that_includes_its_write_and_has_converged() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    lock(&fake.state).tasks = vec![just_started()];
    // The first view predates the write and must be ignored.
    fake.respond_with([Ok((WRITTEN - 1, job(2, 2))), Ok((WRITTEN, job(1, 2))), Ok((WRITTEN + 1, job(2, 2)))]);
    let (code, out, err) = fake.quorate(&["run", &file(&dir)]).await;
    assert_eq!((code, out.as_str()), (0, "job default/web: created (version 1)   revision 10\n"), "{err}");
    let lines: Vec<&str> = err.lines().collect();
    assert!(lines[0].ends_with(" job=default/web version=1 running=1 desired=2 pending=1 failed=0"), "{err}");
    assert!(lines[1].ends_with(" job=default/web version=1 running=2 desired=2 failed=0"), "{err}");
    assert!(lines[2].starts_with("✔ job default/web: active, 2/2 after "), "{err}");
    let state = lock(&fake.state);
    assert!(state.reads.len() > 3 && state.reads.iter().all(|stale| *stale), "{:?}", state.reads);
    assert_eq!(state.applied[0].request_id.len(), 26);
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_json_for_programs_and_silent_where_it_is_not_wanted() {
    let group = group();
    let fake = Fake::start(&group).await;
    let views = || [Ok((WRITTEN, job(1, 2))), Ok((WRITTEN, job(1, 2))), Ok((WRITTEN + 1, job(2, 2)))];
    fake.respond_with(views());
    let (code, _, err) = fake.quorate(&["job", "wait", "web", "--progress", "json"]).await;
    assert_eq!(code, 0, "{err}");
    let told: Vec<serde_json::Value> = err.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [first, .., last, end] = told.as_slice() else { panic!("{err}") };
    assert!(end["note"].as_str().unwrap().starts_with("job default/web: active, 2/2 after "), "{err}");
    assert_eq!((&first["done"], &first["desired"], &last["done"]), (&1.into(), &2.into(), &2.into()));
    assert!(first["time"].is_string() && last["converged"] == true, "{err}");
    for silent in [&["--progress", "none"][..], &["-q"]] {
        fake.respond_with(views());
        let (code, _, err) = fake.quorate(&[&["job", "wait", "web"], silent].concat()).await;
        assert!(code == 0 && !err.contains("running=") && !err.contains('▰'), "{err}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unplaceable_tasks_are_explained() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    fake.respond_with([Ok((WRITTEN, job(1, 2)))]);
    let summary = "3 of 3 nodes: need 64 CPU, best free 2".to_owned();
    let failure = PlacementFailure { summary, ..PlacementFailure::default() };
    lock(&fake.state).tasks = vec![Task {
        id: "t7".into(),
        namespace: "default".into(),
        job: "web".into(),
        slot: 1,
        state: TaskState::Pending.into(),
        placement_failure: Some(failure),
        ..Task::default()
    }];
    let (code, _, err) = fake.quorate(&["run", &file(&dir), "--timeout", GIVE_UP_AFTER]).await;
    assert_eq!(code, 3, "{err}");
    assert!(err.contains("error: job default/web: accepted, but 1 of its tasks cannot be placed\n"), "{err}");
    assert!(err.contains("\n  web[1] pending: 3 of 3 nodes: need 64 CPU, best free 2\n"), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_gave_up_are_named_with_the_reason_and_what_helps() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    let counts = TaskCounts { desired: 2, running: 1, given_up: 1, failed: 4, ..TaskCounts::default() };
    fake.respond_with([Ok((WRITTEN, Job { counts: Some(counts), ..job(1, 2) }))]);
    let task = |id: &str, slot, state: TaskState| Task {
        id: id.into(),
        job: "web".into(),
        slot,
        state: state.into(),
        running_since: (state == TaskState::Running).then(Default::default),
        ..Task::default()
    };
    let failed = Task { reason: "exit 3".into(), ..task("t8", 1, TaskState::Failed) };
    lock(&fake.state).tasks = vec![task("t7", 0, TaskState::Running), failed];
    let file = file(&dir);
    for args in [&["run", &file][..], &["scale", "web=2"], &["status", "web"]] {
        let (code, _, err) = fake.quorate(args).await;
        assert_eq!(code, 4, "{args:?}: {err}");
        assert!(err.contains("error: job default/web: 1 replica failed too often"), "{err}");
        assert!(err.contains("\n  web[1] gave up: failed: exit 3\n  hint: "), "{err}");
        assert!(err.contains("quorate stop default/web, then"), "{err}");
    }
    let (_, out, _) = fake.quorate(&["ps", "web"]).await;
    assert!(out.contains("t8  web[1]") && out.contains("exit 3"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_job_and_one_that_takes_too_long_have_their_own_exit_codes() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    let failed = Job { status: JobStatus::Failed.into(), ..job(0, 2) };
    fake.respond_with([Ok((WRITTEN, failed))]);
    let (code, _, err) = fake.quorate(&["run", &file(&dir)]).await;
    assert_eq!(code, 4);
    assert!(err.contains("error: job default/web failed\n  hint: quorate ps default/web -a"), "{err}");
    let starting =
        Job { counts: Some(TaskCounts { desired: 2, starting: 2, ..Default::default() }), ..job(0, 2) };
    fake.respond_with([Ok((WRITTEN, starting))]);
    let (code, _, err) = fake.quorate(&["scale", "web=2", "--timeout", GIVE_UP_AFTER]).await;
    assert_eq!(code, 9);
    assert!(err.contains("error: job default/web has not converged yet; the operation continues\n"), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_job_is_gone_when_a_quorum_says_so() {
    let group = group();
    let fake = Fake::start(&group).await;
    let purging = Job { status: JobStatus::Purging.into(), ..job(0, 0) };
    // A stale "not found" is confirmed by a linearizable read.
    fake.respond_with([Ok((WRITTEN, purging)), Err(Reason::JobNotFound), Err(Reason::JobNotFound)]);
    let (code, _, err) = fake.quorate(&["stop", "web", "--purge", "--yes"]).await;
    assert_eq!(code, 0, "{err}");
    assert!(err.contains("✔ job default/web: purged after "), "{err}");
    assert_eq!(lock(&fake.state).reads, [true, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_points_into_the_file() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    let mut violations = InvalidList::default();
    violations.push("containers.app.image", "is on the list of forbidden images");
    lock(&fake.state).refusal = Some(ApiError::invalid(Reason::JobInvalid, "the job", violations));
    let name = file(&dir);
    let (code, out, err) = fake.quorate(&["run", &name]).await;
    assert_eq!((code, out.as_str()), (5, ""));
    let place = format!(
        "\n{name}:4:8: containers.app.image: is on the list of forbidden images\n    |\n  4 | image: web:1\n"
    );
    assert!(err.contains("[INVALID_ARGUMENT · JOB_INVALID]") && err.contains(&place), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_and_dry_runs_do_not_poll() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    let name = file(&dir);
    let (code, _, err) = fake.quorate(&["run", &name, "-d", "--request-id", "mine", "--etag", "0"]).await;
    assert_eq!((code, err.as_str()), (0, ""));
    let (code, out, _) = fake.quorate(&["run", &name, "--dry-run"]).await;
    assert_eq!((code, out.as_str()), (0, "job default/web is valid; nothing was written\n"));
    let state = lock(&fake.state);
    assert!(state.reads.is_empty());
    let first = &state.applied[0];
    assert_eq!((first.request_id.as_str(), first.etag.as_str(), first.validate_only), ("mine", "0", false));
    assert!(state.applied[1].validate_only);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_stops_waiting_but_not_the_operation() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    fake.respond_with([Ok((WRITTEN, job(1, 2)))]);
    let child = fake.command(&["run", &file(&dir)]).spawn().unwrap();
    // The signal handler is installed before the first read.
    fake.read.notified().await;
    let killed = Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    assert!(killed.success());
    let output = tokio::task::spawn_blocking(move || child.wait_with_output().unwrap()).await.unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(130), "{err}");
    assert!(err.contains("error: stopped waiting; the operation on job default/web continues\n"), "{err}");
    assert!(
        err.contains("hint: quorate job wait default/web    resume waiting\n        quorate ps default/web "),
        "{err}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn two_interruptions_end_it_like_one() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    fake.respond_with([Ok((WRITTEN, job(1, 2)))]);
    let child = fake.command(&["run", &file(&dir)]).spawn().unwrap();
    fake.read.notified().await;
    let interrupt = || Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    // The process may already have exited when the second signal arrives.
    interrupt();
    interrupt();
    let output = tokio::task::spawn_blocking(move || child.wait_with_output().unwrap()).await.unwrap();
    assert_eq!(output.status.code(), Some(130));
}

/// A snapshot of one job at revision 10, followed by a bookmark.
fn told(leader: &str) -> Vec<WatchResponse> {
    let meta = ResponseMeta { manager: "m1".into(), leader: leader.into(), ..ResponseMeta::default() };
    let change = Change { kind: ChangeKind::Present.into(), object: Some(change::Object::Job(job(2, 2))) };
    let present = WatchResponse {
        revision: WRITTEN,
        changes: vec![change],
        snapshot: true,
        meta: Some(meta.clone()),
        ..WatchResponse::default()
    };
    let reached =
        WatchResponse { revision: WRITTEN, bookmark: true, meta: Some(meta), ..WatchResponse::default() };
    vec![present, reached]
}

#[tokio::test(flavor = "multi_thread")]
async fn events_stop_at_the_current_revision() {
    let group = group();
    let fake = Fake::start(&group).await;
    lock(&fake.state).watch = told("m1");
    let (code, out, err) = fake.quorate(&["events", "--kind", "job,node", "--job", "shop/web"]).await;
    assert_eq!(code, 0, "{err}");
    assert_eq!(
        out,
        "      10  –                         job      present  default/web  version 1, active, 2/2\n"
    );
    let (_, out, _) = fake.quorate(&["events", "-o", "jsonl"]).await;
    let value: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&value["revision"], &value["job"]["name"]), (&"10".into(), &"web".into()));
    let (_, out, _) = fake.quorate(&["events", "-q"]).await;
    assert_eq!(out, "default/web\n");
    let asked = lock(&fake.state).watched[0].clone();
    assert_eq!((asked.namespace.as_str(), asked.job.as_str()), ("shop", "web"));
    assert_eq!(asked.kinds, [ObjectKind::Job as i32, ObjectKind::Node as i32]);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_shows_pull_progress() {
    let group = group();
    let fake = Fake::start(&group).await;
    fake.respond_with([Ok((WRITTEN, job(1, 2))), Ok((WRITTEN + 1, job(2, 2)))]);
    let preparing = TaskState::Preparing.into();
    let pull = TaskProgress {
        task_id: 5,
        activity: "pulling web:1".into(),
        done_bytes: 1 << 20,
        total_bytes: 4 << 20,
    };
    let node = NamedUsage { node: "n1".into(), progress: vec![pull], ..NamedUsage::default() };
    {
        let mut state = lock(&fake.state);
        state.tasks = vec![Task { id: "t5".into(), state: preparing, node: "n1".into(), ..Task::default() }];
        state.usage = Some(ListUsageResponse { nodes: vec![node], ..ListUsageResponse::default() });
    }
    let (_, _, err) =
        fake.quorate(&["job", "wait", "web", "--progress", "json", "--timeout", GIVE_UP_AFTER]).await;
    assert!(err.contains("\"reason\":\"pulling web:1  1MiB/4MiB\""), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_since_a_revision_are_all_up_to_now() {
    let group = group();
    let fake = Fake::start(&group).await;
    let mark = |revision| {
        let meta = Some(ResponseMeta::default());
        WatchResponse { revision, bookmark: true, meta, ..WatchResponse::default() }
    };
    let change = |revision, name: &str| {
        let job = Job { name: name.into(), ..job(2, 2) };
        let object = Some(change::Object::Job(job));
        let changes = vec![Change { kind: ChangeKind::Updated.into(), object }];
        WatchResponse { revision, changes, ..WatchResponse::default() }
    };
    let since = ["events", "--since", "4", "-q"];
    // The first bookmark only says where the watch begins.
    for last in [mark(WRITTEN), mark(WRITTEN + 5), change(WRITTEN + 1, "later")] {
        lock(&fake.state).watch = vec![mark(4), change(7, "web"), mark(7), change(8, "api"), last];
        let (code, out, err) = fake.quorate(&since).await;
        assert_eq!((code, out.as_str(), err.as_str()), (0, "default/web\ndefault/api\n", ""));
    }
    assert_eq!(lock(&fake.state).watched[0].start_revision, 4);
    lock(&fake.state).watch = vec![mark(4), change(WRITTEN, "web")];
    assert_eq!(fake.quorate(&since).await.1, "default/web\n");
    lock(&fake.state).watch = vec![mark(WRITTEN)];
    let (code, out, _) = fake.quorate(&["events", "--since", "10"]).await;
    assert_eq!((code, out.as_str()), (0, ""), "nothing happened since");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_uses_the_watch_and_reports_leader_changes() {
    let group = group();
    let fake = Fake::start(&group).await;
    lock(&fake.state).watch = told("m2");
    lock(&fake.state).tasks = vec![just_started()];
    fake.respond_with([Ok((WRITTEN, job(2, 2)))]);
    let (code, _, err) = fake.quorate(&["job", "wait", "web", "--timeout", "30s"]).await;
    assert_eq!(code, 0, "{err}");
    assert!(err.contains(" leader m1 → m2, continuing\n"), "{err}");
    // One linearizable read, then reads at the start, when the watch begins, and while the task must stay up.
    let reads = lock(&fake.state).reads.len();
    assert!((3..=8).contains(&reads), "{reads}");
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_returns_the_exit_code_or_an_error() {
    let group = group();
    let fake = Fake::start(&group).await;
    for (code, exit) in [(0, 0), (3, 3), (127, 127), (126, 126)] {
        let said = [
            exec_response::Body::Stdout(b"out\n".to_vec().into()),
            exec_response::Body::Stderr(b"cannot run nosuch: No such file or directory\n".to_vec().into()),
            exec_response::Body::ExitCode(code),
        ];
        lock(&fake.state).exec = said.map(|body| ExecResponse { body: Some(body) }).into();
        let shown = fake.quorate(&["exec", "web[0]", "--", "nosuch"]).await;
        let reason = "cannot run nosuch: No such file or directory\n";
        assert_eq!((shown.0, shown.1.as_str(), shown.2.as_str()), (exit, "out\n", reason));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_does_not_deadlock_on_large_input_and_output() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    let said = (0..64).map(|_| exec_response::Body::Stdout(vec![b'x'; 64 << 10].into()));
    let said = said.chain([exec_response::Body::ExitCode(0)]);
    lock(&fake.state).exec = said.map(|body| ExecResponse { body: Some(body) }).collect();
    let input = dir.path().join("input");
    std::fs::write(&input, vec![b'y'; 4 << 20]).unwrap();
    let mut command = fake.command(&["exec", "web[0]", "--", "cat"]);
    command.stdin(std::fs::File::open(input).unwrap());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), 4 << 20));

    lock(&fake.state).exec_lost = Some(ApiError::new(Reason::CommitTimeout, "the leader was lost"));
    let (code, out, err) = fake.quorate(&["exec", "web[0]", "--", "cat"]).await;
    assert_eq!((code, out.len()), (9, 4 << 20), "what it said before it was lost");
    assert!(err.contains("the leader was lost"), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_detached_run_warns_about_pending_tasks() {
    let group = group();
    let dir = tempfile::tempdir().unwrap();
    let fake = Fake::start(&group).await;
    let file = file(&dir);
    let (code, _, err) = fake.quorate(&["run", &file, "-d"]).await;
    assert_eq!((code, err.as_str()), (0, ""), "nobody has looked for nodes yet");
    lock(&fake.state).unchanged = true;
    let (code, _, err) = fake.quorate(&["run", &file, "-d"]).await;
    let told = "warning: 2 tasks of default/web are waiting for a node: quorate ps default/web shows why\n";
    assert_eq!((code, err.as_str()), (0, told));
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_read_to_their_last_page() {
    let group = group();
    let fake = Fake::start(&group).await;
    let task = |n: u32| Task { id: format!("t{n}"), slot: n, job: "web".into(), ..Task::default() };
    lock(&fake.state).tasks = (0..5).map(task).collect();
    let (code, out, err) = fake.quorate(&["ps", "-q"]).await;
    assert_eq!((code, out.as_str(), err.as_str()), (0, "t0\nt1\nt2\nt3\nt4\n", ""));
    let (_, out, _) = fake.quorate(&["ps", "-o", "json"]).await;
    let value: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((value["tasks"].as_array().unwrap().len(), value.get("nextPageToken")), (5, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_pages_restart_the_list_a_limited_number_of_times() {
    let group = group();
    let fake = Fake::start(&group).await;
    let task = |n: u32| Task { id: format!("t{n}"), slot: n, job: "web".into(), ..Task::default() };
    lock(&fake.state).tasks = (0..5).map(task).collect();
    let lost = || Some(ApiError::new(Reason::PageTokenExpired, "manager m2 does not keep the list"));
    lock(&fake.state).interludes = [None, lost(), None, None, lost()].into();
    let (code, out, err) = fake.quorate(&["ps", "-q"]).await;
    assert_eq!((code, out.as_str(), err.as_str()), (0, "t0\nt1\nt2\nt3\nt4\n", ""));
    // Always after the first page.
    lock(&fake.state).interludes = (0..20).map(|n| if n % 2 == 0 { None } else { lost() }).collect();
    let (code, _, err) = fake.quorate(&["ps", "-q"]).await;
    assert!(code == 7 && err.contains("PAGE_TOKEN_EXPIRED"), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn top_shows_what_is_chosen_in_every_form() {
    let group = group();
    let fake = Fake::start(&group).await;
    let usage = |task_id| TaskUsage { task_id, cpu_millis: 100 * task_id, ..TaskUsage::default() };
    let node = |name: &str, ids: &[u64]| NamedUsage {
        node: name.into(),
        usage: Some(NodeUsage { tasks: ids.iter().copied().map(usage).collect(), ..NodeUsage::default() }),
        ..NamedUsage::default()
    };
    let task = |id: &str| Task { id: id.into(), job: "web".into(), ..Task::default() };
    {
        let mut state = lock(&fake.state);
        let nodes = vec![node("n1", &[1, 2]), node("n2", &[3])];
        state.usage = Some(ListUsageResponse { nodes, ..ListUsageResponse::default() });
        state.tasks = vec![task("t1"), task("t3")];
        state.nodes = vec![Node { name: "n2".into(), ..Node::default() }];
    }
    assert_eq!(fake.quorate(&["top", "tasks", "-q"]).await.1, "t3\nt2\nt1\n");
    // Label and namespace filters are applied by the managers.
    assert_eq!(fake.quorate(&["top", "tasks", "-q", "-l", "app=web"]).await.1, "t3\nt1\n");
    assert_eq!(fake.quorate(&["top", "tasks", "-q", "-n", "shop"]).await.1, "t3\nt1\n");
    let asked: Vec<_> = lock(&fake.state).listed.iter().map(|one| one.selector.clone()).collect();
    assert_eq!(asked, ["", "app=web", ""]);
    assert_eq!(lock(&fake.state).listed[2].namespace, "shop");
    assert_eq!(fake.quorate(&["top", "-q", "-l", "zone=b"]).await.1, "n2\n");
    let json = async |args: &[&str]| {
        let (code, out, err) = fake.quorate(&[&["top", "-o", "json"], args].concat()).await;
        assert_eq!(code, 0, "{err}");
        serde_json::from_str::<serde_json::Value>(&out).unwrap()["nodes"].clone()
    };
    let nodes = json(&["nodes", "--sort-by", "-name"]).await;
    assert_eq!((&nodes[0]["node"], &nodes[1]["node"]), (&"n2".into(), &"n1".into()));
    let nodes = json(&["tasks", "--filter", "id=t2"]).await;
    assert_eq!(nodes.as_array().unwrap().len(), 1);
    assert_eq!(nodes[0]["usage"]["tasks"].as_array().unwrap().len(), 1);
    assert_eq!(nodes[0]["usage"]["tasks"][0]["taskId"], "2");
}
