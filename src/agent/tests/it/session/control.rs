//! Requests to pause, stop and restart containers, and the hooks around a run.

use quorate_model::HealthState::{Healthy, Starting};
use quorate_model::control::Suspension;
use quorate_wire::agent::{Assignment, TaskStatus};
use quorate_wire::common::{StopPolicy, duration};
use serde_json::{Value, json};

use super::*;
use crate::support::manager::{Conn, add_container, is, process_task, with_options};

fn paused() -> Value {
    json!({"suspension": "SUSPENSION_PAUSED"})
}

fn stopped() -> Value {
    json!({"suspension": "SUSPENSION_STOPPED"})
}

fn states(status: &TaskStatus) -> String {
    status.containers.iter().map(|one| one.state.as_str()).collect::<Vec<_>>().join(" ")
}

/// One task of the process runtime, whose programs append to the file `log`.
struct Logged {
    conn: Conn,
    task: Assignment,
    _agent: (Agent, TaskGroup),
    _manager: Manager,
    dir: tempfile::TempDir,
}

impl Logged {
    /// The program logs `up`, and runs `on_term` at its stop signal.
    async fn start(on_term: &str, grace: Duration, options: Value) -> Self {
        let manager = Manager::start().await;
        let dir = tempfile::tempdir().unwrap();
        let agent =
            start(crate::recovery::config(dir.path(), &manager.address, crate::recovery::processes())).await;
        let mut conn = manager.accept_as_leader(1).await;
        let script =
            format!("trap 'echo term >>log; {on_term}' TERM; echo up >>log; sleep 300 & wait; sleep 300");
        let mut task = with_options(process_task(1, &script), options);
        let main = task.spec.as_mut().unwrap().containers.get_mut("main").unwrap();
        main.stop = Some(StopPolicy { signal: "SIGTERM".to_owned(), grace: Some(duration(grace)) });
        conn.complete(vec![task.clone()]).await;
        let logged = Self { conn, task, _agent: agent, _manager: manager, dir };
        logged.logs("up").await;
        logged
    }

    fn file(&self, name: &str) -> std::path::PathBuf {
        self.dir.path().join("tasks/t1/main/work").join(name)
    }

    async fn logs(&self, words: &str) {
        let read = || std::fs::read_to_string(self.file("log")).unwrap_or_default();
        until(words, || read().split_whitespace().eq(words.split(' ')).then_some(())).await;
    }

    async fn stop(&mut self, mut request: Value) {
        request["endsTask"] = true.into();
        self.task = desired(self.task.clone(), TaskState::Shutdown);
        self.conn.request(&mut self.task, "main", request).await;
    }

    async fn exit_code(&mut self) -> Option<i32> {
        self.conn.reaches(1, TaskState::Shutdown).await.exit_code
    }
}

const HOUR: Duration = Duration::from_secs(3600);

fn hook(script: &str) -> Value {
    json!({"exec": ["sh", "-c", script], "timeout": "10m", "env": {"WORD": "hook"}})
}

#[tokio::test]
async fn a_longer_grace_period_lets_the_program_finish() {
    let mut run = Logged::start("sleep 0.3; exit 7", Duration::from_millis(1), json!({})).await;
    run.stop(json!({"graceMs": 3_600_000})).await;
    assert_eq!(run.exit_code().await, Some(7));
}

#[tokio::test]
async fn a_stop_in_progress_follows_a_kill_or_a_shorter_grace_period() {
    for request in [json!({"signal": "SIGKILL"}), json!({"graceMs": 0})] {
        let mut run = Logged::start("trap \"\" TERM; echo deaf >>log", HOUR, json!({})).await;
        run.stop(json!({})).await;
        run.logs("up term deaf").await;
        run.stop(request).await;
        assert_eq!(run.exit_code().await, Some(137));
    }
}

#[tokio::test]
async fn a_kill_sends_no_stop_signal_and_waits_for_no_hook() {
    let options = json!({"postStart": [hook("sleep 300")], "stop": {"preStop": hook("echo $WORD >>log")}});
    let mut run = Logged::start("exit", HOUR, options).await;
    run.stop(json!({"signal": "SIGKILL"})).await;
    assert_eq!(run.exit_code().await, Some(137));
    run.logs("up").await;
}

#[tokio::test]
async fn hooks_run_in_order_and_a_paused_program_stops_gracefully() {
    let options = json!({
        "postStart": [hook("until [ -e go ]; do sleep 0.05; done; echo $WORD >>log"), hook("echo second >>log")],
        "stop": {"preStop": hook("echo drain >>log"), "hooks": [hook("echo full; exit 3"), hook("echo skipped >>log")]},
    });
    let mut run = Logged::start("exit 7", HOUR, options).await;
    assert!(is(Starting)(&run.conn.reaches(1, TaskState::Running).await));
    std::fs::write(run.file("go"), "").unwrap();
    run.conn.status(1, |status| status.health.is_none()).await;
    assert_eq!(run.conn.control(&mut run.task, "main", paused()).await.suspension(), Suspension::Paused);
    run.conn.increment(vec![desired(run.task.clone(), TaskState::Shutdown)], Vec::new()).await;
    let end = run.conn.reaches(1, TaskState::Shutdown).await;
    assert_eq!(end.exit_code, Some(7));
    assert!(end.events.iter().any(|event| event.detail == "preStop hook 2 failed: exit 3: full"), "{end:?}");
    run.logs("up hook second drain term").await;
}

#[tokio::test]
async fn a_failed_post_start_hook_fails_each_run() {
    let manager = Manager::start().await;
    let (_agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    let hooks = json!({"postStart": [{"exec": ["exit", "0"]}, {"exec": ["exit", "3"]}]});
    conn.complete(vec![with_options(fake_task(1, &[]), hooks)]).await;
    let TaskStatus { reason, health, .. } = conn.reaches(1, TaskState::Failed).await;
    assert_eq!(health.unwrap().output, "postStart hook 2 failed: exit 3");
    assert!(reason.starts_with("postStart hook 2 failed: exit 3"), "{reason}");
    assert_eq!(store.starts()[&unit(1)], 4);
}

#[tokio::test]
async fn a_pause_outlasts_probes_and_a_restart_of_the_agent() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let config = config(in_dir(dir.path()), &store, &[&manager.address]);
    let (agent, _) = start(config.clone()).await;
    let mut conn = manager.accept_as_leader(1).await;
    let probe = json!({"tcp": {"port": "80"}, "interval": "100ms", "failures": 1});
    let mut task = with_options(fake_task(1, &[]), json!({"health": {"liveness": probe}}));
    conn.complete(vec![task.clone()]).await;
    conn.status(1, is(Healthy)).await;
    conn.control(&mut task, "main", paused()).await;
    agent.shutdown().await;

    let _agent = start(config).await;
    let mut conn = manager.accept_as_leader(2).await;
    // Several probes fall due while this task becomes healthy.
    let slow = with_options(
        fake_task(2, &[("FAKE_HEALTHY_AFTER", "400ms")]),
        json!({"health": {"readiness": probe}}),
    );
    conn.complete(vec![task.clone(), slow]).await;
    conn.status(2, is(Healthy)).await;
    assert!(store.is_paused(&unit(1)));
    let resumed = conn.control(&mut task, "main", json!({})).await;
    assert!(is(Healthy)(&resumed) && !store.is_paused(&unit(1)));
    assert_eq!((resumed.suspension(), store.starts()[&unit(1)]), (Suspension::Unspecified, 1));
}

#[tokio::test]
async fn each_container_of_a_task_follows_its_own_requests() {
    let manager = Manager::start().await;
    let (_agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    let guest = unit(1).sibling(&name("guest"));
    let mut task = fake_task(1, &[]);
    add_container(&mut task, "guest", fake_task(1, &[]), json!({"hook": "sidecar"}));
    task.spec.as_mut().unwrap().restart.as_mut().unwrap().condition =
        quorate_wire::common::RestartCondition::Never.into();
    conn.complete(Vec::new()).await;
    conn.request(&mut task, "guest", stopped()).await;
    conn.status(1, |status| states(status) == "stopped running").await;
    for (container, request, expected, starts) in [
        ("guest", json!({}), "running running", [1, 1]),
        ("guest", json!({"restartGeneration": 3}), "running running", [2, 1]),
        ("guest", paused(), "paused running", [2, 1]),
        ("main", json!({"restartGeneration": 5}), "paused running", [2, 2]),
        ("guest", stopped(), "stopped running", [2, 2]),
        ("main", stopped(), "stopped stopped", [2, 2]),
        ("guest", json!({}), "running stopped", [3, 2]),
        ("main", json!({}), "running running", [3, 3]),
    ] {
        let status = conn.control(&mut task, container, request).await;
        assert_eq!((states(&status).as_str(), status.restarts), (expected, 0));
        assert_eq!([store.starts()[&guest], store.starts()[&unit(1)]], starts, "{expected}");
    }
    store.crash(&guest, 0);
    conn.status(1, |status| states(status) == "complete running").await;
    assert_eq!(
        states(&conn.control(&mut task, "guest", json!({"restartGeneration": 10})).await),
        "running running"
    );

    conn.control(&mut task, "guest", stopped()).await;
    conn.request(&mut desired(task, TaskState::Shutdown), "guest", json!({"endsTask": true})).await;
    conn.reaches(1, TaskState::Shutdown).await;
    assert_eq!(store.starts()[&guest], 4, "the end of the task does not start it");
}
