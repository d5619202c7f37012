//! Puts the services behind their transport layers, and serves the four ports.

use std::sync::Arc;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_pki::{ListenError, Listener, Profile};
use quorate_wire::agent::agent_service_server::AgentServiceServer;
use tonic::{codec::CompressionEncoding::Gzip, service::Routes};
use tracing::error;

use super::{Listeners, StartError, floating_names, observer, threads::Threads};
use crate::{
    agents::{dispatcher::Dispatcher, enrollment, network_map::MapService, proxy, volumes},
    api::{self, Context},
    backups,
    blobs::{Blobs, replication::Replicator},
    config::ManagerConfig,
    core::{Core, routing::Router},
    keys,
    relay::Relays,
    transport::{
        admin,
        front::Front,
        gate::Gate,
        guard, health, hold, http,
        intake::{self, MAX_AGENT_MESSAGE},
        port_use, rpc,
    },
};

/// Builds the services and starts the servers.
pub(super) async fn serve(
    config: &ManagerConfig,
    core: &Core,
    dispatcher: &Dispatcher,
    listeners: Listeners,
    sources: admin::Sources,
    threads: &Threads,
    (group, calls): (&TaskGroup, &TaskGroup),
) -> Result<(), StartError> {
    let reporter = tonic_health::server::HealthReporter::new();
    let health_service = health::watches::server(reporter.clone(), core.clone(), calls.clone());
    health::not_serving(&reporter).await;
    let describe = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(quorate_wire::PUBLIC_DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let reflection = describe().build_v1()?;
    let alpha_reflection = describe().build_v1alpha()?;

    let router = Router::new(core.clone());
    let relays = Relays::new(core.clone(), router.clone(), dispatcher.clone(), calls.clone());
    let hub = sources.hub.clone();
    let blobs = Arc::new(Blobs::new(config.data_dir.join("blobs")));
    let replicator = Replicator::start(core, &blobs, group);
    let admin_routes = admin::routes(core.clone(), sources, group.clone());
    let context = Context {
        config,
        core,
        router: &router,
        dispatcher,
        relays: &relays,
        hub: &hub,
        blobs: &blobs,
        replicator: &replicator,
        admin_routes: &admin_routes,
        admin_address: config.admin.advertised(listeners.admin.local_addr()),
        calls,
    };
    let api = hold::until_floor(api::routes(&context), core.clone());
    // Without the health service, whose checks never stop.
    let api = port_use::reported(api, core.node.clone())
        .add_service(health_service.accept_compressed(Gzip))
        .add_service(reflection.accept_compressed(Gzip))
        .add_service(alpha_reflection.accept_compressed(Gzip));
    let front = Front::new(core);
    // Plaintext modes authenticate nobody, so they only bound the requests' memory.
    let api = match core.security.tls() {
        Some(_) => guard::protect(api, core.clone(), front.clone(), api::start_recorder(&context, group)),
        None => intake::bound(api, intake::BUDGET_BYTES),
    };
    let (agents, peers) = node_routes(&context, &listeners, group);
    let agents = port_use::reported(agents, core.node.clone());

    keys::start(core, group);
    backups::start(core, config.backup.as_ref(), group);
    observer::start(core.node.clone(), group);
    floating_names::start(core, group);

    let measured = |routes| rpc::measured(routes, core.name.clone(), core.clock.clone());
    let api = http::routes_for(
        measured(api),
        &core.security,
        http::Origins::of(core),
        front.clone(),
        calls.clone(),
    );
    let api = http::hooks::add_to(api, core, &router, front, calls.clone());
    threads
        .api
        .within(|| listeners.api.moved_here().map(|listener| spawn_api(config, api, listener, calls)))?;
    spawn_grpc(config, Profile::Agent, "agent server", measured(agents), listeners.agents, group);
    threads.consensus.within(|| {
        let listener = listeners.raft.moved_here()?;
        spawn_grpc(config, Profile::Peer, "peer server", measured(peers), listener, group);
        Ok::<_, ListenError>(())
    })?;
    let exposed = admin::exposed(admin_routes, &core.security);
    quorate_telemetry::admin::serve(listeners.admin.into_tcp(), exposed, group);
    health::follow(core, reporter, group);
    Ok(())
}

/// The services of the agent port and of the peer port.
fn node_routes(context: &Context<'_>, listeners: &Listeners, group: &TaskGroup) -> (Routes, Routes) {
    let Context { core, dispatcher, blobs, replicator, .. } = *context;
    let sessions = AgentServiceServer::new(dispatcher.clone()).max_decoding_message_size(MAX_AGENT_MESSAGE);
    let agents = Routes::new(sessions)
        .add_service(dispatcher.secret_service())
        .add_service(MapService::server(core, dispatcher))
        .add_service(proxy::server(core, dispatcher, group))
        .add_service(volumes::server(core, blobs, dispatcher));
    // Inside the gate, which refuses a caller before any of its messages is read.
    let agents = intake::bound(agents, intake::BUDGET_BYTES);
    let peers = Routes::new(core.node.service())
        .add_service(keys::exchange::server(core))
        .add_service(replicator.server());
    let ports = [
        (Profile::Api, &listeners.api),
        (Profile::Agent, &listeners.agents),
        (Profile::Peer, &listeners.raft),
    ];
    match Gate::start(core, ports.map(|(port, listener)| (port, listener.connections())), group) {
        Some(gate) => (enrollment::add_to(gate.agents(agents), core, &gate, dispatcher), gate.peers(peers)),
        None => (agents, peers),
    }
}

/// Serves the API until `calls` is cancelled, then sends GOAWAY and finishes in-flight requests.
fn spawn_api(config: &ManagerConfig, routes: Routes, listener: Listener, calls: &TaskGroup) {
    let mut server = config.security.server(Profile::Api);
    let over = calls.clone();
    calls.spawn(TaskKind::critical("api server").drains(), async move {
        let over = async move { over.cancelled().await };
        log_exit(
            "api server",
            server.add_routes(routes).serve_with_incoming_shutdown(listener.incoming(), over).await,
        )
    });
}

fn spawn_grpc(
    config: &ManagerConfig,
    profile: Profile,
    name: &'static str,
    routes: Routes,
    listener: Listener,
    group: &TaskGroup,
) {
    let mut server = config.security.server(profile);
    group.spawn(TaskKind::critical(name), async move {
        log_exit(name, server.add_routes(routes).serve_with_incoming(listener.incoming()).await)
    });
}

/// Logs why a server ended.
fn log_exit<E: std::fmt::Display>(server: &'static str, served: Result<(), E>) -> Result<(), E> {
    served.inspect_err(|error| error!(%error, server, "server failed"))
}
