//! Runs connections and streams in the gateway's task group.

use std::convert::Infallible;

use futures::FutureExt as _;
use quorate_base::{TaskGroup, TaskKind};

#[derive(Debug, Clone)]
pub(crate) struct Tasks(pub(crate) TaskGroup);

impl Tasks {
    /// For one connection. Every poll of a task checks its group, so busy tasks should not share one.
    pub(crate) fn child(&self) -> Self {
        Self(self.0.child("connection"))
    }

    /// Discards the result: a connection's errors reach the requests on it.
    pub(crate) fn spawn(&self, future: impl Future + Send + 'static) {
        self.0.spawn(TaskKind::best_effort("gateway"), future.map(|_| Ok::<(), Infallible>(())));
    }
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Tasks {
    fn execute(&self, future: F) {
        self.spawn(future);
    }
}
