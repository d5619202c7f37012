//! Long-running tasks that must survive a fault.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use quorate_base::Clock;
use quorate_wire::api::JobSpec;

use crate::check::Violation;
use crate::check::tasks::{InstanceFact, TaskFact, same_instances, untouched};
use crate::harness::bed::engine::Socket;
use crate::harness::clients::api::Api;
use crate::harness::cluster::Cluster;
use crate::harness::term::Note;
use crate::harness::truth;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::jobs::submit_and_settle;
use crate::harness::workload::run::Run;

/// Their namespace in the drills.
pub const STANDING: &str = "standing";

/// Long-running tasks that must survive a drill, as they were before it.
#[derive(Clone, Debug)]
pub struct Standing {
    /// The tasks as the managers report them.
    pub tasks: Vec<TaskFact>,
    /// Their instances as the engine or the kernel reports them.
    pub instances: BTreeMap<String, InstanceFact>,
    engines: Vec<Socket>,
}

impl Standing {
    /// Creates a job, and returns the tasks of its namespace once all of its own run.
    ///
    /// # Errors
    /// The job is refused, or its tasks do not all run within `limit`.
    pub async fn start(
        cluster: &Cluster,
        api: &Api,
        run: &Run,
        spec: JobSpec,
        limit: Duration,
        note: &Note,
    ) -> Result<Self> {
        let namespace = spec.namespace.clone();
        submit_and_settle(api, run, spec, limit, note).await?;
        Self::look_in(cluster.engines(), api, &namespace).await
    }

    /// The tasks of `namespace` now.
    ///
    /// # Errors
    /// When the manager or the engine does not respond.
    pub async fn look(api: &Api, namespace: &str) -> Result<Self> {
        Self::look_in(Vec::new(), api, namespace).await
    }

    /// Like [`Self::look`], on the engines of a test bed.
    ///
    /// # Errors
    /// When the manager or an engine does not respond.
    pub async fn look_in(engines: Vec<Socket>, api: &Api, namespace: &str) -> Result<Self> {
        let tasks: Vec<TaskFact> = api.tasks(namespace).await?.iter().map(truth::fact).collect();
        let instances = truth::instances(&tasks, &engines).await?;
        Ok(Self { tasks, instances, engines })
    }

    /// Excludes the tasks of one node.
    #[must_use]
    pub fn without(mut self, node: &str) -> Self {
        self.tasks.retain(|task| task.node != node);
        self.instances.retain(|instance, _| self.tasks.iter().any(|task| task.instance == *instance));
        self
    }

    /// Reports tasks that have since been restarted, moved or lost.
    ///
    /// # Errors
    /// When the manager or the engine does not respond.
    pub async fn violations(&self, api: &Api, namespace: &str) -> Result<Vec<Violation>> {
        let after: Vec<TaskFact> = api.tasks(namespace).await?.iter().map(truth::fact).collect();
        let mut found = untouched(&self.tasks, &after);
        // Inspect the original instances; the managers' view of them was compared above.
        found.extend(same_instances(&self.instances, &truth::instances(&self.tasks, &self.engines).await?));
        Ok(found)
    }
}

/// Watches standing tasks for longer than a lease under a new leader: a node that is counted as lost by mistake
/// shows only then. Ends early at the first violation.
///
/// # Errors
/// When a process has ended, or the tasks cannot be looked at.
pub async fn watch_over_a_lease(
    cluster: &mut Cluster,
    api: &Api,
    namespace: &str,
    standing: &Standing,
    note: &Note,
) -> Result<Vec<Violation>> {
    let clock = Clock::system();
    let watch = cluster.plan.lease + Duration::from_secs(1);
    let end = clock.monotonic().saturating_add(watch);
    until("the watch to end", watch * 3, async || {
        cluster.must_run()?;
        // A starved leader may let a read time out. The verdict needs one that succeeds.
        let violations = match standing.violations(api, namespace).await {
            Ok(violations) => violations,
            Err(error) => return Ok(Poll::NotYet(error.to_string()).noted(note)),
        };
        let left = end.since(clock.monotonic());
        if !violations.is_empty() || left.is_zero() {
            return Ok(Poll::Done(violations));
        }
        clock.sleep(Duration::from_millis(200).min(left)).await;
        Ok(Poll::NotYet(format!("{} s left", left.as_secs() + 1)).noted(note))
    })
    .await
}
