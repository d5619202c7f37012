use super::*;

/// `owner` is `NAMESPACE/JOB`.
fn named(owner: &str, host: &str, host_pattern: &str, path: &str) -> Route {
    let (namespace, job) = owner.split_once('/').unwrap();
    Route {
        namespace: namespace.into(),
        job: job.into(),
        host: host.into(),
        host_pattern: host_pattern.into(),
        path: path.into(),
        ..Route::default()
    }
}

fn table(routes: Vec<Route>) -> Table {
    let mut table = Table::default();
    table.update(table.replacement(routes), |_| false);
    table
}

#[test]
fn a_host_pattern_takes_only_what_no_other_namespace_names() {
    let table = table(vec![
        named("a/preview", "*.a.test", r"^PR-\d+\.", "/"),
        named("a/any", "*.a.test", ".+", "/"),
        named("a/api", "own.a.test", "", "/api"),
        named("b/named", "x.one.a.test", "", "/api"),
        named("b/wildcard", "*.two.a.test", "^x", "/"),
        named("c/rest", "", "test$", "/"),
    ]);
    for (host, path, expected) in [
        ("pr-1.a.test", "/", Some("preview")),
        ("x.y.a.test", "/", Some("any")),
        ("own.a.test", "/api", Some("api")),
        ("own.a.test", "/", Some("any")),
        ("x.one.a.test", "/api", Some("named")),
        ("x.one.a.test", "/", None),
        ("x.two.a.test", "/", Some("wildcard")),
        ("y.two.a.test", "/", None),
        ("a.test", "/", Some("rest")),
        ("pr-1.other", "/", None),
    ] {
        assert_eq!(table.find(host, path).map(|entry| entry.route.job.as_str()), expected, "{host}{path}");
    }
}

#[tokio::test]
async fn an_exact_path_or_a_pattern_comes_before_its_prefix_and_cannot_be_evaded() {
    let responding = |path: &str, status: u16| Route {
        rules: serde_json::from_value(serde_json::json!([{"respond": status}])).unwrap(),
        ..named("a/web", "a.test", "", path)
    };
    let routes = vec![
        responding("/", 200),
        Route { exact_path: true, ..responding("/", 201) },
        Route { exact_path: true, ..responding("/metrics", 401) },
        Route { path_pattern: r"\.php$".into(), ..responding("/", 403) },
    ];
    let gateway = start(Config::default(), routes);
    let long = format!("/{}.php", "a".repeat(9000));
    for (target, expected) in [
        ("/?a", 201),
        ("/a%20b", 200),
        ("/metrics?a", 401),
        ("//%6detrics", 401),
        ("/metrics/", 200),
        ("/metrics;a", 400),
        ("/a/b.php", 403),
        ("/a%20b.php", 403),
        ("/a.php;b", 400),
        (long.as_str(), 414),
    ] {
        assert_eq!(status_of(&gateway, &get(target, "")).await, expected, "{target}");
    }
}
