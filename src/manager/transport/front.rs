//! The first layer of every protocol on the API port. It decides from the headers alone, so a caller that it refuses has
//! no body read.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::http::{header, request::Parts};
use quorate_pki::Connection;
use quorate_wire::status::{ApiError, Reason};
use tonic::Code;
use tracing::warn;

use crate::{
    access::{
        caller::{self, CALLER, Caller, Credential},
        limits::{Limiter, Rate},
        rules::{HEALTH_CHECK, PUBLIC},
    },
    core::Core,
    request::RETRY_AFTER,
    transport::intake::{self, ANONYMOUS_BUDGET_BYTES, Account, BUDGET_BYTES, Budget, Charge},
};

/// Requests per second of a credential that is not an administrator's. A burst may be twice as large.
const DEFAULT_RATE: u32 = 1000;
/// Failed authentications per source address.
const FAILURES: Rate = Rate { interval: Duration::from_millis(10), burst: 1000 };
/// Log lines about them, for all addresses together.
const FAILURE_LINES: Rate = Rate { interval: Duration::from_secs(1), burst: 10 };
/// Time limit for catching up with the leader before a refusal.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(1);
/// What a connection or a public call is charged while it is open. This gives a credential a quarter of the port's
/// connections at most.
pub(super) const OPEN_BYTES: usize = 32 << 10;

/// Authenticates and rate-limits requests, and gives each an account for its memory.
#[derive(Clone)]
pub(crate) struct Front {
    /// `None` in plaintext modes.
    authenticator: Option<Arc<Authenticator>>,
    budget: Budget,
    /// Separate, so that an administrator can always revoke the others.
    admins: Budget,
    anonymous: Budget,
}

struct Authenticator {
    core: Core,
    requests: Limiter<Credential>,
    failures: Limiter<IpAddr>,
    failure_lines: Limiter<()>,
}

/// The front's decision, which travels with the request. A refusal is answered by the guard, so that it has the same form
/// and is counted in the same way in every protocol.
#[derive(Clone)]
pub(super) struct Decision(pub(super) Result<Option<Caller>, ApiError>);

/// A request that may be read.
pub(crate) struct Admitted {
    pub(crate) account: Account,
    /// Whether its caller is anyone but an administrator.
    pub(crate) is_limited: bool,
    /// What it holds until its response ends.
    pub(crate) charge: Option<Charge>,
}

/// A front without authentication.
impl Default for Front {
    fn default() -> Self {
        Self {
            authenticator: None,
            budget: Budget::new(BUDGET_BYTES),
            admins: Budget::new(BUDGET_BYTES),
            anonymous: Budget::new(ANONYMOUS_BUDGET_BYTES),
        }
    }
}

impl Front {
    pub(crate) fn new(core: &Core) -> Self {
        let authenticator = core.security.tls().map(|_| Authenticator {
            core: core.clone(),
            requests: Limiter::new(),
            failures: Limiter::new(),
            failure_lines: Limiter::new(),
        });
        Self { authenticator: authenticator.map(Arc::new), ..Self::default() }
    }

    /// Adds its decision to the request. `None` means that the request is refused, and must be passed on without its body.
    pub(crate) async fn admit(&self, parts: &mut Parts) -> Option<Admitted> {
        let (decision, admitted) = match self.decide(parts).await {
            Ok((caller, admitted)) => (Ok(caller), Some(admitted)),
            Err(error) => (Err(error), None),
        };
        parts.extensions.insert(Decision(decision));
        admitted.inspect(|admitted| drop(parts.extensions.insert(admitted.account.clone())))
    }

    /// The account of a request without credentials.
    pub(super) fn anonymous_account(&self, parts: &Parts) -> Account {
        self.anonymous.account(intake::address_of(&parts.extensions))
    }

    /// Counts a failed authentication on a route that checks its own credentials.
    pub(super) fn count_failure(&self, parts: &Parts) -> Result<(), ApiError> {
        match (&self.authenticator, parts.extensions.get::<Connection>()) {
            (Some(authenticator), Some(connection)) => authenticator.count_failure(connection.address().ip()),
            _ => Ok(()),
        }
    }

    async fn decide(&self, parts: &Parts) -> Result<(Option<Caller>, Admitted), ApiError> {
        let Some(authenticator) = &self.authenticator else {
            let account = self.budget.account(intake::address_of(&parts.extensions));
            return Ok((None, Admitted { account, is_limited: false, charge: None }));
        };
        if PUBLIC.contains(&parts.uri.path()) {
            let account = self.anonymous_account(parts);
            // A load balancer's check must pass whatever the clients behind its address do.
            let is_free = parts.uri.path() == HEALTH_CHECK;
            let charge = (!is_free).then(|| account.charge(OPEN_BYTES)).transpose()?;
            return Ok((None, Admitted { account, is_limited: !is_free, charge }));
        }
        let Some(connection) = parts.extensions.get::<Connection>() else {
            return Err(ApiError::new(Reason::Internal, "the request has no connection"));
        };
        let caller = authenticator.authenticate(parts, connection).await?;
        let is_limited = !caller.grants.is_admin();
        let budget = if is_limited { &self.budget } else { &self.admins };
        let account = budget.account(caller.key());
        // The manager that forwarded the call has counted it, and owns the connection.
        if !parts.headers.contains_key(CALLER) {
            authenticator.limit_rate(&caller)?;
            if is_limited {
                connection.attach_once(|| account.charge(OPEN_BYTES))?;
            }
        }
        connection.mark_authenticated();
        Ok((Some(caller), Admitted { account, is_limited, charge: None }))
    }
}

impl Authenticator {
    /// Uses the local state, so that it is cheap and works without a quorum.
    async fn authenticate(&self, parts: &Parts, connection: &Connection) -> Result<Caller, ApiError> {
        let core = &self.core;
        let required = core.security.requires_authentication();
        let attempt = || {
            caller::authenticate(&core.node.view(), connection, &parts.headers, required, core.clock.now())
        };
        let mut error = match attempt() {
            Ok(caller) => return Ok(caller),
            Err(error) => error,
        };
        let source = connection.address();
        let now = core.clock.monotonic();
        self.count_failure(source.ip())?;
        // The credential may be newer than this manager's state.
        if parts.headers.contains_key(header::AUTHORIZATION) || connection.certificate().is_some() {
            if !catch_up(core).await {
                let text = match core.node.pending_rejoin() {
                    Some(why) => format!("this manager cannot check credentials, because {why}"),
                    None => {
                        format!("no leader is available to confirm this manager's result: {}", error.message)
                    }
                };
                return Err(ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER));
            }
            error = match attempt() {
                Ok(caller) => return Ok(caller),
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

    fn count_failure(&self, address: IpAddr) -> Result<(), ApiError> {
        self.failures.admit(address, FAILURES, self.core.clock.monotonic()).map(drop).map_err(|wait| {
            ApiError::new(Reason::Overloaded, "too many failed authentications from this address").after(wait)
        })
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
}

/// Waits until this manager's state is current, and returns whether it is.
pub(super) async fn catch_up(core: &Core) -> bool {
    let read = Box::pin(core.node.read_index());
    matches!(tokio::time::timeout(core.cluster_wait(CATCH_UP_DEADLINE), read).await, Ok(Ok(_)))
}
