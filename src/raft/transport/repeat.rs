//! Makes a call that recurs on a lasting stream, which saves its headers and most of its work.
//!
//! The member checks each call by the metadata of the stream, so a stream serves only while that metadata is current.
//! The metadata changes with the log. A busy cluster therefore makes single calls.

use std::sync::Mutex;

use futures::SinkExt as _;
use futures::channel::mpsc;
use quorate_base::sync::lock;
use quorate_wire::raft as pb;
use quorate_wire::raft::repeat_request::Call;
use quorate_wire::raft::repeat_response::Response as Answer;
use tonic::{Response, Status, Streaming};

use crate::rollback::witness;
use crate::transport::peers::{Client, Lane, Peers, Route};

/// A call that [`Repeater`] can make.
pub(crate) trait Repeatable: Clone + Send {
    type Response;

    fn into_call(self) -> Call;
    fn response_in(answer: Answer) -> Option<Self::Response>;
    fn call_alone(
        self,
        client: Client,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

impl Repeatable for pb::AppendRequest {
    type Response = pb::AppendResponse;

    fn into_call(self) -> Call {
        Call::Append(self)
    }

    fn response_in(answer: Answer) -> Option<Self::Response> {
        if let Answer::Append(response) = answer { Some(response) } else { None }
    }

    async fn call_alone(self, mut client: Client) -> Result<Response<Self::Response>, Status> {
        client.append(self).await
    }
}

impl Repeatable for pb::GreetRequest {
    type Response = pb::GreetResponse;

    fn into_call(self) -> Call {
        Call::Greet(self)
    }

    fn response_in(answer: Answer) -> Option<Self::Response> {
        if let Answer::Greet(response) = answer { Some(response) } else { None }
    }

    async fn call_alone(self, mut client: Client) -> Result<Response<Self::Response>, Status> {
        client.greet(self).await
    }
}

/// Makes the calls of one kind to one member.
#[derive(Debug, Default)]
pub(crate) struct Repeater {
    /// What the last successful call has left. A call takes it out, so one that is dropped takes its stream with it, and
    /// one that overlaps it goes alone.
    last: Mutex<Option<Last>>,
}

#[derive(Debug)]
struct Last {
    addr: String,
    route: Route,
    /// Without one, the next call with the same metadata opens it.
    stream: Option<Box<Stream>>,
}

#[derive(Debug)]
struct Stream {
    calls: mpsc::Sender<pb::RepeatRequest>,
    responses: Streaming<pb::RepeatResponse>,
}

impl Stream {
    /// Opens a stream with its first call, which saves a round trip.
    async fn open(mut client: Client, first: Call) -> Result<Stream, Status> {
        let (mut calls, queue) = mpsc::channel(1);
        send(&mut calls, first).await?;
        Ok(Stream { calls, responses: client.repeat(queue).await?.into_inner() })
    }
}

async fn send(calls: &mut mpsc::Sender<pb::RepeatRequest>, call: Call) -> Result<(), Status> {
    calls.feed(pb::RepeatRequest { call: Some(call) }).await.map_err(|_| ended())
}

fn ended() -> Status {
    Status::unavailable("the stream has ended")
}

impl Repeater {
    /// Whether the last call went over a stream, so that the member has not restarted and nothing was written before it.
    pub(crate) fn is_streaming(&self) -> bool {
        matches!(*lock(&self.last), Some(Last { stream: Some(_), .. }))
    }

    /// Calls member `to` at `addr`, and records the promise in its response. The member may get the call twice.
    pub(crate) async fn call<R: Repeatable>(
        &self,
        peers: &Peers,
        (to, addr): (u64, &str),
        request: R,
    ) -> Result<R::Response, Status> {
        let route = peers.route(to, peers.witness.evidence(Some(to)));
        let client = || {
            let client = peers.client_on(route.clone(), addr, Lane::Control);
            client.map_err(|error| Status::unavailable(error.to_string()))
        };
        let last = lock(&self.last).take().filter(|last| last.route == route && last.addr == addr);
        let sent = match last.map(|last| last.stream) {
            None => None,
            Some(None) => Stream::open(client()?, request.clone().into_call()).await.ok().map(Box::new),
            Some(Some(mut stream)) => {
                send(&mut stream.calls, request.clone().into_call()).await.is_ok().then_some(stream)
            }
        };
        let streamed = match sent {
            Some(mut stream) => receive::<R>(&mut stream).await.map(|received| (received, stream)),
            None => None,
        };
        let (response, promise, stream) = match streamed {
            Some(((response, promise), stream)) => (response, promise, Some(stream)),
            // Whatever has ended a stream, the single call reports it, or connects again.
            None => {
                let response = request.call_alone(client()?).await?;
                let promise = witness::promise_in(&response);
                (response.into_inner(), promise, None)
            }
        };
        if let Some(promise) = promise {
            peers.witness.record_promise(to, promise);
        }
        *lock(&self.last) = Some(Last { addr: addr.to_owned(), route, stream });
        Ok(response)
    }
}

async fn receive<R: Repeatable>(stream: &mut Stream) -> Option<(R::Response, Option<pb::Promise>)> {
    let pb::RepeatResponse { response, promise } = stream.responses.message().await.ok()??;
    Some((R::response_in(response?)?, promise))
}
