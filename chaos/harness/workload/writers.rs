//! A seeded write workload. Every job has a unique name.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_base::{Clock, RequestIds, Rng, TaskGroup, TaskKind};

use crate::check::calls::Outcome;
use crate::harness::clients::api::Api;
use crate::harness::history::History;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::client::{Client, Resend, Write};

/// Time allowed for a stopping writer to finish its call.
const STOP: Duration = Duration::from_secs(30);

/// Parameters of the write load.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of concurrent writers.
    pub writers: usize,
    /// Pause between a writer's jobs.
    pub rest: Duration,
    /// Selects the jobs to delete and each writer's first manager.
    pub seed: u64,
    /// Every nth job has one task on the fake runtime; 0 for none.
    pub task_every: u64,
    /// Share of the writes that are sent twice.
    pub again: f64,
}

/// Writers that write until they are stopped.
#[derive(Debug)]
pub struct Writers(TaskGroup);

impl Writers {
    /// Starts them below `group`.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn start(
        plan: &Plan,
        managers: &[Api],
        history: &Arc<History>,
        ids: &Arc<RequestIds>,
        group: &TaskGroup,
    ) -> Result<Self> {
        let group = group.child("writers");
        let mut rng = Rng::seeded(plan.seed);
        for number in 0..plan.writers {
            let name = format!("w{number}");
            let own = rng.fork(&name);
            let client = Client::new(&name, managers, own, history, ids)?;
            let writer = write(client, name, plan.clone(), rng.fork("jobs"), group.clone());
            group.spawn(TaskKind::critical("writer").drains(), writer);
        }
        Ok(Self(group))
    }

    /// Stops them, letting calls in flight finish.
    pub async fn stop(self) {
        self.0.shutdown(STOP).await;
    }
}

async fn write(
    client: Client,
    name: String,
    plan: Plan,
    mut rng: Rng,
    group: TaskGroup,
) -> Result<(), std::convert::Infallible> {
    let clock = Clock::system();
    let mut number = 0_u64;
    while !group.is_cancelled() {
        number += 1;
        let job = format!("{name}-{number}");
        let with_task = plan.task_every > 0 && number.is_multiple_of(plan.task_every);
        let spec = idle_service(NAMESPACE, &job, TaskRuntime::Fake, u32::from(with_task));
        let again = Resend::draw(&mut rng, plan.again);
        let outcome = Box::pin(client.write(&Write::Create(Box::new(spec)), again, &mut rng)).await;
        if outcome == Outcome::Ok && (with_task || rng.chance(0.2)) {
            let end = Write::Delete { namespace: NAMESPACE.to_owned(), name: job };
            let again = Resend::draw(&mut rng, plan.again);
            Box::pin(client.write(&end, again, &mut rng)).await;
        }
        tokio::select! {
            () = group.cancelled() => {}
            () = clock.sleep(rng.jitter(plan.rest, 0.5)) => {}
        }
    }
    Ok(())
}
