//! The services of `quorate.api.v1`, one module each.
//!
//! A module has a `server` function and lists the requests that the leader serves. `docs/internals/adding-an-rpc.md`
//! describes how to add a method.

mod admin;
mod audit;
mod auth;
mod batch;
mod ca;
mod clock_notice;
mod cluster;
mod common;
mod containers;
mod deployments;
mod dns;
mod floating_addresses;
mod gateway_certificates;
mod images;
mod job_files;
mod jobs;
mod keyring;
mod networks;
mod nodes;
mod notifications;
mod preemption;
mod process_notices;
mod quotas;
mod raft_status;
mod scheduling;
mod secrets;
mod snapshots;
mod sources;
mod stacks;
mod survival;
mod tasks;
mod transfers;
mod volumes;
mod watch;

use std::sync::Arc;

use quorate_base::tasks::TaskGroup;
use tonic::service::Routes;

pub(crate) use self::audit::delivery::start_recorder;
pub use self::jobs::JobApi;
use crate::{
    agents::dispatcher::Dispatcher,
    blobs::{Blobs, replication::Replicator},
    config::ManagerConfig,
    core::{Core, routing::Router},
    relay::Relays,
    watch::hub::Hub,
};

/// The parts of a manager from which its services are built.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a ManagerConfig,
    pub(crate) core: &'a Core,
    pub(crate) router: &'a Router,
    pub(crate) dispatcher: &'a Dispatcher,
    pub(crate) relays: &'a Relays,
    pub(crate) hub: &'a Hub,
    pub(crate) blobs: &'a Arc<Blobs>,
    pub(crate) replicator: &'a Replicator,
    /// The routes of the admin port, including those that it does not expose.
    pub(crate) admin_routes: &'a axum::Router,
    /// The advertised address of the admin port.
    pub(crate) admin_address: String,
    /// For work that outlives a handler. It ends with the manager.
    pub(crate) calls: &'a TaskGroup,
}

/// Every service. Each accepts gzip, which some clients use by default. tonic applies a size limit to the decompressed
/// message too.
pub(crate) fn routes(context: &Context<'_>) -> Routes {
    Routes::default()
        .add_service(admin::server(context))
        .add_service(audit::server(context))
        .add_service(auth::server(context))
        .add_service(batch::server(context))
        .add_service(ca::server(context))
        .add_service(cluster::server(context))
        .add_service(containers::server(context))
        .add_service(deployments::server(context))
        .add_service(dns::server(context))
        .add_service(floating_addresses::server(context))
        .add_service(gateway_certificates::server(context))
        .add_service(images::server(context))
        .add_service(job_files::server(context))
        .add_service(jobs::server(context))
        .add_service(keyring::server(context))
        .add_service(networks::server(context))
        .add_service(nodes::server(context))
        .add_service(notifications::server(context))
        .add_service(preemption::server(context))
        .add_service(quotas::server(context))
        .add_service(raft_status::server(context))
        .add_service(scheduling::server(context))
        .add_service(secrets::config_server(context))
        .add_service(secrets::server(context))
        .add_service(snapshots::server(context))
        .add_service(sources::server(context))
        .add_service(stacks::server(context))
        .add_service(tasks::server(context))
        .add_service(transfers::server(context))
        .add_service(volumes::server(context))
        .add_service(watch::server(context))
}
