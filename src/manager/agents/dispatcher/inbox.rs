//! What a session has yet to send of its node's assignments.

use std::{collections::BTreeSet, sync::Mutex};

use quorate_base::sync::lock;
use quorate_model::TaskId;
use quorate_wire::agent as pb;
use tokio::sync::Notify;

use super::{pace::Pace, urgency::Urgency};

/// The most tasks in a message of bulk work. The buffers of a session keep the size of their largest message, and the agent's
/// reports and the network map's changes follow the size of this one.
const MAX_BULK_TASKS: usize = 20;

/// Why the agent needs the whole set again.
#[derive(Debug, PartialEq)]
pub(super) enum Resync {
    /// It is time.
    Periodic,
    /// A heartbeat had another hash.
    Mismatch,
    /// The agent asked for it, and may have listed what it has.
    Asked(Option<pb::HeldSet>),
}

impl Resync {
    /// The metric label.
    pub(super) const fn label(&self) -> &'static str {
        match self {
            Self::Periodic => "periodic",
            Self::Mismatch => "mismatch",
            Self::Asked(_) => "asked",
        }
    }
}

/// The work for one message.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// The tasks whose assignments may have changed.
    pub(super) tasks: BTreeSet<TaskId>,
    /// Whether any other task's may have too.
    pub(super) rescan: bool,
    pub(super) resync: Option<Resync>,
    /// That of its most urgent part; `None` if there is no work.
    pub(super) urgency: Option<Urgency>,
}

/// Collects work until the session's next turn.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    work: Mutex<Work>,
    /// Signals that the urgency rose.
    raised: Notify,
}

impl Inbox {
    /// Asks for a turn.
    pub(super) fn request(&self, urgency: Urgency) {
        self.add(urgency, |_| {});
    }

    pub(super) fn add_task(&self, task: TaskId, urgency: Urgency) {
        self.add(urgency, |work| {
            work.tasks.insert(task);
        });
    }

    /// Has all of the node's tasks compared, because changes were missed. One of them may be a repair.
    pub(super) fn rescan(&self) {
        self.add(Urgency::SESSION, |work| work.rescan = true);
    }

    pub(super) fn resync(&self, reason: Resync, urgency: Urgency) {
        self.add(urgency, |work| work.resync = Some(reason));
    }

    fn add(&self, urgency: Urgency, change: impl FnOnce(&mut Work)) {
        let mut work = lock(&self.work);
        change(&mut work);
        if Some(urgency) > work.urgency {
            work.urgency = Some(urgency);
            self.raised.notify_one();
        }
    }

    /// Waits until there is work and it has its turn.
    pub(super) async fn turn(&self, pace: &Pace) {
        loop {
            let urgency = lock(&self.work).urgency;
            let Some(urgency) = urgency else {
                self.raised.notified().await;
                continue;
            };
            tokio::select! {
                biased;
                () = pace.turn(urgency) => return,
                () = self.raised.notified() => {}
            }
        }
    }

    /// Takes the work for one message. Call it before reading the state, so that no change falls between the two.
    pub(super) fn take(&self) -> Work {
        let mut left = lock(&self.work);
        let mut work = std::mem::take(&mut *left);
        let is_bulk = work.urgency.is_some_and(|urgency| !urgency.is_prompt());
        if let Some(first_left) = work.tasks.iter().nth(MAX_BULK_TASKS).copied().filter(|_| is_bulk) {
            left.tasks = work.tasks.split_off(&first_left);
            left.urgency = work.urgency;
        }
        work
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn bulk_changes_leave_in_small_messages_oldest_first() {
        let inbox = Inbox::default();
        let tasks: Vec<_> = (0..=MAX_BULK_TASKS as u64).map(TaskId).collect();
        tasks.iter().for_each(|task| inbox.add_task(*task, Urgency::bulk(50)));
        for expected in tasks.chunks(MAX_BULK_TASKS) {
            let work = inbox.take();
            assert_eq!(
                (Vec::from_iter(work.tasks), work.urgency),
                (expected.to_vec(), Some(Urgency::bulk(50)))
            );
        }
        assert_eq!(inbox.take().urgency, None);
    }

    #[test]
    fn bulk_changes_accumulate_and_leave_with_a_repair() {
        let inbox = Inbox::default();
        let pace = Pace::default();
        while pace.turn(Urgency::LOWEST).now_or_never().is_some() {}
        let mut turn = inbox.turn(&pace).boxed();
        for task in [1, 2] {
            inbox.add_task(TaskId(task), Urgency::bulk(50));
            assert!((&mut turn).now_or_never().is_none());
        }
        inbox.add_task(TaskId(3), Urgency::HIGHEST);
        assert!(turn.now_or_never().is_some());
        assert_eq!(inbox.take().tasks, [1, 2, 3].map(TaskId).into());
        assert!(inbox.turn(&pace).now_or_never().is_none());
    }
}
