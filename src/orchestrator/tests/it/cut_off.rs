//! A node whose tunnels fail gets a task only if nothing is lost by that.

use quorate_model::{NodeId, NodeStatus};
use quorate_state::{
    network::TunnelFault,
    pb::{NetworkPeer, network_operation::Action},
};

use crate::{
    cluster::{Cluster, service},
    scenario::{Scenario, apply, drain, release},
};

fn announce(s: &mut Scenario, node: u32, failing: &[u32]) {
    let tunnel_faults =
        failing.iter().map(|&peer| TunnelFault { peer, large_only: false, lossy: false }).collect();
    let address = format!("10.0.0.{}", node + 1);
    s.run(Action::Announce(NetworkPeer { node, address, tunnel_faults, ..Default::default() }), 0);
}

/// Three nodes in an overlay. The task is on n0, and nobody reaches n1.
fn with_n1_cut_off() -> Scenario {
    let mut cluster = Cluster::new(3);
    let mut settings = cluster.lab.state.network_settings().clone();
    settings.mode = "overlay".into();
    // A job joins the default network only if that exists when the job is created.
    cluster.lab.done(Action::Configure(settings).into()).unwrap();
    let job = cluster.submit(service(1));
    let mut s = Scenario { cluster, job, passes: Default::default(), fewest: 0, broken_copy: None };
    (0..3).for_each(|node| announce(&mut s, node, &[]));
    s.wait(20);
    assert_eq!(s.nodes(), [0]);
    announce(&mut s, 1, &[0, 2]);
    s
}

#[test]
fn a_drain_and_a_failover_prefer_a_node_that_can_be_reached() {
    let mut s = with_n1_cut_off();
    s.run(drain("n0", None), 30);
    assert_eq!(s.nodes(), [2]);

    let mut s = with_n1_cut_off();
    s.cluster.lab.node_with(3, s.cluster.lab.state.node(NodeId(0)).unwrap().facts.clone()).unwrap();
    announce(&mut s, 3, &[1]);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(30);
    assert_eq!(s.nodes(), [2]);
}

#[test]
fn a_serving_task_waits_for_the_tunnels_of_the_only_other_node() {
    for is_single_instance in [false, true] {
        let mut s = with_n1_cut_off();
        let mut spec = release(service(1), "web:2", |_| {});
        spec.job_options.on_node_loss.get_or_insert_default().single_instance = is_single_instance;
        s.run(drain("n2", None), 0);
        s.run(apply(spec), 60);
        s.run(drain("n0", None), 60);
        assert_eq!(s.nodes(), [0]);
        announce(&mut s, 1, &[]);
        s.wait(60);
        assert_eq!(s.nodes(), [1]);
    }
}

#[test]
fn only_a_minority_that_most_nodes_cannot_reach_is_cut_off() {
    let mut s = with_n1_cut_off();
    let cut_off = |s: &Scenario| Vec::from_iter(s.cluster.lab.state.failing_tunnels().cut_off_nodes());
    assert_eq!(cut_off(&s), [NodeId(1)]);
    announce(&mut s, 0, &[2]);
    assert_eq!(cut_off(&s), [], "no tunnel works");
    announce(&mut s, 1, &[]);
    assert_eq!(cut_off(&s), [], "one pair fails");
}

#[test]
fn a_task_leaves_a_node_that_is_cut_off_only_for_one_that_is_not() {
    let mut s = with_n1_cut_off();
    announce(&mut s, 1, &[]);
    s.run(drain("n1", None), 0);
    s.run(drain("n2", None), 5);
    let before = s.ids();
    announce(&mut s, 0, &[1, 2]);
    s.wait(60);
    assert_eq!(s.ids(), before);

    let mut s = with_n1_cut_off();
    announce(&mut s, 1, &[]);
    announce(&mut s, 0, &[1, 2]);
    s.wait(60);
    assert!(s.nodes() == [1] || s.nodes() == [2], "{:?}", s.nodes());
}
