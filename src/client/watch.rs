//! Watches that resume after a manager failure without gaps or duplicates.

mod assembly;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use quorate_base::{Delays, Mono, Timestamp};
use quorate_wire::api::watch_service_client::WatchServiceClient;
use quorate_wire::api::{Change, WatchRequest, WatchResponse};
use quorate_wire::common::ResponseMeta;
use quorate_wire::status::{ApiError, Reason};
use tonic::Streaming;
use tonic::transport::Channel;

use crate::client::permanent_error;
use crate::error::{Failure, Try};
use crate::floor::Check;
use crate::set::Candidate;
use crate::{Client, ClientError};
use assembly::Assembly;

/// Maximum message size. Managers send much smaller messages.
const MAX_MESSAGE: usize = 16 << 20;
/// The idle timeout. Managers send a bookmark every 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12);
/// Look for a better manager if this one has had no leader contact for this long.
const CUT_OFF: Duration = Duration::from_secs(5);

/// A watch event. Events arrive in revision order.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchEvent {
    /// The complete set of matching objects.
    Snapshot {
        /// The revision that it shows.
        revision: u64,
        /// The objects; every change is of kind `PRESENT`.
        changes: Vec<Change>,
    },
    /// All changes of one revision.
    Changes {
        /// The revision.
        revision: u64,
        /// The replicated time of the revision.
        time: Option<Timestamp>,
        /// The changes, in order.
        changes: Vec<Change>,
    },
    /// There are no further matching changes up to this revision.
    Bookmark {
        /// The revision that is reached.
        revision: u64,
        /// The serving manager and its freshness.
        meta: ResponseMeta,
    },
    /// The watch resumed on another manager.
    Moved {
        /// Name of the manager that served it before.
        from: String,
        /// Name of the one that serves it now.
        to: String,
        /// The new manager's metadata.
        meta: ResponseMeta,
    },
    /// The last revision has been compacted on every manager. Discard local state; a new snapshot follows.
    Restarted {
        /// The compaction error.
        reason: Box<ApiError>,
    },
}

/// A watch that resumes automatically on any manager while it is polled.
pub struct Watch {
    client: Client,
    request: WatchRequest,
    connection: Connection,
    /// An attempt to find a manager with more recent leader contact.
    probe: Option<Opening>,
    assembly: Assembly,
    waiting: VecDeque<WatchEvent>,
    /// Name of the manager that served last.
    manager: String,
    history: History,
}

/// A future that opens a stream at the named address and waits for its first message.
type Opening = Pin<Box<dyn Future<Output = (String, Result<Link, Failure>)> + Send>>;

enum Connection {
    Closed,
    Opening(Opening),
    Open(Box<Link>),
}

/// An established stream.
struct Link {
    address: String,
    stream: Streaming<WatchResponse>,
    first: Option<WatchResponse>,
    received_at: Mono,
    messages: u64,
}

/// Retry state, reset when the watch makes progress.
struct History {
    delays: Delays,
    rounds: u32,
    /// Addresses tried in this round.
    tried: BTreeSet<String>,
    /// The compaction error, if a manager returned one in this round.
    compacted: Option<Box<ApiError>>,
    failures: BTreeMap<String, Try>,
    /// The most recent failure.
    last: Option<Failure>,
    /// The address of the attempt in progress.
    dialing: Option<String>,
    /// When the caller began to wait for the first message; `None` once there was one.
    since: Option<Mono>,
    /// The retry delay that a manager requested.
    wait: Duration,
}

impl History {
    fn forget(&mut self) {
        self.delays.reset();
        self.rounds = 0;
        self.tried.clear();
        self.compacted = None;
        self.failures.clear();
        self.wait = Duration::ZERO;
    }
}

impl Client {
    /// Watches objects: a snapshot followed by every change, or only the changes after `start_revision` if it is
    /// set. No request is sent until [`Watch::next`] is called.
    #[must_use]
    pub fn watch(&self, request: WatchRequest) -> Watch {
        let delays = self.options().backoff.delays(self.fork_rng("watch"));
        let history = History {
            delays,
            rounds: 0,
            tried: BTreeSet::new(),
            compacted: None,
            failures: BTreeMap::new(),
            last: None,
            dialing: None,
            since: Some(self.clock().monotonic()),
            wait: Duration::ZERO,
        };
        let assembly = Assembly::resuming(request.start_revision);
        let connection = Connection::Closed;
        let waiting = VecDeque::new();
        let manager = String::new();
        Watch { client: self.clone(), request, connection, probe: None, assembly, waiting, manager, history }
    }
}

impl Watch {
    /// The last complete revision, from which another watch could resume. Zero before the snapshot.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.assembly.revision()
    }

    /// Returns the next event. Cancel safe. After the first response it reconnects indefinitely; wrap it in a
    /// timeout to limit that.
    ///
    /// # Errors
    /// A permanent error, such as invalid arguments or a future revision. Before the first response, also fails if
    /// no manager responds within the client's deadline; call again to retry.
    pub async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        loop {
            if let Some(event) = self.waiting.pop_front() {
                return Ok(event);
            }
            match &mut self.connection {
                Connection::Closed => self.dial(),
                Connection::Opening(opening) => {
                    let opened = match self.history.since {
                        None => Ok(opening.await),
                        Some(since) => {
                            let deadline = since.saturating_add(self.client.options().deadline);
                            tokio::time::timeout(deadline.since(self.client.clock().monotonic()), opening)
                                .await
                        }
                    };
                    self.connection = Connection::Closed;
                    match opened {
                        Ok((_, Ok(link))) => self.begin(link)?,
                        Ok((address, Err(failure))) => self.failed(address, failure)?,
                        Err(_) => self.timed_out()?,
                    }
                }
                Connection::Open(_) => self.receive().await?,
            }
        }
    }

    /// Starts opening a stream at the best manager not yet tried in this round.
    fn dial(&mut self) {
        if self.history.since.is_some() && self.history.failures.is_empty() {
            // The deadline runs from the first attempt, however long the caller waited before calling `next`.
            self.history.since = Some(self.client.clock().monotonic());
        }
        let mut delay = std::mem::take(&mut self.history.wait);
        if self.untried().is_none() {
            self.history.tried.clear();
            self.history.rounds += 1;
            delay = delay.max(self.history.delays.next_delay());
            if let Some(reason) = self.history.compacted.take() {
                self.assembly = Assembly::resuming(0);
                self.waiting.push_back(WatchEvent::Restarted { reason });
            }
        }
        let Some(candidate) = self.untried() else { return };
        self.history.tried.insert(candidate.address.clone());
        self.history.dialing = Some(candidate.address.clone());
        self.connection = Connection::Opening(self.open(candidate, delay));
    }

    fn untried(&self) -> Option<Candidate> {
        let candidates = self.client.set().candidates(false).into_iter();
        let untried = candidates.filter(|one| !self.history.tried.contains(&one.address));
        untried.min_by_key(|one| (one.rank.cooling, one.rank.latency))
    }

    fn open(&self, candidate: Candidate, delay: Duration) -> Opening {
        let request = WatchRequest { start_revision: self.assembly.revision(), ..self.request.clone() };
        let Candidate { address, channel, .. } = candidate;
        let limit =
            self.client.options().try_limit.saturating_mul(1 << self.history.rounds.min(4)).min(IDLE_TIMEOUT);
        let client = self.client.clone();
        Box::pin(async move {
            let clock = client.clock();
            clock.sleep(delay).await;
            let first = tokio::time::timeout(limit, first_message(&client, channel.clone(), request)).await;
            let opened = match first {
                Ok(Ok((stream, first))) => {
                    client.discover_managers(channel, limit).await;
                    let received_at = clock.monotonic();
                    Ok(Link {
                        address: address.clone(),
                        stream,
                        first: Some(first),
                        received_at,
                        messages: 1,
                    })
                }
                Ok(Err(failure)) => Err(failure),
                Err(_) => Err(Failure::Lost("request timed out".to_owned())),
            };
            (address, opened)
        })
    }

    fn begin(&mut self, mut link: Link) -> Result<(), ClientError> {
        self.history.since = None;
        self.assembly.drop_unfinished();
        let first = link.first.take();
        self.connection = Connection::Open(Box::new(link));
        first.map_or(Ok(()), |first| self.take(first))
    }

    async fn receive(&mut self) -> Result<(), ClientError> {
        let Connection::Open(link) = &mut self.connection else { return Ok(()) };
        let silent_at = link.received_at.saturating_add(IDLE_TIMEOUT);
        let clock = self.client.clock().clone();
        let probing = async {
            match &mut self.probe {
                Some(probe) => probe.await,
                None => std::future::pending().await,
            }
        };
        let received = tokio::select! {
            received = link.stream.message() => match received {
                Ok(Some(message)) => Ok(message),
                Ok(None) => Err(Failure::Lost("the watch ended".to_owned())),
                Err(status) => Err(Failure::of(status)),
            },
            (_, probed) = probing => {
                self.probe = None;
                // Switch only to a manager that is reachable and up to date.
                return match probed {
                    Ok(better) if better.first.as_ref().is_some_and(|first| is_fresh(first.meta.as_ref())) => {
                        self.begin(better)
                    }
                    _ => Ok(()),
                };
            }
            () = clock.sleep_until(silent_at) => Err(Failure::Lost("the stream timed out".to_owned())),
        };
        match received {
            Ok(message) => {
                link.received_at = clock.monotonic();
                link.messages += 1;
                self.take(message)
            }
            Err(failure) => {
                let address = link.address.clone();
                self.connection = Connection::Closed;
                // Try the manager that just failed last.
                self.history.tried.insert(address.clone());
                self.failed(address, failure)
            }
        }
    }

    fn take(&mut self, message: WatchResponse) -> Result<(), ClientError> {
        let Connection::Open(link) = &self.connection else { return Ok(()) };
        let address = link.address.clone();
        let settled = link.messages > 1;
        if let Some(meta) = &message.meta {
            self.client.set().learn_leader(&meta.leader_address);
            if self.manager != meta.manager {
                let from = std::mem::replace(&mut self.manager, meta.manager.clone());
                if !from.is_empty() {
                    let to = self.manager.clone();
                    let meta = meta.clone();
                    self.waiting.push_back(WatchEvent::Moved { from, to, meta });
                }
            }
        }
        let lagging = message.bookmark && !is_fresh(message.meta.as_ref());
        match self.assembly.take(message) {
            Ok(events) => {
                if settled && !events.is_empty() {
                    self.history.forget();
                }
                self.waiting.extend(events);
            }
            Err(broken) => {
                self.connection = Connection::Closed;
                self.failed(address, broken)?;
                return Ok(());
            }
        }
        if !lagging {
            self.probe = None;
        } else if self.probe.is_none() && self.assembly.revision() > 0 {
            self.history.tried.insert(address);
            if self.untried().is_none() {
                self.history.tried.retain(
                    |tried| matches!(&self.connection, Connection::Open(link) if link.address == *tried),
                );
            }
            if let Some(other) = self.untried() {
                self.history.tried.insert(other.address.clone());
                self.probe = Some(self.open(other, Duration::ZERO));
            }
        }
        Ok(())
    }

    /// Records a failure, and returns an error if it is not retryable.
    fn failed(&mut self, address: String, failure: Failure) -> Result<(), ClientError> {
        self.assembly.drop_unfinished();
        tracing::debug!(endpoint = address, failure = failure.description(), "watch stream failed");
        self.client.note(&address, &failure);
        if let Failure::Api(error) = &failure {
            if error.reason == Reason::RevisionCompacted {
                self.history.compacted = Some(error.clone());
            }
            // A retry delay applies only to that manager, so try the others immediately.
            let asked = if self.untried().is_none() { error.retry_after } else { None };
            self.history.wait = asked.unwrap_or_default();
        }
        let goes_on = matches!(&failure, Failure::Api(error)
            if matches!(error.reason, Reason::RevisionCompacted | Reason::WatchTooSlow));
        if let Some(error) = permanent_error(&failure, &address, None).filter(|_| !goes_on) {
            return Err(error);
        }
        let entry = self.history.failures.entry(address.clone());
        let entry = entry.or_insert(Try { endpoint: address, times: 0, failure: String::new() });
        entry.times += 1;
        entry.failure = failure.description();
        self.history.last = Some(failure);
        self.gives_up()
    }

    /// Handles a deadline that expired during an attempt or the delay before it.
    fn timed_out(&mut self) -> Result<(), ClientError> {
        match self.history.dialing.take().filter(|address| !self.history.failures.contains_key(address)) {
            Some(address) => self.failed(address, Failure::Lost("request timed out".to_owned())),
            // The endpoint's earlier failure is more informative than the timeout.
            None => self.gives_up(),
        }
    }

    /// Fails if no manager has responded yet and the time allowed for that is up.
    fn gives_up(&mut self) -> Result<(), ClientError> {
        let now = self.client.clock().monotonic();
        let options = self.client.options();
        let Some(since) = self.history.since else { return Ok(()) };
        let waited = now.since(since);
        let after = options.deadline;
        let unreachable =
            matches!(self.history.last, Some(Failure::NotConnected(_))) && self.untried().is_none();
        if waited < after && !(unreachable && waited >= options.unreachable_after) {
            return Ok(());
        }
        self.history.since = Some(now);
        let tries = std::mem::take(&mut self.history.failures).into_values().collect();
        let last = match self.history.last.take() {
            Some(Failure::Api(error)) => Some(error),
            _ => None,
        };
        Err(if unreachable {
            ClientError::Unreachable { tries }
        } else {
            ClientError::Deadline { after, tries, last, request_id: None, outcome_unknown: false }
        })
    }
}

/// Opens a stream and waits for its first message.
async fn first_message(
    client: &Client,
    channel: Channel,
    request: WatchRequest,
) -> Result<(Streaming<WatchResponse>, WatchResponse), Failure> {
    let mut service = WatchServiceClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE);
    let opened =
        client.above_floor(channel, Check::Alongside, Box::pin(service.watch(client.message(request)))).await;
    let mut stream = opened.map_err(Failure::of)?.into_inner();
    match stream.message().await {
        Ok(Some(first)) => Ok((stream, first)),
        Ok(None) => Err(Failure::Lost("the watch ended".to_owned())),
        Err(status) => Err(Failure::of(status)),
    }
}

/// Whether the manager is in touch with the leader.
fn is_fresh(meta: Option<&ResponseMeta>) -> bool {
    let contact = meta.and_then(|meta| meta.last_contact.as_ref());
    contact.is_some_and(|ago| ago.seconds < CUT_OFF.as_secs().cast_signed())
}
