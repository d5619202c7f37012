//! Probes and hooks, on the fake and process runtimes.

use quorate_model::HealthState::{Healthy, Starting, Unhealthy};
use serde_json::json;

use super::*;
use crate::support::manager::{is, process_task, with_options};

#[tokio::test]
async fn readiness_restarts_nothing_and_survives_an_agent_restart() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let config = config(in_dir(dir.path()), &store, &[&manager.address]);
    let (agent, _) = start(config.clone()).await;
    let mut conn = manager.accept_as_leader(1).await;
    let probe = json!({"tcp": {"port": "80"}, "interval": "100ms", "startPeriod": "1h"});
    let task = with_options(
        fake_task(1, &[("FAKE_HEALTHY_AFTER", "never")]),
        json!({"health": {"readiness": probe}}),
    );
    conn.complete(vec![task.clone()]).await;
    assert!(is(Starting)(&conn.reaches(1, TaskState::Running).await));
    store.set_healthy(&unit(1), true);
    let healthy = conn.status(1, is(Healthy)).await;
    agent.shutdown().await;

    let (agent, _) = start(config).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![task]).await;
    // Several probe intervals pass.
    for _ in 0..8 {
        conn.heartbeat(|_| true).await;
    }
    assert_eq!(agent.status().tasks[0].1.seq, healthy.seq, "nothing was reported");
    store.set_healthy(&unit(1), false);
    let failed = conn.status(1, is(Unhealthy)).await.health.unwrap();
    assert_eq!((failed.output.as_str(), failed.lapses), ("readiness probe failed: simulated failure", 1));
    store.set_healthy(&unit(1), true);
    assert_eq!(conn.status(1, is(Healthy)).await.health.unwrap().output, failed.output);
    assert_eq!(store.starts()[&unit(1)], 1);
}

#[tokio::test]
async fn liveness_waits_for_startup_and_restarts_a_process_after_its_hook() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let config =
        crate::recovery::config(&dir.path().join("data"), &manager.address, crate::recovery::processes());
    let _agent = start(config).await;
    let mut conn = manager.accept_as_leader(1).await;
    let script = |text: &str| format!("cd {}; {text}", dir.path().display());
    let probe = |text, failures: u32| json!({"exec": ["sh", "-c", script(text)], "interval": "100ms", "timeout": "30s", "failures": failures});
    let options = json!({
        "health": {"startup": probe("cat started", 9999), "liveness": probe("touch asked; ! cat sick", 1)},
        "stop": {"preStop": {"exec": ["sh", "-c", script("echo hook >> order; rm sick")]}},
    });
    let main = script("trap 'echo signal >> order; exit 0' TERM; sleep 120 & wait");
    conn.complete(vec![with_options(process_task(1, &main), options)]).await;
    let failing = |status: &quorate_wire::agent::TaskStatus| {
        status
            .health
            .as_ref()
            .is_some_and(|health| health.output.starts_with("startup probe failed: exit 1: cat"))
    };
    conn.status(1, failing).await;
    assert!(!dir.path().join("asked").exists());
    std::fs::write(dir.path().join("started"), "deadlock\n").unwrap();
    conn.status(1, is(Healthy)).await;
    std::fs::hard_link(dir.path().join("started"), dir.path().join("sick")).unwrap();
    let back = conn.status(1, |status| status.restarts == 1 && is(Healthy)(status)).await;
    assert_eq!(back.health.unwrap().output, "liveness probe failed: exit 1: deadlock");
    conn.increment(vec![desired(process_task(1, ""), TaskState::Shutdown)], Vec::new()).await;
    let down = conn.reaches(1, TaskState::Shutdown).await;
    assert!(
        down.events.iter().any(|event| event.detail.starts_with("preStop hook failed: exit 1: rm")),
        "{down:?}"
    );
    assert_eq!(std::fs::read_to_string(dir.path().join("order")).unwrap(), "hook\nsignal\n".repeat(2));
}

#[tokio::test]
async fn hanging_commands_time_out_and_a_failed_startup_uses_the_restart_policy() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let _agent =
        start(crate::recovery::config(dir.path(), &manager.address, crate::recovery::processes())).await;
    let mut conn = manager.accept_as_leader(1).await;
    let options = json!({
        "health": {"startup": {"exec": ["sleep", "120"], "interval": "100ms", "timeout": "100ms", "failures": 1}},
        "stop": {"preStop": {"exec": ["sleep", "120"], "timeout": "100ms"}},
    });
    conn.complete(vec![with_options(process_task(1, "exec sleep 120"), options)]).await;
    let failed = conn.reaches(1, TaskState::Failed).await;
    assert_eq!(
        failed.reason,
        "startup probe failed: timed out after 100ms, all 3 restarts in 5m are used up"
    );
}
