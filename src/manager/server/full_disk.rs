//! Responds on the API port of a manager that waits for disk space, so that its cause shows from outside.

use axum::response::Response;
use quorate_pki::Profile;
use quorate_wire::status::{ApiError, Reason};
use tonic::{Status, service::Routes};

use crate::{config::ManagerConfig, request::RETRY_AFTER};

/// Refuses every call with the cause, until it is dropped. Returns at once if the port cannot be opened.
pub async fn report_full_disk(config: &ManagerConfig) {
    let Ok(listener) = config.security.listen(Profile::Api, config.api.listen).await else { return };
    // Without a state it cannot authenticate the caller, so it names no path.
    let text = format!("manager {} cannot run, because its disk is full: free some space there", config.name);
    let error = ApiError::new(Reason::ShuttingDown, text).with("manager", &config.name).after(RETRY_AFTER);
    let refuse = move || std::future::ready::<Response>(Status::from(error.clone()).into_http());
    let routes = Routes::from(axum::Router::new().fallback(refuse));
    let _connections = CloseOnDrop(listener.connections());
    let server = config.security.server(Profile::Api).add_routes(routes);
    if let Err(error) = server.serve_with_incoming(listener.incoming()).await {
        tracing::debug!(%error, "cannot report the full disk on the API port");
    }
}

/// A connection outlives its server, and would go on refusing calls after the manager has started.
struct CloseOnDrop(quorate_pki::Connections);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.list().iter().for_each(quorate_pki::Connection::close);
    }
}
