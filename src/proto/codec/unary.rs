//! Unary calls, with one copy of tonic's code for all of them.
//!
//! Tonic is generic over a call's two messages, so its framing, compression and bodies would be compiled again for every
//! method: a third of the manager's code. Here the messages are boxed on their way through it. The build script makes the
//! generated clients and servers use this module.

use std::any::Any;

use prost::Message;
use tonic::{
    Request, Response, Status,
    body::Body,
    client::{Grpc, GrpcService},
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{self, BoxFuture, StdError, http::uri::PathAndQuery},
    server::UnaryService,
};
use tonic_prost::{ProstDecoder, ProstEncoder};

use super::buffer_settings;

type Outgoing = Box<dyn Encodable>;
type Incoming = Box<dyn Any + Send + Sync>;
type Reply = BoxFuture<Response<Outgoing>, Status>;

/// A message of any type.
pub(crate) trait Encodable: Send + Sync {
    fn encode_into(self: Box<Self>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;
}

impl<M: Message> Encodable for M {
    fn encode_into(self: Box<Self>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        ProstEncoder::new(buffer_settings()).encode(*self, buffer)
    }
}

/// Sends any message, and receives the type that it was made for.
#[derive(Clone, Copy)]
pub(crate) struct BoxingCodec {
    decode: fn(&mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status>,
}

impl BoxingCodec {
    fn receiving<M: Message + Default + 'static>() -> Self {
        Self { decode: decode::<M> }
    }
}

fn decode<M: Message + Default + 'static>(buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status> {
    let message = ProstDecoder::<M>::new(buffer_settings()).decode(buffer)?;
    Ok(message.map(|message| Box::new(message) as Incoming))
}

/// The message that `BoxingCodec::receiving::<M>()` decoded.
fn unbox<M: 'static>(message: Incoming) -> Result<M, Status> {
    let message =
        message.downcast().map_err(|_| Status::internal("a message was decoded as another type"))?;
    Ok(*message)
}

impl Codec for BoxingCodec {
    type Encode = Outgoing;
    type Decode = Incoming;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for BoxingCodec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_into(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

impl Decoder for BoxingCodec {
    type Item = Incoming;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Incoming>, Status> {
        (self.decode)(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

/// Makes a client's call.
pub(crate) async fn call<T, Q, A>(
    grpc: &mut Grpc<T>,
    request: Request<Q>,
    path: PathAndQuery,
) -> Result<Response<A>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: codegen::Body + Send + 'static,
    <T::ResponseBody as codegen::Body>::Error: Into<StdError>,
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let request = request.map(|message| Box::new(message) as Outgoing);
    let response = grpc.unary(request, path, BoxingCodec::receiving::<A>()).await?;
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, unbox(message)?, extensions))
}

/// A server's method, for boxed messages.
pub(crate) struct Handler(Box<dyn FnMut(Request<Incoming>) -> Reply + Send>);

impl UnaryService<Incoming> for Handler {
    type Response = Outgoing;
    type Future = Reply;

    fn call(&mut self, request: Request<Incoming>) -> Reply {
        (self.0)(request)
    }
}

/// What a server passes to tonic instead of `method` and its codec.
pub(crate) fn serve<S, Q>(mut method: S) -> (Handler, BoxingCodec)
where
    S: UnaryService<Q> + Send + 'static,
    S::Future: Send + 'static,
    S::Response: Message + 'static,
    Q: Message + Default + 'static,
{
    let handler = move |request: Request<Incoming>| -> Reply {
        let (metadata, extensions, message) = request.into_parts();
        let reply =
            unbox(message).map(|message| method.call(Request::from_parts(metadata, extensions, message)));
        Box::pin(async move { Ok(reply?.await?.map(|message| Box::new(message) as Outgoing)) })
    };
    (Handler(Box::new(handler)), BoxingCodec::receiving::<Q>())
}
