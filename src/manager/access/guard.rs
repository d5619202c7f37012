//! The middleware that every API call passes, whatever its protocol.

use std::{net::IpAddr, sync::Arc, task::Poll, time::Duration};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, header, request::Parts},
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use bytes::Bytes;
use futures::FutureExt as _;
use quorate_pki::Connection;
use quorate_state::{State as View, pb::AuditContext};
use quorate_wire::{
    json,
    status::{ApiError, Reason},
};
use tonic::{Code, Status, service::Routes};
use tracing::warn;

use super::{
    body::{self, Half},
    call::Call,
    caller::{self, CALLER, Caller, Credential},
    check::{Audit, Verdict},
    limits::{Limiter, Rate},
    recorder::Recorder,
    rules::{self, Rule},
};
use crate::core::{Core, RETRY_AFTER};

/// Requests per second of a credential that is not an administrator's. A burst may be twice as large.
const DEFAULT_RATE: u32 = 1000;
/// Failed authentications per source address.
const FAILURES: Rate = Rate { interval: Duration::from_millis(10), burst: 1000 };
/// Log lines about them, for all addresses together.
const FAILURE_LINES: Rate = Rate { interval: Duration::from_secs(1), burst: 10 };
/// Time limit for receiving a request's first message.
const MESSAGE_DEADLINE: Duration = Duration::from_secs(30);
/// Time limit for catching up with the leader before a refusal.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(1);
/// How often an open stream is authorized again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Guard {
    core: Core,
    recorder: Recorder,
    requests: Limiter<Credential>,
    failures: Limiter<IpAddr>,
    failure_lines: Limiter<()>,
}

/// Puts every route behind the guard.
pub(super) fn protect(routes: Routes, core: Core, recorder: Recorder) -> Routes {
    let guard = Guard {
        core,
        recorder,
        requests: Limiter::new(),
        failures: Limiter::new(),
        failure_lines: Limiter::new(),
    };
    routes.into_axum_router().layer(from_fn_with_state(Arc::new(guard), serve)).into()
}

async fn serve(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    if rules::PUBLIC.contains(&request.uri().path()) {
        return next.run(request).await;
    }
    guard.serve(request, next).await.unwrap_or_else(|error| Status::from(error).into_http::<Body>())
}

impl Guard {
    async fn serve(self: &Arc<Self>, request: Request, next: Next) -> Result<Response, ApiError> {
        let (parts, body) = request.into_parts();
        let (caller, view) = self.authenticate(&parts).await?;
        // The manager that forwarded the call has counted it.
        if !parts.headers.contains_key(CALLER) {
            self.limit_rate(&caller)?;
        }
        let path = parts.uri.path();
        let Some((method, rule)) = json::method(path).zip(rules::rule(path)) else {
            return Err(ApiError::new(Reason::Unsupported, format!("unknown method {path}")));
        };
        let ((message, mut body), current) = {
            let mut first = std::pin::pin!(body::first_message(&parts.headers, body));
            // The message usually arrives with the headers.
            if let Poll::Ready(first) = futures::poll!(first.as_mut()) {
                (first?, (caller, view))
            } else {
                drop(view);
                let first = tokio::time::timeout(MESSAGE_DEADLINE, first).await;
                // The credential may have been revoked in the meantime.
                (first.map_err(|_| body::invalid("it did not arrive in time"))??, self.refresh(&caller)?)
            }
        };
        let (call, audit) = self.authorize(current, rule, &message).await?;

        // Both halves end, because a client that does not read could otherwise keep sending.
        let lost = || self.clone().lost(call.caller.clone(), rule, message.clone()).boxed().shared();
        let lost = method.is_streaming().then(lost);
        if let Some(lost) = lost.clone().filter(|_| method.client_streams) {
            body = body::until(body, Half::Request, lost);
        }
        let response = call.clone().scope(next.run(Request::from_parts(parts, body))).await;
        if let Some(error) = error_of(response.headers()) {
            call.finish(Err(&error));
            return Ok(response);
        }
        match audit {
            // A linearizable read may have brought this manager a revocation.
            Audit::No => self.recheck(&call.caller, rule, &message)?,
            // The handler reports how the command ends.
            Audit::Around if method.is_streaming() => {}
            Audit::Once | Audit::Around => call.finish(Ok(String::new())),
        }
        Ok(match lost {
            Some(lost) => response.map(|body| body::until(body, Half::Response, lost)),
            None => response,
        })
    }

    /// Uses the local state, so that it is cheap and works without a quorum.
    async fn authenticate(&self, parts: &Parts) -> Result<(Caller, View), ApiError> {
        let core = &self.core;
        let Some(connection) = parts.extensions.get::<Connection>() else {
            return Err(ApiError::new(Reason::Internal, "the request has no connection"));
        };
        let required = core.security.requires_authentication();
        let attempt = || {
            let view = core.node.view();
            caller::authenticate(&view, connection, &parts.headers, required, core.clock.now())
                .map(|caller| (caller, view))
        };
        let mut error = match attempt() {
            Ok(current) => return Ok(current),
            Err(error) => error,
        };
        let (source, now) = (connection.address(), core.clock.monotonic());
        if let Err(wait) = self.failures.admit(source.ip(), FAILURES, now) {
            return Err(ApiError::new(
                Reason::Overloaded,
                "too many failed authentications from this address",
            )
            .after(wait));
        }
        // The credential may be newer than this manager's state.
        if parts.headers.contains_key(header::AUTHORIZATION) || connection.certificate().is_some() {
            if !self.catch_up().await {
                let text =
                    format!("no leader is available to confirm this manager's result: {}", error.message);
                return Err(ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER));
            }
            error = match attempt() {
                Ok(current) => return Ok(current),
                Err(error) => error,
            };
        }
        if error.reason.code() != Code::Unavailable
            && let Ok(left_out) = self.failure_lines.admit((), FAILURE_LINES, now)
        {
            warn!(%source, error = error.message, left_out, "authentication failed");
        }
        Err(error)
    }

    fn limit_rate(&self, caller: &Caller) -> Result<(), ApiError> {
        let limit = match caller.rate_limit {
            0 if caller.grants.is_admin() => return Ok(()),
            0 => DEFAULT_RATE,
            limit => limit,
        };
        let rate = Rate { interval: Duration::from_secs(1) / limit, burst: limit.saturating_mul(2) };
        let admitted = self.requests.admit(caller.credential.clone(), rate, self.core.clock.monotonic());
        admitted.map(drop).map_err(|wait| {
            let text = format!("{} has exceeded its limit of {limit} requests per second", caller.name);
            ApiError::new(Reason::Overloaded, text).after(wait)
        })
    }

    /// The latest view, and the caller according to it.
    fn refresh(&self, caller: &Caller) -> Result<(Caller, View), ApiError> {
        let view = self.core.node.view();
        Ok((caller.refreshed(&view, self.core.clock.now())?, view))
    }

    async fn authorize(
        &self,
        current: (Caller, View),
        rule: Rule,
        message: &Bytes,
    ) -> Result<(Arc<Call>, Audit), ApiError> {
        let evaluate = |(caller, view): (Caller, View)| (rule.evaluate(&view, &caller, message), caller);
        let mut evaluated = evaluate(current);
        // The policy or the task may be newer than this manager's state.
        if evaluated.0.error.is_some() && self.catch_up().await {
            evaluated = evaluate(self.refresh(&evaluated.1)?);
        }
        let (Verdict { error, audit, context }, caller) = evaluated;
        let call = match audit {
            Audit::No => Call::unaudited(caller),
            Audit::Once | Audit::Around => {
                let context = AuditContext { action: rule.method.to_owned(), ..context };
                Call::audited(caller, audit, context, self.recorder.clone())
            }
        };
        let Some(error) = error else { return Ok((call, audit)) };
        call.finish(Err(&error));
        Err(error)
    }

    async fn catch_up(&self) -> bool {
        let read = Box::pin(self.core.node.read_index());
        matches!(tokio::time::timeout(self.core.cluster_wait(CATCH_UP_DEADLINE), read).await, Ok(Ok(_)))
    }

    /// Whether an authorized request is still allowed.
    fn recheck(&self, caller: &Caller, rule: Rule, message: &Bytes) -> Result<(), ApiError> {
        let (now, view) = self.refresh(caller)?;
        if now.grants == caller.grants {
            return Ok(());
        }
        rule.evaluate(&view, &now, message).error.map_or(Ok(()), Err)
    }

    /// Resolves when a stream is no longer allowed.
    async fn lost(self: Arc<Self>, caller: Caller, rule: Rule, message: Bytes) -> ApiError {
        loop {
            self.core.clock.sleep(RECHECK_INTERVAL).await;
            if let Err(error) = self.recheck(&caller, rule, &message) {
                return error;
            }
        }
    }
}

/// A handler's error is in the headers of its response.
fn error_of(headers: &HeaderMap) -> Option<ApiError> {
    let status = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)?;
    Some(ApiError::from_status(&status))
}
