//! Sends the audit events that have no command of their own to the leader, in the background.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use quorate_base::{
    RequestIds, Rng,
    tasks::{TaskGroup, TaskKind},
    time::Clock,
};
use quorate_wire::{
    api::{AuditEvent, RecordAuditEventRequest, audit_service_server::AuditService as _},
    status::{ApiError, Retry},
};
use tokio::sync::mpsc;
use tonic::Request;
use tracing::warn;

use super::{
    audit_api::AuditApi,
    call::Call,
    caller::Credential,
    limits::{Limiter, Rate},
};

/// Events that can wait for a leader. Refusals may fill only half of the queue.
const QUEUE: usize = 4096;
/// Recorded refusals per credential.
const REFUSALS: Rate = Rate { interval: Duration::from_secs(60), burst: 50 };
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A handle to the queue of events.
#[derive(Clone)]
pub(super) struct Recorder(Arc<Shared>);

struct Shared {
    queue: mpsc::Sender<RecordAuditEventRequest>,
    refusals: Limiter<String>,
    clock: Clock,
}

impl Recorder {
    pub(super) fn start(api: AuditApi, group: &TaskGroup) -> Self {
        let (queue, events) = mpsc::channel(QUEUE);
        let clock = api.core.clock.clone();
        group.spawn(TaskKind::best_effort("audit recorder"), deliver(api, events));
        Self(Arc::new(Shared { queue, refusals: Limiter::new(), clock }))
    }

    /// Records a call that took effect, or may have.
    pub(super) fn action(&self, event: AuditEvent) {
        self.enqueue(event, false);
    }

    /// Records a call that had no effect. Beyond the caller's rate, it is only counted in the caller's next refusal.
    pub(super) fn refusal(&self, event: AuditEvent) {
        let admitted = self.0.refusals.admit(event.credential_id.clone(), REFUSALS, self.0.clock.monotonic());
        if let Ok(suppressed) = admitted {
            self.enqueue(AuditEvent { suppressed, ..event }, true);
        }
    }

    fn enqueue(&self, event: AuditEvent, refusal: bool) {
        let queue = &self.0.queue;
        match queue.try_reserve().ok().filter(|_| !refusal || queue.capacity() > QUEUE / 2) {
            Some(slot) => {
                slot.send(RecordAuditEventRequest { event: Some(event), refusal, request_id: String::new() })
            }
            None => warn!(?event, "cannot queue an audit event"),
        }
    }
}

async fn deliver(api: AuditApi, mut events: mpsc::Receiver<RecordAuditEventRequest>) -> Result<(), ApiError> {
    let core = &api.core;
    let ids = RequestIds::new(core.clock.clone(), Rng::from_entropy());
    let me = Credential::Manager(core.name.to_string());
    let me =
        Call::unaudited(me.resolve((Ipv4Addr::LOCALHOST, 0).into(), &core.node.view(), core.clock.now())?);
    while let Some(mut request) = events.recv().await {
        request.request_id = ids.generate().to_string();
        let mut logged = false;
        while let Err(status) = me.clone().scope(api.record_audit_event(Request::new(request.clone()))).await
        {
            let error = ApiError::from_status(&status);
            if !std::mem::replace(&mut logged, true) {
                warn!(event = ?request.event, error = error.message, "cannot replicate an audit event");
            }
            if matches!(error.reason.retry(), Retry::Never | Retry::CallerReReads) {
                break;
            }
            core.clock.sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}
