//! Address changes and reuse of names and addresses.

use quorate_raft::{FatalError, Identity, MembershipError};

use crate::cluster::{Cluster, Disk, config, eventually, reserved_addr, written};
use crate::join::is_voter_again;
use crate::members::{USUAL, ask};

#[tokio::test]
async fn a_cluster_whose_managers_all_moved_elects_a_leader_at_the_new_addresses() {
    let mut cluster = Cluster::three(50).await;
    cluster.write_all(0..5).await;
    (0..3).for_each(|n| cluster.kill(n));
    for n in 0..3 {
        cluster.members[n].addr = reserved_addr();
        let member = &cluster.members[n];
        cluster.listed.insert(member.name.clone(), member.addr.to_string());
    }
    for n in 0..3 {
        cluster.start(n).await;
    }
    let revision = cluster.write(5).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..6).collect());
    let addresses: Vec<String> = cluster.members.iter().map(|member| member.addr.to_string()).collect();
    eventually("the members have the new addresses", || {
        let status = cluster.node(0).status();
        status.members.iter().all(|member| addresses.contains(&member.addr)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_emptied_manager_that_lists_only_itself_forms_no_second_cluster() {
    let mut cluster = Cluster::three(51).await;
    cluster.write_all(0..5).await;
    let emptied = cluster.follower().await;
    let old = cluster.node(emptied).identity();
    cluster.kill(emptied);
    cluster.memory(emptied).wipe();
    // As the first manager of a cluster that grew.
    cluster.listed.retain(|name, _| *name == old.name);
    cluster.start(emptied).await;
    let new = is_voter_again(&cluster, emptied).await;
    assert_ne!(new.id, old.id);
    let revision = cluster.write(5).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..6).collect());
}

#[tokio::test]
async fn another_manager_at_the_address_of_a_former_one_forms_its_own_cluster() {
    let mut cluster = Cluster::three(52).await;
    cluster.write_all(0..5).await;
    let gone = cluster.follower().await;
    cluster.kill(gone);
    cluster.memory(gone).wipe();
    let name = "new".to_owned();
    let addr = cluster.members[gone].addr.to_string();
    cluster.members[gone].name.clone_from(&name);
    cluster.listed = [(name, addr)].into();
    cluster.start(gone).await;
    eventually("it leads", || cluster.node(gone).leadership().borrow().me.then_some(())).await;
    let ours = (0..3).find(|n| *n != gone).and_then(|n| cluster.node(n).identity().cluster);
    assert_ne!(cluster.node(gone).identity().cluster, ours);
}

#[tokio::test]
async fn a_copy_of_a_data_directory_does_not_vote_beside_the_original() {
    let mut cluster = Cluster::new(4, false, 53, config());
    let fourth = cluster.listed.remove("m4").unwrap();
    for n in 0..3 {
        cluster.start(n).await;
    }
    cluster.write_all(0..5).await;
    let copied = cluster.follower().await;
    cluster.stop(copied).await;
    let Disk::Sled(from) = &cluster.members[copied].disk else { panic!("not on sled") };
    let to = tempfile::tempdir().unwrap();
    let copy = std::process::Command::new("cp").arg("-r").arg(from.path().join(".")).arg(to.path()).status();
    assert!(copy.unwrap().success());
    cluster.start(copied).await;
    let name = cluster.members[copied].name.clone();
    cluster.members[3].disk = Disk::Sled(to);
    cluster.members[3].name.clone_from(&name);
    let original = cluster.listed.insert(name, fourth).unwrap();
    cluster.start(3).await;
    let fatal = cluster.node(3).fatal().await;
    assert!(matches!(&fatal, FatalError::Copied { addr } if *addr == original), "{fatal}");
    cluster.kill(3);
    let revision = cluster.write(5).await;
    cluster.converged(revision).await;
    let members = cluster.node(copied).status().members;
    assert!(members.iter().any(|member| member.addr == original), "{members:?}");
}

/// Three managers, of which a follower was killed, and a fourth under its name: which one, and who it was.
async fn with_namesake(seed: u64) -> (Cluster, usize, Identity) {
    let mut cluster = Cluster::new(4, true, seed, config());
    cluster.listed.remove("m4");
    for n in 0..3 {
        cluster.start(n).await;
    }
    cluster.write_all(0..5).await;
    let away = cluster.follower().await;
    let old = cluster.node(away).identity();
    cluster.kill(away);
    cluster.members[3].name.clone_from(&old.name);
    cluster.members[3].join = cluster.listed.values().cloned().collect();
    cluster.start(3).await;
    (cluster, away, old)
}

#[tokio::test]
async fn a_duplicate_name_does_not_replace_a_briefly_offline_member() {
    let (mut cluster, away, old) = with_namesake(54).await;
    // It comes in, and cannot catch up yet.
    cluster.memory(3).hold_flushes();
    let other = cluster.node(3).identity().id;
    let there = (0..3).find(|n| *n != away).unwrap();
    let has = |cluster: &Cluster, id| cluster.node(there).status().members.iter().any(|m| m.id == id);
    eventually("it is let in", || has(&cluster, other).then_some(())).await;
    cluster.start(away).await;
    cluster.memory(3).release_flushes();
    eventually("it has to leave", || (!has(&cluster, other)).then_some(())).await;
    cluster.kill(3);
    let revision = cluster.write(5).await;
    cluster.converged(revision).await;
    assert!(cluster.node(away).status().members.iter().any(|m| m.id == old.id && m.voter));
}

#[tokio::test]
async fn an_operator_can_add_a_displaced_disk_once_its_predecessor_is_gone() {
    let (mut cluster, away, old) = with_namesake(56).await;
    cluster.memory(3).hold_flushes();
    let there = (0..3).find(|n| *n != away).unwrap();
    let has = |cluster: &Cluster, id| cluster.node(there).status().members.iter().any(|m| m.id == id);
    let new = cluster.node(3).identity().id;
    eventually("it is let in", || has(&cluster, new).then_some(())).await;
    cluster.start(away).await;
    cluster.memory(3).release_flushes();
    eventually("it knows that it had to leave", || cluster.node(3).is_removed().then_some(())).await;
    cluster.kill(away);
    let addr = cluster.members[3].addr.to_string();
    // As long as the old one may be alive the name is taken.
    while let Err(error) = ask(&cluster, async |node| node.add_manager(&addr, false, USUAL).await).await {
        assert!(matches!(error, MembershipError::NameTaken { .. }), "{error}");
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert_eq!(is_voter_again(&cluster, 3).await.id, new);
    assert!(!has(&cluster, old.id));
}

#[tokio::test]
async fn a_disk_that_was_replaced_does_not_return_while_the_new_one_is_away() {
    let (mut cluster, away, old) = with_namesake(55).await;
    let new = is_voter_again(&cluster, 3).await;
    let there = (0..3).find(|n| *n != away).unwrap();
    eventually("the old one is gone", || {
        (!cluster.node(there).status().members.iter().any(|m| m.id == old.id)).then_some(())
    })
    .await;
    cluster.kill(3);
    cluster.start(away).await;
    eventually("it learns that it was removed", || cluster.node(away).is_removed().then_some(())).await;
    let members = cluster.node(there).status().members;
    assert!(members.iter().all(|m| m.id != old.id) && members.iter().any(|m| m.id == new.id && m.voter));
}
