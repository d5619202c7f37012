use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_proto::agent::GatewayUsers;
use serde_json::json;

use super::*;

/// Made by OpenSSL and libxcrypt. The password is `test`, except in the last two.
pub(super) const USERS: &str = "apr:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/
bcrypt:$2y$04$abcdefghijklmnopqrstuuoD8yw7MmybLKVooaTGGZAt3HXugv2.a
sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=
empty:$apr1$x$tMwYqBfQwi3FYAr0aJc8M/
long:$1$abc$lJOyzt37qXuSDIyi.73GT0";
const URL: &str = "http://auth:9091/verify?a=b";

pub(super) fn set_users(gateway: &Gateway, namespace: &str, htpasswd: &'static str) {
    let users =
        GatewayUsers { namespace: namespace.into(), secret: "staff".into(), htpasswd: htpasswd.into() };
    gateway.set_tls(&GatewayTls { users: vec![users], ..GatewayTls::default() });
}

fn login(credentials: &str) -> String {
    format!("authorization: Basic {}\n", STANDARD.encode(credentials))
}

/// Passes the right password with 204, without a task.
fn guarded() -> Gateway {
    let rules =
        serde_json::from_value(json!([{"basicAuth": {"secret": "staff"}}, {"respond": 204}])).unwrap();
    start(Config::default(), vec![Route { rules, ..route(&[]) }])
}

#[tokio::test]
async fn each_kind_of_hash_admits_only_its_password() {
    let gateway = guarded();
    set_users(&gateway, "", USERS);
    let long = "long:a much longer password than sixteen bytes";
    for right in ["apr:test", "bcrypt:test", "sha:test", "empty:", long] {
        // The second time, the right password is remembered.
        for _ in 0..2 {
            assert_eq!(status_of(&gateway, &get("/", &login(&format!("{right}x")))).await, 401, "{right}");
            assert_eq!(status_of(&gateway, &get("/", &login(right))).await, 204, "{right}");
        }
    }
    let twice = login("apr:test") + &login("admin:x");
    for wrong in ["", "authorization: Basic !\n", &login("nobody:test"), &login("apr"), &twice] {
        let refusal = head(&mut send(&gateway, &get("/", wrong)).await).await;
        assert!(refusal.contains("401") && refusal.contains("www-authenticate: Basic realm=\"restricted\""));
    }
}

#[tokio::test]
async fn nobody_passes_without_a_usable_list_of_the_routes_own_namespace() {
    let gateway = guarded();
    let request = get("/", &login("apr:test"));
    assert_eq!(status_of(&gateway, &request).await, 503);
    for (namespace, htpasswd, expected) in [
        ("other", USERS, 503),
        ("", USERS, 204),
        // A locked manager withholds it.
        ("", "", 204),
        ("", "apr:$apr1$x$tMwYqBfQwi3FYAr0aJc8M/", 401),
        ("", "apr:test", 503),
    ] {
        set_users(&gateway, namespace, htpasswd);
        assert_eq!(status_of(&gateway, &request).await, expected, "{htpasswd}");
    }
}

#[tokio::test]
async fn a_client_can_neither_forge_nor_remove_its_name() {
    let task = Task::on(1).await;
    let rule = json!({"basicAuth": {"secret": "staff", "userHeader": "X-User", "removeHeader": true}});
    let gateway = start(Config::default(), vec![ruled(&task, json!([rule]))]);
    set_users(&gateway, "", USERS);
    let headers = login("sha:test") + "x-user: admin\nx_user: admin\nx.user: admin\nconnection: x-user\n";
    let (forwarded, _) = exchange(&gateway, &get("/", &headers), &task, NO_CONTENT).await;
    assert!(forwarded.contains("x-user: sha\n"), "{forwarded}");
    assert!(!forwarded.contains("admin") && !forwarded.contains("authorization"), "{forwarded}");
}

fn asking(task: &Task, services: &[&Task], timeout: &str) -> Route {
    let rule = json!({"forwardAuth": {
        "url": URL, "responseHeaders": ["Remote-User", "Remote-Groups"], "responseCookies": ["session"], "timeout": timeout,
    }});
    let authenticators = [(URL.to_owned(), services.iter().map(|service| service.backend).collect())].into();
    Route { authenticators, ..ruled(task, json!([rule])) }
}

#[tokio::test]
async fn an_authenticator_sees_the_true_request_and_alone_gives_the_identity() {
    let task = Task::on(1).await;
    let service = Task::on(1).await;
    let config = Config { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() };
    let gateway = start(config, vec![asking(&task, &[&service], "")]);
    let forged = "x-forwarded-uri: /forged\nx-original-url: /forged\nx-forwarded-host: forged\nremote-groups: forged\n\
                  remote_user: forged\nx-forwarded-for: forged, 192.0.2.7\ncookie: a=b\n";
    let mut client = send(&gateway, &get("//admin?x=1", forged)).await;
    let approval =
        "HTTP/1.1 204 No Content\nremote-user: ann\nset-cookie: session=1\nset-cookie: other=2\n\n";
    let question = service.respond(approval).await;
    for line in [
        "GET /verify?a=b HTTP/1.1",
        "host: auth:9091",
        "cookie: a=b",
        "x-forwarded-for: 192.0.2.7",
        "x-forwarded-host: a.test",
        "x-forwarded-method: GET",
        "x-forwarded-uri: /admin?x=1",
    ] {
        assert!(lines(&question).contains(&line), "{line}: {question}");
    }
    assert!(!question.contains("/forged"), "{question}");
    let forwarded = task.respond(NO_CONTENT).await;
    let identity: Vec<_> = lines(&forwarded).into_iter().filter(|line| line.starts_with("remote")).collect();
    assert_eq!(identity, ["remote-user: ann"]);
    let response = head(&mut client).await;
    assert!(response.contains("set-cookie: session=1") && !response.contains("other"), "{response}");
}

#[tokio::test]
async fn only_an_approval_lets_a_request_through() {
    let task = Task::on(1).await;
    let service = Task::on(1).await;
    let gateway = start(Config::default(), vec![asking(&task, &[&service], "")]);
    let denial = "HTTP/1.1 302 Found\nlocation: https://login.test/\ncontent-length: 0\n\n";
    let (_, response) = exchange(&gateway, POST, &service, denial).await;
    assert!(response.contains("302") && response.contains("location: https://login.test/"), "{response}");

    let stopped = Task::on(2).await;
    let down = asking(&task, &[&stopped], "");
    drop(stopped);
    let silent = asking(&task, &[&service], "50ms");
    let unknown = Route { authenticators: BTreeMap::new(), ..silent.clone() };
    for (route, expected) in [(down, 503), (asking(&task, &[], ""), 503), (unknown, 503), (silent, 504)] {
        gateway.set_routes(vec![route], &BTreeSet::new());
        assert_eq!(status_of(&gateway, GET).await, expected);
    }
    assert!(task.has_no_connection());
}

#[tokio::test]
async fn an_approval_does_not_carry_over_to_another_job() {
    let task = Task::on(1).await;
    let service = Task::on(1).await;
    let gateway = start(Config::default(), vec![asking(&task, &[&service], "")]);
    let mut client = send(&gateway, GET).await;
    let (mut question, _) = service.accept().await;
    gateway.set_routes(vec![Route { job: "other".into(), ..asking(&task, &[&service], "") }], &[1].into());
    write(&mut question, NO_CONTENT).await;
    assert_eq!(status(&mut client).await, 503);
    assert!(task.has_no_connection());
}
