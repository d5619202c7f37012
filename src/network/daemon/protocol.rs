//! Length-prefixed frames between the agent and the daemon. The two can be of different releases.
//!
//! The agent sends its complete input, then changes to it, and the daemon sends its status as JSON. An empty frame asks the
//! daemon to hand over.

use std::io;
use std::sync::Arc;

use prost::Message as _;
use quorate_proto::agent::{GatewayTls, NetworkMap, NetworkMapUpdate};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;

use crate::Desired;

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
    /// Changes to the previous input's map. If set, the other fields are set only if they have changed.
    #[prost(bytes = "vec", optional, tag = "4")]
    update: Option<Vec<u8>>,
}

pub(super) fn encode(desired: &Desired) -> Vec<u8> {
    let node = serde_json::to_string(&desired.node).unwrap_or_default();
    let tls = desired.tls.as_ref().map(|tls| tls.encode_to_vec());
    Input { node, map: desired.map.complete().encode_to_vec(), tls, update: None }.encode_to_vec()
}

pub(super) fn encode_changes(before: &Desired, now: &Desired) -> Vec<u8> {
    let node = if now.node == before.node { None } else { serde_json::to_string(&now.node).ok() };
    let tls = now.tls.as_ref().filter(|_| !now.shares_tls(before)).map(|tls| tls.encode_to_vec());
    let update = Some(now.map.changes_since(&before.map).encode_to_vec());
    Input { node: node.unwrap_or_default(), map: Vec::new(), tls, update }.encode_to_vec()
}

/// Decodes a complete input, or changes to the `previous` one.
pub(super) fn decode(bytes: &[u8], previous: Option<&Desired>) -> io::Result<Desired> {
    let Input { node, map, tls, update } = Input::decode(bytes)?;
    let tls = tls.as_deref().map(GatewayTls::decode).transpose()?.map(Arc::new);
    let Some(update) = update else {
        return Ok(Desired {
            node: serde_json::from_str(&node)?,
            map: NetworkMap::decode(&*map)?.into(),
            tls,
        });
    };
    let mut next = previous.ok_or_else(|| io::Error::other("changes came before a complete input"))?.clone();
    if !node.is_empty() {
        next.node = serde_json::from_str(&node)?;
    }
    next.map.apply(NetworkMapUpdate::decode(&*update)?);
    next.tls = tls.or(next.tls);
    Ok(next)
}

/// Sends the current input, and then the changes to it.
pub(super) async fn send_changes(
    stream: &mut (impl AsyncWrite + Unpin),
    mut desired: watch::Receiver<Desired>,
) -> io::Result<()> {
    let mut sent = None;
    loop {
        let current = desired.borrow_and_update().clone();
        let frame = sent.as_ref().map_or_else(|| encode(&current), |before| encode_changes(before, &current));
        sent = Some(current);
        write(stream, &frame).await?;
        drop(frame);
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
    use std::time::Duration;

    use super::*;

    /// The revision and size of each frame for a map of `size` bytes that changes every 10 ms, 20 times.
    async fn received(size: usize) -> (Vec<u64>, Vec<usize>) {
        let map = NetworkMap { cluster_id: "x".repeat(size), ..NetworkMap::default() }.into();
        let desired = watch::Sender::new(Desired { map, ..Desired::default() });
        let (mut agent, mut daemon) = tokio::io::duplex(2 << 20);
        let change = async {
            for revision in 1..=20 {
                tokio::time::sleep(Duration::from_millis(10)).await;
                desired.send_modify(|desired| desired.map.revision = revision);
            }
        };
        let receive = async {
            let mut frames = Vec::new();
            let mut last = None;
            while frames.last().is_none_or(|(revision, _)| *revision != 20) {
                let frame = read(&mut daemon).await.unwrap();
                let next = decode(&frame, last.as_ref()).unwrap();
                assert_eq!(next.map.head.cluster_id.len(), size);
                frames.push((next.map.revision, frame.len()));
                last = Some(next);
            }
            frames.into_iter().unzip()
        };
        tokio::select! {
            result = send_changes(&mut agent, desired.subscribe()) => panic!("{result:?}"),
            ((), frames) = futures::future::join(change, receive) => frames,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_changes_follow_the_first_input() {
        let (revisions, sizes) = received(1_000_000).await;
        assert_eq!(revisions, Vec::from_iter(0..=20));
        assert!(sizes[1..].iter().all(|size| *size < 10), "{sizes:?}");
    }
}
