//! The web UI's files, and what it needs to keep working through other managers.

use super::*;
use crate::cluster::until;

async fn send(method: Method, to: SocketAddr, path: &str, headers: &[(&str, &str)]) -> HttpResponse {
    let mut request = request(to, path, headers, Bytes::new());
    *request.method_mut() = method;
    Http::over(Version::HTTP_11).send(request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_served_under_a_strict_policy_and_revalidated() {
    let cluster = Cluster::start(1).await;
    let api = cluster.members[0].addresses.api;
    for path in ["/", "/ui"] {
        assert_eq!(send(Method::GET, api, path, &[]).await.header("location"), "/ui/");
    }
    for (path, kind) in
        [("/ui/", "text/html"), ("/ui/main.js", "text/javascript"), ("/ui/style/base.css", "text/css")]
    {
        let file = send(Method::GET, api, path, &[]).await;
        assert!(file.header("content-type").starts_with(kind), "{path}");
        let policy = file.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"));
        let again = send(Method::GET, api, path, &[("if-none-match", file.header("etag"))]).await;
        assert_eq!((file.status, again.status), (StatusCode::OK, StatusCode::NOT_MODIFIED));
    }
    for path in ["/ui/missing.js", "/ui/../lib.rs", "/ui/style"] {
        assert_eq!(send(Method::GET, api, path, &[]).await.status, StatusCode::NOT_FOUND, "{path}");
    }
    let balanced = send(Method::GET, api, "/ui/", &[("host", "balancer.test")]).await;
    assert!(balanced.header("content-security-policy").ends_with("connect-src 'self'"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_manager_reports_replication_and_admits_only_pages_of_managers() {
    let cluster = Cluster::start(3).await;
    let http = Http::over(Version::HTTP_11);
    let path = "/api/quorate.api.v1.RaftService/GetReplication";
    let origin = format!("http://{}", cluster.members[0].addresses.api);
    for api in cluster.members.iter().map(|member| member.addresses.api) {
        until("the leader's view, and the first manager in the policy", async || {
            let body = http.json(api, path, &json!({})).await.json();
            let matched =
                body["members"].as_array()?.iter().filter_map(|one| one.get("matchedIndex")).count();
            let page = send(Method::GET, api, "/ui/", &[]).await;
            (matched == 3 && page.header("content-security-policy").contains(&origin)).then_some(())
        })
        .await;
        for (from, allowed) in [(&*origin, &*origin), ("http://other.test", ""), ("null", "")] {
            for method in [Method::OPTIONS, Method::POST] {
                let response = send(method, api, path, &[("origin", from)]).await;
                assert_eq!(response.header("access-control-allow-origin"), allowed);
            }
        }
    }
}
