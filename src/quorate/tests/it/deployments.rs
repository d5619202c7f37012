//! Deployments, dependencies and node maintenance through the CLI, on a real cluster.

use serde_json::Value;

use crate::support::cluster::Cluster;

fn web(script: &str, update: &str) -> String {
    format!("name: web, replicas: 2, runtime: process, command: [sh, -c, '{script}'], update: {{{update}}}")
}

const GOOD: &str = "exec sleep 300";
const QUICK: &str = "minHealthy: 100ms";
const CRASH: &str = "echo out of cheese; sleep 0.3; exit 1";

#[test]
fn a_bad_update_fails_with_its_output_and_never_looks_converged() {
    let cluster = Cluster::start(0);
    cluster.run(0, &[&web(GOOD, QUICK)], &["2/2"]);
    cluster.run(
        4,
        &[&web(CRASH, "")],
        &["deployment default/web@2 failed", "| out of cheese", "deployment rollback"],
    );
    cluster.expect(0, "status web", &["deploy-failed"]);
    cluster.expect(0, "deployment rollback web", &["web@3", "2/2"]);
    cluster.run(
        4,
        &[&web(CRASH, "onFailure: rollback")],
        &["web@4 was rolled back", "| out of cheese", "as version 5: 2/2"],
    );
    cluster.expect(4, "job wait web", &["web@4 was rolled back"]);
    assert_eq!(cluster.json("job inspect web")["job"]["converged"], Value::Null);

    let tasks = cluster.column("web", "id");
    cluster.run(0, &[&web(GOOD, QUICK)], &["active, 2/2"]);
    assert_eq!(cluster.json("job inspect web")["job"]["converged"], true);
    assert_eq!(cluster.column("web", "id"), tasks);
}

#[test]
fn a_canary_waits_for_promotion_and_versions_can_be_compared_and_restored() {
    let cluster = Cluster::start(0);
    cluster.run(0, &[&web(GOOD, QUICK)], &[]);
    let canary = web("exec sleep 301", "canary: 1, minHealthy: 100ms");
    cluster.run(0, &[&canary], &["1/1 canaries healthy", "quorate deployment promote default/web"]);
    for slot in 0..2 {
        let replica = cluster.json(&format!("task inspect 'web[{slot}]'"));
        assert_eq!(replica["task"]["jobVersion"], 1, "a slot names its replica, not a canary");
    }
    cluster.expect(0, "deployment pause web -d", &[]);
    cluster.expect(0, "deployment status web", &["web@2", "paused"]);
    cluster.expect(0, "deployment resume web", &["1/1 canaries healthy"]);
    cluster.expect(6, "deployment status web@9", &[]);
    cluster.expect(7, "deployment pause web@1", &["version 2"]);
    cluster.expect(7, "deployment promote web@1", &["version 2"]);
    cluster.expect(0, "deployment promote web@2", &["2/2"]);
    assert_eq!(cluster.column("web", "version"), "2 2");
    cluster.expect(0, "job diff web", &["\"exec sleep 300\" → \"exec sleep 301\""]);
    cluster.expect(6, "job revert web 9", &["no version 9: use one of 1, 2"]);
    cluster.expect(0, "job revert web 1", &["as version 3"]);
    for _ in 0..2 {
        cluster.expect(0, "job restart web --request-id once -d", &["as version 4"]);
    }
    cluster.expect(0, "job history web", &["restarted", "reverted to version 1"]);
    cluster.expect(0, "deployment ls web", &["web@1", "web@4"]);

    cluster.expect(0, "events --since 1 --kind deployment --job web", &["default/web@2  awaiting-promotion"]);
    for start in ["", "--since 1"] {
        let unfiltered = cluster.home.ok(&cluster.line(&format!("events -q {start}")));
        assert!(unfiltered.contains("default/web") && !unfiltered.contains('@'), "{unfiltered}");
    }
}

#[test]
fn dependencies_are_submitted_first_and_a_cycle_writes_nothing() {
    let cluster = Cluster::start(0);
    let job = |name, on: &str| {
        let on = if on.is_empty() { String::new() } else { format!("{{job: {on}, condition: completed}}") };
        let script = format!("echo {name} >> {}", cluster.home.path("order").display());
        format!(
            "name: {name}, type: batch, runtime: process, command: [sh, -c, '{script}'], dependsOn: [{on}]"
        )
    };
    cluster.run(5, &[&job("x", ""), &job("a", "b"), &job("b", "a")], &["cycle: a → b → a"]);
    cluster.run(0, &[&job("a", "b"), &job("b", "c"), &job("c", "")], &[]);
    assert_eq!(cluster.home.read("order"), "c\nb\na\n");
    cluster.run(5, &[&job("x", ""), &job("c", "a")], &["cycle: c → a → b → c"]);
    // A replay ends even if the newest revision changed nothing.
    cluster.run(0, &[&job("c", "")], &["unchanged"]);
    cluster.home.ok(&format!("timeout 60 {}", cluster.line("events --since 1")));
    cluster.expect(6, "status x", &[]);
}

#[test]
fn a_drain_names_what_cannot_move_and_moves_the_rest() {
    let cluster = Cluster::start(2);
    cluster.expect(0, "node label n1 disk=ssd", &["disk=ssd"]);
    let db = "name: db, runtime: fake, image: db, migrate: {minHealthy: 100ms}, placement: {constraints: [node.labels.disk == ssd]}";
    cluster.run(
        0,
        &[db, "name: each, type: global, runtime: fake, image: each"],
        &["default/each: active, 2/2"],
    );
    cluster.expect(2, "node drain n1", &["blocked", "node.labels.disk", "1 task cannot move"]);
    cluster.expect(7, "node rm n1", &["still up"]);
    assert_eq!(cluster.json("node inspect n1")["node"]["eligible"], true);

    cluster.expect(0, "node label n2 disk=ssd", &[]);
    cluster.expect(0, "node drain n1", &["node n1: drained"]);
    assert_eq!([cluster.column("db", "node"), cluster.column("each", "node")], ["n2", "n2"]);
    cluster.expect(0, "node undrain n1", &[]);
    cluster.expect(0, "job wait each", &["2/2"]);
}
