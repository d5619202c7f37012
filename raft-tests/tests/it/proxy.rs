//! A TCP proxy in front of a manager, which delays, narrows or breaks the connections to it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_base::{Clock, Mono, TaskGroup, TaskKind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

use crate::cluster::{Cluster, Member, reserved_addr};

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) round_trip: Duration,
    /// While set, every connection is closed.
    pub(crate) broken: bool,
    /// Connections that were closed as they opened.
    pub(crate) refused: usize,
    /// Bytes per second of each connection.
    pub(crate) rate: Option<u32>,
    /// A connection is closed once it has carried this many bytes in one direction.
    pub(crate) closes_after: Option<usize>,
    /// Selects the packets that are lost however often they are sent, so that nothing after them arrives.
    pub(crate) drops: Option<fn(&[u8]) -> bool>,
    /// Bytes that were delivered.
    pub(crate) carried: usize,
}

/// Puts a proxy before each member, none of which may be running yet. Returns their controls.
pub(crate) async fn before_all(cluster: &mut Cluster, group: &TaskGroup) -> Vec<Arc<watch::Sender<Link>>> {
    let mut links = Vec::new();
    for member in &mut cluster.members {
        links.push(before(member, group).await);
    }
    links
}

/// Puts a proxy at the address of `member`, which must not be running yet. Returns its controls.
pub(crate) async fn before(member: &mut Member, group: &TaskGroup) -> Arc<watch::Sender<Link>> {
    let target = reserved_addr();
    member.listen = Some(target);
    let listener = TcpListener::bind(member.addr).await.unwrap();
    let link = Arc::new(watch::Sender::new(Link::default()));
    group.spawn(TaskKind::critical("proxy"), serve(listener, target, link.clone()));
    link
}

async fn serve(listener: TcpListener, target: SocketAddr, link: Arc<watch::Sender<Link>>) -> io::Result<()> {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (caller, _) = accepted?;
                if link.borrow().broken {
                    link.send_modify(|link| link.refused += 1);
                } else {
                    open.push(relay(caller, target, &link));
                }
            }
            Some(_closed) = open.next() => {}
        }
    }
}

async fn relay(caller: TcpStream, target: SocketAddr, link: &watch::Sender<Link>) -> io::Result<()> {
    let callee = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    callee.set_nodelay(true)?;
    let (from_caller, to_caller) = caller.into_split();
    let (from_callee, to_callee) = callee.into_split();
    let mut changes = link.subscribe();
    tokio::select! {
        ended = copy(from_caller, to_callee, link) => ended,
        ended = copy(from_callee, to_caller, link) => ended,
        _ = changes.wait_for(|link| link.broken) => Ok(()),
    }
}

/// Delivers each chunk half a round trip after it was read.
async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, link: &watch::Sender<Link>) -> io::Result<()> {
    let clock = &Clock::system();
    let (sender, mut in_flight) = mpsc::channel::<(Mono, Vec<u8>)>(1024);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let due = clock.monotonic().saturating_add(link.borrow().round_trip / 2);
            sender.send((due, buffer[..length].to_vec())).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let write = async {
        let mut carried = 0;
        while let Some((due, chunk)) = in_flight.recv().await {
            clock.sleep_until(due).await;
            let Link { rate, closes_after, drops, .. } = *link.borrow();
            if drops.is_some_and(|drops| drops(&chunk)) {
                std::future::pending::<()>().await;
            }
            if let Some(rate) = rate {
                clock.sleep(Duration::from_secs(1) * chunk.len() as u32 / rate).await;
            }
            to.write_all(&chunk).await?;
            link.send_if_modified(|link| {
                link.carried += chunk.len();
                false
            });
            carried += chunk.len();
            if closes_after.is_some_and(|limit| carried >= limit) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
        }
        io::Result::Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
