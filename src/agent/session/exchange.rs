//! The message loop of a session: receives assignments, sends heartbeats and statuses.
//!
//! No step of it waits, whether for the disk, the runtime or room in the stream, so heartbeats and their responses are
//! never held up.

use std::time::Duration;

use prost::Message as _;
use quorate_base::sync::lock;
use quorate_base::{Mono, Timestamp};
use quorate_model::TaskId;
use quorate_pki::LeaderPath;
use quorate_wire::agent::{
    AssignmentSet, Heard, Heartbeat, Report, SessionRequest, SetWanted, StatusBatch, session_request,
    session_response,
};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::watch;

use super::applier::{self, Applied};
use super::contact::Contact;
use super::link::Link;
use super::silence::Silence;
use super::{End, Handover, Session, SessionState, Welcome};
use crate::leader::Route;
use crate::node::machine::MachineState;

/// Maximum statuses per message.
const BATCH: usize = 500;
/// The size at which a batch is full.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum unacknowledged batches per heartbeat interval. A slow leader thus gets fewer and larger ones.
const MAX_OPEN: u32 = 2;
/// The same while an urgent status waits.
const MAX_OPEN_URGENT: u32 = 4;

/// The state of the message loop.
struct Exchange<'a> {
    welcome: Welcome,
    applier: applier::Sender,
    /// The newest set that is applied.
    applied: Applied,
    /// Whether a set of this leader was applied.
    established: bool,
    /// The time of the last usage sample sent.
    measured: Option<Timestamp>,
    /// When the next heartbeat is due.
    beat: Mono,
    /// See [`Heard::stretch`].
    stretch: u32,
    silence: Silence<'a>,
    /// Unacknowledged batches.
    open: u32,
    /// The start of the session. A lease request is the milliseconds since then, plus one.
    began: Mono,
    /// A request that has yet to be sent.
    set_wanted: Option<SetWanted>,
    /// Whether the facts have changed since they were sent.
    has_new_facts: bool,
}

impl Exchange<'_> {
    /// Begins at `now`.
    fn new(now: Mono, welcome: Welcome, applier: applier::Sender) -> Self {
        Self {
            applier,
            applied: Applied::default(),
            established: false,
            measured: None,
            beat: now.saturating_add(welcome.heartbeat),
            stretch: 1,
            silence: Silence::since(now, welcome.lease),
            open: 0,
            began: now,
            set_wanted: None,
            has_new_facts: false,
            welcome,
        }
    }

    /// Whether a message other than statuses waits.
    const fn has_request(&self) -> bool {
        self.set_wanted.is_some() || self.has_new_facts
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
        let outbound = link.outbound.clone();
        let mut offer = self.core.runtimes.offer();
        offer.mark_unchanged();
        let mut halting = self.worker.halting();
        let mut shape = self.shape(&mut link);
        let (applier, mut applied) = applier::Sender::new(welcome.recorded);
        self.contact.send_modify(|contact| {
            contact.session_started(clock.monotonic(), welcome.heartbeat, welcome.lease);
            contact.proxied_leader = (link.path != LeaderPath::Direct).then(|| address.to_owned());
        });
        self.core.lease.follow_leader(welcome.lease, 1);
        self.core.lease.read_promises().await;
        let mut exchange = Exchange::new(clock.monotonic(), welcome, applier);
        lock(&self.set).begin();
        let end = loop {
            let due = self.message_due(exchange.has_request(), exchange.open);
            let room = async {
                due.await;
                outbound.reserve().await
            };
            tokio::select! {
                message = link.next() => match message {
                    Ok(message) => {
                        exchange.silence.reset(clock.monotonic());
                        self.contact.send_modify(|contact| contact.received(clock.monotonic()));
                        self.take(&mut exchange, address, &link.path, message)?;
                    }
                    Err(end) => break end,
                },
                Ok(()) = applied.changed() => {
                    exchange.applied = *applied.borrow_and_update();
                    self.applied(&mut exchange, address, &link);
                }
                () = clock.sleep_until(exchange.beat) => {
                    let body = Some(session_request::Body::Heartbeat(self.heartbeat(&mut exchange)));
                    // If earlier ones still wait, this one adds nothing. `silence` notices a dead connection.
                    if let Err(TrySendError::Closed(_)) = link.heartbeats.try_send(SessionRequest { body }) {
                        break broke();
                    }
                }
                room = room => {
                    let Ok(room) = room else { break broke() };
                    if let Some(body) = self.next_message(&mut exchange) {
                        room.send(SessionRequest { body: Some(body) });
                    }
                }
                // These fail only while the agent shuts down.
                Ok(()) = offer.changed() => exchange.has_new_facts = true,
                Ok(()) = halting.changed() => exchange.has_new_facts = true,
                Ok(()) = shape.changed() => exchange.has_new_facts = true,
                ended = exchange.silence.ends(self, address) => return ended,
            }
        };
        drop((link, outbound));
        exchange.silence.after(self, address, end).await
    }

    /// Waits until there is something to send besides a heartbeat.
    async fn message_due(&self, has_request: bool, open: u32) {
        match open {
            _ if has_request => {}
            ..MAX_OPEN => self.core.reporter.ready().await,
            MAX_OPEN..MAX_OPEN_URGENT => self.core.reporter.urgent().await,
            _ => std::future::pending().await,
        }
    }

    fn next_message(&self, exchange: &mut Exchange<'_>) -> Option<session_request::Body> {
        if let Some(wanted) = exchange.set_wanted.take() {
            return Some(session_request::Body::SetWanted(wanted));
        }
        if std::mem::take(&mut exchange.has_new_facts) {
            return Some(session_request::Body::Facts((&self.facts()).into()));
        }
        let batch = Some(self.batch()).filter(|batch| !batch.statuses.is_empty())?;
        exchange.open += 1;
        Some(session_request::Body::Status(batch))
    }

    /// Subscribes to machine changes, firing immediately if the facts changed since the hello.
    fn shape(&self, link: &mut Link) -> watch::Receiver<MachineState> {
        let mut shape = self.machine.shape();
        // The facts may have changed since the hello, while the welcome was on its way.
        if link.facts.take() == Some((&self.facts()).into()) {
            shape.mark_unchanged();
        } else {
            shape.mark_changed();
        }
        shape
    }

    /// Follows up on a set that has been applied.
    fn applied(&self, exchange: &mut Exchange<'_>, address: &str, link: &Link) {
        let is_first = !std::mem::replace(&mut exchange.established, true);
        if self.core.lease.is_needed() && (is_first || self.core.lease.lacks_grant()) {
            exchange.beat = self.core.clock.monotonic();
        }
        if is_first {
            let leader = exchange.welcome.leader.clone();
            tracing::info!(address, leader, tasks = self.worker.count(), "session established");
            if let LeaderPath::Proxy(proxy) = &link.path {
                tracing::warn!(
                    address,
                    proxy,
                    "cannot reach the leader directly; using another manager as a proxy"
                );
            }
            let Route { address, paths } = self.route(address, &link.path);
            self.channel.send_replace(Some(link.channel.clone()));
            self.state.send_replace(SessionState::Connected { address, leader, paths });
        }
    }

    fn route(&self, address: &str, path: &LeaderPath) -> Route {
        Route::new(address, path, &self.core.ledger.read().managers)
    }

    /// Builds a heartbeat, and schedules the next.
    fn heartbeat(&self, exchange: &mut Exchange<'_>) -> Heartbeat {
        let now = self.core.clock.monotonic();
        let needs_lease = self.core.lease.is_needed();
        // The single-instance lease is never stretched, so neither are its renewals and the search for a new leader.
        let stretch = if needs_lease { 1 } else { exchange.stretch };
        let Welcome { heartbeat, lease, .. } = exchange.welcome;
        exchange.beat = now.saturating_add(heartbeat.saturating_mul(stretch));
        exchange.silence.set_lease(lease.saturating_mul(stretch));
        self.contact.send_modify(|contact| {
            contact.sent_heartbeat(now, heartbeat.saturating_mul(stretch), lease.saturating_mul(stretch));
        });
        *lock(&self.spread) = heartbeat.saturating_mul(stretch - 1);
        exchange.open = 0;
        let usage = self.machine.usage().filter(|usage| exchange.measured != Some(usage.at));
        if let Some(usage) = &usage {
            exchange.measured = Some(usage.at);
        }
        // Until this leader's set is applied, the tasks may have been replaced.
        let requests_lease = exchange.established && needs_lease;
        let elapsed = now.since(exchange.began).as_millis();
        let ledger_error =
            self.core.ledger.write_error().map(|error| format!("cannot write the ledger: {error}"));
        let proxy_warning = self.contact.borrow().proxied_leader.as_ref().map(|leader| {
            format!("reaches the leader only through another manager: check the network from this node to {leader}")
        });
        Heartbeat {
            lease_request: if requests_lease { u64::try_from(elapsed + 1).unwrap_or(0) } else { 0 },
            warnings: ledger_error.into_iter().chain(proxy_warning).collect(),
            confirmed_ago_ms: self.core.lease.confirmed_ago_ms().into_iter().collect(),
            applied_sequence: exchange.applied.number,
            set_hash: exchange.applied.hash,
            usage: usage.map(|usage| usage.usage),
            progress: self.worker.progress(),
            orphans: self.worker.orphans(),
            admin_address: self.core.admin.get().cloned().unwrap_or_default(),
        }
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

    fn take(
        &self,
        exchange: &mut Exchange<'_>,
        address: &str,
        path: &LeaderPath,
        message: session_response::Body,
    ) -> Result<(), End> {
        match message {
            session_response::Body::Complete(complete) => self.take_set(exchange, complete, true)?,
            session_response::Body::Increment(increment) if lock(&self.set).is_obsolete(&increment) => {
                lock(&self.set).skip(increment);
            }
            session_response::Body::Increment(increment) => self.take_set(exchange, increment, false)?,
            session_response::Body::Check(check) => {
                self.check_fence(check.fence.unwrap_or_default())?;
                exchange.set_wanted = lock(&self.set).check(&check).err();
                if exchange.set_wanted.is_none() {
                    let applied = Applied { number: check.results_in, hash: check.set_hash };
                    self.applier.submit(&exchange.applier, None, applied);
                }
            }
            session_response::Body::Ack(ack) => {
                for mark in ack.marks {
                    self.core.reporter.acknowledge(TaskId(mark.task_id), mark.seq);
                }
                // One message may acknowledge several batches.
                let is_complete = self.core.reporter.sent() == 0;
                exchange.open = if is_complete { 0 } else { exchange.open.saturating_sub(1) };
            }
            session_response::Body::Redirect(redirect) => return Err(self.redirected(address, redirect)),
            session_response::Body::Refusal(refusal) => {
                return Err(End::Refused(format!("{}: {}", refusal.reason, refusal.message)));
            }
            session_response::Body::OpenRelay(open) => {
                self.relays.open(self.route(address, path), open.relay_id)
            }
            session_response::Body::Heard(heard) => self.take_heard(exchange, heard),
            session_response::Body::Welcome(_) => {
                return Err(End::Broken("received a second welcome".to_owned()));
            }
        }
        Ok(())
    }

    fn take_heard(&self, exchange: &mut Exchange<'_>, mut heard: Heard) {
        self.advance(heard.position);
        self.contact.send_modify(Contact::acknowledged);
        self.learn(std::mem::take(&mut heard.managers));
        self.core.orphans.expire(|unit| heard.replaced_orphans.contains(&unit.to_string()));
        exchange.stretch = heard.stretch.max(1);
        self.core.lease.follow_copies(&heard);
        self.core.lease.follow_leader(exchange.welcome.lease, exchange.stretch);
        if let Some(elapsed) = heard.lease_granted.checked_sub(1) {
            self.core.lease.renew(exchange.began.saturating_add(Duration::from_millis(elapsed)), &heard);
        }
    }

    fn take_set(&self, exchange: &Exchange<'_>, message: AssignmentSet, complete: bool) -> Result<(), End> {
        self.check_fence(message.fence.unwrap_or_default())?;
        self.advance(message.position);
        let urgent = message.assignments.iter().filter(|task| task.urgent);
        self.core.reporter.expedite(urgent.map(|task| TaskId(task.task_id)));
        let number = message.results_in;
        let mut set = lock(&self.set);
        let changes = set.take(message, complete).map_err(End::Gap)?;
        self.applier.submit(&exchange.applier, Some(changes), Applied { number, hash: set.hash() });
        Ok(())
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
