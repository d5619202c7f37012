//! Spec fields in a cluster with agents of two versions. The upgrade drill covers managers of two versions.

use quorate_model::capability;
use quorate_wire::{agent::session_response::Body, api, common::ContainerOptions};

use crate::{
    agents::{Agent, hello},
    cluster::Cluster,
    writes::service,
};

#[tokio::test]
async fn new_fields_reach_only_an_agent_that_supports_them() {
    let cluster = Cluster::start(1).await;
    let mut old = Agent::dial(&cluster, 0, hello("n1", "a1")).await;
    old.opened().await;
    let mut upgraded = hello("n2", "a2");
    upgraded.facts.as_mut().unwrap().capabilities = capability::supported().into_iter().collect();
    let mut new = Agent::dial(&cluster, 0, upgraded).await;
    let (_, set) = new.opened().await;

    let options = Some(ContainerOptions { hostname: "web".into(), ..ContainerOptions::default() });
    let mut spec = service("web", 2);
    spec.containers.values_mut().for_each(|container| container.options.clone_from(&options));
    cluster.jobs(0).apply_job(api::ApplyJobRequest { spec: Some(spec), ..Default::default() }).await.unwrap();
    for assignment in new.assigned(set.results_in, 2).await.1 {
        assert_eq!(assignment.spec.unwrap().containers.into_values().next().unwrap().options, options);
    }

    let mut downgraded = Agent::dial(&cluster, 0, hello("n2", "a2")).await;
    let Body::Refusal(refusal) = downgraded.next().await else { panic!("the downgraded agent was admitted") };
    assert!(refusal.message.contains("hostname") && refusal.message.contains("upgrade"), "{refusal:?}");
}
