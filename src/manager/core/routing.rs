//! Request routing. Followers forward writes to the leader, for at most one hop.

use std::{
    any::Any,
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_base::{
    sync::lock,
    time::{Mono, format_duration},
};
use quorate_pki::Profile;
use quorate_raft::Leadership;
use quorate_state::{Rejection, pb::access_operation::Kind};
use quorate_telemetry::{metrics, trace};
use quorate_wire::{
    api::Page,
    status::{ApiError, Reason, Retry},
};
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status, metadata::AsciiMetadataValue, transport::Channel};

use crate::{
    access::{self, recorder::EVENT_BYTES},
    core::{
        Core,
        pages::{Pages, expired},
        proposer::WriteError,
    },
    request::{FORWARDED_BY, RETRY_AFTER, leader::LeaderRequest},
};

/// Time limit for finding a leader and for safe retries.
const RETRY_WINDOW: Duration = Duration::from_millis(1500);
/// Time limit for a forwarded request.
const FORWARD_DEADLINE: Duration = Duration::from_secs(10);
/// Time limit for connecting to another manager's API.
const CONNECT_DEADLINE: Duration = Duration::from_millis(500);

/// Routes requests to the manager that can serve them.
#[derive(Clone)]
pub(crate) struct Router {
    core: Core,
    channels: Arc<Mutex<BTreeMap<String, Channel>>>,
    pages: Pages,
}

/// A manager to forward a request to.
pub(crate) struct Peer {
    name: String,
    address: String,
}

/// A dedicated connection for forwarding a stream to the leader.
pub(crate) struct LeaderConnection {
    /// Its name.
    pub(crate) name: String,
    /// A connection to it.
    pub(crate) channel: Channel,
    /// Leadership changes.
    pub(crate) leadership: watch::Receiver<Leadership>,
}

type AnyMessage = Box<dyn Any + Send>;
type Attempt<'f> = BoxFuture<'f, Result<Response<AnyMessage>, Status>>;

/// A write of any type.
#[derive(Clone, Copy)]
struct Write<'a, 'f> {
    body: &'a dyn LeaderRequest,
    /// Whether another manager has forwarded it.
    forwarded: bool,
    local: &'a (dyn Fn() -> Attempt<'f> + Sync),
    /// Sends it with the given metadata.
    forward: &'a (dyn Fn(Channel, Request<()>) -> Attempt<'f> + Sync),
}

/// Where a write can be done.
enum Route {
    Local,
    Remote { name: String, address: String },
}

impl Router {
    /// A router without connections yet.
    #[must_use]
    pub(crate) fn new(core: Core) -> Self {
        let pages = Pages::new(core.clone());
        Self { core, channels: Arc::default(), pages }
    }

    /// The views of paginated listings in progress.
    pub(crate) fn pages(&self) -> &Pages {
        &self.pages
    }

    /// The manager that holds the page's view, or `None` if it is this one.
    ///
    /// # Errors
    /// [`Reason::PageTokenExpired`] if that manager is unknown or the request was already forwarded.
    pub(crate) fn page_owner<Q>(&self, request: &Request<Q>, page: &Page) -> Result<Option<Peer>, ApiError> {
        let Some(after) = page.after.as_ref().filter(|after| after.manager != self.core.name.as_str()) else {
            return Ok(None);
        };
        let name = after.manager.clone();
        let address = self.core.api_address(&after.manager);
        if address.is_empty() || request.metadata().contains_key(FORWARDED_BY) {
            return Err(expired(&name));
        }
        Ok(Some(Peer { name, address }))
    }

    /// Requests a page from the manager that holds its view.
    ///
    /// # Errors
    /// Any read error, [`Reason::ReadTimeout`] if the caller's deadline expires first, or
    /// [`Reason::PageTokenExpired`] if that manager does not respond.
    pub(crate) async fn forward_page<Q, A, F, FF>(
        &self,
        owner: &Peer,
        body: Q,
        forward: F,
    ) -> Result<Response<A>, Status>
    where
        F: FnOnce(Channel, Request<Q>) -> FF,
        FF: Future<Output = Result<Response<A>, Status>>,
    {
        let channel = self.channel(&owner.address).await.map_err(|_| expired(&owner.name))?;
        let mut request = self.forwarded(body);
        let wait = self.core.at_most(FORWARD_DEADLINE);
        request.set_timeout(wait);
        let response = tokio::time::timeout(wait, forward(channel, request)).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
        response.map_err(|status| match status.code() {
            _ if ApiError::is_ours(&status) => status,
            // A short client deadline does not mean that the other manager is down.
            Code::DeadlineExceeded | Code::Cancelled if wait < FORWARD_DEADLINE => {
                let name = &owner.name;
                let wait = format_duration(wait);
                let text = format!("manager {name}, which holds this listing, did not respond within {wait}");
                ApiError::new(Reason::ReadTimeout, text).into()
            }
            _ => {
                lock(&self.channels).remove(&owner.address);
                expired(&owner.name).into()
            }
        })
    }

    /// Forwards a request to the named manager. Needs no leader.
    ///
    /// # Errors
    /// That manager's error, [`Reason::ManagerNotFound`] or [`Reason::ManagerUnreachable`].
    pub(crate) async fn forward_to<Q, A, FF>(
        &self,
        name: &str,
        request: Request<Q>,
        forward: impl FnOnce(Channel, Request<Q>) -> FF,
    ) -> Result<Response<A>, Status>
    where
        FF: Future<Output = Result<Response<A>, Status>>,
    {
        let address = self.core.api_address(name);
        if address.is_empty() || request.metadata().contains_key(FORWARDED_BY) {
            let text = format!("there is no manager {name}");
            return Err(ApiError::new(Reason::ManagerNotFound, text).with("name", name).into());
        }
        let unreachable = |why: &str| {
            let text = format!("manager {name} cannot be reached at {address}: {why}");
            Status::from(ApiError::new(Reason::ManagerUnreachable, text))
        };
        let channel = self.channel(&address).await.map_err(|why| unreachable(&why))?;
        let call = forward(channel, self.forwarded(request.into_inner()));
        let response = tokio::time::timeout(self.core.at_most(FORWARD_DEADLINE), call).await;
        let response = response.map_err(|_| unreachable("request timed out"))?;
        response
            .map_err(|status| if ApiError::is_ours(&status) { status } else { unreachable(status.message()) })
    }

    /// The leader's response to a read. `None` if this manager leads, or if the leader is unknown, fails or is deposed.
    pub(crate) async fn ask_leader<Q, A, FF>(
        &self,
        request: Request<Q>,
        forward: impl FnOnce(Channel, Request<Q>) -> FF,
    ) -> Option<A>
    where
        FF: Future<Output = Result<Response<A>, Status>>,
    {
        let leadership = self.core.node.leadership();
        let current = leadership.borrow().clone();
        let leader = current.leader.filter(|_| !current.me)?;
        let call = self.forward_to(&leader.name, request, forward);
        while_it_leads(&leader.name, leadership, call).await.ok().map(Response::into_inner)
    }

    /// Runs a write here when this manager leads, else at the leader.
    ///
    /// Retries briefly if the write certainly had no effect or is idempotent.
    ///
    /// # Errors
    /// Any write error, or [`Reason::NoLeader`].
    pub(crate) async fn write<Q, A, L, LF, F, FF>(
        &self,
        request: Request<Q>,
        local: L,
        forward: F,
    ) -> Result<Response<A>, Status>
    where
        Q: LeaderRequest + Clone,
        A: Send + 'static,
        L: Fn(Q) -> LF + Sync,
        LF: Future<Output = Result<A, ApiError>> + Send,
        F: Fn(Channel, Request<Q>) -> FF + Sync,
        FF: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let forwarded = request.metadata().contains_key(FORWARDED_BY);
        let body = request.into_inner();
        let local = || -> Attempt<'_> {
            let response = local(body.clone());
            Box::pin(async move { Ok(Response::new(Box::new(response.await?) as AnyMessage)) })
        };
        let forward = |channel, head: Request<()>| -> Attempt<'_> {
            let response = forward(channel, head.map(|()| body.clone()));
            Box::pin(async move { Ok(response.await?.map(|message| Box::new(message) as AnyMessage)) })
        };
        let write = Write { body: &body, forwarded, local: &local, forward: &forward };
        let (metadata, message, extensions) = self.boxed_write(write).await?.into_parts();
        let message = message.downcast().map_err(|_| Status::internal("a write returned another type"))?;
        Ok(Response::from_parts(metadata, *message, extensions))
    }

    /// Boxed and not generic, so that the routing is compiled once for all writes.
    fn boxed_write<'a, 'f: 'a>(&'a self, write: Write<'a, 'f>) -> Attempt<'a> {
        Box::pin(self.route_write(write))
    }

    async fn route_write(&self, write: Write<'_, '_>) -> Result<Response<AnyMessage>, Status> {
        let Write { body, forwarded, local, .. } = write;
        let give_up = self.core.clock.monotonic().saturating_add(self.core.cluster_wait(RETRY_WINDOW));
        let mut leadership = self.core.node.leadership();
        // An unknown outcome must still be reported when later attempts have no effect.
        let mut unknown = None;
        loop {
            let mut may_retry_here = true;
            let result = match self.route(&mut leadership, give_up).await {
                Ok(Route::Local) => match self.audit_start().await {
                    Ok(()) => local().await,
                    Err(error) => Err(error.into()),
                },
                Ok(Route::Remote { name, .. }) if forwarded => {
                    // The manager that forwarded it retries, which keeps the request to one hop.
                    may_retry_here = false;
                    Err(self.second_hop(&name).into())
                }
                Ok(Route::Remote { name, address }) => self.forward_to_leader(&name, &address, write).await,
                Err(no_leader) => Err(no_leader),
            };
            let status = match result {
                Ok(done) => return Ok(done),
                Err(status) => status,
            };
            let is_safe_to_repeat = body.is_idempotent() && outcome_unknown(&status);
            let has_time = self.core.clock.monotonic() < give_up;
            if may_retry_here && has_time && (nothing_done(&status) || is_safe_to_repeat) {
                unknown = unknown.or(is_safe_to_repeat.then_some(status));
                self.wait_for_change(&mut leadership, give_up).await;
                continue;
            }
            let reported = if is_definitive(&status) { status } else { unknown.unwrap_or(status) };
            return Err(with_request_id(reported, body.request_id()));
        }
    }

    /// On the leader, commits the start of a call that acts outside the state machine.
    ///
    /// # Errors
    /// The event may not be committed, so the call must not run.
    pub(crate) async fn audit_start(&self) -> Result<(), ApiError> {
        let Some(event) = access::unrecorded_start() else { return Ok(()) };
        let command = Kind::RecordAction(event).into();
        // Boxed, so that it does not enlarge the future of every write.
        match Box::pin(self.core.proposer.submit(access::principal(), None, command, EVENT_BYTES)).await {
            Ok(_) => access::mark_started(),
            // A manager must be removable below the version floor. The outcome is recorded once that is reached.
            Err(WriteError::Rejected(Rejection::NeedsVersion { .. })) => {}
            // The call itself has certainly not run.
            Err(WriteError::Unknown) => return Err(self.core.no_leader()),
            Err(error) => return Err(self.core.write_failed(error)),
        }
        Ok(())
    }

    /// Connects to the leader for a stream, or returns `None` on the leader. Streams get their own connections,
    /// because slow readers would fill a shared flow-control window and block writes.
    ///
    /// # Errors
    /// [`Reason::NoLeader`], or [`Reason::NotLeader`] if the request was already forwarded.
    pub(crate) async fn leader<Q>(&self, request: &Request<Q>) -> Result<Option<LeaderConnection>, Status> {
        let forwarded = request.metadata().contains_key(FORWARDED_BY);
        let give_up = self.core.clock.monotonic().saturating_add(self.core.cluster_wait(RETRY_WINDOW));
        match self.route(&mut self.core.node.leadership(), give_up).await? {
            Route::Local => Ok(None),
            Route::Remote { name, .. } if forwarded => Err(self.second_hop(&name).into()),
            Route::Remote { name, address } => {
                let channel = self.connect(&address).await;
                let channel = channel.map_err(|why| self.unreachable(&name, &address, &why))?;
                Ok(Some(LeaderConnection { name, channel, leadership: self.core.node.leadership() }))
            }
        }
    }

    /// Builds a forwarded request that keeps the current caller and trace.
    pub(crate) fn forwarded<Q>(&self, body: Q) -> Request<Q> {
        let mut request = Request::new(body);
        if let Ok(me) = AsciiMetadataValue::try_from(self.core.name.as_str()) {
            request.metadata_mut().insert(FORWARDED_BY, me);
        }
        access::forward_caller(request.metadata_mut());
        if let Some(context) = trace::current()
            && let Ok(context) = AsciiMetadataValue::try_from(context.to_string())
        {
            request.metadata_mut().insert(trace::TRACEPARENT, context);
        }
        request
    }

    /// Waits until a leader is known.
    async fn route(
        &self,
        leadership: &mut watch::Receiver<Leadership>,
        give_up: Mono,
    ) -> Result<Route, Status> {
        let known = leadership.wait_for(|l| l.me || l.leader.is_some());
        let left = give_up.since(self.core.clock.monotonic());
        let Ok(Ok(now)) = tokio::time::timeout(left, known).await.map(|r| r.map(|l| l.clone())) else {
            return Err(self.core.no_leader().into());
        };
        if now.me {
            return Ok(Route::Local);
        }
        let name = now.leader.map(|l| l.name).unwrap_or_default();
        let address = self.core.api_address(&name);
        if address.is_empty() {
            return Err(self.core.no_leader().into());
        }
        Ok(Route::Remote { name, address })
    }

    /// Waits briefly for a leadership change. Returns immediately if there was one since the last attempt was
    /// routed.
    async fn wait_for_change(&self, leadership: &mut watch::Receiver<Leadership>, give_up: Mono) {
        let pause = give_up.since(self.core.clock.monotonic()).min(Duration::from_millis(20));
        let _quiet = tokio::time::timeout(pause, leadership.changed()).await;
    }

    fn second_hop(&self, leader: &str) -> ApiError {
        ApiError::new(
            Reason::NotLeader,
            "the request was forwarded to this manager, which is no longer the leader",
        )
        .with("manager", self.core.name.as_str())
        .with("leader", leader)
        .with("leader_address", self.core.api_address(leader))
        .after(RETRY_AFTER)
    }

    async fn forward_to_leader(
        &self,
        name: &str,
        address: &str,
        Write { body, forward, .. }: Write<'_, '_>,
    ) -> Result<Response<AnyMessage>, Status> {
        let channel = self.channel(address).await.map_err(|why| {
            metrics::api_forwarded("unreachable", 1);
            self.unreachable(name, address, &why)
        })?;
        let may_depose = body.may_depose();
        let mut request = self.forwarded(());
        let wait = self.core.cluster_wait(FORWARD_DEADLINE);
        request.set_timeout(wait);
        let call = tokio::time::timeout(wait, forward(channel, request))
            .map(|response| response.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out"))));
        let result = match may_depose {
            true => call.await,
            false => while_it_leads(name, self.core.node.leadership(), call).await,
        };
        metrics::api_forwarded(if result.is_ok() { "ok" } else { "failed" }, 1);
        result.map_err(|status| {
            if ApiError::is_ours(&status) {
                return status;
            }
            lock(&self.channels).remove(address);
            if never_connected(&status) {
                return self.unreachable(name, address, "the connection was refused");
            }
            // The connection broke mid-request, so the leader may have committed the write.
            let text = format!(
                "lost the connection to leader {name}: the write may or may not have been committed; retry \
                 with the same request ID to find out"
            );
            ApiError::new(Reason::CommitTimeout, text).with("manager", self.core.name.as_str()).into()
        })
    }

    fn unreachable(&self, name: &str, address: &str, why: &str) -> Status {
        ApiError::new(Reason::NoLeader, format!("the leader {name} cannot be reached at {address}: {why}"))
            .with("manager", self.core.name.as_str())
            .after(RETRY_AFTER)
            .into()
    }

    /// Returns a connected channel. Connecting first distinguishes "unreachable" from "outcome unknown".
    async fn channel(&self, address: &str) -> Result<Channel, String> {
        if let Some(channel) = lock(&self.channels).get(address) {
            return Ok(channel.clone());
        }
        let channel = self.connect(address).await?;
        let mut channels = lock(&self.channels);
        // A cluster has few managers, so most of these addresses are obsolete.
        if channels.len() >= 16 {
            channels.clear();
        }
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    async fn connect(&self, address: &str) -> Result<Channel, String> {
        let dialer = self.core.security.dialer(Profile::Api, address).map_err(|e| e.to_string())?;
        match tokio::time::timeout(self.core.node.extend_deadline(CONNECT_DEADLINE), dialer.connect()).await {
            Ok(connected) => connected.map_err(|error| error.to_string()),
            Err(_) => Err("connection timed out".to_owned()),
        }
    }
}

impl LeaderConnection {
    /// Awaits `call`, failing if that manager stops being the known leader.
    pub(crate) async fn while_it_leads<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        while_it_leads(&self.name, self.leadership.clone(), call).await
    }

    /// Awaits `call`, failing only if another leader is elected. A follower may briefly lose contact with a healthy
    /// leader.
    pub(crate) async fn until_another_leads<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let other = |l: &Leadership| l.me || l.leader.as_ref().is_some_and(|l| l.name != self.name);
        unless(self.leadership.clone(), other, call).await
    }
}

/// Awaits `call`, failing once `name` is deposed. A frozen leader would otherwise block it until the deadline.
fn while_it_leads<T>(
    name: &str,
    leadership: watch::Receiver<Leadership>,
    call: impl Future<Output = Result<T, Status>>,
) -> impl Future<Output = Result<T, Status>> {
    unless(leadership, move |l| l.leader.as_ref().is_none_or(|l| l.name != name), call)
}

/// Awaits `call`, failing as soon as `deposed` returns true.
async fn unless<T>(
    mut leadership: watch::Receiver<Leadership>,
    deposed: impl FnMut(&Leadership) -> bool,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    tokio::select! {
        biased;
        response = call => response,
        _ = leadership.wait_for(deposed) => Err(Status::unavailable("leadership changed")),
    }
}

/// Adds the request ID to an error whose outcome is unknown.
fn with_request_id(status: Status, request_id: &str) -> Status {
    if request_id.is_empty() || status.code() != Code::DeadlineExceeded {
        return status;
    }
    match ApiError::from_status(&status) {
        error if error.reason == Reason::CommitTimeout => error.with("request_id", request_id).into(),
        _ => status,
    }
}

/// Whether the error is a definitive result for every attempt with this request ID.
fn is_definitive(status: &Status) -> bool {
    let retry = || ApiError::from_status(status).reason.retry();
    ApiError::is_ours(status) && matches!(retry(), Retry::Never | Retry::CallerReReads)
}

/// Whether the write certainly had no effect and a retry may succeed.
fn nothing_done(status: &Status) -> bool {
    ApiError::is_ours(status)
        && matches!(ApiError::from_status(status).reason, Reason::NoLeader | Reason::NotLeader)
}

/// Whether the write may or may not have been committed.
fn outcome_unknown(status: &Status) -> bool {
    ApiError::is_ours(status) && ApiError::from_status(status).reason == Reason::CommitTimeout
}

/// Whether the call failed while its channel was being connected: it never left this machine.
fn never_connected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

#[cfg(test)]
mod tests;
