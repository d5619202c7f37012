//! Runs the commands that follow a container's start and precede its stop signal.

use futures::FutureExt as _;
use quorate_model::control::Suspension;
use quorate_model::{TaskEvent, TaskEventKind, TaskState};
use quorate_runtime::Fault;

use super::Runner;
use crate::task::health::command;
use crate::task::step::append_event;

impl Runner {
    /// Runs one postStart hook, unless the container must stop first.
    pub(super) async fn post_start(&mut self, index: usize) {
        let target = self.target(None);
        let Some(hook) = target.work.spec.options.post_start.get(index) else { return };
        let restarts_asked = self.goal.restarts_asked;
        let restart_generation = self.goal.control.restart_generation;
        let interrupted = self.requested(move |intent, request| {
            let ends =
                intent.desired >= TaskState::Shutdown || intent.halt.is_some() || intent.disowned.is_some();
            let restarts =
                intent.restarts_asked > restarts_asked || request.restart_generation > restart_generation;
            ends || restarts || request.suspension() == Suspension::Stopped
        });
        let fenced = self.fenced();
        self.view.seen = None;
        let run = self.call("running a postStart hook", command::run_hook(&target, hook).map(Ok).boxed());
        let attempt = tokio::select! {
            biased;
            () = fenced => return,
            _ = interrupted => return,
            attempt = run => attempt,
        };
        match attempt
            .and_then(|result| result.ok_or_else(|| Fault::unavailable("the engine did not respond")))
        {
            Ok(result) => self.view.hook = Some(result),
            Err(fault) => self.record_result("start", Err(fault)),
        }
    }

    /// Runs the stop hooks until one fails. The stop goes ahead whatever their results.
    pub(super) async fn pre_stop(&mut self) {
        let target = self.target(None);
        let hooks: Vec<_> = target.work.spec.stop_hooks().collect();
        if self.view.paused && self.stop_hooks_done < hooks.len() {
            self.set_paused(false).await;
        }
        while let Some(hook) = hooks.get(self.stop_hooks_done) {
            let run = command::run_hook(&target, hook).map(Ok).boxed();
            match self.call("running the preStop hook", run).await {
                Ok(Some(Ok(()))) => self.stop_hooks_done += 1,
                Ok(Some(Err(output))) => {
                    let number = if hooks.len() > 1 {
                        format!(" {}", self.stop_hooks_done + 1)
                    } else {
                        String::new()
                    };
                    let detail = Some(format!("preStop hook{number} failed: {output}").into());
                    let event = TaskEvent {
                        kind: TaskEventKind::Fault,
                        at: self.core.clock.now(),
                        code: None,
                        detail,
                    };
                    self.core.amend(self.id, |status| append_event(status, event));
                    self.stop_hooks_done = hooks.len();
                }
                // The runtime has failed, so the next attempt to stop repeats this hook.
                Ok(None) | Err(_) => return,
            }
        }
    }
}
