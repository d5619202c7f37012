//! Commands against a fake cluster with programs from before the version floor.

use quorate_base::sync::lock;
use quorate_model::BelowFloor;
use quorate_wire::api::{Manager, Node, NodeStatus};

use crate::support::{Fake, group, raft};

fn run_release(fake: &Fake, release: &str, cluster_version: u32) {
    let mut state = lock(&fake.state);
    state.raft = raft::state_of("m1", &[("m1", "")]);
    let status = &mut state.raft.status;
    status.cluster_version = cluster_version;
    status.binary_version = release.to_owned();
    status.members[0].follows_version = cluster_version;
    status.members[0].binary_version = release.to_owned();
    let manager = Manager { name: "m1".into(), binary_version: release.to_owned(), ..Manager::default() };
    state.status.managers = vec![manager];
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_cluster_is_refused_but_can_be_examined() {
    let group = group();
    let fake = Fake::start(&group).await;
    run_release(&fake, "0.4.0", 4);
    for args in [&["job", "ls"][..], &["scale", "web=2"], &["compose", "ls"], &["events"]] {
        let (code, _, err) = fake.quorate(args).await;
        assert_eq!(code, 1, "{args:?}: {err}");
        assert!(err.contains(&BelowFloor::Cluster.to_string()) && err.contains("CLUSTER_TOO_OLD"), "{err}");
    }
    for args in [["node", "ls"], ["raft", "status"]] {
        let (code, _, err) = fake.quorate(&args).await;
        assert_eq!(code, 0, "{args:?}: {err}");
    }
    let (code, _, err) = fake.quorate(&["cluster", "upgrade-plan"]).await;
    assert!(code == 1 && err.contains(&BelowFloor::Managers(vec!["m1".into()]).to_string()), "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_agent_that_is_down_stops_the_upgrade_plan() {
    let group = group();
    let fake = Fake::start(&group).await;
    run_release(&fake, "0.5.0", 5);
    let status = NodeStatus::Down.into();
    let node = Node { name: "a1".into(), agent_version: "0.4.0".into(), status, ..Node::default() };
    lock(&fake.state).nodes = vec![node];
    let (code, out, err) = fake.quorate(&["cluster", "upgrade-plan"]).await;
    assert_eq!((code, out.as_str()), (1, ""), "{err}");
    assert!(err.contains(&BelowFloor::Agents(vec!["a1".into()]).to_string()), "{err}");
    assert!(err.contains("quorate node rm a1"), "{err}");
}
