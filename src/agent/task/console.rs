//! The standard streams of one-off tasks (ADR 0048).
//!
//! A console stays connected to its container while clients come and go, and keeps what the other side has not
//! acknowledged. A client therefore loses nothing when a manager fails.

mod pump;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, Mono, TaskGroup, TaskKind};
use quorate_flow::Backlog;
use quorate_model::TaskId;
use quorate_runtime::{Fault, Runtime, Work};
use quorate_wire::common::AttachOffsets;
use tokio::sync::{oneshot, watch};

/// How long output waits for a client that has left. After that it is discarded, so that the program can go on.
const PATIENCE: Duration = Duration::from_secs(60);

/// The consoles of this node's tasks.
#[derive(Debug)]
pub(crate) struct Consoles {
    by_task: Mutex<BTreeMap<TaskId, Console>>,
    clock: Clock,
    tasks: TaskGroup,
}

/// The streams of one task. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Console(watch::Sender<Streams>);

/// The output that a chunk belongs to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    Stdout,
    Stderr,
}

/// What is on its way between a container and its client.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// What the client has not acknowledged.
    pub(crate) output: Backlog<Origin>,
    /// What has not been passed to the container.
    pub(crate) input: Backlog<()>,
    pub(crate) is_input_closed: bool,
    /// Rows and columns.
    pub(crate) size: Option<(u16, u16)>,
    /// Whether the container may have read or written something that the console has missed.
    pub(crate) is_incomplete: bool,
    /// Whether the console has ever been connected to the container.
    pub(crate) was_connected: bool,
    /// The open connections to the container. A container that is created again briefly has two.
    pub(crate) connections: u32,
    /// Counts the clients. Only the last one is served.
    pub(crate) client: u64,
    /// When that client left.
    left_at: Option<Mono>,
    is_removed: bool,
}

/// Marks a client as present until it is dropped.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) console: Console,
    /// See [`Streams::client`].
    pub(crate) number: u64,
    /// Where the client and the console continue.
    pub(crate) offsets: AttachOffsets,
    clock: Clock,
}

impl Consoles {
    pub(crate) fn new(clock: Clock, tasks: TaskGroup) -> Self {
        Self { by_task: Mutex::default(), clock, tasks }
    }

    fn of(&self, task: TaskId) -> Console {
        lock(&self.by_task).entry(task).or_default().clone()
    }

    pub(super) fn remove(&self, task: TaskId) {
        if let Some(console) = lock(&self.by_task).remove(&task) {
            console.change(|streams| streams.is_removed = true);
        }
    }

    /// Admits a client that has sent and received up to `reached`. It replaces any earlier one.
    pub(crate) fn admit(&self, task: TaskId, reached: AttachOffsets) -> Client {
        let console = self.of(task);
        let mut number = 0;
        let mut offsets = reached;
        console.change(|streams| {
            // The client may have known the console of an earlier agent.
            if streams.client == 0 {
                streams.input = Backlog::at(reached.input);
                streams.output = Backlog::at(reached.output);
            }
            streams.output.acknowledge(reached.output);
            streams.client += 1;
            streams.left_at = None;
            number = streams.client;
            offsets = AttachOffsets { input: streams.input.end(), output: streams.output.start() };
        });
        Client { console, number, offsets, clock: self.clock.clone() }
    }

    /// Waits until a task has had a client.
    pub(super) async fn first_client(&self, task: TaskId) {
        self.of(task).until(|streams| streams.client > 0).await;
    }

    /// Whether a task's console has an open connection to a container.
    pub(super) fn is_connected(&self, task: TaskId) -> bool {
        self.of(task).0.borrow().connections > 0
    }

    /// Connects a task's console to its container, until that exits.
    pub(crate) async fn connect(&self, runtime: Arc<dyn Runtime>, work: Work) -> Result<(), Fault> {
        let console = self.of(work.unit.task);
        let clock = self.clock.clone();
        let (report, connected) = oneshot::channel();
        self.tasks.spawn(TaskKind::best_effort("console"), async move {
            pump::run(&console, &*runtime, &work, &clock, report).await;
            Ok::<(), Infallible>(())
        });
        connected.await.unwrap_or_else(|_| Err(Fault::unavailable("cannot attach to the container")))
    }
}

impl Console {
    pub(crate) fn change(&self, change: impl FnOnce(&mut Streams)) {
        self.0.send_modify(change);
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Streams> {
        self.0.subscribe()
    }

    pub(crate) async fn until(&self, condition: impl FnMut(&Streams) -> bool) {
        // The sender is in `self`, so the channel stays open.
        let _open = self.subscribe().wait_for(condition).await.is_ok();
    }

    /// Waits until there is room for output, or makes room if the client has been away for too long.
    async fn make_room(&self, clock: &Clock) {
        let mut changes = self.subscribe();
        loop {
            let (is_full, left_at) = {
                let streams = changes.borrow_and_update();
                (streams.output.is_full(), streams.left_at)
            };
            if !is_full {
                return;
            }
            let deadline = left_at.map(|left_at| left_at.saturating_add(PATIENCE));
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = clock.sleep_until(deadline.unwrap_or(clock.monotonic())), if deadline.is_some() => {
                    self.change(|streams| {
                        if streams.left_at.is_some() {
                            streams.output.acknowledge(u64::MAX);
                        }
                    });
                }
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.console.change(|streams| {
            if streams.client == self.number {
                streams.left_at = Some(self.clock.monotonic());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_base::Timestamp;
    use quorate_flow::WINDOW_BYTES;

    use super::*;

    const TASK: TaskId = TaskId(7);

    fn consoles(clock: &Clock) -> Consoles {
        Consoles::new(clock.clone(), TaskGroup::new("test", |_| {}))
    }

    #[tokio::test]
    async fn a_client_continues_where_both_sides_really_are() {
        let consoles = consoles(&Clock::manual(Timestamp::EPOCH));
        let first = consoles.admit(TASK, AttachOffsets::default());
        first.console.change(|streams| {
            streams.input.push((), "abc".into());
            streams.output.push(Origin::Stdout, "12345".into());
        });
        // Two bytes of input and three of output were lost on the way.
        let second = consoles.admit(TASK, AttachOffsets { input: 5, output: 2 });
        assert_eq!(second.offsets, AttachOffsets { input: 3, output: 2 });
        drop(first);
        let streams = second.console.subscribe();
        assert_eq!(streams.borrow().output.get(2), Some((Origin::Stdout, "345".into())));
        assert_eq!(streams.borrow().left_at, None, "the replaced client does not count");
    }

    #[tokio::test]
    async fn output_waits_for_a_slow_client_but_not_for_one_that_has_left() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let consoles = consoles(&clock);
        let client = consoles.admit(TASK, AttachOffsets::default());
        let console = client.console.clone();
        console.change(|streams| streams.output.push(Origin::Stdout, vec![0; WINDOW_BYTES as usize].into()));
        clock.advance(PATIENCE * 10);
        assert!(console.make_room(&clock).now_or_never().is_none());
        drop(client);
        clock.advance(PATIENCE / 2);
        assert!(console.make_room(&clock).now_or_never().is_none());
        clock.advance(PATIENCE);
        assert!(console.make_room(&clock).now_or_never().is_some());
        assert_eq!(consoles.admit(TASK, AttachOffsets::default()).offsets.output, WINDOW_BYTES);
    }
}
