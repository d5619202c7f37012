//! `EnrollmentService`. Any manager renews certificates from its own state, so that managers with outdated ones can
//! regain a quorum. Whatever must be written is redirected to the leader.

mod check;
pub(crate) mod departure;

use std::time::Duration;

use quorate_model::BelowFloor;
use quorate_pki::{Certificate, Connection, Identity, JoinToken, Profile, PublicKey, RENEWAL_POLL, Subject};
use quorate_state::{
    Actor, Resource as _, State,
    ca::{authority, unknown_token},
    pb::{AuditContext, CaJoin, CaJoinToken, CaNode, ca_node_update::Change, ca_operation::Kind as Op},
};
use quorate_wire::{
    ca::{
        self as pb,
        enrollment_service_server::{EnrollmentService, EnrollmentServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, server::NamedService as _, service::Routes};

use crate::{
    access::certificate::{node_role, not_ready, refused},
    agents::dispatcher::Dispatcher,
    core::Core,
    keys::ca::{OPERATION_BYTES, bad_request, signer::signer, update_node, views},
    request::{has_user_agent_below_floor, name},
    transport::{
        gate::{Gate, client_certificate},
        intake,
    },
};

/// Implements `EnrollmentService`.
struct EnrollmentApi {
    core: Core,
    gate: Gate,
    dispatcher: Dispatcher,
}

/// Adds the service to the `guarded` routes of the agent port. It checks its own callers, because a joining node has no
/// certificate yet.
pub(crate) fn add_to(guarded: Routes, core: &Core, gate: &Gate, dispatcher: &Dispatcher) -> Routes {
    let api = EnrollmentApi { core: core.clone(), gate: gate.clone(), dispatcher: dispatcher.clone() };
    let enrollment = Routes::new(EnrollmentServiceServer::new(api));
    let enrollment = intake::bound(enrollment, intake::ANONYMOUS_BUDGET_BYTES);
    let path = format!("/{}/{{*rest}}", EnrollmentServiceServer::<EnrollmentApi>::NAME);
    guarded.into_axum_router().route_service(&path, enrollment).into()
}

#[quorate_service_macro::service]
impl EnrollmentService for EnrollmentApi {
    async fn get_root(
        &self,
        _: Request<pb::GetRootRequest>,
    ) -> Result<Response<pb::GetRootResponse>, Status> {
        let root = self.core.view(None).await?.authority().ok_or_else(not_ready)?.root.clone();
        Ok(Response::new(pb::GetRootResponse { root }))
    }

    async fn check_join(
        &self,
        request: Request<pb::CheckJoinRequest>,
    ) -> Result<Response<pb::CheckJoinResponse>, Status> {
        Ok(Response::new(self.check_addresses(&request).await?))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        Ok(Response::new(self.join_node(&request).await?))
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::RenewResponse>, Status> {
        let certificate = client_certificate(request.extensions())?;
        let request = request.get_ref();
        let mut changed = self.gate.changed.subscribe();
        let mut isolated = self.gate.isolated.subscribe();
        let response = self.renewal(certificate, request).await?;
        let current = |now: &pb::Enrollment| now.certificate.is_empty() && now.roots == request.roots;
        if !request.wait
            || !response.redirect.is_empty()
            || !response.enrollment.as_ref().is_some_and(current)
        {
            return Ok(Response::new(response));
        }
        tokio::select! {
            _ = changed.changed() => {}
            _ = isolated.wait_for(|isolated| *isolated) => {}
            () = self.core.leaving.cancelled() => {}
            () = self.core.clock.sleep(RENEWAL_POLL) => {}
        }
        Ok(Response::new(self.renewal(certificate, request).await?))
    }

    async fn leave(&self, request: Request<pb::LeaveRequest>) -> Result<Response<pb::LeaveResponse>, Status> {
        let certificate = client_certificate(request.extensions())?;
        let view = self.core.view(None).await?;
        let who = self.gate.admit(Profile::Agent, &view, certificate)?;
        let redirect = self.leader_address(&view)?;
        // A node stops its agent before it leaves, so a running one is on another machine with the same key.
        let runs_elsewhere = redirect.is_none() && self.dispatcher.has_running_agent(&who.name).await;
        if redirect.is_none() && !runs_elsewhere {
            self.write_audited(audit(&request, "Leave", &who.name, &who.id), Op::Revoke(who.id)).await?;
            departure::record(&self.core, &who.name, Some(PublicKey::of(certificate).id())).await;
        }
        Ok(Response::new(pb::LeaveResponse { redirect: redirect.unwrap_or_default(), runs_elsewhere }))
    }
}

impl EnrollmentApi {
    fn valid_token(&self, view: &State, token: &str) -> Result<JoinToken, ApiError> {
        let token: JoinToken = token.parse().map_err(|error| refused(&bad_request(error).message))?;
        let stored = view.get::<CaJoinToken>(token.id()).filter(|stored| token.matches(&stored.hash));
        quorate_state::ca::check_expiry(stored.ok_or_else(unknown_token)?, self.core.clock.now())?;
        Ok(token)
    }

    async fn join_node(&self, request: &Request<pb::JoinRequest>) -> Result<pb::JoinResponse, ApiError> {
        let pb::JoinRequest { token, name: node, csr } = request.get_ref();
        let view = self.core.view(None).await?;
        let token = self.valid_token(&view, token)?;
        name("name", node)?;
        // Only Quorate calls this service. An older node may still renew, or it would be locked out by its upgrade.
        if has_user_agent_below_floor(request.metadata()) {
            return Err(ApiError::new(
                Reason::WrongState,
                BelowFloor::Agents(vec![node.clone()]).to_string(),
            ));
        }
        let key = PublicKey::from_csr(csr).map_err(bad_request)?;
        if let Some(redirect) = self.leader_address(&view)? {
            return Ok(pb::JoinResponse { enrollment: None, redirect });
        }
        // A locked manager must fail before the name is taken.
        signer(&self.core, &view)?;
        let is_returning =
            departure::is_returning(&view, node, client_certificate(request.extensions()).ok());
        // The flag lets a key take the name of a node that has none.
        let migrating = is_returning || !self.core.security.requires_authentication();
        let join = CaJoin { token_id: token.id().to_owned(), name: node.clone(), id: key.id(), migrating };
        let audit =
            AuditContext { detail: token.role().to_string(), ..audit(request, "Join", node, token.id()) };
        self.write_audited(audit, Op::Join(join)).await?;
        departure::record(&self.core, node, None).await;
        let view = self.core.view(None).await?;
        let certificate = self.issue(&view, node, &key, &[])?;
        Ok(pb::JoinResponse {
            enrollment: Some(views::enrollment(&self.core, &view, certificate)),
            redirect: String::new(),
        })
    }

    async fn renewal(
        &self,
        certificate: &Certificate,
        request: &pb::RenewRequest,
    ) -> Result<pb::RenewResponse, ApiError> {
        let mut view = self.core.node.view();
        if view.authority().is_none()
            || view.applied().index.0 < request.revision
            || self.core.leaving.is_cancelled()
            || !self.core.node.may_serve()
        {
            return Err(not_ready());
        }
        if self.gate.admit(Profile::Agent, &view, certificate).is_err() {
            // Only the latest state proves that a node was removed.
            view = self.core.view(None).await?;
        }
        let who = self.gate.admit(Profile::Agent, &view, certificate)?;
        if self.has_forgotten_role(&view, &who, certificate) {
            return Err(not_ready());
        }
        let leader = self.leader_address(&view);
        let mut response = pb::RenewResponse {
            stale: leader.is_err() || *self.gate.isolated.borrow(),
            ..pb::RenewResponse::default()
        };
        if let Some(operation) = self.unrecorded(&view, &who, certificate) {
            let unregistered = matches!(operation, Op::RegisterManager(_));
            if let Ok(None) = leader {
                let written = self.core.proposer.submit(
                    Actor::Agent(name("name", &who.name)?),
                    None,
                    operation.into(),
                    OPERATION_BYTES,
                );
                written.await.map_err(|error| self.core.write_failed(error))?;
                view = self.core.view(None).await?;
            } else {
                response.redirect = leader.ok().flatten().unwrap_or_default();
                if unregistered {
                    return Ok(response);
                }
            }
        }
        let current = certificate.role() == Some(who.role)
            && certificate.revision.is_some()
            && certificate.names_issuer(&authority(&view)?.root);
        let renewed = match request.reissue || !current {
            true => self.issue(&view, &who.name, &PublicKey::of(certificate), &request.names)?,
            false => String::new(),
        };
        Ok(pb::RenewResponse { enrollment: Some(views::enrollment(&self.core, &view, renewed)), ..response })
    }

    /// Whether the certificate has another role than the state, although nothing has changed that since it was issued.
    /// Then this manager was rolled back, and must not demote the node, which would delete the better store.
    fn has_forgotten_role(&self, view: &State, who: &Identity, certificate: &Certificate) -> bool {
        let (Some(issued), Some(record)) = (certificate.revision, view.stored(CaNode::KIND, &who.name))
        else {
            return false;
        };
        // A restore, which does take roles back, begins with a new membership.
        let last_change = record.changed.max(self.core.node.members_revision());
        certificate.role() != Some(who.role) && last_change.0 <= issued
    }

    /// What the certificate shows that the state lacks: a restored manager's key, or a node's move to the new root.
    fn unrecorded(&self, view: &State, who: &Identity, certificate: &Certificate) -> Option<Op> {
        let ca = view.authority()?;
        let node = view.get::<CaNode>(&who.name).filter(|node| node.id == who.id);
        let generation = ca.generation;
        if node.is_none_or(|node| !node.manager) && self.gate.is_restored(certificate) {
            let name = who.name.clone();
            let id = who.id.clone();
            let created_ms = self.core.clock.now().as_millis();
            return Some(Op::RegisterManager(CaNode {
                name,
                id,
                manager: true,
                joining: false,
                generation,
                created_ms,
            }));
        }
        (node?.generation != generation && certificate.names_issuer(&ca.root))
            .then(|| update_node(&who.name, Change::Generation(generation)))
    }

    /// A certificate chain for a registered node, in the role that `view` gives it.
    fn issue(&self, view: &State, name: &str, key: &PublicKey, hosts: &[String]) -> Result<String, ApiError> {
        let ca = authority(view)?;
        let node = view.get::<CaNode>(name).filter(|node| node.id == key.id());
        let node = node
            .ok_or_else(|| ApiError::new(Reason::StateMoved, format!("node {name} was removed meanwhile")))?;
        let subject = Subject {
            name,
            role: node_role(node.manager),
            key,
            hosts,
            revision: Some(view.applied().index.0),
        };
        let now = self.core.clock.now();
        // Agents judge a manager's certificate by their own clocks, so it must not be born expired if this one is behind.
        let lag = if node.manager { view.possible_lag(now) } else { Duration::ZERO };
        let leaf = signer(&self.core, view)?.issue(subject, now, Duration::from_millis(ca.lifetime_ms) + lag);
        Ok(leaf.map_err(bad_request)? + &ca.cross_certificates.concat())
    }

    /// The leader's agent port, or `None` on the leader.
    fn leader_address(&self, view: &State) -> Result<Option<String>, ApiError> {
        let now = self.core.node.leadership().borrow().clone();
        if now.me {
            return Ok(None);
        }
        let leader =
            now.leader.filter(|_| !self.core.node.is_removed()).and_then(|leader| view.manager(leader.id));
        leader.map(|leader| Some(leader.agent_addr.clone())).ok_or_else(|| self.core.no_leader())
    }

    async fn write_audited(&self, audit: AuditContext, operation: Op) -> Result<(), ApiError> {
        let actor = Actor::Agent(name("name", &audit.target)?);
        let written =
            self.core.proposer.submit_audited(actor, None, operation.into(), OPERATION_BYTES, audit).await;
        written.map(drop).map_err(|error| self.core.write_failed(error))
    }
}

fn audit<T>(request: &Request<T>, action: &str, node: &str, credential: &str) -> AuditContext {
    AuditContext {
        source: request
            .extensions()
            .get::<Connection>()
            .map(|from| from.address().to_string())
            .unwrap_or_default(),
        credential_id: credential.to_owned(),
        action: action.to_owned(),
        target: node.to_owned(),
        ..AuditContext::default()
    }
}
