//! What the managers find wrong with sites, for the commands that show a status.

use quorate_wire::api::{GatewayRoute, GetGatewayRequest, GetGatewayResponse, StackCondition};

use super::context::Context;

/// The routes that have conditions. Empty if the caller may not ask.
pub(crate) async fn with_conditions(context: &Context, namespace: String) -> GetGatewayResponse {
    let request =
        GetGatewayRequest { namespace, read: context.read(), include_routes: true, only_conditions: true };
    context.client.get_gateway(request).await.unwrap_or_default()
}

/// The conditions of these routes. Those that several share are listed once.
pub(crate) fn distinct<'a>(routes: impl Iterator<Item = &'a GatewayRoute>) -> Vec<&'a StackCondition> {
    let mut all = Vec::new();
    for condition in routes.flat_map(|route| &route.conditions) {
        if !all.contains(&condition) {
            all.push(condition);
        }
    }
    all
}
