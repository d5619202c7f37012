//! The connections to one backend, and the count of its requests.

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{
            AtomicBool, AtomicU8, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use hyper::{
    Request, Response, Version,
    body::{Body as _, Incoming},
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::TokioIo;
use quorate_base::{Clock, Mono, sync::lock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    Backend, Namespace, Share, Shared, Transport,
    backend_tls::Connector,
    body::Upload,
    client::Client,
    connect_time::ConnectTime,
    evidence::{Evidence, Outcome},
    socket::{BackendStream, Breaker},
    sticky,
    workers::WorkerId,
};

const MAX_IDLE: usize = 1024;
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);
/// Servers close idle connections after as little as two seconds. A request that cannot be resent must not race that.
const SAFE_IDLE_TIME: Duration = Duration::from_secs(1);
/// Streams per HTTP/2 connection: the least that servers should allow.
const MAX_STREAMS: usize = 100;
const STREAM_WINDOW: u32 = 1 << 20;
/// With room for all streams, so that clients that pause their downloads hold up no other.
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * MAX_STREAMS as u32;
/// Of a response. hyper's two arrays of this length are still small enough for the allocator's thread cache.
const MAX_HEADER_FIELDS: usize = 1000;
/// Of an HTTP/2 response: as much as hyper allows in HTTP/1.
const MAX_HEADER_BYTES: u32 = 400 << 10;
/// For how many sweeps a backend is avoided after a failure to connect.
const PENALTY: u8 = 5;
/// How long a failed handshake is reported. No later request may come to show that the task has recovered.
const TLS_FAILURE_TIME: Duration = Duration::from_secs(600);

/// The error of an attempt to connect that was cut short in favour of another backend.
pub(crate) const GAVE_WAY: io::ErrorKind = io::ErrorKind::Interrupted;

/// The requests on an HTTP/2 connection each hold a reference.
type Multiplexed = Arc<http2::SendRequest<Upload>>;

/// An HTTP/1 connection.
#[derive(Debug)]
struct Exclusive {
    sender: http1::SendRequest<Upload>,
    /// Where its task runs.
    worker: WorkerId,
    breaker: Arc<Breaker>,
}

/// Who opens a connection.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) worker: WorkerId,
    /// Whether another backend could serve it.
    pub(crate) has_alternative: bool,
}

#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) backend: Backend,
    transport: Transport,
    /// Made on first use, since reading the system's roots must not hold up the table.
    connector: OnceLock<io::Result<Connector>>,
    /// Why handshakes fail, and when the last one did.
    tls_failure: Mutex<Option<(String, Mono)>>,
    /// The backend's address, formatted once for the access log.
    address: String,
    /// The value of a sticky cookie that names it.
    pub(crate) cookie: String,
    down: CancellationToken,
    requests: AtomicUsize,
    /// Those of the requests that are expected to end: their response has not begun, or has a known length.
    /// The first count is of those that began before the mark.
    pending: [AtomicUsize; 2],
    is_marked: AtomicBool,
    penalty: AtomicU8,
    pub(crate) connect_time: ConnectTime,
    pub(crate) evidence: Evidence,
    /// Whether its last connection for a visitor was HTTP/2. A gRPC server may speak nothing else.
    was_http2: AtomicBool,
    /// With the end of their last response, oldest first.
    idle: Mutex<VecDeque<(Exclusive, Mono)>>,
    multiplexed: Mutex<Vec<Multiplexed>>,
    /// Of the HTTP/1 connections, and of all that are being opened.
    breakers: Mutex<Vec<Weak<Breaker>>>,
}

impl Pool {
    pub(crate) fn new(backend: Backend, transport: Transport, down: CancellationToken) -> Self {
        let (idle, multiplexed) = Default::default();
        let cookie = sticky::value_for(backend);
        let address = backend.address.to_string();
        Self {
            backend,
            transport,
            connector: OnceLock::new(),
            tls_failure: Mutex::default(),
            address,
            cookie,
            down: down.child_token(),
            requests: 0.into(),
            pending: Default::default(),
            is_marked: false.into(),
            penalty: 0.into(),
            connect_time: ConnectTime::default(),
            evidence: Evidence::default(),
            was_http2: false.into(),
            idle,
            multiplexed,
            breakers: Mutex::default(),
        }
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.penalty.load(Relaxed) > 0
    }

    pub(crate) fn tls_failure(&self) -> Option<String> {
        lock(&self.tls_failure).as_ref().map(|(cause, _)| cause.clone())
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.requests.load(SeqCst) > 0
    }

    pub(crate) fn awaits_response(&self) -> bool {
        self.pending.iter().any(|count| count.load(SeqCst) > 0)
    }

    /// Counts later requests apart from the present ones.
    pub(crate) fn mark_requests(&self) {
        self.is_marked.store(true, SeqCst);
    }

    pub(crate) fn is_marked(&self) -> bool {
        self.is_marked.load(Relaxed)
    }

    pub(crate) fn awaits_marked_response(&self) -> bool {
        self.pending(false).load(SeqCst) > 0
    }

    fn pending(&self, is_after_mark: bool) -> &AtomicUsize {
        &self.pending[usize::from(is_after_mark)]
    }

    /// Breaks all connections, as the loss of the node does.
    pub(crate) fn disconnect(&self) {
        self.down.cancel();
    }

    /// Fails the attempts that have no response yet and can be repeated.
    pub(crate) fn abandon_repeatable(&self) {
        lock(&self.breakers).iter().filter_map(Weak::upgrade).for_each(|breaker| breaker.break_if_harmless());
    }

    /// Closes surplus connections and counts the penalty down. While connections are scarce, none is kept in reserve.
    pub(crate) fn sweep(&self, now: Mono, is_scarce: bool) {
        let idle_time = if is_scarce { SAFE_IDLE_TIME } else { MAX_IDLE_TIME };
        self.penalty.store(self.penalty.load(Relaxed).saturating_sub(1), Relaxed);
        self.connect_time.sweep();
        lock(&self.idle).retain(|(idle, since)| !idle.sender.is_closed() && now.since(*since) < idle_time);
        lock(&self.breakers).retain(|breaker| breaker.strong_count() > 0);
        lock(&self.tls_failure).take_if(|(_, last)| now.since(*last) >= TLS_FAILURE_TIME);
        let mut first = !is_scarce;
        lock(&self.multiplexed).retain(|sender| {
            !sender.is_closed() && (std::mem::take(&mut first) || Arc::strong_count(sender) > 1)
        });
    }

    fn reuse(&self, client: &Client, version: Version, repeatable: bool) -> Option<Connection> {
        if version == Version::HTTP_2 {
            let has_room =
                |sender: &&Multiplexed| sender.is_ready() && Arc::strong_count(sender) <= MAX_STREAMS;
            return lock(&self.multiplexed).iter().find(has_room).cloned().map(Connection::Http2);
        }
        let mut idle = lock(&self.idle);
        let newest_own =
            idle.iter().rposition(|(idle, _)| idle.worker == client.worker.id && idle.sender.is_ready());
        let newest_foreign = || {
            // Under load, each worker opens its own. Sequential requests share one, since some servers accept no second.
            let is_sole_request = self.requests.load(Relaxed) == 1;
            let may_borrow = is_sole_request || client.shared.backend_connections.is_scarce();
            idle.iter().rposition(|(idle, _)| may_borrow && idle.sender.is_ready())
        };
        let newest = newest_own.or_else(newest_foreign)?;
        let (connection, since) = idle.remove(newest)?;
        (repeatable || Clock::system().monotonic().since(since) < SAFE_IDLE_TIME)
            .then_some(Connection::Http1(connection))
    }

    async fn connect(
        &self,
        origin: Origin<'_>,
        namespace: &Namespace,
        version: Version,
    ) -> io::Result<Connection> {
        let shared = origin.shared;
        let share = shared.backend_connections.take(namespace, 1).ok_or(io::ErrorKind::QuotaExceeded)?;
        let breaker = Breaker::new(&self.down);
        lock(&self.breakers).push(Arc::downgrade(&breaker));
        let stream = self.open(origin, &breaker, share).await?;
        let Some(trust) = &self.transport.tls else {
            return self.start(origin, stream, version, breaker).await;
        };
        let encrypted = match self.connector.get_or_init(|| Connector::new(trust)) {
            Ok(connector) => connector.connect(stream, version).await,
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
        };
        self.record_handshake(encrypted.as_ref().err());
        self.start(origin, encrypted.inspect_err(|error| self.penalize(error))?, version, breaker).await
    }

    async fn open(
        &self,
        origin: Origin<'_>,
        breaker: &Breaker,
        share: Share<Namespace>,
    ) -> io::Result<BackendStream> {
        let limit = origin.shared.config.limits.connect;
        let shortened =
            Some(self.connect_time.patience()).filter(|patience| origin.has_alternative && *patience < limit);
        let began = Clock::system().monotonic();
        match BackendStream::connect(self.backend.address, breaker, shortened.unwrap_or(limit), share).await {
            Ok(stream) => {
                self.connect_time.record(Clock::system().monotonic().since(began));
                Ok(stream)
            }
            Err(error) if shortened.is_some() && error.kind() == io::ErrorKind::TimedOut => {
                self.connect_time.give_up();
                Err(io::Error::new(GAVE_WAY, "the task is slow to accept a connection"))
            }
            Err(error) => {
                self.penalize(&error);
                Err(error)
            }
        }
    }

    async fn connect_for(
        &self,
        origin: Origin<'_>,
        namespace: &Namespace,
        version: Version,
    ) -> io::Result<Connection> {
        self.was_http2.store(version == Version::HTTP_2, Relaxed);
        let connection = self.connect(origin, namespace, version).await?;
        if let Connection::Http2(sender) = &connection {
            lock(&self.multiplexed).push(sender.clone());
        }
        Ok(connection)
    }

    /// What its visitors speak.
    pub(crate) fn probe_transport(&self) -> Transport {
        Transport { http2: self.was_http2.load(Relaxed), ..self.transport.clone() }
    }

    /// Waits for the head of a response, on a connection of its own.
    pub(crate) async fn probe(
        &self,
        origin: Origin<'_>,
        namespace: &Namespace,
        request: Request<Upload>,
    ) -> io::Result<()> {
        // Some servers accept no second connection while one is open.
        lock(&self.idle).clear();
        let response = match self.connect(origin, namespace, request.version()).await? {
            Connection::Http1(mut connection) => connection.sender.send_request(request).await,
            Connection::Http2(sender) => (*sender).clone().send_request(request).await,
        };
        response.map(drop).map_err(io::Error::other)
    }

    fn record_handshake(&self, error: Option<&io::Error>) {
        let mut failure = lock(&self.tls_failure);
        match error {
            None => *failure = None,
            Some(error) if error.kind() == io::ErrorKind::InvalidData => {
                // The text can contain the time, and the cluster stores every change of it.
                let cause = failure.take().map_or_else(|| error.to_string(), |(first, _)| first);
                *failure = Some((cause, Clock::system().monotonic()));
            }
            Some(_) => {}
        }
    }

    fn penalize(&self, error: &io::Error) {
        if self.penalty.swap(PENALTY, Relaxed) == 0 {
            warn!(address = %self.address, %error, "the gateway cannot connect to a task");
        }
    }

    async fn start(
        &self,
        origin: Origin<'_>,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        version: Version,
        breaker: Arc<Breaker>,
    ) -> io::Result<Connection> {
        let stream = TokioIo::new(stream);
        let tasks = origin.shared.tasks.child();
        if version == Version::HTTP_2 {
            let (sender, connection) = http2::Builder::new(tasks.clone())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_header_list_size(MAX_HEADER_BYTES)
                .handshake(stream)
                .await
                .map_err(io::Error::other)?;
            tasks.spawn(connection);
            return Ok(Connection::Http2(Arc::new(sender)));
        }
        let (sender, connection) = http1::Builder::new()
            .max_headers(MAX_HEADER_FIELDS)
            .allow_spaces_after_header_name_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(stream)
            .await
            .map_err(io::Error::other)?;
        tasks.spawn(connection.with_upgrades());
        Ok(Connection::Http1(Exclusive { sender, worker: origin.worker, breaker }))
    }
}

enum Connection {
    Http1(Exclusive),
    Http2(Multiplexed),
}

/// An attempt that got no response.
pub(crate) struct Failure {
    pub(crate) error: io::Error,
    /// The request, if none of it was sent.
    pub(crate) unsent: Option<Box<Request<Upload>>>,
}

impl From<TrySendError<Request<Upload>>> for Failure {
    fn from(mut error: TrySendError<Request<Upload>>) -> Self {
        Self { unsent: error.take_message().map(Box::new), error: io::Error::other(error.into_error()) }
    }
}

/// One request's use of a backend, until the end of its response.
pub(crate) struct Lease {
    pool: Arc<Pool>,
    namespace: Namespace,
    /// Whether its response has begun without a known length.
    is_stream: bool,
    is_after_mark: bool,
    /// Whether the request had better go to another backend than wait for a connection to this one.
    pub(crate) has_alternative: bool,
    /// When the request was sent, until it has an outcome. See [`Evidence::ask`].
    asked_at: Option<u32>,
    connection: Option<Connection>,
}

impl Lease {
    pub(crate) fn new(pool: &Arc<Pool>, namespace: Namespace) -> Self {
        pool.requests.fetch_add(1, SeqCst);
        let is_after_mark = pool.is_marked();
        pool.pending(is_after_mark).fetch_add(1, SeqCst);
        Self {
            pool: pool.clone(),
            namespace,
            is_after_mark,
            is_stream: false,
            has_alternative: false,
            asked_at: None,
            connection: None,
        }
    }

    pub(crate) fn backend(&self) -> Backend {
        self.pool.backend
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.pool.transport
    }

    pub(crate) fn address(&self) -> &str {
        &self.pool.address
    }

    pub(crate) fn cookie(&self) -> &str {
        &self.pool.cookie
    }

    pub(crate) async fn send(
        &mut self,
        client: &Client,
        request: Request<Upload>,
        repeatable: bool,
    ) -> Result<Response<Incoming>, Failure> {
        let asked_at = self.pool.evidence.ask();
        // A request with a body can fail, or wait, through the fault of its client.
        let is_up_to_backend = request.body().is_end_stream();
        self.asked_at = is_up_to_backend.then_some(asked_at);
        let result = self.exchange(client, request, repeatable).await;
        self.asked_at = None;
        let outcome = match &result {
            Ok(response) if response.status().is_server_error() => Some(Outcome::Error),
            Ok(_) => Some(Outcome::Served),
            Err(failure) if matches!(failure.error.kind(), io::ErrorKind::QuotaExceeded | GAVE_WAY) => None,
            Err(_) => is_up_to_backend.then_some(Outcome::Unanswered),
        };
        outcome.into_iter().for_each(|outcome| self.pool.evidence.count(outcome));
        result
    }

    async fn exchange(
        &mut self,
        client: &Client,
        request: Request<Upload>,
        repeatable: bool,
    ) -> Result<Response<Incoming>, Failure> {
        let origin = Origin {
            shared: &client.shared,
            worker: client.worker.id,
            has_alternative: self.has_alternative,
        };
        let mut connection = match self.pool.reuse(client, request.version(), repeatable) {
            Some(connection) => connection,
            None => match Box::pin(self.pool.connect_for(origin, &self.namespace, request.version())).await {
                Ok(connection) => connection,
                Err(error) => return Err(Failure { error, unsent: Some(Box::new(request)) }),
            },
        };
        let response = match &mut connection {
            Connection::Http1(connection) => {
                connection.breaker.set_harmless(repeatable);
                let response = connection.sender.try_send_request(request).await?;
                connection.breaker.set_harmless(false);
                response
            }
            Connection::Http2(sender) => (**sender).clone().try_send_request(request).await?,
        };
        self.connection = Some(connection);
        if !self.is_stream && response.body().size_hint().exact().is_none() {
            self.is_stream = true;
            self.pool.pending(self.is_after_mark).fetch_sub(1, SeqCst);
        }
        Ok(response)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(asked_at) = self.asked_at {
            self.pool.evidence.abandon(asked_at);
        }
        if !self.is_stream {
            self.pool.pending(self.is_after_mark).fetch_sub(1, SeqCst);
        }
        // A connection with an unfinished exchange is not ready, and so is not reused.
        if let Some(Connection::Http1(connection)) = self.connection.take()
            && !connection.sender.is_closed()
        {
            let mut idle = lock(&self.pool.idle);
            if idle.len() == MAX_IDLE {
                idle.pop_front();
            }
            idle.push_back((connection, Clock::system().monotonic()));
        }
        self.pool.requests.fetch_sub(1, SeqCst);
    }
}
