use std::io::Write as _;

use serde_json::{Value, from_value, json};

use super::*;

/// A route without a task, which responds with 204 to what its rules let pass.
fn judging(mut rules: Value) -> Route {
    rules.as_array_mut().unwrap().push(json!({"respond": 204}));
    Route { rules: from_value(rules).unwrap(), ..route(&[]) }
}

fn behind_proxy() -> Config {
    Config { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() }
}

fn from(address: &str) -> String {
    get("/", &format!("x-forwarded-for: {address}\n"))
}

#[tokio::test]
async fn an_allow_list_believes_only_what_a_trusted_proxy_has_added() {
    let direct = start(Config::default(), vec![judging(json!([{"allow": ["192.0.2.0/24"]}]))]);
    assert_eq!(status_of(&direct, &from("192.0.2.1")).await, 403);

    let proxied = start(behind_proxy(), vec![judging(json!([{"allow": ["192.0.2.0/24", "127.0.0.0/8"]}]))]);
    for (hops, expected) in [
        ("192.0.2.1", 204),
        ("192.0.2.1:4711, 127.0.0.9", 204),
        ("::ffff:192.0.2.1", 204),
        ("192.0.2.1, 198.51.100.1", 403),
        ("é, 198.51.100.1", 403),
        ("unknown", 403),
    ] {
        assert_eq!(status_of(&proxied, &from(hops)).await, expected, "{hops}");
    }
}

#[tokio::test]
async fn no_spelling_of_a_protected_path_reaches_the_open_route() {
    let task = Task::on(1).await;
    let closed = ruled(&task, json!([{"allow": ["192.0.2.1"]}]));
    let closed = Route { path: "/admin".into(), partial_match: true, ..closed };
    let gateway = start(Config::default(), vec![route(&[&task]), closed]);
    for path in [
        "/admin.php",
        "//admin",
        "/%61dmin",
        "/./admin",
        "/admin%2Fx",
        "/;/admin.php",
        "/%2fadmin",
        "/x/../admin",
    ] {
        assert!(matches!(status_of(&gateway, &get(path, "")).await, 400 | 403), "{path}");
    }
    assert!(task.has_no_connection());
}

#[tokio::test]
async fn a_rule_that_is_unknown_or_malformed_lets_nothing_pass() {
    for rule in [json!({}), json!({"allow": ["x"]}), json!({"requestHeaders": {"content-length": "0"}})] {
        assert_eq!(status_of(&start(Config::default(), vec![judging(json!([rule]))]), GET).await, 503);
    }
}

#[tokio::test]
async fn a_response_passes_only_the_rules_before_the_one_that_gave_it() {
    let rules = json!([
        {"responseHeaders": {"x-outer": "1", "content-type": ""}},
        {"allow": ["192.0.2.1"]},
        {"responseHeaders": {"x-inner": "1"}},
    ]);
    let response = head(&mut send(&start(Config::default(), vec![judging(rules)]), GET).await).await;
    assert!(response.contains("403") && response.contains("x-outer: 1"), "{response}");
    assert!(!response.contains("x-inner") && !response.contains("content-type"), "{response}");
}

#[tokio::test]
async fn paths_change_in_order_and_keep_their_query() {
    let task = Task::on(1).await;
    let rules = json!([
        {"stripPrefix": ["/old", "/app"]},
        {"rewrite": {"match": "^/v1/(.*)", "to": "/v2/$1"}},
        {"addPrefix": "/base"},
    ]);
    let gateway = start(Config::default(), vec![ruled(&task, rules)]);
    for (sent, expected) in [("/app/v1/a?b=/v1/", "/base/v2/a?b=/v1/"), ("/app", "/base/"), ("/x", "/base/x")]
    {
        let (forwarded, _) = exchange(&gateway, &get(sent, ""), &task, NO_CONTENT).await;
        assert!(forwarded.starts_with(&format!("GET {expected} ")), "{forwarded}");
    }
    assert_eq!(status_of(&gateway, &get("/app../secret", "")).await, 400);
    assert_eq!(status_of(&gateway, &get(&"/a".repeat(5000), "")).await, 414);
}

#[tokio::test]
async fn a_redirect_keeps_the_method_and_does_not_loop() {
    let rule = json!({"redirect": {"match": "^http://a.test/(old|new)", "to": "http://a.test/new", "permanent": true}});
    let gateway = start(Config::default(), vec![judging(json!([rule]))]);
    let response = head(&mut send(&gateway, &get("/old/x?y", "")).await).await;
    assert!(response.contains("301") && response.contains("location: http://a.test/new/x?y\n"), "{response}");
    assert_eq!(status_of(&gateway, &POST.replace("POST /", "POST /old")).await, 308);
    assert_eq!(status_of(&gateway, &get("/new", "")).await, 204);
}

#[tokio::test]
async fn text_beyond_ascii_reaches_the_response_headers() {
    for (rule, expected) in [
        (json!({"basicAuth": {"secret": "staff", "realm": "Büro"}}), "realm=\"Büro\""),
        (json!({"redirect": {"to": "http://a.test/büro"}}), "location: http://a.test/büro"),
    ] {
        let gateway = start(Config::default(), vec![judging(json!([rule]))]);
        super::authentication::set_users(&gateway, "", super::authentication::USERS);
        let response = head(&mut send(&gateway, &get("/", "")).await).await;
        // `head` makes a character of each byte.
        let expected: String = expected.bytes().map(char::from).collect();
        assert!(response.contains(&expected), "{response}");
    }
}

#[tokio::test]
async fn a_rate_limit_counts_each_client_and_outlasts_a_change_of_tasks() {
    let limited = judging(json!([{"rateLimit": {"requests": 2, "period": "2h"}}]));
    let gateway = start(behind_proxy(), vec![limited.clone()]);
    for (address, expected) in
        [("2001:db8::1", 204), ("2001:db8::2", 204), ("2001:db8::3", 429), ("192.0.2.1", 204)]
    {
        assert_eq!(status_of(&gateway, &from(address)).await, expected, "{address}");
    }
    gateway
        .set_routes(vec![Route { backends: vec![Task::on(1).await.backend], ..limited }], &BTreeSet::new());
    let refusal = head(&mut send(&gateway, &from("2001:db8::1")).await).await;
    assert!(refusal.contains("429") && refusal.contains("retry-after: 3"), "{refusal}");
}

#[tokio::test]
async fn clients_beyond_the_rate_limits_memory_share_allowances() {
    let config = Config { limits: Limits { rate_limited_clients: 2, ..Limits::default() }, ..behind_proxy() };
    let gateway = start(config, vec![judging(json!([{"rateLimit": {"requests": 1, "period": "1h"}}]))]);
    let mut passed = 0;
    for number in 0..100 {
        passed += usize::from(status_of(&gateway, &from(&format!("192.0.2.{number}"))).await == 204);
    }
    assert!((2..=65).contains(&passed), "{passed}");
    assert_eq!(status_of(&gateway, &from("192.0.2.0")).await, 429);
}

#[tokio::test]
async fn a_task_never_gets_a_whole_body_above_the_limit() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![ruled(&task, json!([{"maxBody": 4}]))]);
    assert_eq!(status_of(&gateway, "POST / HTTP/1.1\nhost: a.test\ncontent-length: 5\n\n").await, 413);
    assert!(task.has_no_connection());

    let mut client =
        send(&gateway, "POST / HTTP/1.1\nhost: a.test\ntransfer-encoding: chunked\n\n4\nabcd\n").await;
    let (mut stream, _) = task.accept().await;
    assert_eq!(read(&mut stream, "abcd\n").await, "4\nabcd\n");
    write(&mut client, "1\ne\n0\n\n").await;
    assert_eq!(status(&mut client).await, 413);
    assert_eq!(head(&mut stream).await, "");
}

#[tokio::test]
async fn a_compressed_stream_delivers_each_part_as_it_arrives() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![ruled(&task, json!([{"compress": true}]))]);
    let mut client = send(&gateway, &get("/", "accept-encoding: br, gzip;q=0.5\n")).await;
    let (mut stream, _) = task.accept().await;
    write(
        &mut stream,
        "HTTP/1.1 200 OK\ncontent-type: text/plain\netag: \"a\"\ntransfer-encoding: chunked\n\n",
    )
    .await;
    let response = head(&mut client).await;
    assert!(response.contains("content-encoding: gzip") && response.contains("etag: W/\"a\""), "{response}");

    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    let mut read_chunk = async |decoder: &mut flate2::write::GzDecoder<Vec<u8>>| {
        let length = usize::from_str_radix(read(&mut client, "\n").await.trim(), 16).unwrap();
        let mut chunk = vec![0; length + 2];
        soon(client.read_exact(&mut chunk)).await.unwrap();
        decoder.write_all(&chunk[..length]).and_then(|()| decoder.flush()).unwrap();
        length
    };
    write(&mut stream, "5\nfirst\n").await;
    while decoder.get_ref() != b"first" {
        read_chunk(&mut decoder).await;
    }
    write(&mut stream, "4\nlast\n0\n\n").await;
    while read_chunk(&mut decoder).await > 0 {}
    assert_eq!(decoder.finish().unwrap(), b"firstlast");
}

#[tokio::test]
async fn what_compression_would_harm_stays_as_it_is() {
    let task = Task::on(1).await;
    let gateway = start(Config::default(), vec![ruled(&task, json!([{"compress": true}]))]);
    for (accepted, response) in [
        ("*, gzip;q=0", "200 OK\ncontent-type: text/html"),
        ("gzip", "200 OK\ncontent-type: text/event-stream"),
        ("gzip", "206 Partial Content\ncontent-type: text/html"),
        ("gzip", "200 OK\ncontent-type: text/html\ncontent-encoding: br"),
        ("gzip", "200 OK\ncontent-type: text/html\ncache-control: no-transform"),
    ] {
        let request = get("/", &format!("accept-encoding: {accepted}\n"));
        let response = format!("HTTP/1.1 {response}\ncontent-length: 2000\n\n{}", "a".repeat(2000));
        let (_, received) = exchange(&gateway, &request, &task, &response).await;
        assert!(received.contains("content-length: 2000") && !received.contains("gzip"), "{received}");
    }
}

#[tokio::test]
async fn a_cookie_keeps_its_task_on_any_gateway_until_the_task_goes() {
    let first = Task::on(1).await;
    let second = Task::on(2).await;
    let sticky = |tasks: &[&Task]| Route { sticky: from_value(json!({"cookie": "s"})).ok(), ..route(tasks) };
    let (_, response) =
        exchange(&start(Config::default(), vec![sticky(&[&first])]), GET, &first, NO_CONTENT).await;
    let cookie = response.split("set-cookie: ").nth(1).unwrap().split(';').next().unwrap();
    let request = get("/", &format!("cookie: other=é; {cookie}\n"));

    let gateway = start(Config::default(), vec![sticky(&[&second, &first])]);
    for _ in 0..2 {
        assert!(!exchange(&gateway, &request, &first, NO_CONTENT).await.1.contains("set-cookie"));
    }
    drop(first);
    let (_, response) = exchange(&gateway, &request, &second, NO_CONTENT).await;
    assert!(response.contains("set-cookie: s=") && !response.contains(cookie), "{response}");
}
