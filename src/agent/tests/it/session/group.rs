//! Tasks of several containers, on the fake and process runtimes.

use quorate_model::HealthState::{Healthy, Unhealthy};
use quorate_runtime::Unit;
use quorate_wire::agent::{Assignment, TaskStatus};
use serde_json::json;

use super::*;
use crate::support::manager::{add_container, is, process_task};

const BRIEF: (&str, &str) = ("FAKE_RUN_FOR", "10ms");

/// A task with a container for each hook, named after it. `env` programs the one named `special`.
fn full_task(special: &str, env: &[(&str, &str)]) -> Assignment {
    let fake =
        |name, usual: &[(&str, &str)]| if name == special { fake_task(1, env) } else { fake_task(1, usual) };
    let probe = json!({"tcp": {"port": "80"}, "interval": "100ms", "failures": 1});
    // Only the hook that hangs may time out.
    let hook_timeout = if special == "poststop" { "300ms" } else { "1m" };
    let mut task = fake("main", &[]);
    add_container(&mut task, "prestart", fake("prestart", &[BRIEF]), json!({"hook": "prestart"}));
    add_container(
        &mut task,
        "sidecar",
        fake("sidecar", &[]),
        json!({"hook": "sidecar", "health": {"readiness": probe}}),
    );
    add_container(
        &mut task,
        "poststop",
        fake("poststop", &[BRIEF]),
        json!({"hook": "poststop", "hookTimeout": hook_timeout}),
    );
    task
}

fn member(container: &str) -> Unit {
    unit(1).sibling(&name(container))
}

fn starts(store: &FakeStore) -> [u64; 4] {
    ["prestart", "sidecar", "main", "poststop"]
        .map(|name| store.starts().get(&member(name)).copied().unwrap_or(0))
}

fn serves(restarts: u32) -> impl Fn(&TaskStatus) -> bool {
    move |status| status.restarts == restarts && status.running_since.is_some() && is(Healthy)(status)
}

#[tokio::test]
async fn processes_start_and_stop_in_order_and_share_a_directory() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let _agent =
        start(crate::recovery::config(dir.path(), &manager.address, crate::recovery::processes())).await;
    let mut conn = manager.accept_as_leader(1).await;
    let once = |word: &str| process_task(1, &format!("echo {word} >> order"));
    let sidecar =
        process_task(1, "trap 'echo down >> order; exit' TERM; sleep 0.2; echo up >> order; sleep 60 & wait");
    let startup =
        json!({"exec": ["grep", "up", "order"], "interval": "100ms", "timeout": "30s", "failures": 999});
    let mut task = once("main");
    task.spec.as_mut().unwrap().restart.as_mut().unwrap().condition =
        quorate_wire::common::RestartCondition::Never.into();
    add_container(&mut task, "a", once("after"), json!({"hook": "poststop"}));
    add_container(&mut task, "b", once("second"), json!({"hook": "prestart", "order": 1}));
    add_container(&mut task, "c", sidecar, json!({"hook": "sidecar", "health": {"startup": startup}}));
    add_container(&mut task, "d", once("first"), json!({"hook": "prestart"}));
    conn.complete(vec![task]).await;
    assert_eq!(conn.reaches(1, TaskState::Complete).await.exit_code, Some(0));
    let order = std::fs::read_to_string(dir.path().join("tasks/t1/main/work/order")).unwrap();
    assert_eq!(order, "first\nup\nsecond\nmain\nafter\ndown\n");
    conn.increment(Vec::new(), vec![1]).await;
    until("its removal", || (!dir.path().join("tasks/t1").exists()).then_some(())).await;
}

#[tokio::test]
async fn containers_restart_alone_and_a_sidecar_counts_for_readiness() {
    let manager = Manager::start().await;
    let (agent, store) = in_memory(&manager).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![full_task("", &[])]).await;
    conn.status(1, serves(0)).await;
    store.set_healthy(&member("sidecar"), false);
    let output = conn.status(1, is(Unhealthy)).await.health.unwrap().output;
    assert_eq!(output, "sidecar sidecar: readiness probe failed: simulated failure");
    for (restarts, container, expected) in [(1, "sidecar", [1, 2, 1, 0]), (2, "main", [1, 2, 2, 0])] {
        store.crash(&member(container), 1);
        conn.status(1, serves(restarts)).await;
        assert_eq!(starts(&store), expected);
    }
    conn.increment(vec![Assignment { restarts_asked: 1, ..full_task("", &[]) }], Vec::new()).await;
    conn.status(1, serves(4)).await;
    assert_eq!(starts(&store), [1, 3, 3, 0]);
    conn.increment(Vec::new(), vec![1]).await;
    until("its removal", || (store.starts().is_empty() && agent.status().tasks.is_empty()).then_some(()))
        .await;
}

#[tokio::test]
async fn the_result_names_the_container_that_failed() {
    let crashes = [BRIEF, ("FAKE_EXIT", "3")];
    let cases: [(_, &[_], _, _, _); 3] = [
        ("prestart", &crashes, TaskState::Failed, "prestart prestart: exit 3, all 3 restarts", [4, 0, 0, 0]),
        ("main", &crashes, TaskState::Failed, "exit 3, all 3 restarts", [1, 1, 4, 1]),
        (
            "sidecar",
            &[("FAKE_FAIL_START", "no")],
            TaskState::Failed,
            "sidecar sidecar: cannot start: no",
            [1, 0, 0, 0],
        ),
    ];
    for (container, env, state, reason, expected) in cases {
        let manager = Manager::start().await;
        let (_agent, store) = in_memory(&manager).await;
        let mut conn = manager.accept_as_leader(1).await;
        conn.complete(vec![full_task(container, env)]).await;
        let last = conn.reaches(1, state).await;
        assert!(last.reason.starts_with(reason), "{last:?}");
        assert_eq!(starts(&store), expected, "{container}");
    }
}

#[tokio::test]
async fn adoption_repeats_nothing_and_a_hanging_poststop_times_out() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let store = FakeStore::new();
    let config = config(in_dir(dir.path()), &store, &[&manager.address]);
    let mut task = full_task("poststop", &[]);
    for lose_ledger in [false, true, false] {
        let (agent, _) = start(config.clone()).await;
        let mut conn = manager.accept_as_leader(1).await;
        conn.complete(vec![task.clone()]).await;
        let states: Vec<_> =
            conn.status(1, serves(0)).await.containers.into_iter().map(|one| one.state).collect();
        assert_eq!(states, ["complete", "running", "running", "waiting"]);
        agent.shutdown().await;
        task.observed_state = TaskState::Running.number().into();
        if lose_ledger {
            std::fs::remove_file(dir.path().join("ledger")).unwrap();
        }
    }
    let _agent = start(config).await;
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![desired(task, TaskState::Shutdown)]).await;
    let last = conn.reaches(1, TaskState::Shutdown).await;
    assert_eq!(last.reason, "stopped as desired; poststop poststop: timed out after 300ms");
    assert_eq!(starts(&store), [1; 4]);
}
