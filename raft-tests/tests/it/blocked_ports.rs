//! Managers that run but accept no connections on a port.

use std::io;

use quorate_base::{TaskGroup, TaskKind};
use quorate_raft::{MembershipError, StepDownReason, Topic};
use tokio::net::TcpListener;

use crate::cluster::{Cluster, config, eventually, reserved_addr};
use crate::members::{USUAL, ask};

pub(crate) async fn accept_all(listener: TcpListener) -> io::Result<()> {
    loop {
        listener.accept().await?;
    }
}

#[tokio::test]
async fn leadership_moves_to_the_only_manager_whose_api_port_is_open() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let mut cluster = Cluster::new(3, true, 71, config());
    for member in &mut cluster.members {
        member.advertised.api_addr = reserved_addr().to_string();
    }
    let cluster = Cluster::started(cluster).await;
    let blocked = cluster.leader().await;
    let open = (blocked + 1) % 3;
    let name = &cluster.members[blocked].name;
    let is_about_it =
        |notice: &quorate_raft::Notice| notice.topic == Topic::Availability && notice.manager == *name;
    let notice =
        eventually("it is reported", || cluster.node(open).notices().into_iter().find(is_about_it)).await;
    let port = format!("cannot connect to its API port {};", cluster.members[blocked].advertised.api_addr);
    assert!(notice.message.contains(&port), "{notice:?}");

    let listener = TcpListener::bind(&cluster.members[open].advertised.api_addr).await.unwrap();
    group.spawn(TaskKind::critical("api"), accept_all(listener));
    eventually("the open one leads", || cluster.node(open).leadership().borrow().me.then_some(())).await;
    let step_down =
        eventually("it learns why", || cluster.node(open).step_downs().into_values().next()).await;
    assert_eq!((step_down.reason, step_down.count), (StepDownReason::Unreachable, 1));

    let refusal = ask(&cluster, async |node| node.transfer_leadership(Some(name), USUAL).await).await;
    assert!(matches!(refusal, Err(MembershipError::Unreachable { why: Some(_), .. })), "{refusal:?}");
}
