//! The agent's admin port.

use quorate_pki::Profile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;

#[tokio::test]
async fn the_admin_port_serves_probes_config_and_metrics() {
    let manager = Manager::start().await;
    let (agent, _) = in_memory(&manager).await;
    let listener = Security::default().listen(Profile::Admin, "127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr();
    agent.serve_admin(listener, None).unwrap();
    let get = async |path: &str, accept: &str| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse::<u16>().unwrap(), body.to_owned())
    };
    assert_eq!(get("/readyz", "*/*").await, (503, "no session yet\n".to_owned()));
    assert_eq!(get("/livez", "*/*").await, (200, "alive\n".to_owned()));

    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![fake_task(1, &[])]).await;
    conn.reaches(1, TaskState::Running).await;
    soon("readiness", agent.wait_ready()).await;
    let (status, body) = get("/readyz", "application/json").await;
    let detail: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, &detail["ok"], &detail["node"]), (200, &true.into(), &"n1".into()), "{body}");

    let (status, text) = get("/config", "*/*").await;
    let settings: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, &settings["node"]["name"]), (200, &"n1".into()), "{text}");

    let (status, text) = get("/metrics", "*/*").await;
    assert_eq!(status, 200);
    for phase in ["created", "started", "running"] {
        let series = format!("quorate_agent_task_start_duration_seconds_count{{phase=\"{phase}\"}}");
        assert!(text.contains(&series), "{series} in {text}");
    }
    assert!(text.contains("quorate_tokio_workers{runtime=\"main\"} 1"), "{text}");
    assert_eq!(get("/logs", "*/*").await.0, 404, "without a log there is none to show");
}
