//! `AuditService`.

pub(super) mod delivery;

use quorate_model::Invalid;
use quorate_state::{Command, State, pb::access_operation::Kind};
use quorate_wire::{
    api::{
        self as pb, Page,
        audit_service_client::AuditServiceClient,
        audit_service_server::{AuditService, AuditServiceServer},
    },
    common::moment,
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use super::common::require_tls;
use crate::{
    access::{principal, recorder::EVENT_BYTES},
    api::Context,
    core::{Core, routing::Router},
    request::{idempotency_key, invalid, leader::writes},
};

const MAX_PAGE: usize = 1000;
/// Events examined for one page, which bounds the time that a selective filter takes.
const MAX_SCANNED: usize = 10_000;

/// Implements `AuditService`.
#[derive(Clone)]
pub(super) struct AuditApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> AuditServiceServer<AuditApi> {
    let api = AuditApi::new(context);
    AuditServiceServer::new(api).accept_compressed(Gzip)
}

writes!(RecordAuditEventRequest);

impl AuditApi {
    fn new(context: &Context<'_>) -> Self {
        Self { core: context.core.clone(), router: context.router.clone() }
    }

    async fn record(
        &self,
        request: pb::RecordAuditEventRequest,
    ) -> Result<pb::RecordAuditEventResponse, ApiError> {
        let event = request.event.ok_or_else(|| invalid(Invalid::new("event", "required")))?;
        require_tls(&self.core, "audit log")?;
        let command = Command::from(if request.refusal {
            Kind::RecordRefusal(event)
        } else {
            Kind::RecordAction(event)
        });
        let key = idempotency_key(&request.request_id, &command)?;
        let written = self.core.proposer.submit(principal(), key, command, EVENT_BYTES).await;
        written.map_err(|error| self.core.write_failed(error))?;
        Ok(pb::RecordAuditEventResponse { meta: Some(self.core.meta(&self.core.node.view())) })
    }
}

/// One page and the next token. Events never change, so a token is just the last sequence number that was examined.
fn page(
    view: &State,
    request: &pb::ListAuditEventsRequest,
) -> Result<(Vec<pb::AuditEvent>, String), ApiError> {
    if pb::AuditResult::try_from(request.result).is_err() {
        return Err(invalid(Invalid::new("result", format!("unknown value {}", request.result))));
    }
    let mut sequences = request.after_sequence.saturating_add(1)..u64::MAX;
    if !request.page_token.is_empty() {
        let last: u64 = request.page_token.parse().map_err(|_| Page::foreign())?;
        if request.newest_first {
            sequences.end = last;
        } else {
            sequences.start = sequences.start.max(last.saturating_add(1));
        }
    }
    let size = if request.page_size == 0 { MAX_PAGE } else { MAX_PAGE.min(request.page_size as usize) };
    let action = request.action.to_ascii_lowercase();
    let mut events = Vec::new();
    let mut last = 0;
    for (scanned, event) in view.audit_events(sequences, request.newest_first).enumerate() {
        if events.len() == size || scanned == MAX_SCANNED {
            return Ok((events, last.to_string()));
        }
        last = event.sequence;
        if matches(request, &event) && event.action.to_ascii_lowercase().contains(&action) {
            events.push(event);
        }
    }
    Ok((events, String::new()))
}

fn matches(filter: &pb::ListAuditEventsRequest, event: &pb::AuditEvent) -> bool {
    let time = event.time.as_ref().map(moment);
    // The target `web[0] t7` is also found by `web[0]`, `t7` and `web`.
    let names_target =
        |word: &str| word == filter.target || word.split('[').next() == Some(filter.target.as_str());
    (filter.user.is_empty() || filter.user == event.user || filter.user == event.credential_id)
        && (filter.namespace.is_empty() || filter.namespace == event.namespace)
        && (filter.target.is_empty()
            || filter.target == event.target
            || event.target.split(' ').any(names_target))
        && (filter.result == 0 || filter.result == event.result)
        && filter.since.as_ref().is_none_or(|since| time >= Some(moment(since)))
        && filter.until.as_ref().is_none_or(|until| time <= Some(moment(until)))
}

#[quorate_service_macro::service]
impl AuditService for AuditApi {
    async fn list_audit_events(
        &self,
        request: Request<pb::ListAuditEventsRequest>,
    ) -> Result<Response<pb::ListAuditEventsResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let (events, next_page_token) = page(&view, request.get_ref())?;
        require_tls(&self.core, "audit log")?;
        Ok(Response::new(pb::ListAuditEventsResponse {
            meta: Some(self.core.meta(&view)),
            events,
            next_page_token,
        }))
    }

    async fn record_audit_event(
        &self,
        request: Request<pb::RecordAuditEventRequest>,
    ) -> Result<Response<pb::RecordAuditEventResponse>, Status> {
        let forward =
            async |channel, request| AuditServiceClient::new(channel).record_audit_event(request).await;
        self.router.write(request, |body| self.record(body), forward).await
    }
}
