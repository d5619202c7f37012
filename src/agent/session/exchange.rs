//! The message loop of a session: receives assignments, sends heartbeats and statuses.

use std::time::Duration;

use futures::future::BoxFuture;
use prost::Message as _;
use quorate_base::sync::lock;
use quorate_base::{Mono, Timestamp};
use quorate_model::TaskId;
use quorate_model::health::instance_lease;
use quorate_wire::agent::{
    AssignmentSet, Heartbeat, Report, SessionRequest, SetWanted, StatusBatch, session_request,
    session_response,
};
use tokio::sync::mpsc::error::SendError;
use tokio::sync::mpsc::{OwnedPermit, Sender};
use tokio::sync::watch;

use super::link::Link;
use super::silence::Silence;
use super::{End, Handover, Session, SessionState, Welcome};
use crate::machine::MachineState;
use crate::worker::Changes;

/// Maximum statuses per message.
const BATCH: usize = 500;
/// The size at which a batch is full. It becomes one log entry.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum unacknowledged batches per heartbeat interval.
const MAX_OPEN: u32 = 2;

/// The acknowledgement timeout, in leases. It is generous because a leader may have a large backlog, and one
/// without a quorum redirects its agents within seconds anyway.
const MAX_LEASES: u32 = 6;

/// The effect of an inbound message.
enum Effect {
    /// Statuses were acknowledged.
    Acknowledged,
    /// The leader granted this lease request, unless it is 0.
    Granted(u64),
    /// Nothing is left to do.
    Passed,
    /// These changes are to be applied, resulting in this set.
    Apply(Changes, Applied),
    /// The local set matches the leader's.
    Fits(Applied),
    /// The local set differs from the leader's.
    Differs,
}

/// What has been put into effect.
enum Done {
    /// The welcome is on disk.
    Welcome,
    /// A set, or an increment to it, is applied.
    Set { applied: Applied, complete: bool },
}

/// The set identity reported in heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Applied {
    number: u64,
    hash: u64,
}

/// The state of the message loop.
struct Exchange<'a> {
    /// The message being put into effect. Reading pauses meanwhile, but heartbeats continue.
    applying: Option<BoxFuture<'a, Done>>,
    /// The newest set that is applied.
    applied: Applied,
    /// Whether a complete set was applied.
    established: bool,
    /// The time of the last usage sample sent.
    measured: Option<Timestamp>,
    /// When the next heartbeat is due.
    beat: Mono,
    silence: Silence<'a>,
    /// When the current wait for an acknowledgement began.
    unacknowledged: Option<Mono>,
    /// Unacknowledged batches. Limiting them gives a busy leader fewer, larger batches.
    open: u32,
    /// The start of the session. A lease request is the milliseconds since then, plus one.
    began: Mono,
    /// How long a granted lease lasts from the time of its request.
    instance_lease: Duration,
}

impl Exchange<'_> {
    /// Begins at `now`.
    fn new(now: Mono, welcome: &Welcome) -> Self {
        Self {
            applying: None,
            applied: Applied::default(),
            established: false,
            measured: None,
            beat: now.saturating_add(welcome.heartbeat),
            silence: Silence::since(now, welcome.lease),
            unacknowledged: None,
            open: 0,
            began: now,
            instance_lease: instance_lease(welcome.lease),
        }
    }
}

impl Session {
    /// Runs until the session ends or is replaced.
    pub(super) async fn exchange(
        &self,
        address: &str,
        mut link: Link,
        welcome: Welcome,
    ) -> Result<Handover, End> {
        let clock = &self.core.clock;
        let outbound = link.outbound();
        let mut offer = self.core.runtimes.offer();
        offer.mark_unchanged();
        let mut halting = self.worker.halting();
        let mut shape = self.shape(&mut link);
        let mut exchange = Exchange::new(clock.monotonic(), &welcome);
        exchange.applying = Some(Box::pin(self.persist(&welcome)));
        lock(&self.set).begin();
        loop {
            let timeout =
                exchange.unacknowledged.map(|since| since.saturating_add(welcome.lease * MAX_LEASES));
            let reading = exchange.applying.is_none();
            let body = tokio::select! {
                message = link.next(), if reading => {
                    let message = match message {
                        Ok(message) => message,
                        Err(end) => {
                            drop((link, outbound));
                            return exchange.silence.after(self, address, end).await;
                        }
                    };
                    exchange.silence.reset(clock.monotonic());
                    match self.take(address, message)? {
                        Effect::Differs => session_request::Body::SetWanted(SetWanted {}),
                        Effect::Fits(applied) => {
                            self.applied(&mut exchange, applied, true, (address, &welcome.leader));
                            continue;
                        }
                        taken => {
                            self.follow(&mut exchange, taken);
                            continue;
                        }
                    }
                }
                done = pending_or(exchange.applying.as_mut()) => {
                    self.resume_reading(&mut exchange, &done, (address, &welcome.leader));
                    continue;
                }
                () = clock.sleep_until(exchange.beat) => {
                    (exchange.beat, exchange.open) = (clock.monotonic().saturating_add(welcome.heartbeat), 0);
                    session_request::Body::Heartbeat(self.heartbeat(&mut exchange))
                }
                permit = self.statuses(&outbound), if exchange.open < MAX_OPEN => match permit {
                    Ok(_permit) => {
                        exchange.open += 1;
                        exchange.unacknowledged.get_or_insert_with(|| clock.monotonic());
                        session_request::Body::Status(self.batch())
                    }
                    Err(SendError(())) => return exchange.silence.after(self, address, broke()).await,
                },
                // These fail only while the agent shuts down.
                Ok(()) = offer.changed() => session_request::Body::Facts((&self.facts()).into()),
                Ok(()) = halting.changed() => session_request::Body::Facts((&self.facts()).into()),
                Ok(()) = shape.changed() => session_request::Body::Facts((&self.facts()).into()),
                () = pending_or(timeout.map(|deadline| Box::pin(clock.sleep_until(deadline)))), if reading => {
                    return Err(End::Broken("the leader is not acknowledging status reports".to_owned()));
                }
                ended = exchange.silence.ends(self, address), if reading => return ended,
            };
            // A queue that stays full for a lease indicates a dead connection.
            let sent = tokio::select! {
                sent = outbound.send(SessionRequest { body: Some(body) }) => sent.is_ok(),
                () = clock.sleep(welcome.lease) => false,
            };
            if !sent {
                return exchange.silence.after(self, address, broke()).await;
            }
        }
    }

    /// Waits until the leader's fence is on disk. Its assignments must wait for that, but on a slow disk the lease would
    /// expire if heartbeats did.
    async fn persist(&self, welcome: &Welcome) -> Done {
        self.core.ledger.durable(welcome.recorded).await;
        Done::Welcome
    }

    fn resume_reading(&self, exchange: &mut Exchange<'_>, done: &Done, leader: (&str, &str)) {
        exchange.applying = None;
        // Time spent not reading does not count as leader silence.
        exchange.silence.reset(self.core.clock.monotonic());
        if let Done::Set { applied, complete } = *done {
            lock(&self.set).applied();
            self.applied(exchange, applied, complete, leader);
        }
    }

    /// Subscribes to machine changes, firing immediately if the facts changed since the hello.
    fn shape(&self, link: &mut Link) -> watch::Receiver<MachineState> {
        let mut shape = self.machine.shape();
        // The hello of a standby stream can be hours old.
        if link.facts.take() == Some((&self.facts()).into()) {
            shape.mark_unchanged();
        } else {
            shape.mark_changed();
        }
        shape
    }

    fn follow<'a>(&'a self, exchange: &mut Exchange<'a>, taken: Effect) {
        match taken {
            Effect::Passed | Effect::Fits(_) | Effect::Differs | Effect::Granted(0) => {}
            Effect::Granted(request) => {
                let sent = exchange.began.saturating_add(Duration::from_millis(request - 1));
                self.core
                    .lease
                    .renew(sent.min(self.core.clock.monotonic()).saturating_add(exchange.instance_lease));
            }
            Effect::Acknowledged => {
                exchange.open = exchange.open.saturating_sub(1);
                let open = self.core.reporter.sent() > 0;
                exchange.unacknowledged = open.then(|| self.core.clock.monotonic());
            }
            Effect::Apply(changes, applied) => {
                let complete = changes.complete;
                exchange.applying = Some(Box::pin(async move {
                    self.worker.apply(changes).await;
                    Done::Set { applied, complete }
                }));
            }
        }
    }

    /// Records that a set has been applied.
    fn applied(&self, exchange: &mut Exchange<'_>, applied: Applied, complete: bool, leader: (&str, &str)) {
        exchange.applied = applied;
        if (!exchange.established || self.core.lease.is_lapsed()) && self.worker.needs_lease() {
            exchange.beat = self.core.clock.monotonic();
        }
        if complete && !std::mem::replace(&mut exchange.established, true) {
            self.established(leader.0, leader.1);
        }
    }

    fn established(&self, address: &str, leader: &str) {
        tracing::info!(address, leader, tasks = self.worker.count(), "session established");
        self.state
            .send_replace(SessionState::Connected { address: address.to_owned(), leader: leader.to_owned() });
    }

    fn heartbeat(&self, exchange: &mut Exchange<'_>) -> Heartbeat {
        let usage = self.machine.usage().filter(|usage| exchange.measured != Some(usage.at));
        if let Some(usage) = &usage {
            exchange.measured = Some(usage.at);
        }
        // Until this leader's set is applied, the tasks may have been replaced.
        let needs_lease = exchange.established && self.worker.needs_lease();
        let elapsed = self.core.clock.monotonic().since(exchange.began).as_millis();
        let ledger_error =
            self.core.ledger.write_error().map(|error| format!("cannot write the ledger: {error}"));
        Heartbeat {
            lease_request: if needs_lease { u64::try_from(elapsed + 1).unwrap_or(0) } else { 0 },
            warnings: ledger_error.into_iter().collect(),
            applied_sequence: exchange.applied.number,
            set_hash: exchange.applied.hash,
            usage: usage.map(|usage| usage.usage),
            progress: self.worker.progress(),
            orphans: self.worker.orphans(),
            admin_address: self.core.admin.get().cloned().unwrap_or_default(),
        }
    }

    /// Waits until there are statuses to send, and room for them.
    async fn statuses(
        &self,
        outbound: &Sender<SessionRequest>,
    ) -> Result<OwnedPermit<SessionRequest>, SendError<()>> {
        self.core.reporter.ready().await;
        outbound.clone().reserve_owned().await
    }

    fn batch(&self) -> StatusBatch {
        let mut taken = self.core.reporter.take(BATCH).into_iter();
        let mut statuses = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some((task, status)) = taken.next()
        {
            let status = quorate_wire::agent::TaskStatus::from(&Report { task, status });
            bytes += status.encoded_len();
            statuses.push(status);
        }
        self.core.reporter.put_back(taken.collect());
        StatusBatch { statuses }
    }

    fn take(&self, address: &str, message: session_response::Body) -> Result<Effect, End> {
        match message {
            session_response::Body::Complete(complete) => self.changes(complete, true),
            session_response::Body::Increment(increment) if lock(&self.set).awaits_complete() => {
                lock(&self.set).skip(increment);
                Ok(Effect::Passed)
            }
            session_response::Body::Increment(increment) => self.changes(increment, false),
            session_response::Body::Check(check) => {
                self.check_fence(check.fence.unwrap_or_default())?;
                let mut set = lock(&self.set);
                let applied = Applied { number: check.results_in, hash: check.set_hash };
                Ok(if set.fits(&check) { Effect::Fits(applied) } else { Effect::Differs })
            }
            session_response::Body::Ack(ack) => {
                for mark in ack.marks {
                    self.core.reporter.acknowledge(TaskId(mark.task_id), mark.seq);
                }
                Ok(Effect::Acknowledged)
            }
            session_response::Body::Redirect(redirect) => Err(self.redirected(address, redirect)),
            session_response::Body::Refusal(refusal) => {
                Err(End::Refused(format!("{}: {}", refusal.reason, refusal.message)))
            }
            session_response::Body::OpenRelay(open) => {
                self.relays.open(address, open.relay_id);
                Ok(Effect::Passed)
            }
            session_response::Body::Heard(heard) => {
                self.learn(heard.managers);
                self.worker.follow_version(heard.cluster_version);
                self.core.orphans.expire(|unit| heard.replaced_orphans.contains(&unit.to_string()));
                Ok(Effect::Granted(heard.lease_granted))
            }
            session_response::Body::Welcome(_) => Err(End::Broken("received a second welcome".to_owned())),
        }
    }

    fn changes(&self, message: AssignmentSet, complete: bool) -> Result<Effect, End> {
        self.check_fence(message.fence.unwrap_or_default())?;
        let (number, mut set) = (message.results_in, lock(&self.set));
        let changes = set.take(message, complete).map_err(End::Gap)?;
        Ok(Effect::Apply(changes, Applied { number, hash: set.hash() }))
    }
}

fn broke() -> End {
    End::Broken("the connection was lost".to_owned())
}

/// Awaits the future, or stays pending if there is none.
pub(super) async fn pending_or<T>(future: Option<impl Future<Output = T> + Unpin>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
