//! Measures write unavailability after a fault.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use quorate_base::{Clock, RequestIds, TaskGroup, TaskKind};
use tokio::sync::{Semaphore, mpsc, watch};

use crate::check::calls::Op;
use crate::harness::clients::api::{Ack, Api};
use crate::harness::history::{End, History, PendingCall};
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::run::Run;

/// The default interval between writes to one member.
pub const INTERVAL: Duration = Duration::from_millis(5);
/// Deadline of one write.
const TRY: Duration = Duration::from_secs(1);
/// Maximum writes in flight per member. It covers a whole deadline, so hung writes never block the next probe.
const MAX_IN_FLIGHT: usize = 200;

/// A connection to a member of a cluster that takes writes.
pub trait Writes: Clone + Send + Sync + 'static {
    /// The content of an acknowledgement.
    type Ack: Send + 'static;

    /// The member's name.
    fn name(&self) -> &str;

    /// The interval between writes to it.
    fn interval(&self) -> Duration {
        INTERVAL
    }

    /// Writes the new key `key`, or returns why it was not acknowledged within `deadline`.
    fn write(&self, key: &str, deadline: Duration) -> impl Future<Output = Result<Self::Ack, String>> + Send;
}

/// A manager whose probe writes are recorded in the history and checked.
#[derive(Clone, Debug)]
pub struct Recorded {
    api: Api,
    history: Arc<History>,
    ids: Arc<RequestIds>,
    interval: Duration,
}

impl Recorded {
    /// These managers, with the history of this run.
    pub fn all(managers: impl IntoIterator<Item = Api>, run: &Run) -> Vec<Self> {
        let recorded = |api| Self {
            api,
            history: Arc::clone(&run.history),
            ids: Arc::clone(&run.ids),
            interval: run.probe_interval,
        };
        managers.into_iter().map(recorded).collect()
    }
}

impl Writes for Recorded {
    type Ack = Ack;

    fn name(&self) -> &str {
        &self.api.name
    }

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn write(&self, key: &str, deadline: Duration) -> Result<Ack, String> {
        let id = self.ids.generate();
        let client = format!("probe-{}", self.api.name);
        let begun = PendingCall::now(&self.history, &client, Op::Create, key, id.clone());
        let response =
            self.api.create(idle_service(NAMESPACE, key, TaskRuntime::Fake, 0), &id, deadline).await;
        begun.end(&self.history, End::of(&self.api, &response));
        response.map_err(|refused| refused.error)
    }
}

/// The first write that was acknowledged.
#[derive(Clone, Debug)]
pub struct Recovery<A> {
    /// Time from the fault to the acknowledgement.
    pub after: Duration,
    /// Its status.
    pub ack: A,
}

/// Writes to each member every few milliseconds.
#[derive(Debug)]
pub struct Prober<'a, M> {
    /// The members to probe.
    pub members: &'a [M],
    /// The probes' task group.
    pub group: &'a TaskGroup,
}

impl<M: Writes> Prober<'_, M> {
    /// Writes, all begun after `fault`, until one is acknowledged.
    ///
    /// # Errors
    /// When none is within `limit`.
    pub async fn next_acknowledged(
        &self,
        label: &str,
        fault: Mono,
        limit: Duration,
    ) -> Result<Recovery<M::Ack>> {
        let (summary, mut first) = mpsc::channel(1);
        let group = self.start(label, move |ack, at| {
            // Full or closed: another write was first.
            drop(summary.try_send((ack, at)));
        });
        let heard = tokio::time::timeout(limit, first.recv()).await;
        first.close();
        end(&group).await;
        let missing = || format!("no write was acknowledged within {} s after the fault", limit.as_secs());
        let (ack, at) = heard.ok().flatten().with_context(missing)?;
        Ok(Recovery { after: at.since(fault), ack })
    }

    /// The longest time without an acknowledgement, by whichever member, from the last one before `work` to the first one
    /// after it.
    ///
    /// # Errors
    /// `work` fails, or no write is acknowledged within `limit` before or after it.
    pub async fn longest_gap(
        &self,
        label: &str,
        limit: Duration,
        work: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<Duration> {
        let heard = Arc::new(Mutex::new(Vec::new()));
        let count = watch::Sender::new(0_usize);
        let book = Arc::clone(&heard);
        let counter = count.clone();
        let group = self.start(label, move |_, at| {
            lock(&book).push(at);
            counter.send_modify(|count| *count += 1);
        });
        let measured = async {
            more(&count, limit).await.context("before the fault")?;
            let before = *count.borrow();
            work().await?;
            more(&count, limit).await.context("after the fault")?;
            Ok(longest(&lock(&heard), before))
        }
        .await;
        end(&group).await;
        measured
    }

    /// Writes until the returned group is cancelled, calling `heard` for each acknowledgement.
    fn start(&self, label: &str, heard: impl Fn(M::Ack, Mono) + Clone + Send + Sync + 'static) -> TaskGroup {
        let group = self.group.child("prober");
        for member in self.members {
            let prefix = format!("probe-{label}-{}", member.name());
            let stream = stream(member.clone(), prefix, heard.clone(), group.clone());
            group.spawn(TaskKind::best_effort("stream"), stream);
        }
        group
    }
}

async fn stream<M: Writes>(
    member: M,
    prefix: String,
    heard: impl Fn(M::Ack, Mono) + Clone + Send + Sync + 'static,
    group: TaskGroup,
) -> Result<(), std::convert::Infallible> {
    let clock = Clock::system();
    let interval = member.interval();
    let room = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    for number in 0_u64.. {
        let Ok(permit) = Arc::clone(&room).acquire_owned().await else { break };
        let member = member.clone();
        let heard = heard.clone();
        let key = format!("{prefix}-{number}");
        group.spawn(TaskKind::best_effort("write").drains(), async move {
            let response = member.write(&key, TRY).await;
            let at = Clock::system().monotonic();
            if let Ok(ack) = response {
                heard(ack, at);
            }
            drop(permit);
            Ok::<(), std::convert::Infallible>(())
        });
        clock.sleep(interval).await;
    }
    Ok(())
}

/// Stops probing and waits for writes in flight, so that each outcome is recorded.
async fn end(group: &TaskGroup) {
    group.shutdown(TRY + Duration::from_secs(1)).await;
}

/// Waits until there is one acknowledgement more than now.
async fn more(count: &watch::Sender<usize>, limit: Duration) -> Result<()> {
    let before = *count.borrow();
    let mut counted = count.subscribe();
    let reached = tokio::time::timeout(limit, counted.wait_for(|count| *count > before)).await;
    reached
        .ok()
        .and_then(Result::ok)
        .map(drop)
        .with_context(|| format!("no write was acknowledged within {} s", limit.as_secs()))
}

/// The longest gap between consecutive times in `at`, starting at the last of the first `before`.
fn longest(at: &[Mono], before: usize) -> Duration {
    let since = at.get(before.saturating_sub(1)..).unwrap_or_default();
    let gaps = since.iter().zip(since.iter().skip(1)).map(|(early, late)| late.since(*early));
    gaps.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::bail;

    const LIMIT: Duration = Duration::from_secs(10);

    /// Takes writes while it is open; hangs otherwise, as a member without a leader does.
    #[derive(Clone)]
    struct FakeMember(watch::Sender<bool>);

    impl Writes for FakeMember {
        type Ack = ();

        fn name(&self) -> &str {
            "door"
        }

        async fn write(&self, _: &str, deadline: Duration) -> Result<(), String> {
            // Decided at the start of the write: a hung write never completes.
            if *self.0.borrow() {
                return Ok(());
            }
            Clock::system().sleep(deadline).await;
            Err("no answer".to_owned())
        }
    }

    fn group() -> TaskGroup {
        TaskGroup::new("test", |_| {})
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_hang_do_not_hide_the_first_one_that_is_taken() {
        let door = FakeMember(watch::Sender::new(false));
        let group = group();
        let opens = door.clone();
        group.spawn(TaskKind::best_effort("opens"), async move {
            Clock::system().sleep(Duration::from_millis(1_502)).await;
            opens.0.send_replace(true);
            Ok::<(), std::convert::Infallible>(())
        });
        let prober = Prober { members: &[door], group: &group };
        let fault = Clock::system().monotonic();
        let after = prober.next_acknowledged("x", fault, LIMIT).await.unwrap().after;
        assert!(after >= Duration::from_millis(1_502) && after <= Duration::from_millis(1_512), "{after:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_gap_is_that_of_the_fault() {
        let door = FakeMember(watch::Sender::new(true));
        let group = group();
        let prober = Prober { members: std::slice::from_ref(&door), group: &group };
        let gap = prober
            .longest_gap("x", LIMIT, async || {
                door.0.send_replace(false);
                Clock::system().sleep(Duration::from_millis(300)).await;
                door.0.send_replace(true);
                Ok(())
            })
            .await
            .unwrap();
        assert!(gap >= Duration::from_millis(300) && gap <= Duration::from_millis(320), "{gap:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_who_takes_writes_is_an_error() {
        let door = FakeMember(watch::Sender::new(false));
        let group = group();
        let prober = Prober { members: &[door], group: &group };
        let error = prober.next_acknowledged("x", Clock::system().monotonic(), LIMIT).await.unwrap_err();
        assert_eq!(error.to_string(), "no write was acknowledged within 10 s after the fault");
        let error = prober.longest_gap("x", LIMIT, async || bail!("not reached")).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "before the fault: no write was acknowledged within 10 s");
    }

    #[test]
    fn gaps_before_the_fault_do_not_count() {
        let start = Clock::system().monotonic();
        let at = [0, 900, 910, 950, 955].map(|millis| start.saturating_add(Duration::from_millis(millis)));
        assert_eq!(longest(&at, 2), Duration::from_millis(40));
        assert_eq!(longest(&[], 0), Duration::ZERO);
    }
}
