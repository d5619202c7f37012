//! Carries a TCP connection over a stream of messages. Both ends run the same code.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use quorate_proto::common::{TunnelFrame, tunnel_frame::Body};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use crate::WINDOW_BYTES;

/// The most bytes in one frame.
const FRAME_BYTES: usize = 32 << 10;
/// How long a socket that takes no more data is still read. A server may send an error and close at once.
const LINGER: Duration = Duration::from_secs(5);

/// What the other end has sent.
#[derive(Default)]
struct Received {
    /// Data that has yet to be written to the socket.
    data: BytesMut,
    has_ended: bool,
    acknowledged: u64,
    /// Whether the stream of frames is over.
    is_closed: bool,
}

/// Copies between `socket` and the other end until both directions have ended. `wrap` makes a message of a frame.
///
/// # Errors
/// The socket failed, or the stream ended early. The socket is then reset, as it is if this is cancelled, so that its peer
/// does not take the data for complete.
pub async fn carry<T>(
    socket: TcpStream,
    inbound: impl Stream<Item = TunnelFrame>,
    outbound: &mpsc::Sender<T>,
    wrap: fn(TunnelFrame) -> T,
) -> io::Result<()> {
    let mut guarded = ResetUnlessComplete { socket, is_complete: false };
    copy(&mut guarded.socket, inbound, outbound, wrap).await?;
    guarded.is_complete = true;
    Ok(())
}

struct ResetUnlessComplete {
    socket: TcpStream,
    is_complete: bool,
}

impl Drop for ResetUnlessComplete {
    fn drop(&mut self) {
        if !self.is_complete {
            let _already_closed = self.socket.set_zero_linger();
        }
    }
}

async fn copy<T>(
    socket: impl AsyncRead + AsyncWrite,
    inbound: impl Stream<Item = TunnelFrame>,
    outbound: &mpsc::Sender<T>,
    wrap: fn(TunnelFrame) -> T,
) -> io::Result<()> {
    let (reader, writer) = tokio::io::split(socket);
    let tunnel = Tunnel { received: watch::Sender::default(), outbound, wrap };
    let copying = async {
        let mut reading = pin!(tunnel.read_socket(reader));
        let mut writing = pin!(tunnel.write_socket(writer));
        tokio::select! {
            biased;
            read = &mut reading => {
                read?;
                writing.await
            }
            written = &mut writing => match written {
                Ok(()) => reading.await,
                Err(error) => {
                    let _as_far_as_it_goes = tokio::time::timeout(LINGER, reading).await;
                    Err(error)
                }
            },
        }
    };
    tokio::select! {
        biased;
        copied = copying => copied,
        never = tunnel.receive(inbound) => match never {},
    }
}

struct Tunnel<'a, T> {
    received: watch::Sender<Received>,
    outbound: &'a mpsc::Sender<T>,
    wrap: fn(TunnelFrame) -> T,
}

impl<T> Tunnel<'_, T> {
    async fn send(&self, body: Body) -> io::Result<()> {
        self.outbound.send((self.wrap)(TunnelFrame { body: Some(body) })).await.map_err(|_| interrupted())
    }

    async fn until(&self, condition: impl FnMut(&Received) -> bool) {
        // The sender is in `self`, so the channel stays open.
        let _open = self.received.subscribe().wait_for(condition).await.is_ok();
    }

    async fn receive(&self, inbound: impl Stream<Item = TunnelFrame>) -> std::convert::Infallible {
        let mut inbound = pin!(inbound);
        while let Some(frame) = inbound.next().await {
            self.received.send_modify(|received| match frame.body {
                Some(Body::Data(data)) if !received.has_ended => received.data.extend_from_slice(&data),
                Some(Body::End(_)) => received.has_ended = true,
                Some(Body::Acknowledged(offset)) => received.acknowledged = offset,
                Some(Body::Data(_)) | None => {}
            });
            // Only a sender that ignores the window waits here.
            self.until(|received| (received.data.len() as u64) < 2 * WINDOW_BYTES).await;
        }
        self.received.send_modify(|received| received.is_closed = true);
        std::future::pending().await
    }

    async fn write_socket(&self, writer: impl AsyncWrite) -> io::Result<()> {
        let mut writer = pin!(writer);
        let mut written = 0;
        loop {
            self.until(|received| !received.data.is_empty() || received.has_ended || received.is_closed)
                .await;
            let mut data = Bytes::new();
            let mut has_ended = false;
            self.received.send_modify(|received| {
                data = received.data.split_to(received.data.len().min(FRAME_BYTES)).freeze();
                has_ended = received.has_ended;
            });
            if data.is_empty() {
                return if has_ended { writer.shutdown().await } else { Err(interrupted()) };
            }
            writer.write_all(&data).await?;
            written += data.len() as u64;
            // The other end may have finished, and needs no more acknowledgements then.
            let _finished = self.send(Body::Acknowledged(written)).await;
        }
    }

    async fn read_socket(&self, reader: impl AsyncRead) -> io::Result<()> {
        let mut reader = pin!(reader);
        let mut buffer = vec![0; FRAME_BYTES];
        let mut sent = 0_u64;
        loop {
            let read = async {
                self.until(|received| sent.saturating_sub(received.acknowledged) < WINDOW_BYTES).await;
                reader.read(&mut buffer).await
            };
            let count = tokio::select! {
                biased;
                // What has arrived is still written, so that a last error message is not lost.
                () = self.until(|received| received.is_closed && received.data.is_empty()) => {
                    return Err(interrupted());
                }
                count = read => count?,
            };
            if count == 0 {
                return self.send(Body::End(true)).await;
            }
            self.send(Body::Data(Bytes::copy_from_slice(&buffer[..count]))).await?;
            sent += count as u64;
        }
    }
}

fn interrupted() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the other end has closed the connection")
}

#[cfg(test)]
mod tests {
    use std::convert::identity;

    use futures::future::join;
    use tokio::io::{DuplexStream, duplex};
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    const SOCKET_BYTES: usize = 1024;

    /// Two sockets, and the tunnel between them.
    fn connected() -> (DuplexStream, DuplexStream, impl Future<Output = (io::Result<()>, io::Result<()>)>) {
        let (client, near) = duplex(SOCKET_BYTES);
        let (server, far) = duplex(SOCKET_BYTES);
        let (to_far, from_near) = mpsc::channel(1);
        let (to_near, from_far) = mpsc::channel(1);
        let end = async |socket: DuplexStream, inbound, outbound| {
            copy(socket, ReceiverStream::new(inbound), &outbound, identity).await
        };
        (client, server, join(end(near, from_far, to_far), end(far, from_near, to_near)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_follows_the_end_of_the_request() {
        let (mut client, mut server, tunnel) = connected();
        let request: Vec<u8> = (0..3 * WINDOW_BYTES).map(|index| (index % 251) as u8).collect();
        let ask = async {
            client.write_all(&request).await.unwrap();
            client.shutdown().await.unwrap();
            let mut response = Vec::new();
            client.read_to_end(&mut response).await.unwrap();
            response
        };
        let echo = async {
            let mut all = Vec::new();
            server.read_to_end(&mut all).await.unwrap();
            server.write_all(&all).await.unwrap();
            server.shutdown().await.unwrap();
        };
        let (response, (), (near, far)) = tokio::join!(ask, echo, tunnel);
        assert!(response == request);
        assert!(near.is_ok() && far.is_ok(), "{near:?} {far:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_does_not_read_stops_the_client_but_can_still_send() {
        let (mut client, mut server, tunnel) = connected();
        let exchange = async {
            let mut written = 0;
            let pause = Duration::from_secs(3600);
            while let Ok(count) = tokio::time::timeout(pause, client.write(&[0; SOCKET_BYTES])).await {
                written += count.unwrap();
            }
            assert!((WINDOW_BYTES as usize..=WINDOW_BYTES as usize + 4 * SOCKET_BYTES).contains(&written));
            server.write_u8(7).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 7);
        };
        tokio::select! {
            () = exchange => {}
            ended = tunnel => panic!("{ended:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_breaks_is_an_error_after_its_data() {
        let (mut client, near) = duplex(SOCKET_BYTES);
        let (outbound, _unread) = mpsc::channel(8);
        let frames = futures::stream::iter([TunnelFrame { body: Some(Body::Data("half".into())) }]);
        let error = copy(near, frames, &outbound, identity).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        let mut arrived = String::new();
        client.read_to_string(&mut arrived).await.unwrap();
        assert_eq!(arrived, "half");
    }
}
