//! Asks a backend that owes a response for the path of its route, so that no visitor has to find out whether it hangs.

use std::{io, sync::Arc, time::Duration};

use hyper::{
    Request,
    header::{HOST, USER_AGENT},
};
use quorate_base::Clock;

use crate::{
    Route, Shared,
    body::Upload,
    evidence::Probed,
    pool::{Origin, Pool},
    rewrite,
    workers::WorkerId,
};

/// A slow backend recovers its standing with a response within this time.
const TIMEOUT: Duration = Duration::from_secs(10);
/// No worker serves its connection.
const NO_WORKER: WorkerId = WorkerId::MAX;

/// Records the result in the pool's evidence.
pub(crate) fn run(shared: Arc<Shared>, pool: Arc<Pool>, route: &Route) -> impl Future<Output = ()> + use<> {
    let request = request(route, &pool);
    let namespace = route.namespace.clone();
    async move {
        let exchange = async {
            let Some(request) = request else { return Probed::Unsent };
            let origin = Origin { shared: &shared, worker: NO_WORKER, has_alternative: false };
            match pool.probe(origin, &namespace, request).await.map_err(|error| error.kind()) {
                Ok(()) => Probed::Answered,
                Err(io::ErrorKind::QuotaExceeded) => Probed::Unsent,
                Err(
                    io::ErrorKind::TimedOut
                    | io::ErrorKind::HostUnreachable
                    | io::ErrorKind::NetworkUnreachable,
                ) => Probed::Unreachable,
                Err(_) => Probed::Unanswered,
            }
        };
        let probed = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or(Probed::Unanswered);
        pool.evidence.end_probe(probed, Clock::system().monotonic());
    }
}

fn request(route: &Route, pool: &Pool) -> Option<Request<Upload>> {
    let path = if route.path.is_empty() || route.strip_prefix { "/" } else { &route.path };
    let has_own_host = !route.host.is_empty() && !route.host.starts_with('*');
    let host = if has_own_host { route.host.clone() } else { pool.backend.address.to_string() };
    let builder = Request::get(path).header(HOST, host).header(USER_AGENT, "quorate-probe");
    let mut request = builder.body(Upload::default()).ok()?;
    rewrite::adapt(&mut request, &pool.probe_transport()).ok()?;
    Some(request)
}
