//! Linearizable reads at every manager, including paused and partitioned ones. Each must see all earlier acknowledged
//! writes or fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, Rng, TaskGroup, TaskKind};
use tokio::sync::{Semaphore, watch};

use crate::check::calls::Outcome;
use crate::check::{Rule, Violation};
use crate::harness::clients::api::Api;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::client::{Client, Resend, Write};

/// Interval between reads at one manager. They overlap, so reads queue up at a paused manager.
const EVERY: Duration = Duration::from_millis(40);
/// Timeout of one read.
const READ: Duration = Duration::from_secs(10);
/// Maximum reads in flight per manager.
const MAX_IN_FLIGHT: usize = 250;
/// Pause between writes.
const REST: Duration = Duration::from_millis(10);

/// What the reads saw so far.
#[derive(Clone, Debug, Default)]
pub struct Readers(Arc<Mutex<Results>>);

#[derive(Debug, Default)]
struct Results {
    answered: BTreeMap<String, u64>,
    stale: Vec<Violation>,
}

impl Readers {
    /// Starts a writer that uses `writer_client`, and a reader for each manager, in `group`.
    pub fn start(writer_client: Client, managers: &[Api], group: &TaskGroup) -> Self {
        let (newest, known) = watch::channel(String::new());
        group.spawn(TaskKind::critical("pen").drains(), write(writer_client, newest, group.clone()));
        let readers = Self::default();
        for api in managers {
            let reader = readers.clone().read(api.clone(), known.clone(), group.clone());
            group.spawn(TaskKind::critical("reader"), reader);
        }
        readers
    }

    /// How many reads each manager has answered.
    pub fn answered(&self) -> BTreeMap<String, u64> {
        lock(&self.0).answered.clone()
    }

    /// The stale reads.
    pub fn violations(&self) -> Vec<Violation> {
        lock(&self.0).stale.clone()
    }

    async fn read(
        self,
        api: Api,
        mut known: watch::Receiver<String>,
        group: TaskGroup,
    ) -> Result<(), std::convert::Infallible> {
        let room = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        // Closed without a write: there is nothing to read.
        let Ok(_) = known.wait_for(|newest| !newest.is_empty()).await else { return Ok(()) };
        loop {
            let Ok(permit) = Arc::clone(&room).acquire_owned().await else { return Ok(()) };
            let newest = known.borrow().clone();
            let seen = Arc::clone(&self.0);
            let reader = api.clone();
            group.spawn(TaskKind::best_effort("read"), async move {
                let sees = reader.sees(NAMESPACE, &newest, READ).await;
                drop(permit);
                lock(&seen).note(&reader.name, &newest, sees.ok());
                Ok::<(), std::convert::Infallible>(())
            });
            Clock::system().sleep(EVERY).await;
        }
    }
}

impl Results {
    /// Records whether `manager` found the acknowledged `job`; `None` if the read failed.
    fn note(&mut self, manager: &str, job: &str, sees: Option<bool>) {
        let Some(sees) = sees else { return };
        *self.answered.entry(manager.to_owned()).or_default() += 1;
        if !sees {
            let detail =
                format!("{manager} does not know job {job}, which was acknowledged before it was asked");
            self.stale.push(Violation { rule: Rule::ReadsAreFresh, detail });
        }
    }
}

/// Creates one job after the other; the last acknowledged one is the newest.
async fn write(
    writer_client: Client,
    newest: watch::Sender<String>,
    group: TaskGroup,
) -> Result<(), std::convert::Infallible> {
    let mut rng = Rng::seeded(0);
    for number in 0_u64.. {
        if group.is_cancelled() {
            break;
        }
        let job = format!("page-{number}");
        let write = Write::Create(Box::new(idle_service(NAMESPACE, &job, TaskRuntime::Fake, 0)));
        if Box::pin(writer_client.write(&write, Resend::Never, &mut rng)).await == Outcome::Ok {
            newest.send_replace(job);
        }
        Clock::system().sleep(REST).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_without_an_acknowledged_job_is_found_and_one_without_an_answer_is_none() {
        let mut seen = Results::default();
        for (manager, sees) in [("m1", Some(true)), ("m2", None), ("m3", Some(false))] {
            seen.note(manager, "page-1", sees);
        }
        assert_eq!(seen.answered.keys().collect::<Vec<_>>(), ["m1", "m3"]);
        let found: Vec<_> = seen.stale.iter().map(|violation| violation.rule).collect();
        assert_eq!(found, [Rule::ReadsAreFresh]);
    }
}
