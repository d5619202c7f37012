//! A service from its submission to the network stream and Prometheus discovery.

use quorate_wire::agent::{
    NetworkAnnouncement, NetworkApplied, NetworkHello, NetworkMap, SyncNetworkRequest,
    network_map_service_client::NetworkMapServiceClient, sync_network_request::Body as Sent,
    sync_network_response::Body as Received,
};
use tokio_stream::wrappers::ReceiverStream;

use super::*;
use crate::{
    agents::{Agent, hello},
    cluster::{PATIENCE, channel},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_is_attached_discovered_and_withdrawn() {
    let cluster = Cluster::start(1).await;
    let http = Http::over(Version::HTTP_11);
    let addresses = &cluster.members[0].addresses;
    let call = async |method: &str, body: Value| {
        let response = http.json(addresses.api, &format!("/quorate.api.v1.{method}"), &body).await;
        assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    };
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a1")).await;
    let (_, set) = agent.opened().await;
    call("NetworkService/UpdateNetworkSettings", json!({"settings": {"mode": "overlay"}})).await;
    let containers = json!({"app": {"image": "a", "pull": "PULL_POLICY_NEVER"}});
    let spec = json!({"name": "web", "labels": {"a.b": "c"}, "containers": containers, "ports": {"http": {"container": 80}}});
    call("JobService/ApplyJob", json!({"spec": spec})).await;

    let (requests, outbound) = tokio::sync::mpsc::channel(8);
    let send = |body| requests.try_send(SyncNetworkRequest { body: Some(body) }).unwrap();
    send(Sent::Hello(NetworkHello { node: "n1".into(), agent_id: "a1".into(), ..Default::default() }));
    let mut client = NetworkMapServiceClient::new(channel(&addresses.agents.to_string()));
    let mut stream = client.sync_network(ReceiverStream::new(outbound)).await.unwrap().into_inner();
    send(Sent::Announce(NetworkAnnouncement { address: "192.0.2.1".into(), ..Default::default() }));
    let task = agent.assigned(set.results_in, 1).await.1.remove(0);
    assert_eq!(task.bindings.unwrap().network.unwrap().address, "10.210.0.2");

    let url = format!("http://{}/api/discovery/prometheus?port=http", addresses.api);
    let groups = http.send(Request::get(url).body(Full::default()).unwrap()).await.json();
    assert_eq!(groups[0]["targets"], json!(["10.210.0.2:80"]));
    assert_eq!(groups[0]["labels"]["__meta_quorate_label_a_b"], "c");

    agent.runs(task.task_id).await;
    let mut map = NetworkMap::default();
    loop {
        match tokio::time::timeout(PATIENCE, stream.message()).await.unwrap().unwrap().unwrap().body.unwrap()
        {
            Received::Complete(complete) => map = complete,
            Received::Update(update) => map.apply(update),
            Received::Tls(_) => continue,
            Received::Part(_) => panic!("the map is small"),
            Received::Withdrawn(id) => break assert!(id == task.task_id && !map.endpoints[&id].ready),
        }
        send(Sent::Applied(NetworkApplied { revision: map.revision, draining: Vec::new() }));
        if map.endpoints.values().any(|endpoint| endpoint.ready) {
            send(Sent::AwaitWithdrawal(task.task_id));
            call("JobService/DeleteJob", json!({"name": "web"})).await;
        }
    }
}
