//! A manager without ports, threads and agents, for the simulation of consensus (`--cfg quorate_sim`, see raft-tests).

use futures::Stream;
use quorate_base::{Clock, tasks::TaskGroup};
use quorate_model::{Name, Settings};
use quorate_raft::{Baseline, Node, Setup, StartError};
use quorate_wire::api::{WatchRequest, WatchResponse, job_service_server::JobServiceServer};
use tokio::sync::watch;
use tonic::{Status, service::Routes};

use crate::{
    agents::dispatcher::Dispatcher,
    api::JobApi,
    config::{COMPARE, RESYNC, WatchLimits},
    core::{Core, key_store::KeyStore, routing::Router},
    leader::{Duties, DutiesConfig},
    relay::Relays,
    transport::rpc,
    watch::{WatchApi, hub::Hub},
};

/// A cheaply cloneable handle to a manager that is called in process.
#[derive(Clone)]
pub struct Replica {
    /// The shared state.
    pub core: Core,
    /// The job service.
    pub jobs: JobApi,
    watches: WatchApi,
}

impl Replica {
    /// Starts the Raft node, services and duties. Also returns the initial state and a subscription to all later
    /// updates.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start(name: Name, setup: Setup, group: &TaskGroup) -> Result<(Self, Baseline), StartError> {
        let clock = Clock::system();
        let security = setup.security.clone();
        let watching = group.clone();
        let watch = move |baseline: Baseline| {
            let Baseline { state, updates, applied } = &baseline;
            let same =
                Baseline { state: state.clone(), updates: updates.resubscribe(), applied: applied.clone() };
            (Hub::start(same, &WatchLimits::DEFAULT, &watching), baseline)
        };
        let (node, (hub, baseline)) = Node::start_watched(setup, group, watch).await?;
        let core = Core::start(name, node, security, KeyStore::default(), clock, group);
        let (leading, duties_on) = watch::channel(None);
        let dispatcher = Dispatcher::new(core.clone(), duties_on, RESYNC);
        let router = Router::new(core.clone());
        let relays = Relays::new(core.clone(), router.clone(), dispatcher.clone(), group.clone());
        let jobs = JobApi::new(core.clone(), router, relays);
        let watches = WatchApi::new(core.clone(), hub, WatchLimits::DEFAULT, group.clone());
        let duties = DutiesConfig { initial: Settings::default(), compare: COMPARE };
        Duties::start(core.clone(), dispatcher, duties, leading, group);
        Ok((Self { core, jobs, watches }, baseline))
    }

    /// Opens a watch as a client would.
    ///
    /// # Errors
    /// As `WatchService`.
    pub async fn watch(
        &self,
        request: &WatchRequest,
    ) -> Result<impl Stream<Item = Result<WatchResponse, Status>>, Status> {
        Ok(self.watches.watch_decoded(request).await?)
    }

    /// The services that other managers forward to.
    #[must_use]
    pub fn service(&self) -> Routes {
        let routes = Routes::new(JobServiceServer::new(self.jobs.clone()));
        rpc::measured(routes, self.core.name.clone(), self.core.clock.clone())
    }
}
