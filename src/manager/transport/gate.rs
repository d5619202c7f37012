//! Admits only nodes to the agent port and only managers to the peer port, and closes the connections of keys that
//! have lost their access.

use std::{convert::Infallible, time::Duration};

use axum::{
    extract::Request,
    http::{Extensions, request::Parts},
    middleware::map_request,
    response::Response,
};
use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::Revision;
use quorate_pki::{Certificate, Connection, Connections, Identity, Profile, Role, Tls};
use quorate_state::{
    Resource as _, State,
    pb::{CaAuthority, CaNode},
};
use quorate_wire::{
    agent::StatePosition,
    status::{ApiError, Reason},
};
use tokio::sync::watch;
use tonic::{Status, metadata::MetadataMap, service::Routes};

use crate::{
    access::certificate::{Peer, holder, is_ahead, refused},
    core::Core,
    request::RETRY_AFTER,
};

/// The minimum time between checks for changes.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// The minimum time between checks for the leader's silence.
const MIN_NAP: Duration = Duration::from_millis(250);
/// How often connections are checked for expired user certificates.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The silence of the leader after which nodes are sent elsewhere. Most elections are over by then, and need not
/// compete with every node reconnecting.
const ISOLATION: Duration = Duration::from_secs(1);

/// Guards the ports of a manager that uses TLS.
#[derive(Clone)]
pub(crate) struct Gate {
    core: Core,
    tls: Tls,
    /// The revision of the last change to a root, a role or a key's validity.
    pub(crate) changed: watch::Sender<Option<Revision>>,
    /// Whether this manager was removed or has lost its leader, so that it would miss such a change.
    pub(crate) isolated: watch::Sender<bool>,
}

impl Gate {
    /// Starts watching the listeners' connections. Returns `None` in a plaintext mode.
    pub(crate) fn start(
        core: &Core,
        listeners: [(Profile, Connections); 3],
        group: &TaskGroup,
    ) -> Option<Self> {
        let gate = Self {
            core: core.clone(),
            tls: core.security.tls()?.clone(),
            changed: watch::Sender::default(),
            isolated: watch::Sender::default(),
        };
        group.spawn(TaskKind::critical("revocations"), gate.clone().follow(listeners));
        Some(gate)
    }

    /// Guards the services of the agent port.
    pub(crate) fn agents(&self, routes: Routes) -> Routes {
        self.guard(Profile::Agent, routes)
    }

    /// Guards the services of the peer port.
    pub(crate) fn peers(&self, routes: Routes) -> Routes {
        self.guard(Profile::Peer, routes)
    }

    fn guard(&self, port: Profile, routes: Routes) -> Routes {
        let gate = std::sync::Arc::new(self.clone());
        let check = move |mut request: Request| {
            let checked = gate.check(port, request.extensions_mut());
            let gate = gate.clone();
            async move {
                let Err(error) = checked else { return Ok(request) };
                Box::pin(gate.hear_refused(port, request.into_parts().0)).await;
                Err::<_, Response>(Status::from(error).into_http())
            }
        };
        routes.into_axum_router().layer(map_request(check)).into()
    }

    /// Lets a refused caller show that this manager was rolled back to before the caller joined.
    async fn hear_refused(&self, port: Profile, request: Parts) {
        let Ok(certificate) = client_certificate(&request.extensions) else { return };
        let node = &self.core.node;
        // A manager that was removed got its certificate before that change of members.
        let is_newer_than_members =
            certificate.revision.is_some_and(|issued| issued > node.members_revision().0);
        if port == Profile::Peer && is_newer_than_members && self.tls.trusts_manager(certificate) {
            node.hear_unregistered_manager(&MetadataMap::from_headers(request.headers)).await;
        } else if let (Some(who), Some(revision)) = (&certificate.identity, certificate.revision)
            && who.role != Role::User
            && is_ahead(&node.view(), certificate)
            && self.tls.trusts(certificate, self.core.clock.now())
        {
            // A certificate does not say who led. If a rolled-back sole voter issued it, it must not stop the others.
            let epoch = node.identity().epoch;
            let seen = StatePosition { epoch, revision, sole_voter: true, ..StatePosition::default() };
            node.lacks(&who.name, seen).await;
        }
    }

    /// Checks a request, and adds the caller's identity to it.
    fn check(&self, port: Profile, extensions: &mut Extensions) -> Result<(), ApiError> {
        let view = self.core.node.view();
        let strict = self.core.security.requires_authentication();
        let certificate = match client_certificate(extensions) {
            Err(_) if !strict => return Ok(()),
            found => found?,
        };
        let identity = self.admit(port, &view, certificate)?;
        if port == Profile::Peer {
            let invited = view.get::<CaNode>(&identity.name).is_some_and(|node| node.joining);
            extensions.insert(quorate_raft::Caller { name: identity.name.clone(), invited });
        } else if identity.role == Role::Agent && !self.is_current(&view, certificate) {
            let text = "the node's certificate has expired or its root was replaced; waiting for its renewal";
            return Err(ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER));
        }
        if let Some(connection) = extensions.get::<Connection>() {
            connection.mark_authenticated();
        }
        extensions.insert(identity);
        Ok(())
    }

    /// Whether a trusted root signed an agent's certificate, and the cluster has not outlived it.
    ///
    /// Only the time that the cluster has run counts. An agent renews by its own clock, so it would be locked out, and
    /// marked down, for as long as this manager's clock is wrong.
    fn is_current(&self, view: &State, certificate: &Certificate) -> bool {
        let issued = certificate.issued_at();
        let expires = view.after_running(issued, certificate.not_after.since(issued));
        view.planning_time(self.core.clock.now()) <= expires && self.tls.trusts(certificate, issued)
    }

    /// The holder of a certificate, if it may use the port.
    pub(crate) fn admit(
        &self,
        port: Profile,
        view: &State,
        certificate: &Certificate,
    ) -> Result<Identity, ApiError> {
        let registered =
            holder(view, certificate, self.core.clock.now()).and_then(|Peer { name, role, id, .. }| {
                match (port, role) {
                    (_, Role::Manager) | (Profile::Agent, Role::Agent) | (Profile::Api, Role::User) => {
                        Ok(Identity { name, role, id })
                    }
                    _ => Err(ApiError::new(
                        Reason::PermissionDenied,
                        format!("{role} {name} may not use the {port} port"),
                    )),
                }
            });
        registered.or_else(|error| {
            // A manager that is behind can learn of a new manager only from the log that one sends it.
            let unknown =
                view.authority().is_none() || (port == Profile::Peer && is_ahead(view, certificate));
            let vouched = (unknown && self.tls.trusts_manager(certificate)) || self.is_restored(certificate);
            certificate.identity.clone().filter(|_| vouched).ok_or(error)
        })
    }

    /// Whether this is a Raft member's certificate that was signed offline with the CA key.
    pub(crate) fn is_restored(&self, certificate: &Certificate) -> bool {
        let is_member =
            |who: &Identity| self.core.node.status().members.iter().any(|member| member.name == who.name);
        certificate.revision.is_none()
            && certificate.identity.as_ref().is_some_and(is_member)
            && self.tls.trusts_manager(certificate)
    }

    async fn follow(self, listeners: [(Profile, Connections); 3]) -> Result<(), Infallible> {
        let mut applied = self.core.node.applied();
        let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
        expiry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut nap = MIN_NAP;
        loop {
            let mut has_applied = false;
            let mut due = false;
            tokio::select! {
                Ok(()) = applied.changed() => has_applied = true,
                _ = expiry.tick() => due = true,
                () = tokio::time::sleep(nap) => {}
            }
            let until_isolated = self.core.last_contact().and_then(|ago| ISOLATION.checked_sub(ago));
            nap = until_isolated.unwrap_or_default().max(MIN_NAP);
            let isolated = self.core.node.is_removed() || until_isolated.is_none();
            self.isolated.send_if_modified(|known| std::mem::replace(known, isolated) != isolated);
            let revision = self.core.node.view().stored(CaAuthority::KIND, "").map(|stored| stored.changed);
            let changed =
                self.changed.send_if_modified(|known| std::mem::replace(known, revision) != revision);
            if changed || due {
                listeners.iter().for_each(|(port, connections)| self.close_refused(*port, connections));
            }
            if has_applied {
                tokio::time::sleep(DEBOUNCE).await;
            }
        }
    }

    fn close_refused(&self, port: Profile, connections: &Connections) {
        let open = connections.list();
        let view = self.core.node.view();
        for connection in open {
            // One that never had access stays open for the error response that explains why.
            if let Some(certificate) = connection.certificate().filter(|_| connection.was_authenticated())
                && let Err(reason) = self.admit(port, &view, certificate)
            {
                tracing::debug!(client = %connection.address(), %port, %reason, "closed a connection");
                connection.close();
            }
        }
    }
}

pub(crate) fn client_certificate(extensions: &Extensions) -> Result<&Certificate, ApiError> {
    let certificate = extensions.get::<Connection>().and_then(Connection::certificate);
    certificate.ok_or_else(|| refused("this port requires a node's certificate"))
}
