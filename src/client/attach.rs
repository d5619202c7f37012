//! The standard streams of a one-off job. They continue without loss on another manager if one fails.

mod session;

use std::time::Duration;

use bytes::Bytes;
use quorate_base::{Backoff, Mono};
use quorate_wire::api::task_service_client::TaskServiceClient;
use quorate_wire::api::{AttachRequest, AttachStart, attach_request};
use quorate_wire::common::{AttachInput, AttachSize, attach_input};
use quorate_wire::status::Reason;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use self::session::Session;
use crate::error::Failure;
use crate::open::failed;
use crate::{Client, ClientError};

/// How often the leader is shown that the client is there.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// A manager that sends nothing for this many heartbeats is given up. It sends a keepalive as often.
const MAX_SILENT_HEARTBEATS: u32 = 5;
const OPEN_TIMEOUT: Duration = Duration::from_secs(8);
/// The pause after all managers have been tried.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(3));
/// A stream that has lasted this long was working, even if the task had no node yet.
const STABLE: Duration = Duration::from_secs(30);
/// Capacity of the queue of requests.
const OUTBOX: usize = 4;

/// A client of a one-off job.
#[derive(Debug)]
pub struct Attach {
    /// Namespace of the job.
    pub namespace: String,
    /// Name of the job.
    pub job: String,
    /// Standard input, which is read once the program has started. Closing the channel closes it.
    pub stdin: mpsc::Receiver<Bytes>,
    /// Signals and terminal sizes. They do not wait behind input that the program has not read.
    pub controls: mpsc::Receiver<AttachControl>,
    /// Gets the output. While it is full, the program waits.
    pub events: mpsc::Sender<AttachEvent>,
    /// How long to keep trying while no manager or not the task's node can be reached.
    pub patience: Duration,
}

/// A request for an attached container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttachControl {
    /// Resizes its terminal.
    Resize(AttachSize),
    /// Sends it the signal of this name.
    Signal(String),
}

/// What happens to an attached container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttachEvent {
    /// Its program has started.
    Started,
    /// Standard output.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
    /// The stream broke for this reason, and is being opened again.
    Interrupted(String),
}

/// How an attached container has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttachEnd {
    /// The exit code, or 128 plus the number of the terminating signal.
    pub exit_code: i32,
    /// False if some input or output may have been lost.
    pub is_complete: bool,
}

impl Client {
    /// Lets the task of a job with `oneOff.attach` start, and connects to it until it has ended. The leader counts the
    /// client as present for as long as this is polled.
    ///
    /// # Errors
    /// The request was rejected, the task has ended without an exit code, or the patience is used up.
    pub async fn attach(&self, mut attach: Attach) -> Result<AttachEnd, ClientError> {
        let mut session = Session::default();
        let ended = self.stay_attached(&mut attach, &mut session).await;
        while let Some(event) = session.take_event() {
            let _gone = attach.events.send(event).await;
        }
        ended
    }

    async fn stay_attached(
        &self,
        attach: &mut Attach,
        session: &mut Session,
    ) -> Result<AttachEnd, ClientError> {
        let mut delays = BACKOFF.delays(self.fork_rng("attach"));
        let mut broken_since: Option<Mono> = None;
        loop {
            let mut candidates = self.set().candidates(true);
            candidates.sort_by_key(|one| (one.rank.cooling, one.rank.not_leader, one.rank.latency));
            for candidate in candidates {
                let began = self.clock().monotonic();
                session.disconnect();
                let failure = match self.attach_at(candidate.channel, attach, session).await {
                    Ok(end) => return Ok(end),
                    Err(failure) => failure,
                };
                self.note(&candidate.address, &failure);
                let now = self.clock().monotonic();
                if session.is_open() || now.since(began) >= STABLE {
                    broken_since = None;
                    delays.reset();
                }
                let is_new = broken_since.is_none();
                let since = *broken_since.get_or_insert(now);
                if !may_pass(&failure) || now.since(since) >= attach.patience {
                    return Err(failed(failure, candidate.address, "the command's outcome is unknown"));
                }
                if is_new {
                    session.push_event(AttachEvent::Interrupted(failure.description()));
                }
                session.deliver(&attach.events);
            }
            self.clock().sleep(delays.next_delay()).await;
        }
    }

    /// Serves the session over one stream.
    async fn attach_at(
        &self,
        channel: Channel,
        attach: &mut Attach,
        session: &mut Session,
    ) -> Result<AttachEnd, Failure> {
        let (requests, queued) = mpsc::channel(OUTBOX);
        let offsets = Some(session.offsets());
        let start = AttachStart { namespace: attach.namespace.clone(), job: attach.job.clone(), offsets };
        // A fresh channel has room.
        let _full = requests.try_send(AttachRequest { body: Some(attach_request::Body::Start(start)) });
        let mut service = TaskServiceClient::new(channel);
        let opened =
            tokio::time::timeout(OPEN_TIMEOUT, service.attach(self.message(ReceiverStream::new(queued))))
                .await;
        let opened = opened.map_err(|_| Failure::Lost("request timed out".to_owned()))?;
        let mut responses = opened.map_err(Failure::of)?.into_inner();

        let mut heartbeat_at = self.clock().monotonic().saturating_add(HEARTBEAT);
        let mut silent_heartbeats = 0;
        loop {
            tokio::select! {
                response = responses.message() => {
                    let closed = || Failure::Lost("the stream ended early".to_owned());
                    let output = response.map_err(Failure::of)?.ok_or_else(closed)?.output;
                    silent_heartbeats = 0;
                    if let Some(end) = output.and_then(|output| session.receive(output.body?)) {
                        return Ok(end);
                    }
                }
                Ok(room) = requests.reserve(), if session.has_request() => {
                    room.send(request(session.take_request()));
                }
                room = attach.events.reserve(), if session.has_event() => {
                    // Output that nobody wants any more must not hold up the program.
                    if let (Some(event), Ok(room)) = (session.take_event(), room) {
                        room.send(event);
                    }
                }
                bytes = attach.stdin.recv(), if session.wants_input() => session.push_input(bytes),
                Some(control) = attach.controls.recv(), if session.wants_control() => session.push_control(control),
                () = self.clock().sleep_until(heartbeat_at) => {
                    heartbeat_at = self.clock().monotonic().saturating_add(HEARTBEAT);
                    silent_heartbeats += 1;
                    if silent_heartbeats > MAX_SILENT_HEARTBEATS {
                        return Err(Failure::Lost("the manager has stopped responding".to_owned()));
                    }
                    // If the queue is full, its messages serve the same purpose.
                    let _full = requests.try_send(request(None));
                }
            }
        }
    }
}

/// A request without a body is a heartbeat.
fn request(body: Option<attach_input::Body>) -> AttachRequest {
    AttachRequest { body: body.map(|body| attach_request::Body::Input(AttachInput { body: Some(body) })) }
}

/// Whether another attempt may succeed.
fn may_pass(failure: &Failure) -> bool {
    match failure {
        Failure::NotConnected(_) | Failure::Lost(_) => true,
        Failure::Api(error) => matches!(
            error.reason,
            Reason::NoLeader
                | Reason::NotLeader
                | Reason::ShuttingDown
                | Reason::CommitTimeout
                | Reason::AgentUnreachable
                | Reason::Overloaded
                | Reason::ReaderTooSlow
        ),
        Failure::Foreign(status) => status.code() != tonic::Code::Unimplemented,
    }
}
