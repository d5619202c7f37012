//! Links that are narrow, lose packets or carry only small ones. They affect what a member sends on the connections that
//! it has dialed, which is where entries and snapshots travel.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use quorate_base::Rng;
use quorate_base::sync::lock;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use turmoil::net::tcp::OwnedReadHalf;

const PACKET_BYTES: usize = 1400;
/// TCP's first timeout. It doubles while the same packet is lost again.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// Heartbeats, votes and greetings fit.
const SMALL_PACKET_BYTES: usize = 1200;

/// What is wrong with a link.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Defect {
    /// All of the sender's links share this many bytes a second.
    Narrow {
        rate: u32,
    },
    Lossy {
        share: f64,
    },
    /// A larger packet is lost, and holds up its connection, until the defect ends.
    SmallPackets,
}

impl Defect {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        match rng.below(3) {
            0 => Self::Narrow { rate: u32::try_from(rng.between(8, 256)).unwrap() << 10 },
            1 => Self::Lossy { share: rng.between(1, 20) as f64 / 100.0 },
            _ => Self::SmallPackets,
        }
    }
}

/// The links of one simulation.
#[derive(Clone)]
pub(crate) struct Links(Arc<Shared>);

struct Shared {
    /// By sender and recipient.
    defects: watch::Sender<BTreeMap<(usize, usize), Defect>>,
    /// When each sender's narrow link has carried what is queued.
    free_at: Mutex<BTreeMap<usize, Duration>>,
    rng: Mutex<Rng>,
    connections: Mutex<u64>,
}

impl Links {
    pub(crate) fn new(rng: Rng) -> Self {
        let defects = watch::Sender::default();
        Self(Arc::new(Shared {
            defects,
            free_at: Mutex::default(),
            rng: Mutex::new(rng),
            connections: Mutex::new(0),
        }))
    }

    pub(crate) fn damage(&self, from: usize, to: usize, defect: Defect) {
        self.0.defects.send_modify(|defects| {
            defects.insert((from, to), defect);
        });
    }

    pub(crate) fn repair_all(&self) {
        self.0.defects.send_modify(BTreeMap::clear);
    }

    /// How many connections were ever accepted.
    pub(crate) fn connections(&self) -> u64 {
        *lock(&self.0.connections)
    }

    /// The bytes of a new connection, as they arrive over the `link` from its sender to its recipient.
    pub(crate) fn carry(
        &self,
        link: (usize, usize),
        tcp: OwnedReadHalf,
    ) -> BoxStream<'static, io::Result<Bytes>> {
        *lock(&self.0.connections) += 1;
        let reader = Reader { links: self.0.clone(), link, tcp, unsent: BytesMut::new() };
        Box::pin(stream::try_unfold(reader, Reader::next))
    }
}

struct Reader {
    links: Arc<Shared>,
    link: (usize, usize),
    tcp: OwnedReadHalf,
    /// The rest of one write of the sender.
    unsent: BytesMut,
}

impl Reader {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        if self.unsent.is_empty() {
            self.unsent.reserve(PACKET_BYTES * 2);
            if self.tcp.read_buf(&mut self.unsent).await? == 0 {
                return Ok(None);
            }
        }
        let defect = self.links.defects.borrow().get(&self.link).copied();
        let size = if defect.is_some() { self.unsent.len().min(PACKET_BYTES) } else { self.unsent.len() };
        match defect {
            Some(Defect::Narrow { rate }) => tokio::time::sleep(self.queue(size, rate)).await,
            Some(Defect::Lossy { share }) => {
                let mut timeout = RETRANSMISSION;
                while lock(&self.links.rng).chance(share) {
                    tokio::time::sleep(timeout).await;
                    timeout *= 2;
                }
            }
            Some(Defect::SmallPackets) if size > SMALL_PACKET_BYTES => {
                let mut defects = self.links.defects.subscribe();
                let passes =
                    |defects: &BTreeMap<_, _>| !matches!(defects.get(&self.link), Some(Defect::SmallPackets));
                defects.wait_for(passes).await.map_err(io::Error::other)?;
            }
            Some(Defect::SmallPackets) | None => {}
        }
        Ok(Some((self.unsent.split_to(size).freeze(), self)))
    }

    /// Queues a packet behind those of the sender's other connections, and returns how long it will take.
    fn queue(&self, size: usize, rate: u32) -> Duration {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let mut free_at = lock(&self.links.free_at);
        let free_at = free_at.entry(self.link.0).or_default();
        *free_at = now.max(*free_at) + Duration::from_secs(size as u64) / rate;
        *free_at - now
    }
}
