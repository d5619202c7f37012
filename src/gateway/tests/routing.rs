use super::*;

#[test]
fn the_most_specific_host_then_the_longest_path_wins() {
    let routes = [("a.test", "/"), ("a.test", "/api/"), ("b.test", "/only"), ("*.test", "/"), ("", "/")];
    let mut table = Table::default();
    let routes =
        routes.map(|(host, path)| Route { host: host.into(), path: path.into(), ..Route::default() });
    table.update(table.replacement(routes.into()), |_| false);
    for (host, path, expected) in [
        ("a.test", "/api", Some("a.test/api")),
        ("a.test", "/api/v1", Some("a.test/api")),
        ("a.test", "/apiary", Some("a.test")),
        ("b.test", "/other", None),
        ("c.test", "/", Some("*.test")),
        ("x.c.test", "/", Some("")),
    ] {
        let found = table.find(host, path).map(|entry| format!("{}{}", entry.route.host, entry.route.path));
        assert_eq!(found.as_deref(), expected, "{host}{path}");
    }
}

#[test]
fn a_backend_is_withdrawn_with_its_last_route() {
    let backends = vec![crate::Backend { address: "192.0.2.1:80".parse().unwrap(), node: 1 }];
    let route =
        |host: &str, tls| Route { host: host.into(), tls, backends: backends.clone(), ..Route::default() };
    let mut table = Table::default();
    table.update(table.replacement(vec![route("a.test", true), route("b.test", false)]), |_| true);
    assert!(table.has_tls());
    assert!(table.update([("a.test".into(), Vec::new())].into(), |_| true).is_empty());
    assert!(!table.has_tls() && table.find("a.test", "/").is_none() && table.find("b.test", "/").is_some());
    assert_eq!(table.update([("b.test".into(), Vec::new())].into(), |_| true).len(), 1);
    assert!(!table.has_routes() && table.pools().is_empty());
}

#[tokio::test]
async fn requests_are_rewritten_and_share_a_backend_connection() {
    let task = Task::on(1).await;
    let gateway =
        start(Config::default(), vec![Route { path: "/api".into(), strip_prefix: true, ..route(&[&task]) }]);
    let request = "GET /api?q=1 HTTP/1.1\nhost: A.test:80\nconnection: upgrade, x-hop, x-real-ip\nupgrade: h2c\nx-hop: 1\n\
                   x-forwarded-for: 192.0.2.1\nx_forwarded_proto: https\nforwarded: for=x\naccept: */*\n\n";
    let mut client = send(&gateway, request).await;
    let (mut backend, seen) = task.accept().await;
    assert_eq!(
        lines(&seen),
        [
            "GET /?q=1 HTTP/1.1",
            "accept: */*",
            "host: A.test:80",
            "x-forwarded-for: 127.0.0.1",
            "x-forwarded-host: A.test:80",
            "x-forwarded-port: 80",
            "x-forwarded-prefix: /api",
            "x-forwarded-proto: http",
            "x-real-ip: 127.0.0.1",
        ]
    );
    write(&mut backend, "HTTP/1.1 200 OK\ndate: now\nkeep-alive: timeout=5\ncontent-length: 2\n\nhi").await;
    assert_eq!(lines(&head(&mut client).await), ["HTTP/1.1 200 OK", "content-length: 2", "date: now"]);
    assert_eq!(read(&mut client, "i").await, "hi");
    let _second = send(&gateway, "GET http://a.test/api/x HTTP/1.1\nhost: other\n\n").await;
    assert_eq!(lines(&head(&mut backend).await)[..2], ["GET /x HTTP/1.1", "host: a.test"]);
}

#[tokio::test]
async fn a_trusted_proxy_names_the_client_and_the_scheme() {
    let task = Task::on(1).await;
    let config = Config { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() };
    let gateway = start(config, vec![Route { tls: true, ..route(&[&task]) }]);
    let request = "GET / HTTP/1.1\nhost: a.test\nx-forwarded-for: 192.0.2.1, 192.0.2.2\nx-forwarded-proto: https\n\
         via: 1.0 cdn\n\n";
    let _client = send(&gateway, request).await;
    assert_eq!(
        lines(&task.accept().await.1)[2..],
        [
            "via: 1.0 cdn",
            "x-forwarded-for: 192.0.2.1, 192.0.2.2, 127.0.0.1",
            "x-forwarded-host: a.test",
            "x-forwarded-port: 443",
            "x-forwarded-proto: https",
            "x-real-ip: 192.0.2.2",
        ]
    );
}

#[tokio::test]
async fn bad_requests_are_refused() {
    let gateway = start(Config::default(), vec![route(&[])]);
    let huge = format!("host: a.test\nx: {}", "x".repeat(140_000));
    for (line, headers, expected) in [
        ("GET /a..b%2Fc", "host: a.test.", 503),
        ("GET /", "host: [::1]:80", 404),
        ("GET /", "accept: */*", 400),
        ("GET /", "host: a.test\nhost: b.test", 400),
        ("GET /", "host: a.test:80@b.test", 400),
        ("GET /a/../b", "host: a.test", 400),
        ("GET /a/%2E.%2fb", "host: a.test", 400),
        ("CONNECT a.test:22", "host: a.test", 400),
        ("POST /", "host: a.test\ncontent-length: 1\ncontent-length: 2", 400),
        ("GET /", &huge, 431),
    ] {
        let mut client = send(&gateway, &format!("{line} HTTP/1.1\n{headers}\n\n")).await;
        assert_eq!(status(&mut client).await, expected, "{line} {headers:.40}");
    }
}

#[tokio::test]
async fn a_port_is_held_only_while_a_route_needs_it() {
    let gateway = start(Config::default(), Vec::new());
    let http = gateway.0.config.http.unwrap();
    let https = gateway.0.config.https.unwrap();
    let other = TcpListener::bind(http).await.unwrap();
    gateway.set_routes(vec![route(&[])], &BTreeSet::new());
    assert!(gateway.problems()[0].contains(&http.to_string()));
    drop(other);
    soon(async {
        while !gateway.problems().is_empty() {
            tokio::time::sleep(crate::drain::POLL).await;
        }
    })
    .await;
    let mut client = send(&gateway, GET).await;
    assert_eq!(status(&mut client).await, 503);
    assert!(TcpStream::connect(https).await.is_err());
    gateway.set_routes(Vec::new(), &BTreeSet::new());
    assert_eq!(read(&mut client, "never").await, "the service has no ready task\n");
    assert!(TcpStream::connect(http).await.is_err());
}

#[tokio::test]
async fn a_path_is_matched_and_forwarded_in_one_form() {
    let task = Task::on(1).await;
    let guard = Route { path: "/admin".into(), ..route(&[]) };
    let gateway = start(Config::default(), vec![route(&[&task]), guard]);
    let get = async |target: &str| send(&gateway, &format!("GET {target} HTTP/1.1\nhost: a.test\n\n")).await;
    for target in ["//admin/", "/./admin", "/%61dmin", "http://a.test//admin"] {
        assert_eq!(status(&mut get(target).await).await, 503, "{target}");
    }
    for target in ["/admin%2f", "/%2Fadmin", "/admin;x/", "/;/admin", "/admin%5Cx", "/%%36%31dmin"] {
        assert_eq!(status(&mut get(target).await).await, 400, "{target}");
    }
    let _client = get("//%61/./b%2fc;d?e=//%61/./").await;
    assert_eq!(lines(&task.accept().await.1)[0], "GET /a/b%2fc;d?e=//%61/./ HTTP/1.1");
}

#[tokio::test]
async fn a_successor_serves_what_arrived_after_the_shutdown() {
    let old = start(Config::default(), vec![route(&[])]);
    let sockets = Mutex::new(old.sockets());
    soon(old.shutdown()).await;
    while !old.sockets().is_empty() {
        tokio::task::yield_now().await;
    }
    let mut client = send(&old, GET).await;
    let inherited: Inherited = Box::new(move |_| lock(&sockets).pop().map(Into::into));
    let new = Gateway::start(old.0.config.clone(), inherited, &old.0.tasks.0);
    new.set_routes(vec![route(&[])], &BTreeSet::new());
    assert_eq!(status(&mut client).await, 503);
}
