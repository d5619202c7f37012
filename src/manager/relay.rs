//! Requests that are relayed to agents: logs, exec, attaching, ports, signals, file transfers and copies of volumes.
//!
//! Only the leader has agent sessions, so followers forward these to it. Each relay has its own stream (see
//! `agents::dispatcher::relay`). All buffers are bounded, and slow readers are disconnected.

mod admission;
mod attach;
pub(crate) mod copies;
pub(crate) mod devices;
mod exec;
mod follow;
mod forward;
mod inspect;
mod local_images;
pub(crate) mod locate;
mod login;
mod logs;
mod merge;
mod pin;
mod port;
pub(crate) mod pull;
mod select;
pub(crate) mod takeover;
mod transfer;

pub(crate) use pin::{Lookups, as_planned, drop_stale, image_fingerprints};

use std::{sync::Arc, time::Duration};

use quorate_base::tasks::TaskGroup;
use quorate_model::{Name, NodeId, Task, TaskId, container::STOP_SIGNALS};
use quorate_state::State;
use quorate_wire::{
    agent::{SignalOrder, relay_order::Order, relay_request::Body},
    status::{ApiError, Reason},
};

use crate::{
    access,
    agents::{dispatcher::Dispatcher, leading::Leading},
    core::{Core, routing::Router},
    request::{
        RETRY_AFTER, invalid,
        lookup::find_task,
        slots::{Slot, Slots},
    },
};

/// Maximum concurrent log and exec streams per manager.
const MAX_OPEN: usize = 512;
/// Maximum concurrent logs of one credential on one node. An agent serves 48.
const MAX_NODE_LOGS: usize = admission::MAX_PER_NODE;
/// Maximum concurrent commands of one credential on one node. An agent serves 64 logs and commands.
const MAX_NODE_COMMANDS: usize = 16;
/// Maximum concurrent file transfers of one credential on one node. An agent serves 8.
const MAX_NODE_TRANSFERS: usize = 4;
/// Maximum concurrent forwarded connections per manager.
const MAX_CONNECTIONS: usize = 1024;
/// Maximum concurrent forwarded connections of one credential on one node. An agent serves 256.
const MAX_NODE_CONNECTIONS: usize = 128;
/// Time limit for an agent to respond to a short request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new leader may take to begin its duties.
const DUTIES: Duration = Duration::from_millis(1500);
/// How long a client may leave pending messages unread.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves requests that are relayed to agents.
#[derive(Clone)]
pub(crate) struct Relays {
    core: Core,
    router: Router,
    dispatcher: Dispatcher,
    group: TaskGroup,
    open: Slots,
    node_logs: Slots,
    node_commands: Slots,
    node_transfers: Slots,
    connections: Slots,
    node_connections: Slots,
}

/// A task with the node that it runs on.
struct Placed {
    task: Arc<Task>,
    node: NodeId,
    name: Name,
}

impl Relays {
    /// Gives orders to copy volumes.
    pub(crate) fn copies(&self) -> copies::Copies {
        copies::Copies { core: self.core.clone(), dispatcher: self.dispatcher.clone() }
    }

    /// `group` ends with the manager.
    pub(crate) fn new(core: Core, router: Router, dispatcher: Dispatcher, group: TaskGroup) -> Self {
        Self {
            core,
            router,
            dispatcher,
            group,
            open: Slots::new(MAX_OPEN),
            node_logs: Slots::per_holder(MAX_NODE_LOGS),
            node_commands: Slots::per_holder(MAX_NODE_COMMANDS),
            node_transfers: Slots::per_holder(MAX_NODE_TRANSFERS),
            connections: Slots::new(MAX_CONNECTIONS),
            node_connections: Slots::per_holder(MAX_NODE_CONNECTIONS),
        }
    }

    /// The leader context, or an error if the leader's duties are not running.
    fn leading(&self) -> Result<Leading, ApiError> {
        self.dispatcher.leading().ok_or_else(|| {
            ApiError::new(Reason::NotLeader, "this manager is not ready to serve as leader")
                .with("manager", &self.core.name)
                .after(RETRY_AFTER)
        })
    }

    /// Like [`Self::leading`], but waits briefly for duties to start after an election.
    async fn on_duty(&self) -> Result<Leading, ApiError> {
        let _late = tokio::time::timeout(self.core.at_most(DUTIES), self.dispatcher.on_duty()).await;
        self.leading()
    }

    /// Acquires a permit for one stream.
    fn permit(&self) -> Result<Slot, ApiError> {
        self.open
            .acquire(access::caller_key())
            .map_err(|limit| overloaded(limit.describe("log and exec streams")))
    }

    /// Signals a task's main process. Runs on the leader. The agent deduplicates by `request_id`; `again` means
    /// that an earlier attempt may have reached it.
    pub(crate) async fn signal(
        &self,
        task: &str,
        signal: String,
        request_id: String,
        again: bool,
    ) -> Result<(), ApiError> {
        self.on_duty().await?;
        // Once the task is removed, the outcome of an earlier attempt cannot be determined.
        let gone = |error: &ApiError| again && error.reason == Reason::TaskNotFound;
        let found = {
            let view = self.core.node.view();
            find_task(&view, task).and_then(|task| placed(&view, task))
        };
        let placed = match found {
            Err(error) if gone(&error) => {
                let text =
                    format!("{}: an earlier attempt may or may not have sent the signal", error.message);
                return Err(ApiError::new(Reason::CommitTimeout, text).with("task", task));
            }
            found => found?,
        };
        let unknown = |why: &str| {
            let text = format!(
                "{why}: the signal may or may not have been sent; retry with the same request ID to find \
                 out"
            );
            ApiError::new(Reason::CommitTimeout, text).with("node", &placed.name)
        };
        let order = Order::Signal(SignalOrder {
            task_id: placed.task.id.0,
            signal,
            request_id,
            container: String::new(),
        });
        let asked = async {
            let mut link = match self.dispatcher.open_relay(placed.node, &placed.name, order).await {
                Err(error) if again => return Err(unknown(&error.message)),
                link => link?,
            };
            match link.hear().await {
                Ok(Some(Body::Done(_))) => Ok(()),
                // The agent received the request, so without a confirmation the outcome is unknown.
                Ok(_) => Err(unknown(&format!("the agent of node {} did not confirm delivery", placed.name))),
                Err(error) if error.reason == Reason::AgentUnreachable || gone(&error) => {
                    Err(unknown(&error.message))
                }
                Err(error) => Err(error),
            }
        };
        let answered = tokio::time::timeout(self.core.at_most(RESPONSE_TIMEOUT * 2), asked).await;
        let late = |_| Err(unknown(&format!("the agent of node {} did not respond in time", placed.name)));
        answered.unwrap_or_else(late).map_err(|error| error.with("task", task))
    }
}

/// Acquires a permit for one of a credential's relays to a node, whose agent serves only so many.
fn node_permit(slots: &Slots, caller: Option<&str>, node: &Name, what: &str) -> Result<Slot, ApiError> {
    let holder = caller.map(|caller| format!("{caller} {node}").into());
    slots.acquire(holder).map_err(|limit| overloaded(limit.describe(&format!("{what} on node {node}"))))
}

fn overloaded(text: String) -> ApiError {
    ApiError::new(Reason::Overloaded, text).after(Duration::from_secs(1))
}

/// Normalizes and validates a signal name.
pub(crate) fn signal_name(path: &str, text: &str) -> Result<String, ApiError> {
    let upper = text.to_ascii_uppercase();
    let name = if upper.starts_with("SIG") { upper } else { format!("SIG{upper}") };
    // A frozen program cannot act on the stop signal that precedes a kill.
    if STOP_SIGNALS.contains(&name.as_str()) || matches!(name.as_str(), "SIGSTOP" | "SIGCONT") {
        return Ok(name);
    }
    let why = format!("unknown signal {text:?}: use one of {}", STOP_SIGNALS.join(", "));
    Err(invalid(quorate_model::Invalid::new(path, why)))
}

/// The task that `text` names, which must run on a node.
fn running(view: &State, text: &str) -> Result<Placed, ApiError> {
    let task = find_task(view, text)?;
    let state = task.status.state;
    if state.is_terminal() {
        let text = format!("task {} has ended (state: {state})", task.id);
        return Err(not_running(task.id, text));
    }
    placed(view, task)
}

/// The task with its node.
fn placed(view: &State, task: Arc<Task>) -> Result<Placed, ApiError> {
    let node = task.node.and_then(|id| view.node(id));
    let Some(node) = node else {
        let text = format!("task {} is not assigned to a node yet (state: {})", task.id, task.status.state);
        return Err(not_running(task.id, text));
    };
    Ok(Placed { node: node.id, name: node.name.clone(), task })
}

fn not_running(task: TaskId, text: String) -> ApiError {
    ApiError::new(Reason::TaskNotRunning, text).with("task", task)
}
