//! Authorizes every API call, whatever its protocol, and follows it to its end. A method without a rule is refused.

mod body;

use std::{sync::Arc, task::Poll, time::Duration};

use axum::{
    body::Body,
    extract::{Request, State},
    http::HeaderMap,
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use bytes::Bytes;
use futures::FutureExt as _;
use quorate_state::{State as View, pb::AuditContext};
use quorate_wire::status::{ApiError, Reason};
use tonic::{Code, Status, service::Routes};

use self::body::Half;
use super::front::{Decision, Front, catch_up};
use crate::{
    access::{
        call::Call,
        caller::Caller,
        check::{Audit, Verdict},
        recorder::Recorder,
        rules::{self, Rule},
    },
    core::Core,
    transport::intake::{self, Account, Charge, MESSAGE_DEADLINE, Messages},
};

/// How often an open stream is authorized again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Guard {
    core: Core,
    front: Front,
    recorder: Recorder,
}

/// Puts every route behind the guard.
pub(crate) fn protect(routes: Routes, core: Core, front: Front, recorder: Recorder) -> Routes {
    let guard = Arc::new(Guard { core, front, recorder });
    routes.into_axum_router().layer(from_fn_with_state(guard, serve)).into()
}

async fn serve(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    guard.serve(request, next).await.unwrap_or_else(|error| Status::from(error).into_http::<Body>())
}

impl Guard {
    async fn serve(self: &Arc<Self>, request: Request, next: Next) -> Result<Response, ApiError> {
        let (mut parts, body) = request.into_parts();
        // The routes for browsers have no body, and make their calls without passing the front.
        if parts.extensions.get::<Decision>().is_none() {
            Box::pin(self.front.admit(&mut parts)).await;
        }
        let caller = parts.extensions.remove::<Decision>().map(|decision| decision.0).transpose()?;
        let Some((caller, account)) = caller.zip(parts.extensions.remove::<Account>()) else {
            return Err(ApiError::new(Reason::Internal, "the request was not admitted"));
        };
        let Some(caller) = caller else {
            // A public method.
            return Ok(next.run(intake::bound_request(Request::from_parts(parts, body), account)).await);
        };
        let path = parts.uri.path();
        let Some((method, rule)) = quorate_methods::method(path).zip(rules::rule(path)) else {
            return Err(ApiError::new(Reason::Unsupported, format!("unknown method {path}")));
        };
        let mut messages = Messages::of_grpc(path, &parts.headers, body, account.clone());
        let first = {
            let mut first = std::pin::pin!(messages.next());
            // The message usually arrives with the headers, which saves the timer.
            match futures::poll!(first.as_mut()) {
                Poll::Ready(first) => first,
                Poll::Pending => {
                    tokio::time::timeout(MESSAGE_DEADLINE, first).await.map_err(|_| intake::late())?
                }
            }
        };
        let first = first?.ok_or_else(intake::incomplete)?;
        let mut body = messages.into_body(Some(&first));
        let message = first.content();
        // The credential may have been revoked while the body was read.
        let current = self.refresh(&caller)?;
        let (call, audit) = self.authorize(current, rule, &message).await?;

        // A stream keeps its first message, and so its charge.
        let charge = Arc::new(first.charge);
        let lost =
            || self.clone().lost(call.caller.clone(), rule, message.clone(), charge.clone()).boxed().shared();
        let lost = method.is_streaming().then(lost);
        // Both halves end, because a client that does not read could otherwise keep sending.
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
            Audit::No => {
                self.recheck(&call.caller, rule, &message)?;
                // Its earlier responses may have piled up meanwhile. Only a read can be refused this late.
                account.check()?;
            }
            // The handler reports how the command ends.
            Audit::Around if method.is_streaming() => {}
            Audit::Once | Audit::Around => call.finish(Ok(String::new())),
        }
        Ok(match lost {
            Some(lost) => response.map(|body| body::until(body, Half::Response, lost)),
            None => response,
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
        if evaluated.0.error.is_some() && catch_up(&self.core).await {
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

    /// Whether an authorized request is still allowed.
    fn recheck(&self, caller: &Caller, rule: Rule, message: &Bytes) -> Result<(), ApiError> {
        let (now, view) = self.refresh(caller)?;
        if now.grants == caller.grants {
            return Ok(());
        }
        rule.evaluate(&view, &now, message).error.map_or(Ok(()), Err)
    }

    /// Resolves when a stream is no longer allowed.
    async fn lost(
        self: Arc<Self>,
        caller: Caller,
        rule: Rule,
        message: Bytes,
        _charge: Arc<Charge>,
    ) -> ApiError {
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
