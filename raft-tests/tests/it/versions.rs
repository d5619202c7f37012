//! Mixed versions: a manager that cannot read the cluster's entries is rejected or stops.

use futures::FutureExt as _;
use quorate_model::{BelowFloor, ClusterVersion};
use quorate_pki::{Profile, Security};
use quorate_raft::FatalError;
use quorate_state::{Command, Envelope, Halt};
use quorate_wire::raft as pb;
use quorate_wire::raft::raft_service_client::RaftServiceClient;
use tonic::Code;

use crate::cluster::{Cluster, eventually, put, written};

#[tokio::test]
async fn a_manager_that_is_too_old_is_refused_and_nothing_changes() {
    let cluster = Cluster::three(21).await;
    let leader = cluster.leader().await;
    let before = cluster.node(leader).status().members;
    let endpoint =
        Security::PlaintextLoopback.endpoint(Profile::Peer, &cluster.members[leader].addr.to_string());
    let mut client = RaftServiceClient::new(endpoint.unwrap().connect_lazy());
    let old = &before[0];
    let mut refusal = async |version: &str, follows| {
        let member = pb::Member {
            id: old.id.0,
            name: old.name.clone(),
            addr: old.addr.clone(),
            version: version.to_owned(),
            follows,
            ..pb::Member::default()
        };
        let refused =
            client.join(pb::JoinRequest { member: Some(member), ..Default::default() }).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        refused.message().to_owned()
    };
    let below_floor = BelowFloor::Managers(vec![old.name.clone()]).to_string();
    assert_eq!(refusal("0.4.0", 4).await, below_floor, "even while the cluster is below the floor");

    let raise = Envelope { command: Command::RaiseVersion { version: ClusterVersion::V6 }, ..put(0) };
    cluster.node(leader).propose(vec![raise]).await.unwrap();
    assert_eq!(refusal("0.4.0", 4).await, below_floor);
    let message = format!(
        "manager {} (quorate 0.5.0) supports cluster versions up to 5, but the cluster is at version 6: \
         upgrade and restart that manager",
        old.name
    );
    assert_eq!(refusal("0.5.0", 5).await, message);
    assert_eq!(cluster.node(leader).status().members.len(), before.len());
    let same = |one: &quorate_raft::MemberStatus| (one.id, one.addr.clone(), one.version.clone(), one.voter);
    let now = cluster.node(leader).status().members;
    assert!(now.iter().map(same).eq(before.iter().map(same)));
}

#[tokio::test]
async fn a_manager_stops_before_an_entry_of_the_future_and_names_the_version() {
    let cluster = Cluster::three(22).await;
    let last = cluster.write(1).await;
    cluster.converged(last).await;
    let newer = ClusterVersion(ClusterVersion::NEWEST.0 + 1);
    let raise = Envelope { command: Command::RaiseVersion { version: newer }, ..put(0) };
    let leader = cluster.leader().await;
    // Simulate a newer leader that raises the version by mistake.
    let _lost = cluster.node(leader).propose(vec![raise]).await;
    // Where two have stopped the third may never learn that the entry is committed.
    let stopped = |n: &usize| cluster.node(*n).fatal().now_or_never();
    let stopped = eventually("two managers stop", || {
        let stopped: Vec<_> = (0..3).filter_map(|n| Some((n, stopped(&n)?))).collect();
        (stopped.len() > 1).then_some(stopped)
    })
    .await;
    for (n, fatal) in stopped {
        let FatalError::Halt(Halt::NeedsVersion { needs, index, .. }) = &fatal else { panic!("{fatal}") };
        assert_eq!((*needs, *index), (newer, last.next()));
        let needs = format!("needs cluster version {newer}");
        assert!(fatal.to_string().contains(&needs), "{fatal}");
        assert_eq!(written(&cluster.node(n).view()), [1].into(), "the state is as before");
    }
}

#[tokio::test]
async fn upgraded_members_advertise_their_version_whether_they_lead_or_follow() {
    let cluster = Cluster::three(23).await;
    for n in 0..3 {
        // Store the record that release 0.5.0 leaves in the membership.
        let me = cluster.node(n).identity();
        let member = pb::Member {
            id: me.id.0,
            name: me.name,
            addr: me.addr,
            version: "0.5.0".to_owned(),
            follows: 5,
            ..pb::Member::default()
        };
        let leader = cluster.leader().await;
        let before = cluster.node(leader).members_revision();
        cluster
            .peer(leader)
            .join(pb::JoinRequest { member: Some(member), ..Default::default() })
            .await
            .unwrap();
        assert!(cluster.node(leader).members_revision() > before);
        eventually("the member updates its record", || {
            let members = cluster.node(leader).status().members;
            members.iter().all(|m| m.supports == ClusterVersion::NEWEST && m.voter).then_some(())
        })
        .await;
    }
}
