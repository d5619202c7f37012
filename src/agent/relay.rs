//! Relays serve the leader's requests for logs, exec, attaching, ports, signals, file transfers, copies of volumes and images,
//! and deploys from Git.
//!
//! The leader requests a relay over the session and the agent dials back on a separate connection, so a slow
//! reader blocks nothing else. Each relay serves one request through bounded queues. It ends when either side
//! closes, a newer leader is accepted or the agent stops.

mod admin;
mod attach;
mod backup;
mod dedup;
mod destination;
mod exec;
mod hooks;
mod images;
mod link;
mod logs;
mod main_process;
mod mirror;
mod port;
mod pull;
mod source;
mod takeover;
mod transfer;

use std::convert::Infallible;
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_base::{TaskGroup, TaskKind};
use quorate_model::recorded::tasks::event_of_container;
use quorate_model::{Name, RuntimeKind, TaskEventKind, TaskId};
use quorate_pki::Security;
use quorate_runtime::streams::{MAX_PIECE, failed};
use quorate_runtime::{Resolved, Runtime, Work};
use quorate_wire::agent::agent_service_client::AgentServiceClient;
use quorate_wire::agent::relay_order::Order;
use quorate_wire::agent::{
    Fence, LocatedData, RelayDone, RelayFault, RelayHello, RelayRequest, RelayResponse, ResolvedImage,
    SignalOrder, relay_request, relay_response,
};
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::leader::Route;
use crate::task::core::Core;
use crate::task::worker::Worker;
use crate::volumes::Volumes;
use dedup::Dedup;
use link::Link;
pub(crate) use source::Sources;

/// Maximum concurrent relays.
const CAPACITY: usize = 64;
/// Maximum concurrent log relays, which leaves room for exec and signals.
const MAX_LOGS: usize = 48;
/// Maximum concurrent file transfers, each of which has a thread.
const MAX_TRANSFERS: usize = 8;
/// Maximum concurrent forwarded connections. They do not count against [`CAPACITY`].
const MAX_CONNECTIONS: usize = 256;
/// Maximum concurrent orders of sources. They do not count either, so a forge that hangs cannot block exec.
const MAX_SOURCE_ORDERS: usize = 128;
/// Maximum additional relays opened only to report overload.
const MAX_REFUSED: usize = 64;
/// Capacity of a relay's outbound queue.
const OUTBOX: usize = 4;
/// Timeout for connecting and receiving the request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long final messages may stay unread. It exceeds the managers' 30 s client timeout, so slow readers get the
/// end of a log.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(40);
/// The same timeout for a superseded leader.
const SUPERSEDED_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a relay checks for a newer leader.
const FENCE_POLL: Duration = Duration::from_millis(500);

/// Serves relays.
#[derive(Debug)]
pub(crate) struct Relays {
    core: Arc<Core>,
    worker: Arc<Worker>,
    security: Security,
    node: Name,
    tasks: TaskGroup,
    permits: Arc<Semaphore>,
    log_permits: Semaphore,
    transfer_permits: Semaphore,
    suspended_imports: Arc<transfer::Suspended>,
    connection_permits: Arc<Semaphore>,
    source_permits: Arc<Semaphore>,
    sources: Sources,
    refusals: Arc<Semaphore>,
    /// Deduplicates signal requests.
    dedup: Arc<Dedup>,
    overdue_hooks: watch::Sender<hooks::Overdue>,
}

/// The sending half of a relay.
#[derive(Debug, Clone)]
struct Outbound(mpsc::Sender<RelayRequest>);

/// The manager disconnected.
#[derive(Debug)]
struct Gone;

/// Why a request did not complete.
#[derive(Debug)]
enum Ended {
    Gone,
    /// A newer leader was accepted.
    Superseded,
    Failed(ApiError),
}

impl From<Gone> for Ended {
    fn from(Gone: Gone) -> Self {
        Self::Gone
    }
}

impl From<ApiError> for Ended {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}

impl Outbound {
    async fn send(&self, body: relay_request::Body) -> Result<(), Gone> {
        self.0.send(RelayRequest { body: Some(body) }).await.map_err(|_| Gone)
    }

    /// Waits until the manager disconnects.
    async fn gone(&self) {
        self.0.closed().await;
    }
}

impl Relays {
    pub(crate) fn new(
        core: Arc<Core>,
        worker: Arc<Worker>,
        security: Security,
        node: Name,
        sources: Sources,
        tasks: TaskGroup,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(CAPACITY));
        let refusals = Arc::new(Semaphore::new(MAX_REFUSED));
        let log_permits = Semaphore::new(MAX_LOGS);
        let transfer_permits = Semaphore::new(MAX_TRANSFERS);
        sources.expire_cache(&tasks);
        Self {
            core,
            worker,
            security,
            node,
            tasks,
            permits,
            log_permits,
            transfer_permits,
            suspended_imports: Arc::default(),
            connection_permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            source_permits: Arc::new(Semaphore::new(MAX_SOURCE_ORDERS)),
            sources,
            refusals,
            dedup: Arc::default(),
            overdue_hooks: watch::Sender::default(),
        }
    }

    /// Opens the requested relay to the leader in the background.
    pub(crate) fn open(self: &Arc<Self>, route: Route, relay_id: String) {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        let refusal =
            if permit.is_none() { Arc::clone(&self.refusals).try_acquire_owned().ok() } else { None };
        if permit.is_none() && refusal.is_none() {
            // The manager's request will time out.
            tracing::warn!(address = route.address, "too many relays; dropping the request");
            return;
        }
        let relays = Arc::clone(self);
        self.tasks.spawn(TaskKind::best_effort("relay"), async move {
            relays.relay(&route, relay_id, permit).await?;
            drop(refusal);
            Ok::<(), Status>(())
        });
    }

    async fn relay(
        &self,
        route: &Route,
        relay_id: String,
        mut permit: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Status> {
        let fence = self.core.ledger.read().fence;
        let call = tokio::time::timeout(REQUEST_TIMEOUT, self.dial(route, relay_id)).await;
        let late = |_| Status::deadline_exceeded(format!("{} sent no request within 5s", route.address));
        let (outbound, mut inbound, order) = call.map_err(late)??;
        // Hold this as long as the relay permit, or draining logs could use up the capacity left for exec.
        let mut log_permit = None;
        let (limit, what) = if matches!(order, Order::Port(_)) {
            permit = Arc::clone(&self.connection_permits).try_acquire_owned().ok();
            (MAX_CONNECTIONS, "forwarded connections")
        } else if matches!(order, Order::Source(_)) {
            permit = Arc::clone(&self.source_permits).try_acquire_owned().ok();
            (MAX_SOURCE_ORDERS, "concurrent polls and runs of sources")
        } else {
            (CAPACITY, "concurrent log and exec streams")
        };
        let served = if permit.is_none() {
            let text = format!("this agent is at its limit of {limit} {what}");
            Err(Ended::Failed(ApiError::new(Reason::Overloaded, text)))
        } else {
            let superseded = async {
                self.superseded(fence).await;
                // Release the permit now, so that the new leader need not wait for this relay to drain.
                permit = None;
            };
            match order {
                Order::Exec(order) => {
                    self.exec(exec::Process::Command, order, &outbound, &mut inbound, superseded).await
                }
                Order::MainProcess(order) => {
                    self.exec(exec::Process::Main, order, &outbound, &mut inbound, superseded).await
                }
                Order::Attach(order) => tokio::select! {
                    served = Box::pin(self.attach(order, &outbound, &mut inbound)) => served,
                    () = superseded => Err(Ended::Superseded),
                },
                Order::Port(order) => tokio::select! {
                    served = Box::pin(self.forward_port(order, &outbound, &mut inbound)) => served,
                    () = superseded => Err(Ended::Superseded),
                },
                order @ (Order::Transfer(_) | Order::Mirror(_) | Order::Backup(_)) => {
                    let superseded = std::pin::pin!(superseded);
                    self.copy_files(order, Link { outbound: &outbound, inbound: &mut inbound, superseded })
                        .await
                }
                other => tokio::select! {
                    served = self.serve(other, &outbound, &mut log_permit) => served,
                    () = ended(&mut inbound) => Err(Ended::Gone),
                    () = superseded => Err(Ended::Superseded),
                },
            }
        };
        let (error, timeout) = match served {
            Ok(()) | Err(Ended::Gone) => (None, DRAIN_TIMEOUT),
            Err(Ended::Failed(error)) => (Some(error), DRAIN_TIMEOUT),
            Err(Ended::Superseded) => {
                log_permit = None;
                let text = "the leader changed: try again";
                (Some(ApiError::new(Reason::AgentUnreachable, text)), SUPERSEDED_DRAIN_TIMEOUT)
            }
        };
        let last = async {
            if let Some(ApiError { reason, message, .. }) = error {
                let fault = RelayFault { reason: reason.as_str().to_owned(), message };
                let _gone = outbound.send(relay_request::Body::Fault(fault)).await;
            }
            close(outbound, &mut inbound).await;
        };
        let _late = tokio::time::timeout(timeout, last).await;
        drop(log_permit);
        Ok(())
    }

    async fn dial(
        &self,
        route: &Route,
        relay_id: String,
    ) -> Result<(Outbound, Streaming<RelayResponse>, Order), Status> {
        let endpoint = route.dialer(&self.security);
        let endpoint = endpoint.map_err(|error| Status::unavailable(format!("cannot dial: {error}")))?;
        let channel = endpoint.connect().await;
        let channel = channel.map_err(|error| Status::unavailable(format!("cannot connect: {error}")))?;
        let (outbound, messages) = mpsc::channel(OUTBOX);
        let outbound = Outbound(outbound);
        let hello = RelayHello { relay_id, node: self.node.to_string() };
        // Cannot fail: the queue is empty and the receiver is alive.
        let _ = outbound.send(relay_request::Body::Hello(hello)).await;
        let mut inbound =
            AgentServiceClient::new(channel).relay(ReceiverStream::new(messages)).await?.into_inner();
        match inbound.message().await?.and_then(|message| message.body) {
            Some(relay_response::Body::Order(order)) => match order.order {
                Some(order) => Ok((outbound, inbound, order)),
                None => {
                    let message = "this agent does not support the request: upgrade it".to_owned();
                    let fault = RelayFault { reason: Reason::Unsupported.as_str().to_owned(), message };
                    let _gone = outbound.send(relay_request::Body::Fault(fault)).await;
                    let _late = tokio::time::timeout(REQUEST_TIMEOUT, close(outbound, &mut inbound)).await;
                    Err(Status::unimplemented("unknown relay request"))
                }
            },
            _ => Err(Status::invalid_argument("the first relay message was not a request")),
        }
    }

    async fn copy_files(&self, order: Order, link: Link<'_>) -> Result<(), Ended> {
        match order {
            Order::Transfer(order) => Box::pin(self.transfer(order, link)).await,
            Order::Mirror(order) => Box::pin(self.mirror(order, link)).await,
            Order::Backup(order) => Box::pin(self.backup(order, link)).await,
            _ => Ok(()),
        }
    }

    async fn serve<'a>(
        &'a self,
        order: Order,
        outbound: &Outbound,
        log_permit: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<(), Ended> {
        match order {
            Order::Logs(order) => {
                let free = self.log_permits.try_acquire().map_err(|_| {
                    let text = format!("this agent is at its limit of {MAX_LOGS} concurrent log streams");
                    ApiError::new(Reason::Overloaded, text)
                })?;
                *log_permit = Some(free);
                self.logs(order, outbound).await?;
                // Without `Done`, the manager treats the log as truncated.
                Ok(outbound.send(relay_request::Body::Done(RelayDone {})).await?)
            }
            Order::Signal(order) => {
                self.signal(&order).await?;
                Ok(outbound.send(relay_request::Body::Done(RelayDone {})).await?)
            }
            Order::Resolve(order) => {
                let runtime = self.core.runtimes.get(RuntimeKind::Docker);
                let runtime = runtime.or_else(|| self.core.runtimes.get(RuntimeKind::Fake));
                let Some(runtime) = runtime else {
                    let text = "this node has no runtime with images";
                    return Err(ApiError::new(Reason::Unsupported, text).into());
                };
                if !order.login_at.is_empty() {
                    runtime.try_login(&order.login_at, &order.registry_secret).await?;
                    return Ok(outbound.send(relay_request::Body::Done(RelayDone {})).await?);
                }
                let Resolved { digest, platforms } = runtime.look_up(&order).await?;
                Ok(outbound.send(relay_request::Body::Image(ResolvedImage { digest, platforms })).await?)
            }
            Order::Processes(order) => {
                let (work, runtime) = self.task(order.task_id, &order.container)?;
                let list = runtime.processes(&work.unit).await?;
                Ok(outbound.send(relay_request::Body::Processes(list)).await?)
            }
            Order::ContainerImage(order) => {
                let (work, runtime) = self.task(order.task_id, &order.container)?;
                let image = runtime.container_image(&work.unit).await?;
                Ok(outbound.send(relay_request::Body::ContainerImage(image)).await?)
            }
            Order::ContainerStats(order) => {
                let (work, runtime) = self.task(order.task_id, &order.container)?;
                let stats = runtime.container_stats(&work.unit).await?;
                Ok(outbound.send(relay_request::Body::ContainerStats(stats)).await?)
            }
            Order::Locate(order) => {
                let found = match &self.core.volumes {
                    Some(volumes) => Box::pin(volumes.locate(order)).await.map_err(|fault| failed(&fault))?,
                    None => LocatedData::default(),
                };
                let free_bytes = self.core.files.as_ref().and_then(crate::files::Files::free_bytes);
                Ok(outbound.send(relay_request::Body::Located(LocatedData { free_bytes, ..found })).await?)
            }
            Order::Takeover(order) => Box::pin(self.take_over(order, outbound)).await,
            Order::CheckAddress(floating) => {
                let checked = Box::pin(self.core.network.check_address(&floating)).await;
                Ok(outbound.send(relay_request::Body::CheckedAddress(checked)).await?)
            }
            Order::Admin(order) => {
                let (status, body) = admin::call(&self.core, order).await?;
                for chunk in body.chunks(MAX_PIECE) {
                    outbound.send(relay_request::Body::Stdout(body.slice_ref(chunk))).await?;
                }
                Ok(outbound.send(relay_request::Body::ExitCode(status.into())).await?)
            }
            Order::Pull(order) => Box::pin(self.pull(order, outbound)).await,
            Order::Source(mut order) => {
                if let Some((deployment, tls)) = order.deployment.as_mut().zip(self.security.tls()) {
                    source::use_loopback(&mut deployment.managers, |address| tls.local_address(address));
                }
                Box::pin(self.sources.serve(&order, outbound)).await
            }
            Order::ExportImage(image) => Box::pin(self.export_image(&image, outbound)).await,
            Order::ReleaseImage(image) => Box::pin(self.release_image(&image, outbound)).await,
            // Handled by the caller, because they also read the inbound stream.
            Order::Exec(_)
            | Order::MainProcess(_)
            | Order::Attach(_)
            | Order::Port(_)
            | Order::Transfer(_)
            | Order::Mirror(_)
            | Order::Backup(_) => Ok(()),
        }
    }

    fn volumes(&self) -> Result<&Volumes, ApiError> {
        let text = || format!("node {} has no volumes, because it does not run Docker", self.node);
        self.core.volumes.as_ref().ok_or_else(|| ApiError::new(Reason::WrongState, text()))
    }

    /// Looks up a local task and its runtime.
    fn task(&self, id: u64, container: &str) -> Result<(Work, Arc<dyn Runtime>), ApiError> {
        let unknown =
            || ApiError::new(Reason::TaskNotFound, format!("node {} does not have task t{id}", self.node));
        let found = self.worker.find(TaskId(id), container).ok_or_else(unknown)?;
        found.map_err(|text| ApiError::new(Reason::TaskNotRunning, text))
    }

    async fn signal(&self, order: &SignalOrder) -> Result<(), ApiError> {
        let found = self.task(order.task_id, &order.container);
        let signal = signal(&order.signal)?;
        let dedup = Arc::clone(&self.dedup);
        let worker = Arc::clone(&self.worker);
        let request = order.request_id.clone();
        let (sender, received) = oneshot::channel();
        // Use a separate task, so that a disconnect cannot cancel it between sending and recording the signal.
        self.tasks.spawn(TaskKind::best_effort("signal"), async move {
            let send = async {
                // Check after deduplication: an earlier attempt of this request may have ended the task.
                let (work, runtime) = found?;
                runtime.signal(&work.unit, signal).await?;
                let number = Some(signal as i32);
                let is_main = work.spec.options.hook.is_empty();
                let detail = if is_main {
                    signal.to_string()
                } else {
                    event_of_container(&work.unit.container, Some(signal.as_str()))
                };
                worker.record_event(work.unit.task, TaskEventKind::Signaled, number, &detail);
                Ok(())
            };
            let _gone = sender.send(dedup.run(&request, send).await);
            Ok::<(), Infallible>(())
        });
        let stopping = |_| Err(ApiError::new(Reason::AgentUnreachable, "the agent is stopping"));
        received.await.unwrap_or_else(stopping)
    }

    async fn superseded(&self, fence: Fence) {
        while self.core.ledger.read().fence <= fence {
            self.core.clock.sleep(FENCE_POLL).await;
        }
    }
}

/// Closes the stream gracefully. Dropping the call would discard unread messages.
async fn close(outbound: Outbound, inbound: &mut Streaming<RelayResponse>) {
    drop(outbound);
    ended(inbound).await;
}

/// Waits until the inbound stream closes.
async fn ended(inbound: &mut Streaming<RelayResponse>) {
    while let Ok(Some(_)) = inbound.message().await {}
}

/// Parses a signal name.
fn signal(name: &str) -> Result<Signal, ApiError> {
    Signal::from_str(name).map_err(|_| {
        let text = format!("unknown signal {name:?}: use a name from kill(1), such as SIGHUP");
        ApiError::new(Reason::ArgumentInvalid, text)
    })
}
