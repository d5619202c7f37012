//! Signals: each is sent once, to the task that was meant at first.

use std::time::Duration;

use quorate_wire::{
    agent::{self as pb, relay_order::Order, relay_request, session_response::Body},
    api,
    status::{ApiError, Reason},
};

use crate::relays::{COMPLETE, Relay, Stage, reason};

fn hangup(id: &str, request_id: &str) -> api::SignalTaskRequest {
    let id = id.to_owned();
    let signal = "SIGHUP".to_owned();
    let request_id = request_id.to_owned();
    api::SignalTaskRequest { id, signal, request_id, ..api::SignalTaskRequest::default() }
}

fn ordered(relay: &Relay) -> pb::SignalOrder {
    let Order::Signal(order) = &relay.order else { panic!("an order for a signal was expected") };
    order.clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_is_confirmed_by_the_agent_or_fails_by_name() {
    let mut stage = Stage::set(3, 1).await;
    let follower = stage.cluster.follower().await;
    let id = format!("t{}", stage.tasks[0]);
    let request = |signal: &str, request_id: &str| api::SignalTaskRequest {
        id: id.clone(),
        signal: signal.to_owned(),
        request_id: request_id.to_owned(),
        ..api::SignalTaskRequest::default()
    };
    let mut client = stage.cluster.tasks(follower);
    let (answer, ()) = tokio::join!(client.signal_task(request("hup", "r1")), async {
        let relay = stage.relay().await;
        let Order::Signal(order) = &relay.order else { panic!("an order for a signal was expected") };
        assert_eq!(order.signal, "SIGHUP");
        assert!(order.request_id.starts_with("r1@"), "{}", order.request_id);
        relay.done().await;
    });
    answer.unwrap();
    let mut client = stage.cluster.tasks(follower);
    let (answer, ()) = tokio::join!(client.signal_task(request("SIGUSR1", "r2")), async {
        let mut relay = stage.relay().await;
        let reason = "TASK_NOT_RUNNING".to_owned();
        let message = "its container ended".to_owned();
        relay.say(relay_request::Body::Fault(pb::RelayFault { reason, message })).await;
        let _ended = relay.heard().await;
    });
    assert_eq!(reason(answer), Reason::TaskNotRunning);
    let mut client = stage.cluster.tasks(follower);
    assert_eq!(reason(client.signal_task(request("SIGNOPE", "r3")).await), Reason::ArgumentInvalid);
    assert_eq!(reason(client.signal_task(request("SIGHUP", "")).await), Reason::ArgumentInvalid);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_without_a_session_is_named() {
    let stage = Stage::set(1, 1).await;
    let Stage { cluster, agent, tasks, .. } = stage;
    drop(agent);
    let mut tries = 0;
    // The leader notices the end of the session within a moment.
    let status = crate::cluster::until("an agent that is missed", async || {
        tries += 1;
        let mut request = tonic::Request::new(hangup(&format!("t{}", tasks[0]), &format!("r{tries}")));
        // Without a deadline, the leader waits 5 s for the agent to reconnect.
        request.set_timeout(Duration::from_secs(1));
        let answer = cluster.tasks(0).signal_task(request).await.err()?;
        let error = ApiError::from_status(&answer);
        (!matches!(error.reason, Reason::CommitTimeout | Reason::ReadTimeout)).then_some(error)
    });
    let error = tokio::time::timeout(Duration::from_secs(60), status).await.unwrap();
    assert_eq!(error.reason, Reason::AgentUnreachable);
    assert_eq!(error.metadata.get("node").map(String::as_str), Some("n1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_asks_for_the_same_signal_to_the_same_task() {
    let mut stage = Stage::set(1, 1).await;
    let old = stage.tasks[0];
    let mut client = stage.cluster.tasks(0);
    let request = hangup("web[0]", "once");
    let (lost, first) = tokio::join!(client.signal_task(request.clone()), async {
        let relay = stage.relay().await;
        ordered(&relay)
        // The agent disconnects after receiving the request.
    });
    let error = ApiError::from_status(&lost.unwrap_err());
    assert_eq!((error.reason, error.metadata["request_id"].as_str()), (Reason::CommitTimeout, "once"));

    stage.report(old, COMPLETE, 2).await;
    let get = || api::GetTaskRequest { id: "web[0]".to_owned(), read: None };
    crate::cluster::until("its successor", async || {
        let task = stage.cluster.tasks(0).get_task(get()).await.unwrap().into_inner().task?;
        (task.id != format!("t{old}")).then_some(())
    })
    .await;
    let (answer, again) = tokio::join!(client.signal_task(request.clone()), async {
        let relay = stage.relay().await;
        let order = ordered(&relay);
        relay.done().await;
        order
    });
    assert_eq!((again.task_id, &again), (old, &first), "the agent can tell that it is the same");
    assert_eq!(answer.unwrap().into_inner().task.unwrap().id, format!("t{old}"));
    let other = api::SignalTaskRequest { signal: "SIGTERM".to_owned(), ..request };
    assert_eq!(reason(client.signal_task(other).await), Reason::RequestIdReused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_is_away_leaves_open_what_an_earlier_try_did() {
    let mut stage = Stage::set(1, 1).await;
    let mut client = stage.cluster.tasks(0);
    let request = hangup("web[0]", "once");
    let (lost, ()) = tokio::join!(client.signal_task(request.clone()), async { drop(stage.relay().await) });
    assert_eq!(reason(lost), Reason::CommitTimeout);
    let Stage { cluster, agent, .. } = stage;
    drop(agent);
    let mut tries = 0;
    crate::cluster::until("an agent that is missed", async || {
        tries += 1;
        let mut fresh = tonic::Request::new(hangup("web[0]", &format!("r{tries}")));
        fresh.set_timeout(Duration::from_secs(1));
        let fresh = cluster.tasks(0).signal_task(fresh).await;
        (reason(fresh) == Reason::AgentUnreachable).then_some(())
    })
    .await;
    assert_eq!(reason(client.signal_task(request).await), Reason::CommitTimeout, "it may have been sent");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_is_forgotten_leaves_open_what_an_earlier_try_did() {
    let mut stage = Stage::set(1, 1).await;
    let mut client = stage.cluster.tasks(0);
    let request = hangup("web[0]", "once");
    let (lost, ()) = tokio::join!(client.signal_task(request.clone()), async { drop(stage.relay().await) });
    assert_eq!(reason(lost), Reason::CommitTimeout);
    let purge = api::DeleteJobRequest { name: "web".to_owned(), purge: true, ..Default::default() };
    stage.cluster.jobs(0).delete_job(purge).await.unwrap();
    let task = stage.tasks[0];
    stage.report(task, COMPLETE, 2).await;
    crate::cluster::until("a task that is gone", async || {
        let get = api::GetTaskRequest { id: format!("t{task}"), read: None };
        stage.cluster.tasks(0).get_task(get).await.err()
    })
    .await;
    assert_eq!(reason(client.signal_task(request).await), Reason::CommitTimeout, "it may have been sent");
    let fresh = hangup(&format!("t{task}"), "another");
    assert_eq!(reason(client.signal_task(fresh).await), Reason::TaskNotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_and_a_stale_etag_send_no_signal() {
    let mut stage = Stage::set(1, 1).await;
    let mut client = stage.cluster.tasks(0);
    let check = api::SignalTaskRequest { validate_only: true, ..hangup("web[0]", "") };
    let answer = client.signal_task(check.clone()).await.unwrap().into_inner();
    let task = answer.task.unwrap();
    assert_eq!((task.id, answer.revision), (format!("t{}", stage.tasks[0]), 0));
    let none = api::SignalTaskRequest { id: "t99".to_owned(), ..check };
    assert_eq!(reason(client.signal_task(none).await), Reason::TaskNotFound);
    let restart = api::RestartTaskRequest { id: "web[0]".to_owned(), ..api::RestartTaskRequest::default() };
    client.restart_task(restart).await.unwrap();
    let stale = api::SignalTaskRequest { etag: task.etag, ..hangup("web[0]", "s") };
    assert_eq!(reason(client.signal_task(stale).await), Reason::EtagMismatch);
    // The next relay that the agent hears of is that of the next signal.
    let (answer, order) = tokio::join!(client.signal_task(hangup("web[0]", "last")), async {
        loop {
            if let Body::OpenRelay(open) = stage.agent.next().await {
                let relay = stage.dial(&open.relay_id, "n1").await.unwrap();
                let order = ordered(&relay);
                relay.done().await;
                return order;
            }
        }
    });
    answer.unwrap();
    assert!(order.request_id.starts_with("last@"), "{}", order.request_id);
}
