//! `ContainerService`, with a raw agent at the other end.

use quorate_wire::{
    agent::{relay_order::Order, relay_request::Body},
    api::{self, container_service_client::ContainerServiceClient},
    common::{ContainerImage, ContainerProcess, ContainerStats, ProcessList},
    status::Reason,
};

use crate::{
    cluster::channel,
    relays::{COMPLETE, Stage, reason},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_relays_the_agents_response_and_silence_is_an_error() {
    let mut stage = Stage::set(3, 1).await;
    let follower = stage.cluster.follower().await;
    let mut client =
        ContainerServiceClient::new(channel(&stage.cluster.members[follower].addresses.api.to_string()));
    let task = stage.tasks[0];
    let request = |container: &str| api::ListProcessesRequest {
        task: "web[0]".to_owned(),
        container: container.to_owned(),
    };

    let list = ProcessList { processes: vec![ContainerProcess { pid: 7, ..Default::default() }], omitted: 2 };
    let (response, relay) = tokio::join!(client.list_processes(request("")), async {
        let relay = stage.relay().await;
        relay.say(Body::Processes(list.clone())).await;
        relay
    });
    assert!(matches!(&relay.order, Order::Processes(order) if order.task_id == task));
    assert_eq!(response.unwrap().into_inner().list, Some(list));

    let (response, ()) =
        tokio::join!(client.list_processes(request("")), async { drop(stage.relay().await) });
    assert_eq!(reason(response), Reason::AgentUnreachable, "an empty list would be a lie");
    assert_eq!(reason(client.list_processes(request("other")).await), Reason::ArgumentInvalid);

    let stats = ContainerStats { pids: 3, ..Default::default() };
    let measure = api::GetContainerStatsRequest { task: format!("t{task}"), container: String::new() };
    let (response, _relay) = tokio::join!(client.get_container_stats(measure), async {
        let relay = stage.relay().await;
        relay.say(Body::ContainerStats(stats)).await;
        relay
    });
    assert_eq!(response.unwrap().into_inner().stats, Some(stats));

    // A task that has ended has an image, but no processes.
    stage.report(task, COMPLETE, 2).await;
    let ended = api::ListProcessesRequest { task: format!("t{task}"), container: String::new() };
    assert_eq!(reason(client.list_processes(ended).await), Reason::TaskNotRunning);
    let image = ContainerImage { id: "sha256:ab".to_owned(), ..Default::default() };
    let request = api::GetContainerImageRequest { task: format!("t{task}"), container: String::new() };
    let (response, _relay) = tokio::join!(client.get_container_image(request), async {
        let relay = stage.relay().await;
        relay.say(Body::ContainerImage(image.clone())).await;
        relay
    });
    assert_eq!(response.unwrap().into_inner().image, Some(image));
}
