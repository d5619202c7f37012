//! Authentication, authorization and audit for the API port.
//!
//! ```text
//! gRPC, gRPC-Web, Connect, SSE ──▶ front ──▶ guard ──▶ handler ──▶ proposer (adds the audit context)
//!                                    │         │          └─ router (forwards the caller)
//!                          caller, limits    intake, rules
//! ```
//!
//! The guard refuses a method that has no rule. It runs the handler with the [`call::Call`] as a task-local value, so
//! handlers take no part. Plaintext modes have no guard.

mod admin_api;
mod audit_api;
mod auth_api;
mod body;
mod call;
mod caller;
mod check;
mod front;
mod guard;
pub(crate) mod limits;
mod recorder;
mod rules;

use quorate_base::tasks::TaskGroup;
use quorate_wire::{
    api::{
        admin_service_server::AdminServiceServer, audit_service_server::AuditServiceServer,
        auth_service_server::AuthServiceServer,
    },
    status::{ApiError, Reason},
};
use tonic::{codec::CompressionEncoding::Gzip, service::Routes};

pub(crate) use self::call::{
    actor, allows, already_audited, as_current_call, audit_context, audit_start, authorize_step, caller_key,
    can_see_task, check_spec, check_users_of, current, forward_caller, grants, is_confined,
};
pub(crate) use self::front::{Admitted, Front};
use self::{admin_api::AdminApi, audit_api::AuditApi, auth_api::AuthApi, recorder::Recorder};
use crate::{core::Core, dispatcher::Dispatcher, intake, routing::Router};

/// Adds this module's services to `api` and, with TLS, puts all of them behind the guard.
pub(crate) fn serve(
    api: Routes,
    core: &Core,
    router: &Router,
    dispatcher: &Dispatcher,
    admin: axum::Router,
    front: &Front,
    group: &TaskGroup,
) -> Routes {
    let auth = AuthApi { core: core.clone(), router: router.clone() };
    let audit = AuditApi { core: core.clone(), router: router.clone() };
    let admin = AdminApi {
        core: core.clone(),
        router: router.clone(),
        dispatcher: dispatcher.clone(),
        routes: admin,
    };
    let api = api
        .add_service(AuthServiceServer::new(auth).accept_compressed(Gzip))
        .add_service(AuditServiceServer::new(audit.clone()).accept_compressed(Gzip))
        .add_service(AdminServiceServer::new(admin).accept_compressed(Gzip));
    match core.security.tls() {
        Some(_) => guard::protect(api, core.clone(), front.clone(), Recorder::start(audit, group)),
        None => intake::bound(api, intake::BUDGET_BYTES),
    }
}

/// Refuses a feature that would suggest a protection that plaintext modes do not have.
fn require_tls(core: &Core, feature: &str) -> Result<(), ApiError> {
    if core.security.tls().is_some() {
        return Ok(());
    }
    let text = format!(
        "this cluster runs in plain text and does not authenticate callers, so it has no {feature}: move it to \
         mTLS first (docs/operate/security.md)"
    );
    Err(ApiError::new(Reason::WrongState, text))
}
