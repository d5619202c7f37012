//! File transfers through a follower: a raw agent plays the node.

use quorate_wire::{
    agent::{TransferOpened, relay_request, relay_response},
    api::{self as pb, transfer_service_client::TransferServiceClient, upload_files_request::Body},
    status::{ApiError, Reason},
};
use tokio_stream::StreamExt as _;
use tonic::{Status, Streaming, transport::Channel};

use crate::{
    cluster::channel,
    relays::{Relay, Stage},
};

async fn follower(stage: &Stage) -> TransferServiceClient<Channel> {
    let member = &stage.cluster.members[stage.cluster.follower().await];
    TransferServiceClient::new(channel(&member.addresses.api.to_string()))
}

fn in_task() -> Option<pb::FileLocation> {
    Some(pb::FileLocation { task: "web[0]".to_owned(), ..Default::default() })
}

async fn opened(stage: &mut Stage) -> Relay {
    let relay = stage.relay().await;
    relay.say(relay_request::Body::Opened(TransferOpened::default())).await;
    relay
}

async fn failure<T>(responses: Streaming<T>) -> Option<Reason> {
    let all: Result<Vec<T>, Status> = responses.collect().await;
    all.err().map(|status| ApiError::from_status(&status).reason)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_succeeds_only_with_an_explicit_end() {
    let mut stage = Stage::set(3, 1).await;
    let mut client = follower(&stage).await;

    let request = pb::DownloadFilesRequest { source: in_task() };
    let (responses, relay) = tokio::join!(client.download_files(request), opened(&mut stage));
    relay.say(relay_request::Body::Stdout("part".into())).await;
    drop(relay);
    assert_eq!(failure(responses.unwrap().into_inner()).await, Some(Reason::AgentUnreachable));

    for is_complete in [false, true] {
        let start = pb::UploadStart { destination: in_task(), ..Default::default() };
        let mut bodies = vec![Body::Start(start), Body::Data("part".into())];
        bodies.extend(is_complete.then_some(Body::End(true)));
        let requests = tokio_stream::iter(bodies).map(|body| pb::UploadFilesRequest { body: Some(body) });
        let (responses, mut relay) = tokio::join!(client.upload_files(requests), opened(&mut stage));
        let responses = responses.unwrap().into_inner();
        if is_complete {
            assert_eq!(relay.heard().await, Some(relay_response::Body::Stdin("part".into())));
            assert_eq!(relay.heard().await, Some(relay_response::Body::StdinClosed(true)));
            relay.say(relay_request::Body::Transferred(Default::default())).await;
            assert_eq!(failure(responses).await, None);
        } else {
            while let Some(message) = relay.heard().await {
                assert_eq!(message, relay_response::Body::Stdin("part".into()));
            }
            assert_eq!(failure(responses).await, Some(Reason::TransferInterrupted));
        }
    }
}
