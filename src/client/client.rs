//! The client and its retry loop.

use std::any::Any;
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_base::sync::lock;
use quorate_base::{Backoff, Clock, Mono, RequestId, RequestIds, Rng};
use quorate_model::TraceContext;
use quorate_pki::Security;
use quorate_pki::access_token::{AccessToken, TokenError};
use quorate_wire::api::ListManagersRequest;
use quorate_wire::api::cluster_service_client::ClusterServiceClient;
use quorate_wire::common::{Consistency, ReadOptions, ResponseMeta};
use quorate_wire::status::{ApiError, Reason, Retry};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::ClientError;
use crate::attempt::Attempts;
use crate::calls::ApiRequest;
use crate::error::Failure;
use crate::floor::Check;
use crate::response::ApiResponse;
use crate::set::ManagerSet;

/// Client configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The transport security mode.
    pub security: Security,
    /// Time limit for a call, including retries. Default: 10 s.
    pub deadline: Duration,
    /// Timeout for the first attempt at an endpoint. It doubles with each further attempt there. Default: 2 s.
    pub try_limit: Duration,
    /// Backoff between attempts at one endpoint, after a first retry within 5-20 ms. Default: 50 ms, doubling up to
    /// 1 s.
    pub backoff: Backoff,
    /// How long to retry when no endpoint accepts a connection. Default: 3 s.
    pub unreachable_after: Duration,
    /// Whether to use managers discovered from responses. Disable this if managers are reachable only through a
    /// load balancer. Default: true.
    pub learns: bool,
    /// The trace context to send with calls. Default: none.
    pub trace: Option<TraceContext>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            security: Security::default(),
            deadline: Duration::from_secs(10),
            try_limit: Duration::from_secs(2),
            backoff: Backoff {
                base: Duration::from_millis(50),
                factor: 2,
                max: Duration::from_secs(1),
                jitter: 0.3,
            },
            unreachable_after: Duration::from_secs(3),
            learns: true,
            trace: None,
        }
    }
}

/// Extra time for an attempt that resolves image tags. Managers wait up to 5 s for a registry.
const REGISTRY: Duration = Duration::from_secs(5);
/// Extra time for an attempt that lists backups. Managers wait up to 10 s for the target.
const BACKUP_TARGET: Duration = Duration::from_secs(10);
/// Extra time for an attempt that sets a DNS zone. The leader waits up to 8 s for the provider.
const DNS_PROVIDER: Duration = Duration::from_secs(8);
/// Extra time for an attempt that a node or a webhook answers. The leader reports their silence as final.
const RELAY: Duration = Duration::from_secs(8);
/// Extra time for an attempt that simulates the loss of every machine. A retry would only start that work again.
const SIMULATION: Duration = Duration::from_secs(8);

/// How much longer than usual a manager may take, because it waits for another machine or has much to compute.
fn extra_time(request: &dyn ApiRequest) -> Duration {
    let registry = if request.asks_registry() { REGISTRY } else { Duration::ZERO };
    let target = if request.reads_backups() { BACKUP_TARGET } else { Duration::ZERO };
    let provider = if request.asks_dns_provider() { DNS_PROVIDER } else { Duration::ZERO };
    let relay = if request.is_relayed() { RELAY } else { Duration::ZERO };
    let simulation = if request.simulates_losses() { SIMULATION } else { Duration::ZERO };
    registry + target + provider + relay + simulation
}
/// A client older than this tracks membership changes.
const LONG_LIVED: Duration = Duration::from_secs(1);
/// Timeout for health probes and membership lookups.
const PROBE: Duration = Duration::from_secs(1);
/// Attempts per endpoint before the cluster counts as unreachable.
const UNREACHABLE_TRIES: u32 = 3;

/// What a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A read with consistency options.
    Read,
    /// A read without consistency options.
    Ask,
    Write,
    /// A long-lived stream that the leader serves most cheaply.
    Stream,
    /// A long-lived stream that any manager can serve.
    Download,
}

impl Kind {
    /// Whether the leader is asked first.
    const fn is_for_the_leader(self) -> bool {
        matches!(self, Self::Write | Self::Stream)
    }

    /// Whether the response is a stream.
    const fn is_open(self) -> bool {
        matches!(self, Self::Stream | Self::Download)
    }
}

/// One attempt of any call.
type Sent = BoxFuture<'static, Result<Box<dyn ApiResponse>, Status>>;
/// Starts an attempt, given its metadata.
type Sender<'a> = &'a (dyn Fn(Channel, Request<()>) -> Sent + Sync);

fn wrong_type() -> ClientError {
    let error = Box::new(ApiError::new(Reason::Internal, "a response was decoded as another type"));
    ClientError::Api { error, endpoint: String::new(), request_id: None }
}

/// A client for one cluster. Clones share connections and discovered state.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    options: Options,
    /// The `authorization` header.
    bearer: Option<AsciiMetadataValue>,
}

struct Shared {
    set: ManagerSet,
    clock: Clock,
    since: Mono,
    ids: RequestIds,
    rng: Mutex<Rng>,
    session: Mutex<Session>,
    /// Whether the cluster version was seen at the floor or above. It never falls.
    has_seen_floor: AtomicBool,
}

/// The latest revision that this client has observed.
#[derive(Debug, Default)]
struct Session {
    cluster: String,
    revision: u64,
    token: String,
}

impl Session {
    fn learn(&mut self, meta: &ResponseMeta) {
        let newer = self.cluster != meta.cluster_id || self.revision < meta.applied_revision;
        if newer && !meta.session_token.is_empty() {
            self.cluster.clone_from(&meta.cluster_id);
            self.revision = meta.applied_revision;
            self.token.clone_from(&meta.session_token);
        }
    }
}

impl Client {
    /// Creates a client for the managers at `seeds` (`host:port`). It connects lazily and discovers other managers
    /// from responses. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// `seeds` is empty, or an address is invalid or not allowed by the security mode.
    pub fn new(seeds: &[String], options: Options) -> Result<Self, ClientError> {
        Self::with(seeds, options, Clock::system(), Rng::from_entropy())
    }

    /// Like [`Client::new`], with an explicit clock and random source. `clock` must follow Tokio's time, as tonic's
    /// timers do.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn with(seeds: &[String], options: Options, clock: Clock, mut rng: Rng) -> Result<Self, ClientError> {
        if seeds.is_empty() {
            return Err(ClientError::NoManagers);
        }
        // Many clients of one list should not all begin with the same manager.
        let mut order = seeds.to_vec();
        rng.shuffle(&mut order);
        let mut set = ManagerSet::new(&order, options.security.clone(), clock.clone())?;
        set.learns = options.learns;
        let ids = RequestIds::new(clock.clone(), rng.fork("request ids"));
        let since = clock.monotonic();
        let shared = Shared {
            set,
            clock,
            since,
            ids,
            rng: Mutex::new(rng),
            session: Mutex::default(),
            has_seen_floor: AtomicBool::default(),
        };
        Ok(Self { shared: Arc::new(shared), options, bearer: None })
    }

    /// Returns a clone with a different per-call deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        let mut client = self.clone();
        client.options.deadline = deadline;
        client
    }

    /// Returns a clone that authenticates every call with an access token.
    ///
    /// # Errors
    /// The token is malformed, or the client's security mode could send it in plain text.
    pub fn with_token(&self, token: &str) -> Result<Self, TokenError> {
        let header = format!("Bearer {}", token.parse::<AccessToken>()?.expose());
        if !self.options.security.requires_authentication() {
            return Err(TokenError::Plaintext);
        }
        let mut bearer = AsciiMetadataValue::try_from(header).map_err(|_| TokenError::Malformed)?;
        bearer.set_sensitive(true);
        Ok(Self { bearer: Some(bearer), ..self.clone() })
    }

    /// Generates a request ID, with which a write can be repeated safely after the client gives up.
    #[must_use]
    pub fn new_request_id(&self) -> String {
        self.shared.ids.generate().to_string()
    }

    /// The managers known so far.
    #[must_use]
    pub fn managers(&self) -> Vec<String> {
        self.shared.set.addresses()
    }

    /// The leader's address, when known.
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        self.shared.set.leader()
    }

    pub(crate) fn set(&self) -> &ManagerSet {
        &self.shared.set
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    pub(crate) fn has_seen_floor(&self) -> &AtomicBool {
        &self.shared.has_seen_floor
    }

    /// Forks an independent random source.
    pub(crate) fn fork_rng(&self, name: &str) -> Rng {
        lock(&self.shared.rng).fork(name)
    }

    /// Validates the caller's request ID, or generates one if it is empty.
    pub(crate) fn request_id(&self, given: &str) -> Result<String, ClientError> {
        if given.is_empty() {
            return Ok(self.new_request_id());
        }
        Ok(RequestId::new(given)?.to_string())
    }

    /// Retries `request` until there is a definitive result or the deadline expires.
    pub(crate) async fn call<Q, A, F>(
        &self,
        name: &'static str,
        kind: Kind,
        request: Q,
        send: impl Fn(Channel, Request<Q>) -> F + Sync,
    ) -> Result<A, ClientError>
    where
        Q: ApiRequest + Clone,
        A: ApiResponse,
        F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
    {
        let send = |channel, head: Request<()>| -> Sent {
            let sent = send(channel, head.map(|()| request.clone()));
            Box::pin(async move { Ok(Box::new(sent.await?.into_inner()) as Box<dyn ApiResponse>) })
        };
        let reply: Box<dyn Any> = self.boxed_retry(name, kind, &request, &send).await?;
        reply.downcast().map(|reply| *reply).map_err(|_| wrong_type())
    }

    /// Boxed and not generic, so that the loop is compiled once for all calls.
    fn boxed_retry<'a>(
        &'a self,
        name: &'static str,
        kind: Kind,
        request: &'a dyn ApiRequest,
        send: Sender<'a>,
    ) -> BoxFuture<'a, Result<Box<dyn ApiResponse>, ClientError>> {
        Box::pin(self.retry(name, kind, request, send))
    }

    async fn retry(
        &self,
        name: &'static str,
        kind: Kind,
        request: &dyn ApiRequest,
        send: Sender<'_>,
    ) -> Result<Box<dyn ApiResponse>, ClientError> {
        let clock = &self.shared.clock;
        let start = clock.monotonic();
        let deadline = start.saturating_add(self.options.deadline);
        let rng = self.fork_rng(name);
        let mut attempts = Attempts::new(rng, self.options.backoff, self.options.try_limit, start, deadline);
        let mut progress = Progress::default();
        let check = Check::of(name, kind);
        while let Some(next) = attempts.next(self.shared.set.candidates(kind.is_for_the_leader())) {
            clock.sleep_until(next.at).await;
            let address = next.candidate.address;
            let began = clock.monotonic();
            let budget = attempts.budget(&address, began);
            let message = self.message(());
            let left = deadline.since(began).saturating_sub(budget);
            let more = extra_time(request).min(left);
            let channel = next.candidate.channel;
            let failure = match once(self, send, channel.clone(), message, (budget, more), kind, check).await
            {
                Ok(reply) => {
                    self.learn(&address, &*reply, clock.monotonic().since(began));
                    let limit = deadline.since(clock.monotonic());
                    match kind {
                        Kind::Stream => self.discover_managers(channel, limit).await,
                        _ => self.follow_members(reply.meta(), channel, limit).await,
                    }
                    return Ok(reply);
                }
                Err(failure) => failure,
            };
            tracing::debug!(
                call = name,
                endpoint = address,
                failure = failure.description(),
                "attempt failed"
            );
            let redirected = self.note(&address, &failure);
            progress.note(&failure);
            if let Some(error) = permanent_error(&failure, &address, request.request_id()) {
                return Err(error);
            }
            attempts.failed(&address, clock.monotonic(), &failure, redirected);
            // Any other manager would forward the write to the same leader.
            if let (Kind::Write, Some(delay)) = (kind, failure.overload_delay()) {
                attempts.pause(clock.monotonic(), delay);
            }
            if self.gives_up(&attempts, start) {
                return Err(ClientError::Unreachable { tries: attempts.into_tries() });
            }
        }
        Err(ClientError::Deadline {
            after: self.options.deadline,
            tries: attempts.into_tries(),
            last: progress.last,
            outcome_unknown: kind == Kind::Write && progress.maybe_done,
            request_id: request.request_id().map(str::to_owned),
        })
    }

    /// Builds a request with this client's token and trace context.
    pub(crate) fn message<Q>(&self, body: Q) -> Request<Q> {
        let mut message = Request::new(body);
        if let Some(bearer) = &self.bearer {
            message.metadata_mut().insert("authorization", bearer.clone());
        }
        if let Some(context) = self.options.trace
            && let Ok(context) = AsciiMetadataValue::try_from(context.to_string())
        {
            message.metadata_mut().insert("traceparent", context);
        }
        message
    }

    /// Updates the known managers and the session from a response.
    fn learn(&self, address: &str, reply: &dyn ApiResponse, latency: Duration) {
        let set = &self.shared.set;
        set.succeeded(address, latency);
        for manager in reply.managers() {
            set.learn(&manager.api_address);
        }
        if let Some(meta) = reply.meta() {
            set.learn_leader(&meta.leader_address);
            lock(&self.shared.session).learn(meta);
        }
    }

    /// Refreshes the manager list after a membership change, so that a long-lived client survives the replacement
    /// of every manager. Short-lived clients skip this.
    async fn follow_members(&self, meta: Option<&ResponseMeta>, channel: Channel, limit: Duration) {
        let clock = &self.shared.clock;
        let Some(meta) = meta.filter(|_| clock.monotonic().since(self.shared.since) >= LONG_LIVED) else {
            return;
        };
        self.refresh_members(meta.members_revision, channel, limit).await;
    }

    /// Discovers the other managers, because a stream may outlive the only one that the caller specified.
    pub(crate) async fn discover_managers(&self, channel: Channel, limit: Duration) {
        self.refresh_members(1, channel, limit).await;
    }

    /// Fetches the manager list unless it is known as of `revision`. Waits at most `limit`.
    async fn refresh_members(&self, revision: u64, channel: Channel, limit: Duration) {
        let set = &self.shared.set;
        if !set.has_older_list(revision) {
            return;
        }
        let mut request = self.members_request();
        request.set_timeout(PROBE);
        let mut client = ClusterServiceClient::new(channel);
        match tokio::time::timeout(PROBE.min(limit), client.list_managers(request)).await {
            Ok(Ok(reply)) => {
                let managers = &reply.get_ref().managers;
                let addresses =
                    managers.iter().map(|one| one.api_address.as_str()).filter(|one| !one.is_empty());
                set.replace(&addresses.collect::<Vec<_>>());
            }
            _ => set.forget_list(),
        }
    }

    /// A request that every caller may send, and that a manager serves without the others.
    pub(crate) fn members_request(&self) -> Request<ListManagersRequest> {
        let read = ReadOptions { consistency: Consistency::Stale.into(), ..ReadOptions::default() };
        self.message(ListManagersRequest { read: Some(read) })
    }

    /// Adds the session token to a stale or bounded read that has none, for read-your-writes consistency.
    pub(crate) fn read_own_writes(&self, read: Option<&mut ReadOptions>) {
        let Some(read) = read.filter(|read| read.session_token.is_empty()) else { return };
        if matches!(read.consistency(), Consistency::Stale | Consistency::Bounded) {
            read.session_token.clone_from(&lock(&self.shared.session).token);
        }
    }

    /// Updates the known managers from a failure. Returns whether it was a redirect.
    pub(crate) fn note(&self, address: &str, failure: &Failure) -> bool {
        let set = &self.shared.set;
        match failure {
            Failure::NotConnected(_) | Failure::Lost(_) => set.failed(address),
            Failure::Api(error) if error.reason == Reason::NotLeader => {
                set.forget_leader(address);
                let leader = error.metadata.get("leader_address").filter(|leader| *leader != address);
                if let Some(leader) = leader {
                    set.learn_leader(leader);
                    return true;
                }
            }
            Failure::Api(error) if error.reason == Reason::NoLeader => set.forget_leader(address),
            Failure::Api(error) if error.reason == Reason::ShuttingDown => set.failed(address),
            Failure::Api(_) | Failure::Foreign(_) => {}
        }
        false
    }

    pub(crate) fn gives_up(&self, attempts: &Attempts, start: Mono) -> bool {
        self.shared.clock.monotonic().since(start) >= self.options.unreachable_after
            && attempts.all_unreachable(UNREACHABLE_TRIES)
    }
}

/// What is known about a write's outcome across all attempts.
#[derive(Default)]
struct Progress {
    last: Option<Box<ApiError>>,
    maybe_done: bool,
}

impl Progress {
    fn note(&mut self, failure: &Failure) {
        match failure {
            Failure::Lost(_) => self.maybe_done = true,
            Failure::Api(error) => {
                self.maybe_done |= error.reason == Reason::CommitTimeout;
                self.last = Some(error.clone());
            }
            Failure::NotConnected(_) | Failure::Foreign(_) => {}
        }
    }
}

/// Makes one attempt and sends its timeout to the server. A manager that passes a health probe once `budget` is
/// spent gets `more` time.
async fn once(
    client: &Client,
    send: Sender<'_>,
    channel: Channel,
    mut request: Request<()>,
    (budget, more): (Duration, Duration),
    kind: Kind,
    check: Check,
) -> Result<Box<dyn ApiResponse>, Failure> {
    if !kind.is_open() {
        request.set_timeout(budget.saturating_add(more));
    }
    let mut call = Box::pin(client.above_floor(channel.clone(), check, send(channel.clone(), request)));
    // tonic's timer starts only once connected. This one also covers connecting.
    let mut reply = tokio::time::timeout(budget, &mut call).await;
    if reply.is_err() && !more.is_zero() {
        // The probe counts against the extension, so that the attempt ends by the call's deadline.
        let extended =
            async { if Box::pin(is_healthy(client, channel)).await { Some(call.await) } else { None } };
        if let Ok(Some(result)) = tokio::time::timeout(more, extended).await {
            reply = Ok(result);
        }
    }
    match reply {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(status)) => Err(Failure::of(status)),
        Err(_) => Err(Failure::Lost("request timed out".to_owned())),
    }
}

/// Whether the manager can serve a linearizable read, which rules out a freeze or partition.
async fn is_healthy(client: &Client, channel: Channel) -> bool {
    let mut request = client.message(ListManagersRequest::default());
    request.set_timeout(PROBE);
    let mut client = ClusterServiceClient::new(channel);
    matches!(tokio::time::timeout(PROBE, client.list_managers(request)).await, Ok(Ok(_)))
}

/// Returns the caller's error if the failure is not retryable.
pub(crate) fn permanent_error(
    failure: &Failure,
    address: &str,
    request_id: Option<&str>,
) -> Option<ClientError> {
    match failure {
        Failure::NotConnected(_) | Failure::Lost(_) => None,
        Failure::Api(error) => match error.reason.retry() {
            Retry::ClientSameRequestId | Retry::HonourRetryInfo => None,
            Retry::Never | Retry::CallerReReads => Some(ClientError::Api {
                error: error.clone(),
                endpoint: address.to_owned(),
                request_id: request_id.map(str::to_owned),
            }),
        },
        Failure::Foreign(status) => Some(ClientError::Foreign {
            endpoint: address.to_owned(),
            code: status.code(),
            message: status.message().to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_waits_longer_only_for_what_the_leader_has_to_ask_for_or_simulate() {
        use quorate_wire::api;

        assert_eq!(extra_time(&api::GetContainerStatsRequest::default()), RELAY);
        assert_eq!(extra_time(&api::TestNotificationTargetRequest::default()), RELAY);
        assert_eq!(extra_time(&api::AddFloatingAddressRequest::default()), RELAY);
        assert_eq!(extra_time(&api::CheckStackRequest::default()), SIMULATION);
        assert_eq!(extra_time(&api::CheckClusterRequest::default()), SIMULATION);
        assert_eq!(extra_time(&api::WhoAmIRequest::default()), Duration::ZERO);
    }

    fn told(cluster: &str, revision: u64) -> ResponseMeta {
        ResponseMeta {
            cluster_id: cluster.to_owned(),
            applied_revision: revision,
            session_token: format!("{cluster}-{revision}"),
            ..ResponseMeta::default()
        }
    }

    #[tokio::test]
    async fn a_read_that_may_lag_carries_the_newest_token() {
        let client = Client::new(&["127.0.0.1:7420".to_owned()], Options::default()).unwrap();
        let sent = |consistency: Consistency, token: &str| {
            let mut read = ReadOptions {
                consistency: consistency.into(),
                session_token: token.to_owned(),
                ..ReadOptions::default()
            };
            client.read_own_writes(Some(&mut read));
            read.session_token
        };
        assert_eq!(sent(Consistency::Stale, ""), "", "nothing was seen yet");
        for (cluster, revision) in [("a", 7), ("a", 9), ("a", 8)] {
            lock(&client.shared.session).learn(&told(cluster, revision));
        }
        assert_eq!(sent(Consistency::Stale, ""), "a-9");
        assert_eq!(sent(Consistency::Bounded, ""), "a-9");
        assert_eq!(sent(Consistency::Linearizable, ""), "", "it sees every write anyway");
        assert_eq!(sent(Consistency::Stale, "own"), "own");
        lock(&client.shared.session).learn(&told("b", 1));
        assert_eq!(sent(Consistency::Stale, ""), "b-1", "a cluster that began anew counts from the start");
    }
}
