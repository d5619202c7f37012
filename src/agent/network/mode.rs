//! Runs the data plane that the cluster's network mode needs.

use std::path::Path;
use std::time::Duration;

use quorate_base::TaskGroup;
use quorate_network::daemon::{self, Supervisor};
use quorate_network::{DataPlane, Desired, Status};
use quorate_wire::common::NetworkSettings;
use tokio::sync::watch;
use tonic::transport::Channel;

use super::Network;
use super::port_owner::Candidate;

/// How long a saved WireGuard tunnel waits for a leader. With the default lease, one refuses a clone within three seconds.
const ADMISSION_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Modes {
    pub(super) network: Network,
    pub(super) supervisor: Option<Supervisor>,
    pub(super) proxy: bool,
    pub(super) simulated: bool,
    pub(super) tasks: TaskGroup,
}

impl Modes {
    /// `session` is the connection to the leader, once that has admitted the agent.
    pub(super) async fn run(&self, mut session: watch::Receiver<Option<Channel>>) {
        // Peers send to whoever has last shaken hands with the node's key, so a clone must not get that far.
        if self.would_restore_wireguard().await {
            let admitted = async { session.wait_for(Option::is_some).await.is_ok() };
            let _in_time = tokio::time::timeout(ADMISSION_WAIT, admitted).await;
        }
        let mut desired = self.network.desired.subscribe();
        let mode =
            |desired: &Desired| desired.map.head.settings.as_ref().map(|settings| settings.mode.clone());
        loop {
            let settings = desired.borrow().map.head.settings.clone();
            let current = settings.as_ref().map(|settings| settings.mode.clone());
            let serve = async {
                // Until the mode is known, a running daemon is left alone.
                if let Some(settings) = &settings {
                    Box::pin(self.serve(settings)).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                _ = async { desired.wait_for(|now| mode(now) != current).await.is_ok() } => {}
                () = serve => {}
            }
            self.network.status.send_replace(Status::default());
        }
    }

    /// Whether the saved map has a WireGuard tunnel that no daemon is serving, as after a boot.
    async fn would_restore_wireguard(&self) -> bool {
        let Some(supervisor) = &self.supervisor else { return false };
        let settings = self.network.desired.borrow().settings();
        settings.is_overlay() && settings.is_wireguard() && daemon::status(&supervisor.dir).await.is_err()
    }

    async fn serve(&self, settings: &NetworkSettings) {
        let desired = self.network.desired.subscribe();
        let status = &self.network.status;
        match (&self.supervisor, settings.is_overlay()) {
            (Some(supervisor), true) => return supervisor.run(desired, status).await,
            (Some(supervisor), false) => remove_overlay(&supervisor.dir).await,
            (None, true) if self.simulated => {
                let address = desired.borrow().node.config.address;
                status.send_modify(|status| status.address = address);
            }
            (None, true) => {
                let problem =
                    "this agent supports bridge mode only: set up the node with quorate cluster join";
                status.send_modify(|status| status.problem = Some(problem.to_owned()));
            }
            (None, false) => {}
        }
        if settings.is_bridge() && self.proxy {
            Box::pin(self.share_ports()).await;
        } else if settings.is_enabled() {
            self.acknowledge_maps().await;
        }
    }

    /// Serves the ports of bridge mode, except while another agent on this machine does.
    async fn share_ports(&self) {
        let Network { desired, status, following, .. } = &self.network;
        let map_source = || {
            let is_following = *following.borrow();
            is_following.then(|| desired.borrow().map.head.manager_addresses.join(","))
        };
        let cluster_id = desired.borrow().map.head.cluster_id.clone();
        let listen = desired.borrow().listen();
        let candidate = Candidate::new(&cluster_id, listen, &map_source);
        let mut serves = candidate.serves();
        let follow_choice = async {
            loop {
                let is_serving = *serves.borrow_and_update();
                let work = async {
                    if is_serving {
                        DataPlane::userspace(status.clone(), &self.tasks).run(desired.subscribe()).await;
                    } else {
                        self.acknowledge_maps().await;
                    }
                };
                tokio::select! {
                    biased;
                    _ = serves.changed() => {}
                    () = work => return,
                }
                status.send_replace(Status::default());
            }
        };
        // The choice comes first, so that an agent that is alone acknowledges no map before it has opened the ports.
        tokio::select! {
            biased;
            never = candidate.run() => match never {},
            () = follow_choice => {}
        }
    }

    /// With nothing to program, every map is applied as it arrives.
    async fn acknowledge_maps(&self) {
        let mut desired = self.network.desired.subscribe();
        desired.mark_changed();
        while desired.changed().await.is_ok() {
            let version = desired.borrow().map.version();
            self.network.status.send_modify(|status| status.applied = Some(version));
        }
    }
}

/// Stops the daemon of `dir`, and undoes its changes to the host.
pub(super) async fn remove_overlay(dir: &Path) {
    if let Err(error) = daemon::remove(dir).await {
        tracing::error!(error, "cannot remove the overlay network from this host");
    }
}
