//! The gRPC health service, which sends the clients of a manager that is not ready to another.
//!
//! A stock client watches the health of its connection, and makes no call while that is not serving. Behind a balancer it
//! has only that one, and would wait for as long as the fault lasts. So the watch ends, and the client starts another. A
//! balancer of calls passes that to a ready manager. If it comes back on the same connection, the balancer is one of
//! connections, and only a new one can lead elsewhere.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use quorate_base::{TaskGroup, sync::lock, time::Mono};
use quorate_pki::Connection;
use tonic::{Request, Response, Status};
use tonic_health::{
    pb::{
        HealthCheckRequest, HealthCheckResponse,
        health_check_response::ServingStatus,
        health_server::{Health, HealthServer},
    },
    server::{HealthReporter, HealthService},
};

use super::{LEADER, READ};
use crate::core::Core;

/// How long a watch lasts once it has reported "not serving". An election is over by then, and a balancer has noticed.
const GRACE: Duration = Duration::from_secs(2);
/// The set of connections is cleared at this size, to drop those that have not asked again.
const MAX_DISMISSED: usize = 4096;

type Statuses = BoxStream<'static, Result<HealthCheckResponse, Status>>;
/// The connections on which a watch was ended.
type Dismissed = Arc<Mutex<BTreeSet<SocketAddr>>>;

pub(crate) struct HealthApi {
    statuses: HealthService,
    core: Core,
    /// Cancelled when the API shuts down, which waits for every open stream.
    calls: TaskGroup,
    dismissed: Dismissed,
}

pub(crate) fn server(reporter: HealthReporter, core: Core, calls: TaskGroup) -> HealthServer<HealthApi> {
    let statuses = HealthService::from_health_reporter(reporter);
    HealthServer::new(HealthApi { statuses, core, calls, dismissed: Dismissed::default() })
}

#[tonic::async_trait]
impl Health for HealthApi {
    type WatchStream = Statuses;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.statuses.check(request).await
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let follows_readiness = ![READ, LEADER].contains(&request.get_ref().service.as_str());
        let connection = request.extensions().get::<Connection>().cloned();
        let statuses = self.statuses.watch(request).await?.into_inner();
        let statuses = statuses.take_until(self.calls.token().clone().cancelled_owned()).boxed();
        let Some(connection) = connection.filter(|_| follows_readiness) else {
            return Ok(Response::new(statuses));
        };
        let has_returned = lock(&self.dismissed).remove(&connection.address());
        let core = self.core.clone();
        let dismissed = self.dismissed.clone();
        let watch = ReadinessWatch { statuses, core, connection, dismissed, has_returned, ends_at: None };
        Ok(Response::new(stream::try_unfold(watch, ReadinessWatch::next).boxed()))
    }
}

struct ReadinessWatch {
    statuses: Statuses,
    core: Core,
    connection: Connection,
    dismissed: Dismissed,
    /// Whether it follows one that was ended on this connection, and has reported nothing yet.
    has_returned: bool,
    /// Set while the status is "not serving".
    ends_at: Option<Mono>,
}

impl ReadinessWatch {
    async fn next(mut self) -> Result<Option<(HealthCheckResponse, Self)>, Status> {
        let now = self.core.clock.monotonic();
        let next = match self.ends_at {
            Some(at) => tokio::time::timeout(at.since(now), self.statuses.next()).await,
            None => Ok(self.statuses.next().await),
        };
        let Some(response) = next.map_err(|_| self.dismiss())?.transpose()? else { return Ok(None) };
        let has_returned = std::mem::take(&mut self.has_returned);
        // A manager that stops finishes its calls, and then closes its connections anyway.
        if response.status() == ServingStatus::Serving || self.core.leaving.is_cancelled() {
            self.ends_at = None;
        } else if has_returned {
            self.connection.close();
        } else {
            self.ends_at.get_or_insert(self.core.clock.monotonic().saturating_add(GRACE));
        }
        Ok(Some((response, self)))
    }

    fn dismiss(&self) -> Status {
        let mut dismissed = lock(&self.dismissed);
        if dismissed.len() >= MAX_DISMISSED {
            dismissed.clear();
        }
        dismissed.insert(self.connection.address());
        Status::unavailable("this manager is not ready; watch another")
    }
}
