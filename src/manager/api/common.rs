//! What the services share: admission, version checks, dry runs, and the results of writes.

pub(super) mod admission;
pub(super) mod client_addresses;
pub(super) mod conditions;
pub(super) mod version_gate;
pub(super) mod written;

use std::sync::Arc;

use quorate_model::{Invalid, JobSpec};
use quorate_state::{Command, Envelope, Receipt, Rejection, Request, RequestRecord, State, pb::AuditContext};
use quorate_telemetry::metrics;
use quorate_wire::status::{ApiError, Reason};

use crate::{
    access::{self, principal},
    core::Core,
};

const MAX_ROOTS_BYTES: usize = 64 << 10;

/// Checks the PEM roots that verify a server outside the cluster. Empty means the system's.
pub(super) fn check_roots(path: &str, pem: &str) -> Result<(), Invalid> {
    if pem.len() > MAX_ROOTS_BYTES || pem.contains("PRIVATE KEY") {
        return Err(Invalid::new(path, "must be at most 64 KiB of certificates, without a key"));
    }
    if !pem.is_empty() {
        quorate_pki::site::client_config(pem).map_err(|error| Invalid::new(path, error.to_string()))?;
    }
    Ok(())
}

/// Refuses to restart a one-off job or its task, which would repeat the user's command.
pub(super) fn check_restartable(spec: &JobSpec) -> Result<(), ApiError> {
    if spec.task_options.one_off.is_none() {
        return Ok(());
    }
    let text =
        format!("job {} is a one-off command, which never runs twice: use quorate compose run", spec.name);
    Err(ApiError::new(Reason::WrongState, text))
}

/// The recorded result of an earlier attempt with the same idempotency key.
pub(super) fn replayed(
    view: &State,
    idempotency: Option<&Request>,
) -> Option<Result<Arc<RequestRecord>, Rejection>> {
    let answer = view.replay(&principal(), idempotency?)?;
    if answer.is_ok() {
        access::already_audited();
        metrics::api_idempotent_replays(1);
    }
    Some(answer)
}

/// Applies a command to a copy of the state, without writing anything or consuming a request ID.
///
/// # Errors
/// The state machine's rejection.
pub(super) fn dry_run(core: &Core, command: Command) -> Result<(State, Receipt), ApiError> {
    let mut copy = core.node.view();
    let receipt = apply_to(&mut copy, core.clock.now(), command)?;
    Ok((copy, receipt))
}

/// Applies one of several commands of a dry run.
pub(super) fn apply_to(
    copy: &mut State,
    now: quorate_base::Timestamp,
    command: Command,
) -> Result<Receipt, ApiError> {
    let at = copy.applied();
    let envelope = Envelope {
        proposed_at: now,
        fence: None,
        actor: principal(),
        request: None,
        trace: None,
        // It tells the state machine which caps apply.
        audit: access::is_confined().then(|| Arc::new(AuditContext { confined: true, ..Default::default() })),
        command,
    };
    Ok(quorate_state::apply(copy, at, &envelope).outcome?)
}

/// Refuses a feature that would suggest a protection that plaintext modes do not have.
pub(super) fn require_tls(core: &Core, feature: &str) -> Result<(), ApiError> {
    if core.security.tls().is_some() {
        return Ok(());
    }
    let text = format!(
        "this cluster runs in plain text and does not authenticate callers, so it has no {feature}: move it to \
         mTLS first (docs/operate/security.md)"
    );
    Err(ApiError::new(Reason::WrongState, text))
}
