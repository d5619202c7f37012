//! The leader's duty: finishes the operations on stacks.
//!
//! `quorate_orchestrator::stack` decides, from the replicated state. Signals have their own loop, so that an agent that does
//! not respond delays no other step.

use std::time::Duration;

use futures::future::join_all;
use quorate_base::tasks::{TaskGroup, TaskKind, compute};
use quorate_model::{Node, Task, Term};
use quorate_orchestrator::stack::{self, Delivery, POLL, SignalOutcome};
use quorate_state::{Command, State};
use quorate_wire::{
    agent::{SignalOrder, relay_order::Order, relay_request::Body},
    status::Reason,
};
use tracing::debug;

use crate::{
    agents::dispatcher::Dispatcher,
    core::{Core, proposer::WriteError},
    leader::{actor, clock::Tenure},
};

/// The shortest time between two passes, however busy the log is.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The pause as a multiple of the last pass's time, so that a huge stack takes a fraction of a core.
const PAUSE_FACTOR: u32 = 4;
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) {
    let duty = Duty { core: core.clone(), dispatcher: dispatcher.clone(), term };
    group.spawn(TaskKind::critical("stack operations"), duty.clone().advance());
    group.spawn(TaskKind::critical("stack signals"), duty.deliver());
}

#[derive(Clone)]
struct Duty {
    core: Core,
    dispatcher: Dispatcher,
    term: Term,
}

impl Duty {
    async fn advance(self) -> Result<(), WriteError> {
        let clock = &self.core.clock;
        let mut tenure = Tenure::default();
        while let Some(view) = self.next_view_with_work().await {
            let began = clock.monotonic();
            let now = view.planning_time(clock.now());
            let seen = view.applied().index;
            tenure.observe(now, began);
            let since = tenure.since();
            let commands = compute(move || stack::reconcile(&view, now, since))
                .await
                .map_err(|_| WriteError::Stopped)?;
            let took = clock.monotonic().since(began);
            join_all(commands.into_iter().map(|command| self.propose(command)).collect::<Vec<_>>()).await;
            clock.sleep((took * PAUSE_FACTOR).max(MIN_PAUSE)).await;
            let mut applied = self.core.node.applied();
            let _is_due = tokio::time::timeout(POLL, applied.wait_for(|index| *index > seen)).await.is_err();
        }
        Ok(())
    }

    async fn deliver(self) -> Result<(), WriteError> {
        while let Some(view) = self.next_view_with_work().await {
            let due = stack::deliveries(&view);
            let batches: Vec<_> = due.iter().map(|delivery| self.deliver_batch(&view, delivery)).collect();
            join_all(batches).await;
            self.core.clock.sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until there is work. `None` if the manager is stopping.
    async fn next_view_with_work(&self) -> Option<State> {
        let mut applied = self.core.node.applied();
        loop {
            applied.mark_unchanged();
            if stack::has_work(&self.core.node.view()) {
                return Some(self.core.node.view());
            }
            applied.changed().await.ok()?;
            self.core.clock.sleep(MIN_PAUSE).await;
        }
    }

    async fn propose(&self, command: Command) {
        if let Err(error) =
            Box::pin(self.core.proposer.submit_fenced(actor(&self.core.name), self.term, command)).await
        {
            debug!(%error, "an operation on a stack is planned again");
        }
    }

    async fn deliver_batch(&self, view: &State, delivery: &Delivery<'_>) {
        let signals: Vec<_> =
            delivery.tasks.iter().map(|task| self.signal_task(view, delivery, task)).collect();
        if let Some(command) = delivery.conclude(&join_all(signals).await) {
            self.propose(command).await;
        }
    }

    async fn signal_task(&self, view: &State, delivery: &Delivery<'_>, task: &Task) -> SignalOutcome {
        let Some(node) = view.node_of(task) else { return SignalOutcome::Settled };
        let named = &delivery.step.containers;
        let containers = if named.is_empty() { vec![String::new()] } else { named.clone() };
        for container in containers {
            // The same for every attempt and leader, so that the agent sends the signal once.
            let request_id = format!("operation {} {} {container}", delivery.intent.id, task.id);
            let order = SignalOrder {
                task_id: task.id.0,
                signal: delivery.intent.signal.clone(),
                request_id,
                container,
            };
            let outcome = self.send(node, order).await;
            if !matches!(outcome, SignalOutcome::Settled) {
                return outcome;
            }
        }
        SignalOutcome::Settled
    }

    async fn send(&self, node: &Node, order: SignalOrder) -> SignalOutcome {
        let response = async {
            self.dispatcher.open_relay(node.id, &node.name, Order::Signal(order)).await?.hear().await
        };
        match tokio::time::timeout(SIGNAL_TIMEOUT, response).await {
            Ok(Ok(Some(Body::Done(_)))) => SignalOutcome::Settled,
            Ok(Ok(_)) | Err(_) => SignalOutcome::Unreached,
            Ok(Err(error)) => match error.reason {
                Reason::TaskNotRunning | Reason::TaskNotFound => SignalOutcome::Settled,
                Reason::AgentUnreachable | Reason::Overloaded | Reason::NoLeader | Reason::NotLeader => {
                    SignalOutcome::Unreached
                }
                _ => SignalOutcome::Failed(error.message),
            },
        }
    }
}
