use futures::FutureExt as _;

use super::*;

async fn two_tasks() -> (Gateway, Task, Task) {
    let first = Task::on(1).await;
    let second = Task::on(2).await;
    (start(Config::default(), vec![route(&[&first, &second])]), first, second)
}

#[tokio::test]
async fn an_unsent_request_moves_on_with_its_body() {
    let (gateway, first, second) = two_tasks().await;
    drop(first);
    let _client = send(&gateway, POST).await;
    assert_eq!(read(&mut second.accept().await.0, "x").await, "x");
    drop(second);
    assert_eq!(status(&mut send(&gateway, GET).await).await, 502);
}

#[tokio::test]
async fn a_request_does_not_wait_for_a_machine_that_drops_its_connection() {
    let (first, second) = (Task::on(1).await, Task::on(2).await);
    let _backlog = first.drop_connections().await;
    let limits = Limits { connect: Duration::from_secs(3600), ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[&first, &second])]);
    let _client = send(&gateway, POST).await;
    assert_eq!(read(&mut second.accept().await.0, "x").await, "x");
}

#[tokio::test]
async fn a_request_returns_to_a_slow_machine_when_the_others_fail() {
    let slow = Task::on(1).await;
    let crashing = [Task::on(2).await, Task::on(2).await, Task::on(2).await];
    let _backlog = slow.drop_connections().await;
    let limits = Limits { connect: Duration::from_secs(3600), ..Limits::default() };
    let tasks: Vec<_> = std::iter::once(&slow).chain(&crashing).collect();
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&tasks)]);
    let mut client = send(&gateway, GET).await;
    futures::future::join_all(crashing.iter().map(async |task| drop(task.accept().await))).await;
    // This empties its backlog.
    slow.listener.accept().await.unwrap();
    tokio::select! {
        _ = slow.accept() => {}
        status = status(&mut client) => panic!("the gateway gave up with {status}"),
    }
}

#[tokio::test]
async fn after_a_crash_or_a_dead_node_only_a_read_is_sent_again() {
    for (request, node_dies) in [(GET, false), (GET, true), (POST, false), (POST, true)] {
        let (gateway, first, second) = two_tasks().await;
        let mut client = send(&gateway, request).await;
        let _silent = node_dies.then_some(first.accept().await);
        if node_dies {
            gateway.set_routes(vec![route(&[&second])], &[1, 2].into());
            gateway.set_routes(vec![route(&[&second])], &[2].into());
        }
        if request == GET {
            write(&mut second.accept().await.0, NO_CONTENT).await;
        }
        assert_eq!(status(&mut client).await, if request == GET { 204 } else { 502 });
    }
}

#[tokio::test]
async fn a_brief_drain_leaves_a_stream_open_until_streams_are_ended() {
    let (gateway, first, _second) = two_tasks().await;
    let mut client = send(&gateway, GET).await;
    let (mut backend, _) = first.accept().await;
    let drained = gateway.set_routes(vec![route(&[])], &[1].into());
    let awaits_response = || drained.0.iter().any(|pool| pool.awaits_response());
    assert!(awaits_response());
    write(&mut backend, "HTTP/1.0 200 OK\n\n!").await;
    read(&mut client, "!\n").await;
    drained.wait_briefly().await;
    assert!(!awaits_response() && !drained.is_done());
    drained.end_streams().await;
    assert_eq!(head(&mut client).await, "", "a truncated response must not look complete");
}

#[tokio::test]
async fn a_withdrawn_task_finishes_its_response_unless_its_node_is_down() {
    for node_lives in [true, false] {
        let (gateway, first, second) = two_tasks().await;
        let mut client = send(&gateway, GET).await;
        let (mut backend, _) = first.accept().await;
        write(&mut backend, "HTTP/1.0 200 OK\n\n!").await;
        read(&mut client, "!\n").await;
        let drained =
            gateway.set_routes(vec![route(&[&second])], &node_lives.then_some(1).into_iter().collect());
        // If the node is down, a gateway thread may have ended the request already.
        if node_lives {
            assert!(!drained.is_done());
            backend.shutdown().await.unwrap();
        }
        // A truncated response must not look complete.
        assert_eq!(head(&mut client).await, if node_lives { "0\n\n" } else { "" });
        // The client can see the end before the gateway's thread has released the backend.
        soon(async {
            while !drained.is_done() {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_silent_backend_times_out_and_a_silent_client_frees_its_permit() {
    let task = Task::on(1).await;
    // The second request must reach its backend within both limits, also on a busy machine.
    let idle = Duration::from_secs(2);
    let limits = Limits { connections: 1, idle, response: Some(idle * 3), ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[&task])]);
    let mut silent = send(&gateway, "GET / HT").await;
    let mut client = send(&gateway, POST).await;
    let (mut backend, _) = task.accept().await;
    assert_eq!(soon(silent.read(&mut [0])).await.unwrap(), 0);
    assert_eq!(status(&mut client).await, 504);
    assert_eq!(head(&mut backend).await, "x");
}

#[tokio::test]
async fn a_shutdown_waits_for_open_requests() {
    let (gateway, first, _second) = two_tasks().await;
    let mut client = send(&gateway, GET).await;
    let (mut backend, _) = first.accept().await;
    assert!(gateway.shutdown().now_or_never().is_none());
    write(&mut backend, NO_CONTENT).await;
    soon(gateway.shutdown()).await;
    assert_eq!(status(&mut client).await, 204);
}

#[tokio::test]
async fn a_shutdown_serves_a_connection_whose_first_request_is_on_its_way() {
    let (gateway, first, _second) = two_tasks().await;
    let mut client = send(&gateway, "").await;
    let shared = &gateway.0;
    while shared.connections.available_permits() == shared.config.limits.connections as usize {
        tokio::task::yield_now().await;
    }
    assert!(gateway.shutdown().now_or_never().is_none());
    while TcpStream::connect(shared.config.http.unwrap()).await.is_ok() {}
    write(&mut client, GET).await;
    let (mut backend, _) = first.accept().await;
    write(&mut backend, NO_CONTENT).await;
    assert_eq!(status(&mut client).await, 204);
}

#[tokio::test]
async fn a_read_leaves_an_unreachable_task_and_a_write_waits_for_it() {
    let first = Task::on(1).await;
    let second = Task::on(2).await;
    let gateway = start(Config::default(), vec![route(&[&first])]);
    let mut reader = send(&gateway, GET).await;
    let _silent = first.accept().await;
    let mut writer = send(&gateway, POST).await;
    let (mut recovering, _) = first.accept().await;
    gateway.set_routes(vec![route(&[&second])], &[1, 2].into()).retry_elsewhere(|_| true);
    second.respond(NO_CONTENT).await;
    assert_eq!(status(&mut reader).await, 204);
    write(&mut recovering, NO_CONTENT).await;
    assert_eq!(status(&mut writer).await, 204);
}

#[tokio::test]
async fn a_task_that_never_responds_is_avoided_and_reported() {
    let (gateway, _hung, second) = two_tasks().await;
    let _waiting = send(&gateway, GET).await;
    while gateway.traffic().faults.is_empty() {
        tokio::time::sleep(crate::drain::POLL).await;
    }
    let faults = gateway.traffic().faults;
    assert_eq!((faults[0].tasks, faults[0].silent, faults[0].erring), (2, 1, 0));
    for _ in 0..4 {
        let mut client = send(&gateway, GET).await;
        write(&mut second.accept().await.0, "HTTP/1.0 204 No Content\n\n").await;
        assert_eq!(status(&mut client).await, 204);
    }
}

#[tokio::test]
async fn a_task_that_lingers_is_waited_for_only_until_its_earlier_requests_end() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let mut early = send(&gateway, GET).await;
    let (mut early_backend, _) = task.accept().await;
    let marked = gateway.mark_requests(|_| true);
    let _late = send(&gateway, GET).await;
    let _late_backend = task.accept().await;
    assert!(marked.wait_for_marked().now_or_never().is_none());
    write(&mut early_backend, NO_CONTENT).await;
    assert_eq!(status(&mut early).await, 204);
    marked.wait_for_marked().await;
    assert!(!marked.is_done());
}
