//! What the gateway learns of a client, and what it records.

use serde_json::{Value, json};

use super::*;

async fn eventually<T>(condition: impl Fn() -> Option<T>) -> T {
    let poll = async {
        loop {
            match condition() {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    soon(poll).await
}

#[tokio::test]
async fn a_listed_balancer_must_name_its_client_and_nobody_else_can() {
    let task = Task::on(1).await;
    let listed = Config { proxy_protocol: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() };
    let gateway = start(listed, vec![route(&[&task])]);
    let v1 = b"PROXY TCP4 192.0.2.1 192.0.2.9 4711 80\r\n".to_vec();
    let v2 = |rest: &[u8]| [b"\r\n\r\n\0\r\nQUIT\n", rest].concat();
    for (header, expected) in [
        (v1, "192.0.2.1"),
        (b"PROXY TCP6 2001:db8::1 2001:db8::9 4711 80\r\n".to_vec(), "2001:db8::1"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127."),
        (v2(&[0x21, 0x11, 0, 16, 192, 0, 2, 2, 192, 0, 2, 9, 1, 1, 0, 80, 4, 0, 1, 0]), "192.0.2.2"),
        (v2(&[0x20, 0, 0, 0]), "127."),
    ] {
        let mut client = send(&gateway, "").await;
        let request = get("/", "x-forwarded-for: 198.51.100.1\n").replace('\n', "\r\n");
        client.write_all(&[&header[..], request.as_bytes()].concat()).await.unwrap();
        let forwarded = task.respond(NO_CONTENT).await;
        assert!(forwarded.contains(&format!("x-forwarded-for: {expected}")), "{forwarded}");
    }
    assert_eq!(head(&mut send(&gateway, GET).await).await, "");

    let unlisted = start(Config::default(), vec![route(&[&task])]);
    assert_eq!(status_of(&unlisted, &format!("PROXY TCP4 192.0.2.1 192.0.2.9 4711 80\n{GET}")).await, 400);
    assert!(task.has_no_connection());
}

#[tokio::test]
async fn every_request_is_one_line_of_json_without_credentials() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("access.log");
    let task = Task::on(1).await;
    let config = Config { access_log: Some(path.clone()), ..Config::default() };
    let gateway = start(config, vec![Route { job: "web".into(), ..route(&[&task]) }]);
    let request = get("/a?token=hunter2", "user-agent: \"é\\\nauthorization: hunter2\ncookie: hunter2\n");
    exchange(&gateway, &request, &task, "HTTP/1.1 200 OK\ncontent-length: 2\n\nok").await;
    assert_eq!(status_of(&gateway, &GET.replace("a.test", "b.test")).await, 404);
    let abandoned = (send(&gateway, GET).await, task.accept().await);
    drop(abandoned.0);

    let text =
        eventually(|| std::fs::read_to_string(&path).ok().filter(|text| text.lines().count() == 3)).await;
    assert!(!text.contains("hunter2"), "{text}");
    let entries = text.lines().map(|line| line.parse::<Value>().unwrap());
    let by_status: BTreeMap<_, _> = entries.map(|entry| (entry["status"].as_u64().unwrap(), entry)).collect();
    assert_eq!(Vec::from_iter(by_status.keys()), [&200, &404, &499]);
    let fields = ["job", "path", "bytes", "backend"].map(|key| by_status[&200][key].clone());
    assert_eq!(fields, [json!("web"), json!("/a"), json!(2), json!(task.backend.address.to_string())]);
}

#[tokio::test]
async fn an_access_log_that_cannot_be_written_is_reported_and_stops_no_request() {
    let directory = tempfile::tempdir().unwrap();
    let config =
        Config { access_log: Some(directory.path().join("missing/access.log")), ..Config::default() };
    let gateway = start(config, vec![route(&[])]);
    assert_eq!(status_of(&gateway, GET).await, 503);
    assert!(eventually(|| gateway.problems().pop()).await.contains("cannot write"));
}

#[tokio::test]
async fn a_routes_totals_outlast_its_tasks_and_end_with_it() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![route(&[&task])]);
    exchange(&gateway, GET, &task, NO_CONTENT).await;
    gateway.set_routes(vec![route(&[])], &BTreeSet::new());
    assert_eq!(status_of(&gateway, GET).await, 503);
    let [totals] = gateway.metrics().try_into().unwrap();
    assert_eq!((totals.path.as_str(), totals.responses), ("/", [0, 1, 0, 0, 1]));
    gateway.set_routes(Vec::new(), &BTreeSet::new());
    assert_eq!(gateway.metrics(), []);
}
