//! Following logs across new and ended tasks, slow readers and leader failures.

use std::time::Duration;

use quorate_wire::{
    agent::{self as pb, relay_request},
    api::{self, job_spec::Kind},
};
use tokio_stream::StreamExt as _;
use tonic::Streaming;

use crate::{
    agents::{Agent, hello},
    cluster::PATIENCE,
    relays::{COMPLETE, Relay, Stage, all},
    writes::{apply, service},
};

fn follow(stage: &Stage) -> api::ReadLogsRequest {
    api::ReadLogsRequest { follow: true, ..stage.of_job() }
}

/// The next notice other than the end of a task.
async fn notice(answers: &mut Streaming<api::ReadLogsResponse>) -> String {
    loop {
        let answer = tokio::time::timeout(PATIENCE, answers.next()).await.expect("no notice");
        let notices = answer.expect("the end").unwrap().notices;
        if let Some(notice) = notices.into_iter().find(|notice| !notice.ended) {
            return notice.text;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_joins_from_its_first_line_however_much_the_others_write() {
    let mut stage = Stage::set(1, 1).await;
    let request = api::ReadLogsRequest { tail: Some(0), ..follow(&stage) };
    let mut answers = stage.read(0, request).await.unwrap();
    let busy = stage.relay().await;
    assert_eq!(busy.logs().tail, Some(0));
    let reader = async { while let Some(Ok(_)) = answers.next().await {} };
    let writer = async {
        loop {
            busy.lines(&[(1, "busy")]).await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let joining = async {
        stage.cluster.jobs(0).apply_job(apply(service("web", 2))).await.unwrap();
        stage.relay().await
    };
    let second = tokio::select! {
        second = joining => second,
        () = reader => panic!("the log ended"),
        () = writer => unreachable!(),
    };
    assert_eq!(second.logs().tail, None, "nobody has seen a line of it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_merged_by_time_and_following_goes_on_from_its_end() {
    let mut stage = Stage::set(1, 3).await;
    let request = api::ReadLogsRequest { tail: Some(9), ..follow(&stage) };
    let mut answers = stage.read(0, request).await.unwrap();
    let mut lines = Vec::new();
    let mut read_until = async |count: usize| {
        while lines.len() < count {
            let answer = tokio::time::timeout(PATIENCE, answers.next()).await.expect("no line");
            let received = answer.expect("the end").unwrap().lines;
            lines.extend(received.iter().map(|line| String::from_utf8_lossy(&line.data).into_owned()));
        }
        lines.join(" ")
    };
    let [fast, slow, broken] = [stage.relay().await, stage.relay().await, stage.relay().await];
    let broken_task = broken.logs().task_id;

    // One task has written a new line before another has sent any of its history.
    fast.lines(&[(1, "a"), (3, "c"), (5, "e")]).await;
    fast.done().await;
    let fast = stage.relay().await;
    assert_eq!((fast.logs().follow, fast.logs().cursor.as_str(), fast.logs().tail), (true, "c5", None));
    fast.lines(&[(6, "f")]).await;
    drop(broken);
    slow.lines(&[(2, "b"), (4, "d")]).await;
    slow.done().await;
    assert_eq!(read_until(6).await, "a b c d e f");

    let others = [stage.relay().await, stage.relay().await];
    let repaired = others.iter().find(|relay| relay.logs().task_id == broken_task).unwrap();
    assert_eq!(repaired.logs().tail, Some(9), "a history that could not be read is asked for again");
    repaired.lines(&[(1, "late")]).await;
    assert_eq!(read_until(7).await, "a b c d e f late");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_run_is_followed_to_its_end_though_it_was_over_before() {
    let mut stage = Stage::set(1, 0).await;
    let kind = Some(Kind::Batch(api::BatchSpec { completions: 1, parallelism: 1 }));
    stage.cluster.jobs(0).apply_job(apply(api::JobSpec { kind, ..service("run", 0) })).await.unwrap();
    let (_, assigned) = stage.agent.assigned(1, 1).await;
    stage.report(assigned[0].task_id, COMPLETE, 1).await;
    let request = api::ReadLogsRequest { job: "run".to_owned(), ..follow(&stage) };
    let answers = stage.read(0, request).await.unwrap();
    let relay = stage.relay().await;
    relay.lines(&[(1, "all that it said")]).await;
    relay.done().await;
    let (lines, notices, error) = all(answers).await;
    assert_eq!(
        (lines, notices, error),
        (vec!["all that it said".to_owned()], vec!["the task is complete".to_owned()], None)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_asked_for_so_many_logs_and_each_that_ends_makes_room() {
    let mut stage = Stage::set(1, 33).await;
    let request = api::ReadLogsRequest { tail: Some(0), ..follow(&stage) };
    let mut answers = stage.read(0, request).await.unwrap();
    let mut relays = Vec::new();
    for _ in 0..32 {
        relays.push(stage.relay().await);
    }
    assert!(notice(&mut answers).await.contains("queued until another task ends"));
    let first = relays.remove(0);
    stage.report(first.logs().task_id, COMPLETE, 2).await;
    first.done().await;
    let last = stage.relay().await;
    assert!(relays.iter().all(|relay| relay.logs().task_id != last.logs().task_id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_asked_for_just_after_an_election_waits_for_its_agent() {
    let mut stage = Stage::set(3, 1).await;
    stage.cluster.stop(stage.leader).await;
    stage.leader = stage.cluster.leader().await;
    let task = api::ReadLogsRequest { task: format!("t{}", stage.tasks[0]), ..Default::default() };
    let answers = stage.read(stage.leader, task).await.unwrap();
    stage.agent = Agent::dial(&stage.cluster, stage.leader, hello("n1", "a")).await;
    let relay = stage.relay().await;
    relay.lines(&[(1, "still here")]).await;
    relay.done().await;
    assert_eq!(all(answers).await, (vec!["still here".to_owned()], vec![], None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_without_a_line_is_passed_on_and_kept_over_a_broken_relay() {
    let mut stage = Stage::set(1, 1).await;
    let request = api::ReadLogsRequest { tail: Some(0), ..follow(&stage) };
    let mut answers = stage.read(0, request.clone()).await.unwrap();
    let relay = stage.relay().await;
    let reached = pb::RelayLines { lines: Vec::new(), cursor: Some("c7".to_owned()) };
    relay.say(relay_request::Body::Lines(reached)).await;
    let resume = loop {
        let answer = tokio::time::timeout(PATIENCE, answers.next()).await.expect("no position");
        let positions = answer.unwrap().unwrap().positions;
        if !positions.is_empty() {
            break positions;
        }
    };
    drop(relay);
    let again = stage.relay().await;
    assert_eq!((again.logs().cursor.as_str(), again.logs().tail), ("c7", None));
    drop(answers);
    // As a client does that lost its manager.
    let _answers = stage.read(0, api::ReadLogsRequest { resume, ..request }).await.unwrap();
    let resumed = stage.relay().await;
    assert_eq!((resumed.logs().cursor.as_str(), resumed.logs().tail), ("c7", None));
}

/// Writes until backpressure blocks it.
async fn flood(relay: &Relay) {
    let text = "x".repeat(16 << 10);
    let lines: Vec<_> = (0..8).map(|at| (at, text.as_str())).collect();
    while tokio::time::timeout(Duration::from_millis(300), relay.lines(&lines)).await.is_ok() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_that_stall_at_a_follower_hold_up_none_of_its_writes() {
    let mut stage = Stage::set(3, 1).await;
    let follower = stage.cluster.follower().await;
    let mut stalled = Vec::new();
    let mut relays = Vec::new();
    // Fill enough stream windows to exceed one connection window.
    for _ in 0..6 {
        stalled.push(stage.read(follower, follow(&stage)).await.unwrap());
        relays.push(stage.relay().await);
    }
    futures::future::join_all(relays.iter().map(flood)).await;
    stage.cluster.jobs(follower).apply_job(apply(service("other", 0))).await.unwrap();
    drop(stalled);
}
