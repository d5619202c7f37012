//! Sends a request to a backend, with retries and a timeout.

use std::{io, pin::pin, time::Duration};

use hyper::{
    Request, Response,
    body::{Body as _, Incoming},
};
use quorate_base::Clock;
use tracing::debug;

use crate::{
    balancer::{Attempts, Balancer},
    body::{Phase, Progress, Upload},
    client::Client,
    pool::{GAVE_WAY, Lease},
    refusal::{
        MALFORMED, NAMESPACE_BUSY, NO_RESPONSE, NO_TASK, NO_TLS, Refusal, SLOW_UPLOAD, TIMED_OUT, TOO_LARGE,
    },
    rewrite,
    table::Entry,
};

const MAX_ATTEMPTS: usize = 4;

/// A request's route, and how it was found.
pub(crate) struct Matched<'a> {
    pub(crate) client: &'a Client,
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    pub(crate) entry: &'a Entry,
}

/// Whom a route sends a request to.
#[derive(Clone, Copy)]
pub(crate) enum Recipient<'a> {
    Job,
    Authenticator { url: &'a str },
}

impl Matched<'_> {
    /// Chooses among the current backends. That happens under the table's lock, so that a withdrawal sees every request.
    pub(crate) fn lease(
        &self,
        recipient: Recipient<'_>,
        choose: impl FnOnce(&Balancer) -> Option<Lease>,
    ) -> Option<Lease> {
        let table = self.client.shared.table();
        let entry = table.find(self.host, self.path).filter(|entry| entry.succeeds(self.entry))?;
        match recipient {
            Recipient::Job => choose(&entry.backends),
            Recipient::Authenticator { url } => choose(entry.authenticators.get(url)?),
        }
    }

    /// Waits for the head of a response until `limit` has passed since the request, or since its upload last advanced.
    pub(crate) async fn send(
        &self,
        recipient: Recipient<'_>,
        lease: Lease,
        request: Request<Upload>,
        limit: Option<Duration>,
    ) -> Result<(Response<Incoming>, Lease), Refusal> {
        let progress = request.body().progress();
        // A gRPC stream may stay silent.
        let must_advance = progress.is_some() && !rewrite::is_grpc(&request);
        let upload_limit = must_advance.then_some(self.client.shared.config.limits.upload);
        let timeout = pin!(stalled(limit, upload_limit, progress.as_deref()));
        let result = tokio::select! {
            biased;
            result = self.attempt(recipient, lease, request) => result,
            refusal = timeout => Err(refusal),
        };
        if progress.as_deref().is_some_and(Progress::is_too_large) { Err(TOO_LARGE) } else { result }
    }

    /// Tries other backends as long as the request was not sent, or is idempotent and has no body.
    async fn attempt(
        &self,
        recipient: Recipient<'_>,
        mut lease: Lease,
        mut request: Request<Upload>,
    ) -> Result<(Response<Incoming>, Lease), Refusal> {
        let repeatable = request.method().is_idempotent() && request.body().is_end_stream();
        let mut attempts = Attempts::default();
        loop {
            rewrite::adapt(&mut request, lease.transport()).map_err(|_| MALFORMED)?;
            let (head, body) = request.into_parts();
            let copy = repeatable.then(|| head.clone());
            let failure = match lease.send(self.client, Request::from_parts(head, body), repeatable).await {
                Ok(response) => return Ok((response, lease)),
                Err(failure) if failure.error.kind() == io::ErrorKind::QuotaExceeded => {
                    return Err(NAMESPACE_BUSY);
                }
                Err(failure) => failure,
            };
            debug!(host = self.host, backend = lease.address(), error = %failure.error, "a gateway request failed");
            if failure.error.kind() == GAVE_WAY && attempts.gave_way.is_none() {
                attempts.gave_way = Some(lease.backend());
            } else {
                attempts.failed.push(lease.backend());
            }
            let copy = copy.map(|head| Request::from_parts(head, Upload::default()));
            let refusal =
                if failure.error.kind() == io::ErrorKind::InvalidData { NO_TLS } else { NO_RESPONSE };
            request = failure
                .unsent
                .map(|unsent| *unsent)
                .or(copy)
                .filter(|_| attempts.failed.len() < MAX_ATTEMPTS)
                .ok_or(refusal)?;
            lease = self.lease(recipient, |backends| backends.lease(&attempts)).ok_or(NO_TASK)?;
        }
    }
}

/// Ends when nothing has advanced for `limit`, or the client has owed a part of its body for `upload_limit`.
async fn stalled(
    limit: Option<Duration>,
    upload_limit: Option<Duration>,
    progress: Option<&Progress>,
) -> Refusal {
    let Some(shortest) = limit.into_iter().chain(upload_limit).min() else {
        return std::future::pending().await;
    };
    let mut wait = shortest;
    loop {
        tokio::time::sleep(wait).await;
        let Some((phase, since)) = progress.map(Progress::get) else { return TIMED_OUT };
        let silence = Clock::system().monotonic().since(since);
        let upload_limit = upload_limit.filter(|_| phase == Phase::AwaitsClient);
        wait = shortest;
        for (limit, refusal) in [(limit, TIMED_OUT), (upload_limit, SLOW_UPLOAD)] {
            match limit {
                Some(limit) if silence >= limit => return refusal,
                Some(limit) => wait = wait.min(limit - silence),
                None => {}
            }
        }
    }
}
