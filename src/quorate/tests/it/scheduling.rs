//! Placement through the CLI: explanations, rebalances, quotas and preemption.

use crate::support::cluster::Cluster;

/// A service that a rebalance moves quickly.
fn web(replicas: u32) -> String {
    format!("name: web, replicas: {replicas}, runtime: fake, image: web, migrate: {{minHealthy: 100ms}}")
}

#[test]
fn tasks_kept_off_a_node_are_explained_and_move_there_only_on_request() {
    let cluster = Cluster::start(2);
    cluster.expect(6, "node cordon n9", &["n9"]);
    cluster.ok("node cordon n2");
    let slow = "name: slow, replicas: 2, runtime: fake, image: slow, migrate: {minHealthy: 1m}";
    cluster.run(0, &[&web(2), slow], &[]);
    assert_eq!(cluster.column("web", "node"), "n1 n1");

    cluster.expect(0, "task explain 'web[0]' --node n2", &["web[0]", "excluded", "ineligible"]);
    cluster.expect(6, "task explain 'web[0]' --node n9", &["n9"]);
    cluster.expect(6, "task explain t999", &["t999"]);
    cluster.expect(0, "rebalance plan --exit-code", &["Nothing to move."]);
    cluster.expect(0, "rebalance status", &["No rebalance has run."]);

    cluster.ok("node uncordon n2");
    cluster.expect(0, "task explain 'web[0]'", &["a new task would now go to n2"]);
    cluster.expect(10, "rebalance plan web --exit-code", &["1 task would move", "rebalance start web"]);
    cluster.expect(0, "rebalance start web --dry-run", &["1 task would move"]);
    cluster.expect(6, "rebalance start absent", &["absent"]);
    assert_eq!(cluster.column("web", "node"), "n1 n1");

    cluster.expect(0, "rebalance start web", &["Rebalancing 1 job.", "moved 1 task"]);
    let nodes = cluster.column("web", "node");
    assert!(["n1 n2", "n2 n1"].contains(&nodes.as_str()), "{nodes}");
    cluster.expect(0, "rebalance status web", &["complete"]);
    cluster.expect(0, "rebalance plan web --exit-code", &["Nothing to move."]);

    cluster.expect(0, "rebalance start slow --detach", &["Rebalancing 1 job."]);
    cluster.expect(0, "rebalance status slow", &["running"]);
    cluster.expect(0, "rebalance cancel slow", &["Cancelled the rebalance of 1 job."]);
    cluster.expect(0, "rebalance status slow", &["cancelled"]);
    cluster.expect(0, "rebalance cancel slow", &["No rebalance is running."]);
}

#[test]
fn a_quota_refuses_growth_until_it_is_removed_and_preemption_can_be_switched() {
    let cluster = Cluster::start(1);
    cluster.expect(2, "quota set default", &["no limit was given"]);
    cluster.expect(5, "quota set default --tasks many", &["--tasks"]);
    assert_eq!(cluster.ok("quota ls -q"), "");

    cluster.expect(0, "quota set default --tasks 2", &["0/2"]);
    cluster.run(0, &[&web(2)], &[]);
    cluster.expect(0, "quota ls", &["default", "2/2"]);
    cluster.expect(0, "quota inspect default", &["2/2", "web"]);
    cluster.expect(1, "job scale web=3", &["exceeds the quota of namespace default", "2 of 2 in use"]);
    assert_eq!(cluster.column("web", "node"), "n1 n1");

    cluster.expect(0, "quota rm default", &["quota removed"]);
    cluster.expect(0, "quota inspect default", &["namespace default has no quota"]);
    cluster.expect(0, "job scale web=3", &["3/3"]);

    for setting in ["on", "off"] {
        cluster.ok(&format!("cluster preemption {setting}"));
        assert_eq!(cluster.ok("cluster preemption -q").trim(), setting);
    }
    cluster.expect(2, "cluster preemption sometimes", &["sometimes"]);
}
