//! Plain HTTP for probes, metrics and logs: `/livez /readyz /metrics /config /log-level /logs`.

use axum::Router;
use axum::extract::State as Shared;
use axum::http::HeaderMap;
use axum::response::Response;
use quorate_base::format_duration;
use quorate_model::Resources;
use quorate_pki::{Listener, Security};
use quorate_telemetry::logging::LogHandle;
use quorate_telemetry::process::Process;
use quorate_telemetry::{admin, metrics, recorder};
use quorate_wire::agent::AdminOrder;
use quorate_wire::status::{ApiError, Reason};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::config::{AgentConfig, OUTAGE_GRACE, Storage};
use crate::runner::Core;
use crate::{Agent, SessionState};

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

/// Calls an admin route for a manager, which has authorized the caller. Returns the status and the body.
pub(crate) async fn call(core: &Core, order: AdminOrder) -> Result<(u16, prost::bytes::Bytes), ApiError> {
    let routes = core.admin_routes.get().cloned();
    let routes =
        routes.ok_or_else(|| ApiError::new(Reason::Unsupported, "this agent has no admin routes"))?;
    Ok(admin::call(routes, &order.method, &order.path, order.body).await)
}

/// The effective settings, keyed as in the configuration file. The destructuring is exhaustive so that each new
/// field is checked for secrets, which must only be shown as set or unset.
pub(crate) fn settings(config: &AgentConfig) -> Value {
    let AgentConfig {
        node,
        storage,
        labels,
        managers,
        security,
        reserved,
        capacity,
        max_tasks,
        runtimes,
        orphan_grace,
        standby_after: _,
        pressure,
        secrets_dir,
        network,
    } = config;
    let data_dir = match storage {
        Storage::Directory(path) => Some(path),
        Storage::Memory => None,
    };
    let amount =
        |amount: &Resources| json!({ "cpu_millis": amount.cpu_millis, "memory": amount.memory_bytes });
    let logs = runtimes.docker.as_ref().map(|docker| docker.logs);
    let logs = logs.or(runtimes.process.as_ref().map(|process| process.logs)).unwrap_or_default();
    let mut network_settings = json!(network.node);
    network_settings["enabled"] = network.enabled.into();
    network_settings["proxy"] = network.proxy.into();
    // Unless it is set, it depends on whether the node was upgraded.
    let is_set = network.upgraded_scope.is_none();
    network_settings["full_map"] =
        is_set.then_some(network.scope == quorate_wire::agent::MapScope::Unspecified).into();
    let docker = runtimes.docker.as_ref();
    json!({
        "node": {
            "name": node.as_str(),
            "data_dir": data_dir,
            "labels": labels,
            "reserved": amount(reserved),
            "capacity": capacity.as_ref().map(amount),
            "max_tasks": max_tasks,
        },
        "managers": managers,
        "runtimes": runtimes.wanted().iter().map(|kind| kind.as_str()).collect::<Vec<_>>(),
        "docker": docker.map(|docker| json!({
            "socket": docker.socket,
            "auth_file": docker.auth_file,
            "outage_grace": format_duration(docker.outage_grace.unwrap_or(OUTAGE_GRACE)),
        })),
        "devices": runtimes.devices,
        "secrets_dir": secrets_dir,
        "network": network_settings,
        "logs": { "max_size": logs.file_bytes, "max_files": logs.files },
        "orphan_grace": format_duration(*orphan_grace),
        "pressure": pressure.map(|pressure| json!({
            "disk_used_percent": pressure.disk_used_percent,
            "disk_free": pressure.disk_free_bytes,
            "memory_available_percent": pressure.memory_available_percent,
        })),
        "tls": { "mode": security.to_string() },
    })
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
