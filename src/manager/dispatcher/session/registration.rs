//! Admits an agent and keeps its node's facts up to date.

use quorate_model::{ClusterVersion, InvalidList, Name, NodeCondition, NodeFacts, NodeId, NodeStatus};
use quorate_state::{Actor, Command, Receipt, Rejection, State};
use quorate_wire::{agent as pb, status::Reason};

use super::{Session, SessionError, SessionState};
use crate::{dispatcher::stalls, proposer::WriteError};

/// Facts that the cluster version did not allow to be stored in full.
pub(super) struct DeferredFacts {
    version: ClusterVersion,
    facts: pb::NodeFacts,
}

impl Session {
    /// Refuses the agent if another one with its identity is alive. Returns false if the agent or the term is gone first.
    pub(super) async fn claim_identity(&mut self, hello: &pb::Hello) -> Result<bool, SessionError> {
        let claimed = tokio::select! {
            biased;
            claimed = self.dispatcher.claims.claim(hello, &self.dispatcher.core.clock, self.lease) => claimed,
            () = self.outbox.closed() => return Ok(false),
            () = self.leading.group.cancelled() => return Ok(false),
        };
        match claimed {
            Ok(claim) => self.claim = Some(claim),
            Err(refusal) => {
                let message = refusal.message.clone();
                self.send_body(pb::session_response::Body::Refusal(refusal)).await?;
                return Err(SessionError::Refused(message));
            }
        }
        Ok(true)
    }

    /// Validates the agent and writes its facts to the log if they changed.
    pub(super) async fn register(&mut self, hello: &pb::Hello) -> Result<(NodeId, Name), SessionError> {
        let view = self.dispatcher.core.node.view();
        let cluster = view.cluster().map(|c| c.to_string()).unwrap_or_default();
        if !hello.cluster_id.is_empty() && hello.cluster_id != cluster {
            let text = format!(
                "this agent belongs to cluster {}, these managers to cluster {cluster}: point it at its own managers, \
                 or give it an empty data directory to join this cluster",
                hello.cluster_id
            );
            return self.refuse(Reason::WrongCluster, text).await;
        }
        let name = match Name::parse("node", &hello.node) {
            Ok(name) => name,
            Err(invalid) => return self.refuse(Reason::InvalidFacts, invalid.to_string()).await,
        };
        let mut facts = match hello.facts.clone().map(NodeFacts::try_from) {
            Some(Ok(facts)) => facts,
            Some(Err(invalid)) => return self.refuse(Reason::InvalidFacts, invalid.to_string()).await,
            None => return self.refuse(Reason::InvalidFacts, "facts: required".to_owned()).await,
        };
        // Only the leader sets and clears this condition.
        facts.conditions.remove(&NodeCondition::Stalled);
        let known = view.node_named(&name).filter(|known| known.agent == hello.agent_id);
        let stall = known.and_then(|known| known.facts.conditions.get(&NodeCondition::Stalled));
        facts.conditions.extend(stall.map(|text| (NodeCondition::Stalled, text.clone())));
        let version = view.settings().version;
        self.deferred = (facts.required_version() > version)
            .then(|| Box::new(DeferredFacts { version, facts: (&facts).into() }));
        let facts = facts.limited_to(version);
        if let Some(known) = view.node_named(&name)
            && known.agent == hello.agent_id
            && known.status == NodeStatus::Ready
            && known.facts == facts
        {
            return Ok((known.id, name));
        }
        if let Some(message) = known.and_then(|known| unsupported_task(&view, known.id, &facts)) {
            return self.refuse(Reason::InvalidFacts, message).await;
        }
        // The lease does not expire during the write. Another agent that claims the name does not renew it.
        let _unread = known.map(|known| {
            self.leading.liveness.heard(known.id);
            self.leading.liveness.unread(known.id)
        });
        let command =
            Command::RegisterNode { name: name.clone(), agent: hello.agent_id.clone(), facts: facts.into() };
        let actor = Actor::Agent(name.clone());
        let written =
            self.dispatcher.core.proposer.submit_fenced(actor, self.leading.fence.term, command).await;
        match written {
            Ok(committed) => match committed.receipt {
                Receipt::Node { id } => Ok((id, name)),
                other => self.refuse(Reason::Internal, format!("unexpected receipt {other:?}")).await,
            },
            Err(WriteError::Rejected(rejection @ Rejection::NodeNameTaken { .. })) => {
                if let Some(holder) = view.node_named(&name) {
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

    /// Registers facts that changed during the session.
    pub(super) async fn update_facts(
        &mut self,
        state: &SessionState,
        facts: pb::NodeFacts,
    ) -> Result<(), SessionError> {
        let hello = pb::Hello {
            node: state.name.to_string(),
            agent_id: state.agent.clone(),
            facts: Some(facts),
            ..pb::Hello::default()
        };
        self.register(&hello).await.map(|_| ())
    }

    /// Sets or clears the node's `stalled` condition. Returns false if the cluster version cannot store it.
    pub(super) async fn set_stalled(
        &self,
        state: &SessionState,
        stalled: bool,
    ) -> Result<bool, SessionError> {
        let core = &self.dispatcher.core;
        let view = core.node.view();
        if !view.has_safeguards() {
            return Ok(false);
        }
        let outdated = view.node(state.node).filter(|node| {
            node.status == NodeStatus::Ready
                && node.facts.conditions.contains_key(&NodeCondition::Stalled) != stalled
        });
        let Some(mut facts) = outdated.map(|node| node.facts.clone()) else { return Ok(true) };
        drop(view);
        if stalled {
            tracing::warn!(node = %state.name, "{}", stalls::DESCRIPTION);
            facts.conditions.insert(NodeCondition::Stalled, stalls::DESCRIPTION.to_owned());
        } else {
            facts.conditions.remove(&NodeCondition::Stalled);
        }
        let _unread = self.leading.liveness.unread(state.node);
        let command = Command::RegisterNode {
            name: state.name.clone(),
            agent: state.agent.clone(),
            facts: facts.into(),
        };
        let actor = Actor::Agent(state.name.clone());
        Box::pin(core.proposer.submit_fenced(actor, self.leading.fence.term, command)).await?;
        Ok(true)
    }

    /// Registers the deferred facts if the cluster version has risen.
    pub(super) async fn retry_deferred(&mut self, state: &SessionState) -> Result<(), SessionError> {
        let node = &self.dispatcher.core.node;
        match self.deferred.take_if(|deferred| deferred.version < node.view().settings().version) {
            Some(deferred) => Box::pin(self.update_facts(state, deferred.facts)).await,
            None => Ok(()),
        }
    }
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
