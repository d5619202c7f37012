//! Submits short batch jobs without retries, and deletes each once it is complete.

use std::cell::{Ref, RefCell};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_base::{Clock, RequestIds};
use quorate_wire::api::{BatchSpec, JobSpec, JobStatus, job_spec::Kind};
use quorate_wire::status::{ApiError, Reason};

use crate::check::overload::Calls;
use crate::harness::clients::api::Api;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::Note;
use crate::harness::wait::{Poll, until};

const NAMESPACE: &str = "flood";
/// Submissions in flight at most.
const MAX_CALLS: usize = 2_000;
/// Enough for those and a page of deletions, at the 200 calls that a manager takes on each.
const CONNECTIONS: usize = 16;
/// Deadline of one call.
const DEADLINE: Duration = Duration::from_secs(15);
/// How often further submissions are started.
const TICK: Duration = Duration::from_millis(5);
/// The pause between two listings of complete jobs.
const COLLECT_INTERVAL: Duration = Duration::from_millis(100);
/// How long admitted jobs may take to complete once the submissions have ended.
const DRAIN: Duration = Duration::from_secs(120);

/// One series of jobs.
pub(super) struct Flood {
    /// Begins the names of its jobs.
    label: String,
    tasks_per_job: u32,
    connections: Vec<Api>,
    api: Api,
    ids: Arc<RequestIds>,
    calls: RefCell<Calls>,
}

impl Flood {
    pub(super) fn new(label: String, tasks_per_job: u32, api: &Api, ids: &Arc<RequestIds>) -> Result<Self> {
        let connections = (0..CONNECTIONS).map(|_| api.again()).collect::<Result<_>>()?;
        Ok(Self {
            label,
            tasks_per_job,
            connections,
            api: api.again()?,
            ids: ids.clone(),
            calls: RefCell::default(),
        })
    }

    pub(super) fn calls(&self) -> Ref<'_, Calls> {
        self.calls.borrow()
    }

    /// Runs `work` while complete jobs are recorded and deleted.
    pub(super) async fn collecting<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            done = work => done,
            never = Box::pin(self.collect()) => match never {},
        }
    }

    /// For `span`, submits a job whenever `is_due` says so, given the calls and the time so far.
    pub(super) async fn offer(&self, span: Duration, is_due: impl Fn(&Calls, Duration) -> bool) {
        let clock = Clock::system();
        let start = clock.monotonic();
        let mut in_flight = FuturesUnordered::new();
        loop {
            let elapsed = clock.monotonic().since(start);
            if elapsed >= span {
                break;
            }
            while in_flight.len() < MAX_CALLS && is_due(&self.calls(), elapsed) {
                let number = self.calls().offered;
                self.calls.borrow_mut().offered += 1;
                in_flight.push(self.submit(number));
            }
            let responses = async {
                while in_flight.next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            let _elapsed = tokio::time::timeout(TICK, responses).await;
        }
        while in_flight.next().await.is_some() {}
    }

    /// Waits until every admitted job is complete, and gone.
    pub(super) async fn drain(&self, note: &Note) -> Result<()> {
        until("the admitted jobs to complete", DRAIN, async || {
            let unfinished = self.unfinished();
            if unfinished > 0 {
                return Ok(Poll::NotYet(format!("{unfinished} jobs are not complete")).noted(note));
            }
            let stored = self.api.first_jobs(NAMESPACE, &[]).await?.len();
            Ok(if stored == 0 {
                Poll::Done(())
            } else {
                Poll::NotYet(format!("{stored} jobs are not deleted"))
            })
        })
        .await
    }

    /// The admitted jobs that have not been seen complete.
    pub(super) fn unfinished(&self) -> usize {
        let calls = self.calls();
        calls.admitted.difference(&calls.completed).count()
    }

    fn connection(&self, number: usize) -> &Api {
        &self.connections[number % CONNECTIONS]
    }

    async fn submit(&self, number: usize) {
        let name = format!("{}-{number}", self.label);
        let created =
            self.connection(number).try_create(self.job(&name), &self.ids.generate(), DEADLINE).await;
        let mut calls = self.calls.borrow_mut();
        let Err(status) = created else {
            calls.admitted.insert(name);
            return;
        };
        let error = ApiError::from_status(&status);
        if error.reason == Reason::Overloaded && error.retry_after.is_some_and(|delay| !delay.is_zero()) {
            calls.refused += 1;
        } else {
            calls.failures.push(format!("submitting {name}: {}: {}", error.reason, error.message));
        }
    }

    fn job(&self, name: &str) -> JobSpec {
        let batch = BatchSpec { completions: self.tasks_per_job, parallelism: self.tasks_per_job };
        let service = idle_service(NAMESPACE, name, TaskRuntime::Fake, 0);
        let mut spec = JobSpec { kind: Some(Kind::Batch(batch)), priority: 1, ..service };
        for container in spec.containers.values_mut() {
            container.env.insert("FAKE_RUN_FOR".to_owned(), "10ms".to_owned());
        }
        spec
    }

    async fn collect(&self) -> Infallible {
        loop {
            match self.api.first_jobs(NAMESPACE, &[JobStatus::Complete]).await {
                Ok(jobs) => {
                    join_all(jobs.into_iter().enumerate().map(|(number, job)| self.delete(number, job.name)))
                        .await;
                }
                Err(error) => self.calls.borrow_mut().failures.push(format!("{error:#}")),
            }
            Clock::system().sleep(COLLECT_INTERVAL).await;
        }
    }

    async fn delete(&self, number: usize, name: String) {
        self.calls.borrow_mut().completed.insert(name.clone());
        if let Err(refused) =
            self.connection(number).delete(NAMESPACE, &name, &self.ids.generate(), DEADLINE).await
        {
            self.calls.borrow_mut().failures.push(format!("deleting {name}: {}", refused.error));
        }
    }
}
