//! Plain HTTP for probes, metrics and logs: `/livez /readyz /metrics /config /log-level /logs`.

use axum::Router;
use axum::extract::State as Shared;
use axum::http::HeaderMap;
use axum::response::Response;
use quorate_pki::{Listener, Security};
use quorate_telemetry::logging::LogHandle;
use quorate_telemetry::process::Process;
use quorate_telemetry::{admin, metrics, recorder};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::agent::Agent;
use crate::leader::SessionState;

#[derive(Clone)]
struct Admin {
    node: String,
    session: watch::Receiver<SessionState>,
}

impl Agent {
    /// Serves probes and metrics on `listener` while the agent runs, and the log routes if `log` is given. In a cluster
    /// that authenticates, all but probes and metrics are served only through a manager's API.
    ///
    /// # Errors
    /// The metrics recorder cannot be installed.
    pub fn serve_admin(
        &self,
        listener: Listener,
        log: Option<LogHandle>,
    ) -> Result<(), recorder::InstallError> {
        let loopback = matches!(self.security, Security::PlaintextLoopback);
        let exposure = admin::Exposure::new(self.security.requires_authentication(), loopback);
        let routes = admin::expose(self.admin_routes(log)?, exposure);
        tracing::info!(address = %listener.local_addr(), "admin server listening");
        self.set_admin_address(listener.local_addr().to_string());
        admin::serve(listener.into_tcp(), routes, self.watched().1);
        Ok(())
    }

    /// Serves the admin routes only through the managers' API, for an agent without an admin port.
    ///
    /// # Errors
    /// The metrics recorder cannot be installed.
    pub fn relay_admin(&self, log: Option<LogHandle>) -> Result<(), recorder::InstallError> {
        self.admin_routes(log).map(drop)
    }

    fn admin_routes(&self, log: Option<LogHandle>) -> Result<Router, recorder::InstallError> {
        let process = Process::new(vec![("main", Handle::current().metrics())]);
        let (session, tasks) = self.watched();
        let common = admin::routes(recorder::install()?, process, log, tasks, metrics::manager_gauges);
        let state = Admin { node: self.status().node.to_string(), session };
        let routes = Router::new()
            .route("/livez", admin::probe_route(livez))
            .route("/readyz", admin::probe_route(readyz));
        let routes = routes.with_state(state).merge(admin::settings(self.settings().clone()));
        Ok(self.core.admin_routes.get_or_init(|| routes.merge(common)).clone())
    }
}

impl Admin {
    fn response(&self, headers: &HeaderMap, ok: bool, reason: &str) -> Response {
        admin::probe(headers, ok, reason, || json!({ "ok": ok, "reason": reason, "node": self.node }))
    }
}

async fn livez(Shared(admin): Shared<Admin>, headers: HeaderMap) -> Response {
    admin.response(&headers, true, "alive")
}

/// Ready while a session is established. Tasks keep running without one.
async fn readyz(Shared(admin): Shared<Admin>, headers: HeaderMap) -> Response {
    let session = admin.session.borrow().clone();
    match session {
        SessionState::Connected { leader, .. } => {
            admin.response(&headers, true, &format!("session with {leader}"))
        }
        SessionState::Connecting => admin.response(&headers, false, "no session yet"),
        SessionState::Lost { reason } => admin.response(&headers, false, &format!("no session: {reason}")),
    }
}
