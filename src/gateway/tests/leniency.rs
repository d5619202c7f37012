//! Unusual messages that other proxies pass on.

use super::*;

const EXPECTING: &str = "PUT / HTTP/1.1\nhost: a.test\nexpect: 100-Continue\ncontent-length: 1\n\n";

#[tokio::test]
async fn the_task_decides_whether_an_upload_continues() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let (seen, response) =
        exchange(&gateway, EXPECTING, &task, "HTTP/1.1 401 No\ncontent-length: 0\n\n").await;
    assert!(seen.contains("expect: 100-continue\n"), "{seen}");
    assert!(response.starts_with("HTTP/1.1 401") && response.contains("connection: close"), "{response}");

    // A task that ignores the header gets the body too.
    for interim in ["HTTP/1.1 100 Continue\n\n", ""] {
        let mut client = send(&gateway, EXPECTING).await;
        let (mut backend, _) = task.accept().await;
        write(&mut backend, interim).await;
        assert_eq!(status(&mut client).await, 100);
        write(&mut client, "x").await;
        assert_eq!(read(&mut backend, "x").await, "x");
        write(&mut backend, "HTTP/1.1 204 No Content\nconnection: close\n\n").await;
        assert_eq!(status(&mut client).await, 204);
    }
}

#[tokio::test]
async fn a_refusal_during_an_upload_reaches_the_client() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    // The reset races with the gateway's next write.
    for _ in 0..20 {
        let client = send(&gateway, "PUT / HTTP/1.1\nhost: a.test\ncontent-length: 1000000000\n\n").await;
        let (mut response, mut upload) = client.into_split();
        gateway.0.tasks.spawn(async move { tokio::io::copy(&mut tokio::io::repeat(0), &mut upload).await });
        task.respond("HTTP/1.1 413 Too Large\ncontent-length: 0\n\n").await;
        let line = read(&mut response, "\n").await;
        assert!(line.starts_with("HTTP/1.1 413"), "{line}");
    }
}

#[tokio::test]
async fn every_target_of_a_connection_is_escaped_and_no_body() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let mut client = send(&gateway, "").await;
    for _ in 0..2 {
        write(&mut client, "PUT /?a={\"b\":1} HTTP/1.1\nhost: a.test\ncontent-length: 7\n\n").await;
        let (mut backend, seen) = task.accept().await;
        assert!(seen.starts_with("PUT /?a={%22b%22:1} "), "{seen}");
        write(&mut client, "GET /<!").await;
        assert_eq!(read(&mut backend, "!").await, "GET /<!");
        write(&mut backend, "HTTP/1.1 204 No Content\nconnection: close\n\n").await;
        assert_eq!(status(&mut client).await, 204);
    }
}

#[tokio::test]
async fn many_and_folded_headers_are_forwarded() {
    let task = Task::on(1).await;
    let limits = Limits { header_fields: Some(300), ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[&task])]);
    let many = "x-one: 1\n".repeat(200);
    let response = format!("HTTP/1.1 204 No Content\n{many}x-folded: a\n b\n\n");
    let (seen, response) = exchange(&gateway, &get("/", &many), &task, &response).await;
    assert!(
        seen.contains(&many) && response.contains(&many) && response.contains("x-folded: a b\n"),
        "{response}"
    );
}

#[tokio::test]
async fn a_paused_upload_is_ended_without_a_response_timeout() {
    let task = Task::on(1).await;
    let limits = Limits { upload: Duration::from_millis(50), ..Limits::default() };
    let gateway = start(Config { limits, ..Config::default() }, vec![route(&[&task])]);
    assert_eq!(status_of(&gateway, POST.trim_end_matches('x')).await, 408);
}

#[tokio::test]
async fn an_empty_post_gets_a_length_and_a_malformed_response_header_is_dropped() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    let (seen, response) =
        exchange(&gateway, &GET.replace("GET", "POST"), &task, "HTTP/1.1 204 OK\nbad name: 1\n\n").await;
    assert!(seen.contains("content-length: 0\n"), "{seen}");
    assert!(response.starts_with("HTTP/1.1 204") && !response.contains("bad"), "{response}");
}
