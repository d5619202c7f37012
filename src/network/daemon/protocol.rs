//! Length-prefixed frames between the agent and the daemon. The two can be of different releases.
//!
//! The agent sends complete inputs, and the daemon sends its status as JSON. An empty frame asks the daemon to hand over.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use quorate_proto::agent::{GatewayTls, NetworkMap};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;

use crate::Desired;

/// Decoding and planning an input take time in proportion to its size, and so does the pause that follows it.
const PAUSE_PER_BYTE: Duration = Duration::from_nanos(250);
const MAX_PAUSE: Duration = Duration::from_millis(500);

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

/// Sends the current input and every later one. Changes during the pause after a frame share the next frame.
pub(super) async fn send_changes(
    stream: &mut (impl AsyncWrite + Unpin),
    mut desired: watch::Receiver<Desired>,
) -> io::Result<()> {
    loop {
        let current = desired.borrow_and_update().clone();
        let frame = encode(&current);
        // While the map is shared, an update has to copy it.
        drop(current);
        write(stream, &frame).await?;
        let pause = PAUSE_PER_BYTE.saturating_mul(u32::try_from(frame.len()).unwrap_or(u32::MAX));
        drop(frame);
        tokio::time::sleep(pause.min(MAX_PAUSE)).await;
        desired.changed().await.map_err(io::Error::other)?;
    }
}

pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    stream.write_u32(u32::try_from(frame.len()).map_err(io::Error::other)?).await?;
    stream.write_all(frame).await
}

pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    // A map may have any size, so memory is taken as the bytes arrive and not on the word of the prefix.
    let mut frame = Vec::new();
    let received = stream.take(length.into()).read_to_end(&mut frame).await?;
    if received == length as usize { Ok(frame) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The revisions that the daemon receives of a map of `size` bytes that changes every 10 ms, 20 times.
    async fn received(size: usize) -> Vec<u64> {
        let map = Arc::new(NetworkMap { cluster_id: "x".repeat(size), ..NetworkMap::default() });
        let desired = watch::Sender::new(Desired { map, ..Desired::default() });
        let (mut agent, mut daemon) = tokio::io::duplex(2 << 20);
        let change = async {
            for revision in 1..=20 {
                tokio::time::sleep(Duration::from_millis(10)).await;
                desired.send_modify(|desired| Arc::make_mut(&mut desired.map).revision = revision);
            }
        };
        let receive = async {
            let mut revisions = Vec::new();
            while revisions.last() != Some(&20) {
                revisions.push(decode(&read(&mut daemon).await.unwrap()).unwrap().map.revision);
            }
            revisions
        };
        tokio::select! {
            result = send_changes(&mut agent, desired.subscribe()) => panic!("{result:?}"),
            ((), revisions) = futures::future::join(change, receive) => revisions,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_changes_of_a_large_map_are_coalesced() {
        assert_eq!(received(10_000).await, Vec::from_iter(0..=20));
        assert_eq!(received(1_000_000).await, [0, 20]);
    }
}
