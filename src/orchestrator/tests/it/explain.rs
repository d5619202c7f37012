//! Task explanations and outage plans.

use quorate_model::{JobKind, NodeId, NodeStatus};
use quorate_orchestrator::{explain_task, plan_outage};
use quorate_state::lab;

use crate::{
    cluster::{Cluster, service},
    scenario::{reserving, with_volume},
};

#[test]
fn a_task_does_not_compete_with_itself() {
    let (cluster, job) = Cluster::with(2, reserving(service(3), 600));
    let report = |slot| explain_task(&cluster.lab.state, &cluster.live(job)[&slot], None);
    assert_eq!(report(0).summary, "is on n0, the only node that fits");
    assert_eq!(report(0).nodes[1].reason, "need 0.6 CPU, best free 0.4");
    assert_eq!(report(2).summary, "is pending: 2 of 2 nodes: need 0.6 CPU, best free 0.4");
}

#[test]
fn any_node_is_compared_with_that_of_the_task() {
    let (mut cluster, job) = Cluster::with(1, service(3));
    (0..15).for_each(|_| cluster.join());
    let report = |only| explain_task(&cluster.lab.state, &cluster.live(job)[&0], only);
    assert_eq!(
        report(None).summary,
        "is on n0, ranked 16 of 16 nodes that fit; a new task would now go to n1"
    );
    assert_eq!(report(None).nodes.len(), 11);
    let reasons: Vec<_> = report(Some(NodeId(14))).nodes.into_iter().map(|node| node.reason).collect();
    assert_eq!(reasons, ["better: 0 other tasks of the job on the node (n0: 2)", "the task's node"]);
}

#[test]
fn an_outage_plan_predicts_the_outage() {
    for (spec, why) in [
        (service(6), None),
        (reserving(service(5), 400), Some("need 0.4 CPU")),
        (with_volume(service(3)), Some("its volume is on n0")),
    ] {
        let (mut cluster, job) = Cluster::with(3, spec);
        cluster.submit(lab::spec("monitor", JobKind::Global).unwrap());
        cluster.converge();
        let plan = plan_outage(&cluster.lab.state, &[NodeId(0)].into(), cluster.lab.now).unwrap();
        let lost = cluster.live(job).values().filter(|task| task.node == Some(NodeId(0))).count();
        assert_eq!((plan.displaced.len(), plan.settled), (lost, true));
        let failure = plan.displaced.iter().find_map(|one| one.outcome.clone().err());
        assert_eq!(failure.is_some(), why.is_some());
        assert!(failure.unwrap_or_default().contains(why.unwrap_or_default()), "{plan:?}");
        cluster.judge(NodeId(0), NodeStatus::Down);
        cluster.converge();
        for one in plan.displaced {
            // A task that is bound to the lost node waits there.
            let node = cluster.live(job)[&one.task.slot.0].node.filter(|node| *node != NodeId(0));
            assert_eq!(node, one.outcome.ok());
        }
    }
}
