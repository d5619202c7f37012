//! The actions that call the runtime.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_base::Timestamp;
use quorate_model::{RuntimeKind, TaskEventKind, TaskId, TaskState, TaskStatus};
use quorate_runtime::{Fault, FaultClass, Observed, Work, within};
use quorate_telemetry::metrics;

use super::mounts::Mounted;
use super::outage::LastKnown;
use super::sandbox::Connection;
use super::{Core, Runner};
use crate::task::health::Target;
use crate::task::start::Operation;
use crate::task::step::Action;

/// An operation that takes longer is shown as the task's reason. Quicker ones are not worth a write to the log.
const SLOW: Duration = Duration::from_secs(5);
const PREDECESSOR_POLL: Duration = Duration::from_millis(200);

impl Runner {
    /// Performs an action that calls the runtime.
    pub(super) async fn perform(&mut self, action: Action) {
        let runtime = Arc::clone(&self.runtime);
        let unit = self.unit.clone();
        match action {
            Action::Pull => self.pull().await,
            Action::Create => Box::pin(self.create_container()).await,
            Action::Start => Box::pin(self.start_container()).await,
            Action::PostStart(index) => Box::pin(self.post_start(index)).await,
            Action::Pause => self.set_paused(true).await,
            Action::Unpause => self.set_paused(false).await,
            Action::Stop => Box::pin(self.stop_container()).await,
            Action::StopProcesses => Box::pin(self.stop_processes()).await,
            Action::Remove => {
                let removed = self.call("", runtime.remove(&unit)).await;
                if self.work().sandbox.shares_engine_objects() {
                    // The periodic scan for orphans tries again.
                    let _failed = self.call("", runtime.remove_unused(&unit.owner)).await;
                }
                self.record_result("remove", removed.map(|()| Observed::Absent));
            }
            // An inspection that succeeds does not show that a failing operation has recovered.
            _ => match self
                .call("", if self.is_new() { runtime.inspect_new(&unit) } else { runtime.inspect(&unit) })
                .await
            {
                Ok(seen) => {
                    // `docker start` leaves the container of an ended task at its gate, which must be released again.
                    self.holds |= seen == Observed::Created && Self::owns_holder(&self.workload);
                    self.view.seen = Some(seen);
                }
                Err(fault) => self.record_result("inspect", Err(Fault::unavailable(fault.message))),
            },
        }
        match self.view.seen {
            Some(Observed::Running { .. }) if self.volume_run.is_none() && self.core.volumes.is_some() => {
                self.volume_run = self.core.begin_run(&self.work());
            }
            Some(Observed::Running { .. }) | None => {}
            Some(_) => self.volume_run = None,
        }
    }

    /// Whether this is a task of one container that has not come as far as creating it.
    fn is_new(&self) -> bool {
        let contents = self.core.ledger.read();
        let entry = contents.tasks.get(&self.id);
        self.group.is_none() && entry.is_some_and(|entry| entry.record.status.state <= TaskState::Accepted)
    }

    async fn create_container(&mut self) {
        self.has_console = false;
        // Variables are expanded only here, so changing a node label cannot fail a running task.
        let expanded = self.work().expand(&self.core.facts).map(Box::new);
        let Some((work, _mounted)) = Box::pin(self.with_mounts(expanded)).await else { return };
        if !Box::pin(self.create_holder()).await {
            return;
        }
        let part = self.start.as_ref().map(|start| start.begin("create"));
        let seen = self.call("creating the container", self.runtime.create(&work)).await;
        self.phase(part, "created", &seen);
        self.view.done = matches!(seen, Ok(Observed::Created)).then_some(TaskEventKind::Created);
        // If the container disappears later, its image may be gone too.
        self.view.pulled &= seen.is_err();
        self.record_result("create", seen);
    }

    /// Waits until no earlier task of a fenced slot can be running. Returns false if the intent changes first.
    async fn await_predecessor(&mut self) -> bool {
        let core = Arc::clone(&self.core);
        let task = self.id;
        if !core.lease.has_predecessor(task) {
            return true;
        }
        let stopped = Box::pin(async move {
            while core.lease.has_predecessor(task) {
                core.clock.sleep(PREDECESSOR_POLL).await;
            }
            Ok(())
        });
        let stopped = self.call("waiting until its predecessor has certainly stopped", stopped);
        let result = tokio::select! {
            _ = self.intent.changed() => return false,
            result = stopped => result,
        };
        result.map_err(|fault| self.cannot_proceed(fault)).is_ok()
    }

    async fn start_container(&mut self) {
        if !Box::pin(self.await_predecessor()).await || !Box::pin(self.await_client()).await {
            return;
        }
        let work = self.core.orphans.vacate(&self.unit).map(|()| self.work());
        let Some((work, mounted)) = Box::pin(self.with_mounts(work)).await else { return };
        if let Err(fault) = Box::pin(self.core.keep_image_volumes(self.id, &mounted)).await {
            return self.cannot_proceed(fault);
        }
        match Box::pin(self.connect(&work)).await {
            Connection::Ready => {}
            Connection::Postponed => return,
            Connection::Recreate => {
                drop(mounted);
                // Creating it at once keeps the next step from counting the container as lost.
                return Box::pin(self.create_container()).await;
            }
        }
        if !Box::pin(self.connect_console(&work)).await {
            return;
        }
        // Before the look at the lease, because it waits for the disk.
        let earlier_pid = Box::pin(self.forget_process()).await;
        if self.core.lease.is_lapsed(self.id) == Some(true) {
            return self.recall_process(earlier_pid);
        }
        self.volume_run = self.core.begin_run(&work);
        let part = self.start.as_ref().map(|start| start.begin("start"));
        let seen = self.send_start(&work).await;
        self.recall_process(earlier_pid);
        if let Some(run) = &self.volume_run {
            run.note_start();
        }
        self.phase(part, "started", &seen);
        // Absent: there was nothing to start.
        self.view.started = seen.as_ref().is_ok_and(|seen| *seen != Observed::Absent);
        self.record_result("start", seen);
    }

    /// Starts the container, and notes whether the runtime has left the request unanswered.
    async fn send_start(&mut self, work: &Work) -> Result<Observed, Fault> {
        let runtime = Arc::clone(&self.runtime);
        let clock = self.core.clock.clone();
        let mut last_known = self.last_known;
        let start = async {
            last_known = LastKnown::StartPending;
            let sent_at = clock.monotonic();
            let seen = runtime.start(work).await;
            let is_unavailable = seen.as_ref().is_err_and(|fault| fault.class == FaultClass::Unavailable);
            let has_timed_out =
                is_unavailable && clock.monotonic().since(sent_at) >= super::outage::OUTAGE_AFTER;
            if !has_timed_out {
                last_known = LastKnown::MayRun;
            }
            seen
        };
        let seen = self.call("starting", Box::pin(start)).await;
        self.last_known = last_known;
        seen
    }

    async fn pull(&mut self) {
        let work = self.work();
        let core = Arc::clone(&self.core);
        let Some(mut work) = self.with_secrets(Ok(work)).await else { return };
        if let Err(fault) = core.secrets.prepare_pull(&mut work).await {
            return self.cannot_proceed(fault);
        }
        let part = self.start.as_ref().map(|start| start.begin("pull"));
        let activity = format!("pulling {}", work.spec.image.as_deref().unwrap_or_default());
        let pull = self.call(&activity, self.runtime.pull(&work));
        let fetch = self.call("fetching project files", Box::pin(core.fetch_files(&work)));
        let pull = async {
            pull.await?;
            fetch.await
        };
        let pulled = tokio::select! {
            biased;
            _ = self.intent.changed() => None,
            result = pull => Some(result),
        };
        self.phase(part, "pulled", pulled.as_ref().unwrap_or(&Err(Fault::transient("left"))));
        if let Some(result) = pulled {
            let is_throttled = result.as_ref().is_err_and(|fault| fault.class == FaultClass::Throttled);
            self.view.throttled_pulls =
                if is_throttled { self.view.throttled_pulls.saturating_add(1) } else { 0 };
            self.view.pulled = result.is_ok();
            self.view.done = result.is_ok().then_some(TaskEventKind::Pulled);
            self.record_result("pull", result.map(|()| Observed::Absent));
        }
    }

    /// Adds the task's secrets, volumes and project files. Records a fault like [`Self::with_secrets`].
    async fn with_mounts(&mut self, work: Result<Box<Work>, Fault>) -> Option<(Box<Work>, Mounted)> {
        let mut work = self.with_secrets(work).await?;
        let mounted = Box::pin(self.core.mount(&mut work)).await;
        let mounted = mounted.map_err(|fault| self.cannot_proceed(fault)).ok()?;
        Some((work, mounted))
    }

    pub(super) fn cannot_proceed(&mut self, fault: Fault) {
        self.view.seen = None;
        self.view.fault = Some(fault);
        self.unavailable = None;
    }

    /// Adds the task's secrets. Records a fault, which is not the runtime's, if the task cannot go ahead.
    async fn with_secrets(&mut self, work: Result<Box<Work>, Fault>) -> Option<Box<Work>> {
        let fault = match work {
            Ok(mut work) => match self.core.secrets.prepare(&mut work).await {
                Ok(()) => return Some(work),
                Err(fault) => fault,
            },
            Err(fault) => fault,
        };
        self.cannot_proceed(fault);
        None
    }

    /// Leaves the task to another agent. A run that began before `since` is that agent's and must keep running.
    pub(super) async fn give_up(&mut self, since: Timestamp) {
        let runtime = Arc::clone(&self.runtime);
        let unit = self.unit.clone();
        let seen = self.call("", runtime.inspect(&unit)).await;
        if matches!(seen, Ok(Observed::Running { since: began, .. }) if began.unwrap_or_default() >= since) {
            let stopped = self.call("", runtime.stop(&unit, None)).await;
            self.record_result("stop", stopped);
        }
        self.forget();
    }

    pub(super) fn target(&self, address: Option<std::net::IpAddr>) -> Target {
        Target {
            runtime: Arc::clone(&self.runtime),
            work: self.work(),
            address,
            secrets: self.core.secrets.of_task(&self.unit, &self.workload),
            clock: self.core.clock.clone(),
            pauses: self.core.volumes.as_ref().map(|volumes| volumes.pauses.clone()),
        }
    }

    /// Awaits an operation unless the runtime is down. If it is slow, `activity` is the task's reason meanwhile.
    pub(super) fn call<'a, T: Send + 'a>(
        &self,
        activity: &'a str,
        operation: BoxFuture<'a, Result<T, Fault>>,
    ) -> BoxFuture<'a, Result<T, Fault>> {
        Box::pin(call(Arc::clone(&self.core), self.id, self.runtime.kind(), activity, operation))
    }

    /// Records the end of a phase of the task's first start.
    fn phase<T>(&self, part: Option<Operation>, phase: &str, result: &Result<T, Fault>) {
        if let (Some(start), Some(part)) = (&self.start, part) {
            start.end(part, phase, result.as_ref().err().map(ToString::to_string));
        }
    }

    pub(super) fn record_result(&mut self, operation: &str, result: Result<Observed, Fault>) {
        match result {
            Ok(seen) => {
                self.view.seen = Some(seen);
                self.unavailable = None;
                self.backoff.reset();
            }
            Err(fault) => {
                let kind = self.runtime.kind();
                // The outage of a whole runtime is logged once, not for each task and retry.
                if self.unavailable.is_none() || !self.core.runtimes.is_down(kind) {
                    let runtime = kind.as_str();
                    metrics::agent_driver_errors(runtime, operation, 1);
                    tracing::warn!(task = %self.id, runtime, operation, %fault, "runtime operation failed");
                }
                let since = self.unavailable.unwrap_or_else(|| self.core.clock.monotonic());
                self.unavailable = (fault.class == FaultClass::Unavailable).then_some(since);
                self.view.seen = None;
                self.view.fault = Some(fault);
                // The container's address may now belong to another one. In an outage, the kernel can tell.
                self.checks.take_if(|_| self.unavailable.is_none());
            }
        }
    }
}

async fn call<T>(
    core: Arc<Core>,
    task: TaskId,
    kind: RuntimeKind,
    activity: &str,
    operation: BoxFuture<'_, Result<T, Fault>>,
) -> Result<T, Fault> {
    let mut guarded = std::pin::pin!(async {
        tokio::select! {
            biased;
            fault = core.runtimes.down(kind) => Err(fault),
            result = operation => result,
        }
    });
    if let Some(result) = within(&core.clock, SLOW, &mut guarded).await {
        return result;
    }
    let replace = |old: &str, new: &str| {
        core.amend(
            task,
            |status: TaskStatus| if *status.reason == *old { status.with_reason(new) } else { status },
        );
    };
    replace("", activity);
    let result = guarded.await;
    replace(activity, "");
    result
}
