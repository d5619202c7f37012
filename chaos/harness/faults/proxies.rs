//! TCP proxies between agents and managers that can disconnect a single agent.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::tasks::compute;
use quorate_base::{TaskGroup, TaskKind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, tcp};
use tokio::sync::watch;

use crate::harness::system::procfs;
use crate::harness::task_group;

/// Bytes buffered in each direction while a connection is cut.
const BUFFER: usize = 16 << 10;
/// Timeout for connecting to a manager.
const DIAL: Duration = Duration::from_secs(2);

/// How an agent is disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Traffic stalls without an error and resumes when the fault is healed.
    Silent,
    /// Existing and new connections are closed.
    Broken,
}

type Cuts = BTreeMap<String, Cut>;

/// Identifies an agent to the proxies.
#[derive(Clone, Debug)]
pub struct End {
    /// Its name.
    pub name: String,
    /// A command-line argument unique to its process.
    pub argument: String,
}

/// All proxies of a cluster.
#[derive(Debug)]
pub struct Proxies {
    cuts: watch::Sender<Cuts>,
    group: TaskGroup,
    agents: Vec<End>,
}

impl Proxies {
    /// Creates an empty set of proxies for these agents.
    pub fn new(agents: Vec<End>) -> Self {
        Self { cuts: watch::Sender::default(), group: task_group("wires"), agents }
    }

    /// Forwards connections from `from` to `to`. Needs an async runtime.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn lead(&self, from: &str, to: &str) -> Result<()> {
        let listen = || -> io::Result<TcpListener> {
            let listener = std::net::TcpListener::bind(from)?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listener = listen().with_context(|| format!("cannot listen at {from} for agents"))?;
        let to = to.to_owned();
        let group = self.group.clone();
        let agents = self.agents.clone();
        let cuts = self.cuts.subscribe();
        self.group.spawn(TaskKind::critical("wire"), async move {
            while let Ok((near, _)) = listener.accept().await {
                let agents = agents.clone();
                let cuts = cuts.clone();
                let to = to.clone();
                group.spawn(TaskKind::best_effort("connection"), async move {
                    // A manager's port probe sends nothing, and is not worth a search for its owner.
                    if !matches!(near.peek(&mut [0]).await, Ok(1)) {
                        return Ok(());
                    }
                    let (Ok(own), Ok(peer)) = (near.local_addr(), near.peer_addr()) else { return Ok(()) };
                    // Reading `/proc` can block on a busy machine, and all clients and proxies share this thread.
                    let found = compute(move || owner(own.port(), peer.port(), &agents)).await?;
                    // The agent has already exited.
                    let Some(agent) = found else { return Ok(()) };
                    let wire = Connection { agent, cuts };
                    // Both sides see the connection close, whatever the cause.
                    drop(wire.join(near, &to).await);
                    Ok::<(), io::Error>(())
                });
            }
            Err::<(), _>("the proxy cannot accept connections")
        });
        Ok(())
    }

    /// Disconnects an agent from all managers.
    pub fn cut(&self, agent: &str, cut: Cut) {
        self.cuts.send_modify(|cuts| {
            cuts.insert(agent.to_owned(), cut);
        });
    }

    /// Reconnects it.
    pub fn heal(&self, agent: &str) {
        self.cuts.send_modify(|cuts| {
            cuts.remove(agent);
        });
    }
}

/// One connection of an agent.
struct Connection {
    agent: String,
    cuts: watch::Receiver<Cuts>,
}

impl Connection {
    async fn join(mut self, near: TcpStream, to: &str) -> io::Result<()> {
        self.let_through().await?;
        let far = tokio::time::timeout(DIAL, TcpStream::connect(to)).await??;
        for end in [&near, &far] {
            end.set_nodelay(true)?;
        }
        let (near_in, near_out) = near.into_split();
        let (far_in, far_out) = far.into_split();
        let up = Connection { agent: self.agent.clone(), cuts: self.cuts.clone() };
        let down = Connection { agent: self.agent.clone(), cuts: self.cuts.clone() };
        tokio::select! {
            both = async { tokio::try_join!(up.carry(near_in, far_out), down.carry(far_in, near_out)) } => both.map(drop),
            _ = self.cuts.wait_for(|cuts| cuts.get(&self.agent) == Some(&Cut::Broken)) => Ok(()),
        }
    }

    async fn carry(mut self, mut from: tcp::OwnedReadHalf, mut to: tcp::OwnedWriteHalf) -> io::Result<()> {
        let mut buffer = vec![0; BUFFER];
        loop {
            let read = from.read(&mut buffer).await;
            // A stalled connection does not deliver its close either.
            self.let_through().await?;
            let arrived = buffer.get(..read?).unwrap_or_default();
            if arrived.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(arrived).await?;
        }
    }

    /// Waits while the connection is stalled.
    async fn let_through(&mut self) -> io::Result<()> {
        let open = self.cuts.wait_for(|cuts| cuts.get(&self.agent) != Some(&Cut::Silent)).await;
        let open = open.map_err(|_| io::Error::from(io::ErrorKind::ConnectionAborted))?;
        match open.get(&self.agent) {
            Some(Cut::Broken) => Err(io::Error::from(io::ErrorKind::ConnectionReset)),
            Some(Cut::Silent) | None => Ok(()),
        }
    }
}

/// Finds the agent that has connected from port `peer` to port `own`, through `/proc`.
fn owner(own: u16, peer: u16, agents: &[End]) -> Option<String> {
    let socket = format!("socket:[{}]", inode(&fs::read_to_string("/proc/net/tcp").ok()?, peer, own)?);
    procfs::pids().find_map(|pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let agent = agents
            .iter()
            .find(|agent| line.split(|b| *b == 0).any(|arg| arg == agent.argument.as_bytes()))?;
        holds(&Path::new("/proc").join(pid.to_string()).join("fd"), &socket).then(|| agent.name.clone())
    })
}

fn holds(directory: &Path, socket: &str) -> bool {
    let links = fs::read_dir(directory).into_iter().flatten().flatten();
    links.into_iter().any(|link| fs::read_link(link.path()).is_ok_and(|target| target.as_os_str() == socket))
}

/// The socket from port `local` to port `remote`, in the kernel's table.
fn inode(table: &str, local: u16, remote: u16) -> Option<String> {
    let port = |address: &str| u16::from_str_radix(address.rsplit(':').next()?, 16).ok();
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let here = port(fields.get(1)?) == Some(local) && port(fields.get(2)?) == Some(remote);
        here.then(|| fields.get(9).map(|inode| (*inode).to_owned()))?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Timeout of each wait.
    const LIMIT: Duration = Duration::from_secs(20);

    #[test]
    fn a_socket_is_found_by_both_its_ports() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                     0: 0100007F:4E20 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 77 1 x\n   \
                     1: 0100007F:C350 0100007F:4E20 01 00000000:00000000 00:00000000 00000000     0        0 88 1 x\n";
        assert_eq!(inode(table, 50_000, 20_000).as_deref(), Some("88"));
        assert_eq!(inode(table, 20_000, 50_000), None);
    }

    /// An echo server with one proxied and one direct connection. This process plays the agent.
    async fn echo() -> (Proxies, TcpStream, TcpStream) {
        let far = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = far.local_addr().unwrap().to_string();
        let argument = std::env::args().next().unwrap();
        let proxies = Proxies::new(vec![End { name: "n1".to_owned(), argument }]);
        let group = proxies.group.clone();
        proxies.group.spawn(TaskKind::best_effort("echo"), async move {
            while let Ok((mut end, _)) = far.accept().await {
                group.spawn(TaskKind::best_effort("one"), async move {
                    let (mut from, mut to) = end.split();
                    tokio::io::copy(&mut from, &mut to).await.map(drop)
                });
            }
            Ok::<(), io::Error>(())
        });
        let free = format!("127.0.0.1:{}", crate::harness::system::ports::any().unwrap());
        proxies.lead(&free, &to).unwrap();
        let near = TcpStream::connect(free).await.unwrap();
        (proxies, near, TcpStream::connect(to).await.unwrap())
    }

    async fn hear(near: &mut TcpStream) -> u8 {
        tokio::time::timeout(LIMIT, near.read_u8()).await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn what_is_sent_over_a_silent_wire_arrives_when_it_is_mended() {
        let (proxies, mut near, mut beside) = echo().await;
        near.write_u8(1).await.unwrap();
        assert_eq!(hear(&mut near).await, 1);
        proxies.cut("n1", Cut::Silent);
        near.write_u8(2).await.unwrap();
        // These direct round trips take longer than one through a working proxy would.
        for n in 0..100 {
            beside.write_u8(n).await.unwrap();
            assert_eq!(hear(&mut beside).await, n);
        }
        let early = near.try_read(&mut [0]).unwrap_err();
        assert_eq!(early.kind(), io::ErrorKind::WouldBlock);
        proxies.heal("n1");
        assert_eq!(hear(&mut near).await, 2);
    }

    #[tokio::test]
    async fn a_broken_wire_ends_its_connections() {
        let (proxies, mut near, _beside) = echo().await;
        near.write_u8(1).await.unwrap();
        assert_eq!(hear(&mut near).await, 1);
        proxies.cut("n1", Cut::Broken);
        let end = tokio::time::timeout(LIMIT, near.read_u8()).await.expect("the connection ends");
        assert!(end.is_err(), "{end:?}");
    }
}
