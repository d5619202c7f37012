//! Admits an agent and keeps its node's facts up to date.

use std::{convert::Infallible, time::Duration};

use quorate_base::{Backoff, Rng, sync::lock};
use quorate_model::{BelowFloor, InvalidList, Name, NodeCondition, NodeFacts, NodeId, NodeStatus, task::cut};
use quorate_state::{Actor, Command, Receipt, Rejection, State};
use quorate_wire::{agent as pb, status::Reason};

use super::{Open, Session, SessionError};
use crate::{
    access::limits::Rate,
    agents::{
        dispatcher::{duplicates::Claim, stalls},
        liveness,
    },
    core::proposer::{Committed, Lane, WriteError},
};

/// The pause before a write that the log was too slow for is repeated.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));

/// How often the refusal of one older agent is logged. It tries again every few seconds.
const REFUSAL_WARNINGS: Rate = Rate { interval: Duration::from_secs(600), burst: 1 };

/// An agent that may have a session.
pub(super) struct Admitted {
    pub(super) node: NodeId,
    pub(super) name: Name,
    pub(super) claim: Claim,
    pub(super) record: RecordUpdates,
}

/// What the node's record should say.
pub(super) struct RecordUpdates {
    /// Identity of the agent's data directory.
    agent: String,
    /// The agent's newest facts, until they are registered.
    facts: Option<Box<pb::NodeFacts>>,
    /// The facts that this session registered last.
    registered: Box<NodeFacts>,
    /// Whether the node is stalled, once the session has shown it.
    stalled: Option<bool>,
}

/// A hello that passed validation.
struct Registration {
    name: Name,
    /// The node that the agent already is.
    known: Option<NodeId>,
    facts: NodeFacts,
    /// Whether that node is ready and has these facts.
    is_current: bool,
}

/// A node whose record has the agent's facts.
struct Registered {
    node: NodeId,
    name: Name,
    facts: Box<NodeFacts>,
}

impl Open {
    pub(super) fn update_facts(&self, facts: pb::NodeFacts) {
        lock(&self.record).facts = Some(Box::new(facts));
        self.handle.record_outdated.notify_one();
    }

    pub(super) fn update_stalled(&self, stalled: bool) {
        if lock(&self.record).stalled.replace(stalled) != Some(stalled) {
            self.handle.record_outdated.notify_one();
        }
    }
}

impl Session {
    /// Checks the agent's identity and registers its node. `None` if the agent is gone first, is too old, or knows a
    /// newer state.
    pub(super) async fn admit(&self, hello: &pb::Hello) -> Result<Option<Admitted>, SessionError> {
        // Before the claim, whose refusal makes an agent stop its containers.
        if let Some(refusal) = self.check_floor(hello) {
            self.send(pb::session_response::Body::Refusal(refusal)).await?;
            return Ok(None);
        }
        let claim = tokio::select! {
            biased;
            claim = self.claim_identity(hello) => claim?,
            () = self.outbox.closed() => return Ok(None),
        };
        // After the claim, so that what the agent of a cloned machine has seen does not count.
        if let Some(refusal) = self.dispatcher.check_history(hello).await {
            // No error, which would be logged at each of the agent's attempts. The cluster's status reports it.
            self.send(pb::session_response::Body::Refusal(refusal)).await?;
            return Ok(None);
        }
        // The write goes on if the agent stops waiting, so that its next attempt needs none.
        let registered = self.register(hello).await;
        if let Err(SessionError::Write(_)) = registered {
            // Most often: this manager just lost its leadership.
            self.send(self.dispatcher.redirect()).await?;
        }
        let Registered { node, name, facts } = registered?;
        // An abandoned attempt must not supersede the session of a later one.
        if self.outbox.is_closed() {
            return Ok(None);
        }
        let agent = hello.agent_id.clone();
        let record = RecordUpdates { agent, facts: None, registered: facts, stalled: None };
        Ok(Some(Admitted { node, name, claim, record }))
    }

    /// The refusal of an agent below the version floor. Every release logs a refusal without flags, leaves its containers
    /// and data alone, and tries again later.
    fn check_floor(&self, hello: &pb::Hello) -> Option<pb::Refusal> {
        // Invalid facts are reported by the registration.
        if NodeFacts::try_from(hello.facts.clone()?).ok()?.meets_floor() {
            return None;
        }
        let node = cut(&hello.node, 64).to_owned();
        let message = BelowFloor::Agents(vec![node.clone()]).to_string();
        let now = self.dispatcher.core.clock.monotonic();
        if self.dispatcher.floor_warnings.admit(node, REFUSAL_WARNINGS, now).is_ok() {
            tracing::warn!("refused an agent: {message}");
        }
        Some(pb::Refusal { reason: Reason::WrongState.to_string(), message, ..pb::Refusal::default() })
    }

    /// Refuses the agent if another one with its identity is alive.
    async fn claim_identity(&self, hello: &pb::Hello) -> Result<Claim, SessionError> {
        let core = &self.dispatcher.core;
        let lease = liveness::stretched_lease(&core.node.view());
        match self.dispatcher.claims.claim(hello, &core.clock, lease).await {
            Ok(claim) => Ok(claim),
            Err(refusal) => {
                let message = refusal.message.clone();
                self.send(pb::session_response::Body::Refusal(refusal)).await?;
                Err(SessionError::Refused(message))
            }
        }
    }

    /// Validates the agent and writes its facts to the log if they changed.
    async fn register(&self, hello: &pb::Hello) -> Result<Registered, SessionError> {
        let validated = validate(&self.dispatcher.core.node.view(), hello);
        let Registration { name, known, facts, is_current } = match validated {
            Ok(registration) => registration,
            Err((reason, message)) => return self.refuse(reason, message).await,
        };
        // Another agent that claims the name does not renew the lease.
        if let Some(node) = known {
            self.leading.liveness.heard(node);
            if is_current {
                return Ok(Registered { node, name, facts: Box::new(facts) });
            }
        }
        match self.write_record(known, &name, &hello.agent_id, facts.clone()).await {
            Ok(committed) => match committed.receipt {
                Receipt::Node { id } => Ok(Registered { node: id, name, facts: Box::new(facts) }),
                other => self.refuse(Reason::Internal, format!("unexpected receipt {other:?}")).await,
            },
            Err(WriteError::Rejected(rejection @ Rejection::NodeNameTaken { .. })) => {
                if let Some(holder) = self.dispatcher.core.node.view().node_named(&name) {
                    self.leading.liveness.claimed(holder.id, &hello.agent_id);
                }
                self.refuse(Reason::NodeNameTaken, rejection.to_string()).await
            }
            Err(WriteError::Rejected(Rejection::Invalid(InvalidList(list)))) => {
                self.refuse(Reason::InvalidFacts, InvalidList(list).to_string()).await
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Writes a node's record, however long the log takes. The lease of a `known` node does not expire meanwhile.
    async fn write_record(
        &self,
        known: Option<NodeId>,
        name: &Name,
        agent: &str,
        facts: NodeFacts,
    ) -> Result<Committed, WriteError> {
        let core = &self.dispatcher.core;
        let _unread = known.map(|node| self.leading.liveness.unread(node));
        let _permit = self.dispatcher.registrations.acquire().await;
        // Another attempt of the same agent may have written it meanwhile.
        let written = already_written(&core.node.view(), name, agent, &facts);
        if let Some(committed) = written {
            return Ok(committed);
        }
        let command =
            Command::RegisterNode { name: name.clone(), agent: agent.to_owned(), facts: facts.into() };
        let mut attempt = 0;
        loop {
            let actor = Actor::Agent(name.clone());
            match core.proposer.submit_in(Lane::Urgent, actor, self.leading.fence.term, command.clone()).await
            {
                Err(WriteError::Unknown | WriteError::Overloaded) => {}
                settled => return settled,
            }
            let pause = RETRY.delay(attempt, &mut Rng::from_entropy());
            core.clock.sleep(pause).await;
            attempt += 1;
        }
    }

    /// Writes what changes about the node during the session.
    pub(super) async fn keep_record(&self, open: &Open) -> Result<Infallible, SessionError> {
        loop {
            open.handle.record_outdated.notified().await;
            Box::pin(self.write_facts(open)).await?;
            Box::pin(self.correct_record(open)).await?;
        }
    }

    /// Registers the agent's new facts, if it has sent any.
    async fn write_facts(&self, open: &Open) -> Result<(), SessionError> {
        let hello = {
            let mut record = lock(&open.record);
            let Some(facts) = record.facts.take() else { return Ok(()) };
            let node = open.source.name.to_string();
            pb::Hello { node, agent_id: record.agent.clone(), facts: Some(*facts), ..pb::Hello::default() }
        };
        let Registered { facts, .. } = self.register(&hello).await?;
        lock(&open.record).registered = facts;
        Ok(())
    }

    /// Writes the registered facts again, with the `stalled` condition, if the record differs. A write of an earlier
    /// session can commit after this session has found the record current.
    async fn correct_record(&self, open: &Open) -> Result<(), SessionError> {
        let (agent, mut facts, shown) = {
            let record = lock(&open.record);
            (record.agent.clone(), (*record.registered).clone(), record.stalled)
        };
        let node = self.dispatcher.core.node.view().node(open.node).cloned();
        let Some(node) = node.filter(|node| node.status == NodeStatus::Ready && node.agent == agent) else {
            return Ok(());
        };
        let was_stalled = node.facts.conditions.get(&NodeCondition::Stalled);
        let stall = match (shown, was_stalled) {
            (Some(true), None) => {
                tracing::warn!(node = %node.name, "{}", stalls::DESCRIPTION);
                Some(stalls::DESCRIPTION.to_owned())
            }
            (Some(false), _) => None,
            (_, stored) => stored.cloned(),
        };
        facts.conditions.remove(&NodeCondition::Stalled);
        facts.conditions.extend(stall.map(|text| (NodeCondition::Stalled, text)));
        if facts != node.facts {
            self.write_record(Some(open.node), &node.name, &agent, facts).await?;
        }
        Ok(())
    }
}

/// The result of a registration that would change nothing.
fn already_written(view: &State, name: &Name, agent: &str, facts: &NodeFacts) -> Option<Committed> {
    let node = view.node_named(name)?;
    let is_current = node.agent == agent && node.status == NodeStatus::Ready && node.facts == *facts;
    is_current.then(|| Committed { revision: view.applied().index, receipt: Receipt::Node { id: node.id } })
}

/// Checks a hello against the state. The error is what the agent is refused with.
fn validate(view: &State, hello: &pb::Hello) -> Result<Registration, (Reason, String)> {
    let cluster = view.cluster().map(|c| c.to_string()).unwrap_or_default();
    if !hello.cluster_id.is_empty() && hello.cluster_id != cluster {
        let text = format!(
            "this agent belongs to cluster {}, these managers to cluster {cluster}: point it at its own managers, \
             or give it an empty data directory to join this cluster",
            hello.cluster_id
        );
        return Err((Reason::WrongCluster, text));
    }
    let invalid = |text: String| (Reason::InvalidFacts, text);
    let name = Name::parse("node", &hello.node).map_err(|error| invalid(error.to_string()))?;
    let facts = hello.facts.clone().ok_or_else(|| invalid("facts: required".to_owned()))?;
    let mut facts = NodeFacts::try_from(facts).map_err(|error| invalid(error.to_string()))?;
    // Only the leader sets and clears this condition.
    facts.conditions.remove(&NodeCondition::Stalled);
    let known = view.node_named(&name).filter(|known| known.agent == hello.agent_id);
    let stall = known.and_then(|known| known.facts.conditions.get(&NodeCondition::Stalled));
    facts.conditions.extend(stall.map(|text| (NodeCondition::Stalled, text.clone())));
    let is_current = known.is_some_and(|known| known.status == NodeStatus::Ready && known.facts == facts);
    let known = known.map(|known| known.id);
    if !is_current && let Some(message) = known.and_then(|node| unsupported_task(view, node, &facts)) {
        return Err(invalid(message));
    }
    Ok(Registration { name, known, facts, is_current })
}

/// Why a downgraded agent must not get the node's tasks: it would start them without the fields that it does not know.
fn unsupported_task(view: &State, node: NodeId, facts: &NodeFacts) -> Option<String> {
    let mut specs = view.tasks_on(node).filter(|task| task.is_live()).filter_map(|task| view.spec_of(task));
    let spec = specs.find(|spec| !facts.supports(spec.agent_version()))?;
    Some(format!(
        "this agent does not support {}, which job {}/{} uses on this node: upgrade the agent, or wait until the node is \
         marked down and its tasks are replaced",
        spec.newest_agent_fields(),
        spec.namespace,
        spec.name,
    ))
}
