//! Asks another manager about itself, which needs no leader.

use std::time::Duration;

use quorate_pki::Profile;
use quorate_wire::api::{
    GetManagerCheckupRequest, GetManagerCheckupResponse,
    notification_service_client::NotificationServiceClient,
};

use crate::core::Core;

const TIMEOUT: Duration = Duration::from_secs(3);

/// `None` if that manager does not respond.
pub(crate) async fn ask(core: &Core, manager: &str) -> Option<GetManagerCheckupResponse> {
    let channel = core.security.dialer(Profile::Api, &core.api_address(manager)).ok()?.connect_lazy();
    let mut client = NotificationServiceClient::new(channel);
    let call = client.get_manager_checkup(GetManagerCheckupRequest {});
    let response = tokio::time::timeout(TIMEOUT, call).await.ok()?.ok()?.into_inner();
    // The address may be that of a load balancer.
    let is_own = response.meta.as_ref().is_some_and(|meta| meta.manager == manager);
    is_own.then_some(response)
}
