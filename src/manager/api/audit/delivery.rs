//! Sends the recorder's events to the leader in the background, as this manager's own calls.

use std::{net::Ipv4Addr, time::Duration};

use quorate_base::{
    RequestIds, Rng,
    tasks::{TaskGroup, TaskKind},
};
use quorate_model::ClusterVersion;
use quorate_wire::{
    api::{RecordAuditEventRequest, audit_service_server::AuditService as _},
    status::{ApiError, Retry},
};
use tokio::sync::mpsc;
use tonic::Request;
use tracing::warn;

use super::AuditApi;
use crate::{
    access::{call::Call, caller::Credential, recorder::Recorder},
    api::Context,
};

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Returns a recorder whose events are delivered until `group` ends.
pub(crate) fn start_recorder(context: &Context<'_>, group: &TaskGroup) -> Recorder {
    let (recorder, events) = Recorder::new(context.core.clock.clone());
    group.spawn(TaskKind::best_effort("audit recorder"), deliver(AuditApi::new(context), events));
    recorder
}

async fn deliver(api: AuditApi, mut events: mpsc::Receiver<RecordAuditEventRequest>) -> Result<(), ApiError> {
    let core = &api.core;
    let ids = RequestIds::new(core.clock.clone(), Rng::from_entropy());
    let me = Credential::Manager(core.name.to_string());
    let me =
        Call::unaudited(me.resolve((Ipv4Addr::LOCALHOST, 0).into(), &core.node.view(), core.clock.now())?);
    core.version_reached(ClusterVersion::FLOOR).await;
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
