//! Clusters below the version floor.

use quorate_model::BelowFloor;
use quorate_wire::api::{GetJobRequest, GetRaftStatusResponse, RaftMember};
use quorate_wire::status::Reason;

use super::fake::{Fake, options};
use super::{apply, client, group};
use crate::ClientError;

/// A cluster whose managers support these versions. The first one responds.
fn status(cluster_version: u32, supported: &[u32]) -> GetRaftStatusResponse {
    let member = |(index, version): (usize, &u32)| RaftMember {
        raft_id: index.to_string(),
        follows_version: *version,
        ..RaftMember::default()
    };
    let members = supported.iter().enumerate().map(member).collect();
    GetRaftStatusResponse { cluster_version, raft_id: "0".to_owned(), members, ..Default::default() }
}

fn assert_refused<T>(result: Result<T, ClientError>) {
    let error = result.err().expect("the call must fail");
    let api = error.api().unwrap_or_else(|| panic!("{error:?}"));
    assert_eq!((api.reason, &api.message), (Reason::ClusterTooOld, &BelowFloor::Cluster.to_string()));
}

#[tokio::test]
async fn an_old_cluster_gets_no_write_and_its_reads_are_refused() {
    let group = group();
    for supported in [[4, 4], [6, 4]] {
        let fake = Fake::start(&group).await;
        fake.reports(status(4, &supported));
        let client = client(&[&fake.address], options());
        assert_refused(client.apply_job(apply()).await);
        assert!(fake.seen().is_empty());
        assert_refused(client.get_job(GetJobRequest::default()).await);
        // The fake has neither of these services, like a manager that lacks a method.
        assert_refused(Box::pin(client.exec(Default::default())).await);
        assert_refused(client.watch(Default::default()).next().await);
    }
}

#[tokio::test]
async fn the_managers_of_an_old_cluster_can_be_listed_and_removed() {
    let group = group();
    let fake = Fake::start(&group).await;
    fake.reports(status(4, &[4]));
    let client = client(&[&fake.address], options());
    client.get_cluster_status(Default::default()).await.unwrap();
    client.list_managers(Default::default()).await.unwrap();
    client.remove_managers(Default::default()).await.unwrap();
}

#[tokio::test]
async fn a_cluster_whose_version_is_about_to_rise_is_not_refused() {
    let group = group();
    let fake = Fake::start(&group).await;
    let client = client(&[&fake.address], options());
    let just_upgraded = GetRaftStatusResponse { binary_version: "0.6.0".to_owned(), ..status(3, &[3]) };
    let holding = GetRaftStatusResponse { follows_version: 6, ..status(4, &[6, 4]) };
    for rising in [status(1, &[5, 6]), status(2, &[6, 0]), just_upgraded, holding] {
        fake.reports(rising);
        client.apply_job(apply()).await.unwrap();
    }
    fake.reports(status(2, &[6, 2]));
    assert_refused(client.apply_job(apply()).await);
}

#[tokio::test]
async fn a_cluster_at_the_floor_is_checked_once() {
    let group = group();
    let fake = Fake::start(&group).await;
    let client = client(&[&fake.address], options());
    client.get_job(GetJobRequest::default()).await.unwrap();
    client.apply_job(apply()).await.unwrap();
    client.apply_job(apply()).await.unwrap();
    assert_eq!(fake.version_checks(), 1);
}
