//! Admin calls that a manager relays.

use quorate_telemetry::admin;
use quorate_wire::agent::AdminOrder;
use quorate_wire::status::{ApiError, Reason};

use crate::task::core::Core;

/// Calls an admin route for a manager, which has authorized the caller. Returns the status and the body.
pub(super) async fn call(core: &Core, order: AdminOrder) -> Result<(u16, prost::bytes::Bytes), ApiError> {
    let routes = core.admin_routes.get().cloned();
    let routes =
        routes.ok_or_else(|| ApiError::new(Reason::Unsupported, "this agent has no admin routes"))?;
    Ok(admin::call(routes, &order.method, &order.path, order.body).await)
}
