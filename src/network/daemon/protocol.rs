//! Length-prefixed frames between the agent and the daemon. The two can be of different releases.
//!
//! The agent sends complete inputs, and the daemon sends its status as JSON. An empty frame asks the daemon to hand over.

use std::io;
use std::sync::Arc;

use prost::Message as _;
use quorate_proto::agent::{GatewayTls, NetworkMap};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::unix::OwnedReadHalf;

use crate::Desired;

const MAX_FRAME: u32 = 256 << 20;

#[derive(prost::Message)]
#[prost(skip_debug)]
struct Input {
    /// JSON.
    #[prost(string, tag = "1")]
    node: String,
    #[prost(bytes = "vec", tag = "2")]
    map: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "3")]
    tls: Option<Vec<u8>>,
}

pub(super) fn encode(desired: &Desired) -> Vec<u8> {
    let node = serde_json::to_string(&desired.node).unwrap_or_default();
    let tls = desired.tls.as_ref().map(|tls| tls.encode_to_vec());
    Input { node, map: desired.map.encode_to_vec(), tls }.encode_to_vec()
}

pub(super) fn decode(bytes: &[u8]) -> io::Result<Desired> {
    let Input { node, map, tls } = Input::decode(bytes)?;
    Ok(Desired {
        node: serde_json::from_str(&node)?,
        map: Arc::new(NetworkMap::decode(&*map)?),
        tls: tls.as_deref().map(GatewayTls::decode).transpose()?.map(Arc::new),
    })
}

pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    stream.write_u32(u32::try_from(frame.len()).map_err(io::Error::other)?).await?;
    stream.write_all(frame).await
}

pub(super) async fn read(stream: &mut OwnedReadHalf) -> io::Result<Vec<u8>> {
    let length = Some(stream.read_u32().await?).filter(|length| *length <= MAX_FRAME);
    let mut frame = vec![0; length.ok_or(io::ErrorKind::InvalidData)? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}
