//! Watch fan-out from one writer: at full speed, at a fixed rate, and beside a stalled watcher.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use quorate_base::time::Mono;
use quorate_base::{Clock, Lane, TaskGroup, TaskKind};
use tokio::sync::{mpsc, watch};

use crate::bench::comparison::{self, Sample, compare};
use crate::bench::{Plan, WARM_UP};
use crate::check::durations::Spans;
use crate::harness::target::pair::Pair;
use crate::harness::target::{Events, Member, TRY, Target};
use crate::harness::term::{Note, Term};

/// Watchers that share one connection: our managers take at most 200 calls at once on each.
const PER_CONNECTION: usize = 100;
/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(120);
/// Prefix of the written names.
const PREFIX: &str = "w-";
/// The name of the last write.
const LAST: &str = "last";
/// Write interval at the fixed rate: slow enough to measure delivery rather than queueing.
const PACE: Duration = Duration::from_millis(50);

/// The scenario of one round.
#[derive(Clone, Copy)]
struct Shape {
    label: &'static str,
    received: &'static str,
    pace: Duration,
    stalled: bool,
}

const FLAT_OUT: Shape =
    Shape { label: "full speed", received: "full speed", pace: Duration::ZERO, stalled: false };
const SHAPES: [Shape; 3] = [
    FLAT_OUT,
    Shape { label: "stalled", received: "full speed, with a stalled watcher", stalled: true, ..FLAT_OUT },
    Shape { label: "20/s", received: "20 writes per second", pace: PACE, ..FLAT_OUT },
];

/// Measures and prints.
///
/// # Errors
/// When a write or a watch is refused, or a watcher misses a change.
pub async fn print(plan: &Plan, pair: &mut Pair, term: &Term) -> Result<()> {
    let group = pair.ours.group.clone();
    let (etcd, ours, bytes) = term
        .step("Warming up with watches", async |note| {
            let (mut etcd, ours) = pair.leaders(&note).await?;
            let wanted = event_bytes(&ours).await?;
            // Etcd's event overhead is fixed, so size the value to make the events equally large.
            let beside = event_bytes(&etcd).await?.saturating_sub(etcd.bytes);
            etcd.bytes = wanted.saturating_sub(beside).max(1);
            let bytes = [event_bytes(&etcd).await?, wanted];
            let warm = Plan { span: WARM_UP, ..plan.clone() };
            Box::pin(measure(&warm, FLAT_OUT, &pair.etcd, &etcd, "warm", &group, &note)).await?;
            Box::pin(measure(&warm, FLAT_OUT, &pair.ours, &ours, "warm", &group, &note)).await?;
            Ok((
                (etcd, ours, bytes),
                format!("an event has {} B from etcd, {} B from us", bytes[0], bytes[1]),
            ))
        })
        .await?;
    let mut comparisons = Vec::new();
    for (number, shape) in SHAPES.into_iter().enumerate() {
        let title = format!("{} watchers of one writer, {}", plan.watchers, shape.received);
        let measured = compare(
            term,
            &title,
            shape.label,
            plan.rounds,
            async |round, note| {
                let label = format!("s{number}r{round}");
                Box::pin(measure(plan, shape, &pair.etcd, &etcd, &label, &group, note)).await
            },
            async |round, note| {
                let label = format!("s{number}r{round}");
                Box::pin(measure(plan, shape, &pair.ours, &ours, &label, &group, note)).await
            },
        )
        .await?;
        comparisons.push(measured);
    }
    let heading = format!(
        "{} watchers of one writer, events of {} B (etcd) and {} B; write begun → delivered",
        plan.watchers, bytes[0], bytes[1]
    );
    comparison::print(term, &heading, "WRITER", "EVENTS/S", &comparisons);
    Ok(())
}

/// What the watchers of one round share.
struct Shared {
    /// Key names encode their send time relative to this instant, so watchers need no lookup.
    start: Mono,
    /// Established watches.
    ready: watch::Sender<usize>,
    /// Each watcher's delivery latencies, sent once it has seen [`LAST`].
    received: mpsc::Sender<Vec<Duration>>,
}

impl Shared {
    fn name(&self, at: Mono) -> String {
        name(at.since(self.start))
    }

    /// How long it took to deliver a key at `now`; nothing for the last one, which is not counted.
    fn span(&self, name: &str, now: Mono) -> Option<Duration> {
        let begun = name.strip_prefix(PREFIX)?.parse().ok()?;
        Some(now.since(self.start).saturating_sub(Duration::from_nanos(begun)))
    }
}

fn name(at: Duration) -> String {
    // Fixed width, so that all events have the same size.
    format!("{PREFIX}{:015}", at.as_nanos())
}

async fn measure<T: Target>(
    plan: &Plan,
    shape: Shape,
    target: &T,
    leader: &T::Member,
    label: &str,
    group: &TaskGroup,
    note: &Note,
) -> Result<Sample> {
    let (tell, mut received) = mpsc::channel(plan.watchers.max(1));
    let shared =
        Shared { start: Clock::system().monotonic(), ready: watch::Sender::default(), received: tell };
    let group = group.child("watches");
    let shared = Arc::new(shared);
    let scope = format!("watched-{label}");
    // Never polled: it takes in what the connection's window holds, and no more.
    let idle = if shape.stalled { Some(open(&leader.narrow()?, &scope).await?) } else { None };
    let connections: Vec<T::Member> =
        (0..plan.watchers.div_ceil(PER_CONNECTION)).map(|_| leader.again()).collect::<Result<_>>()?;
    for (_, member) in (0..plan.watchers).zip(connections.iter().cycle()) {
        let work = follow(member.clone(), scope.clone(), Arc::clone(&shared));
        group.spawn(TaskKind::critical("watcher"), work);
    }
    let text = note.text();
    note.set(format!("{text}, waiting for the watchers"));
    let mut ready = shared.ready.subscribe();
    within(&group, async { ready.wait_for(|ready| *ready >= plan.watchers).await.map(drop) }).await??;
    note.set(text);
    // The writer has its own thread so that the watchers cannot delay it.
    let writer = Lane::start("writer", 1)?;
    let sample = Sample::of(target, async {
        let leader = leader.clone();
        let span = plan.span;
        let shared = Arc::clone(&shared);
        let writes = async move { write(&leader.again()?, &scope, shape.pace, span, &shared).await };
        let writes = writer.run(writes).await??;
        let mut spans = Vec::with_capacity(writes * plan.watchers);
        for watcher in 1..=plan.watchers {
            let received = within(&group, received.recv()).await?.unwrap_or_default();
            if received.len() != writes {
                bail!("watcher {watcher} received {} of {writes} writes", received.len());
            }
            spans.extend(received);
        }
        Ok(spans.into_iter().collect::<Spans>())
    })
    .await;
    group.shutdown(LIMIT).await;
    drop(idle);
    sample
}

/// One writer, for `span`, and [`LAST`] in the end. Returns how many writes were acknowledged before that.
async fn write<M: Member>(
    leader: &M,
    scope: &str,
    pace: Duration,
    span: Duration,
    shared: &Shared,
) -> Result<usize> {
    let clock = Clock::system();
    let write = async |name: &str| {
        let written = leader.write(&format!("{scope}/{name}"), TRY).await;
        written.map_err(|error| anyhow!("a write was refused: {error}"))
    };
    let mut now = clock.monotonic();
    let end = now.saturating_add(span);
    let mut next = now;
    let mut writes = 0;
    while now < end {
        write(&shared.name(now)).await?;
        writes += 1;
        if !pace.is_zero() {
            next = next.saturating_add(pace);
            clock.sleep(next.since(clock.monotonic())).await;
        }
        now = clock.monotonic();
    }
    write(LAST).await?;
    Ok(writes)
}

/// Waits up to [`LIMIT`] for the watchers, unless one fails.
async fn within<T>(group: &TaskGroup, work: impl Future<Output = T>) -> Result<T> {
    tokio::select! {
        done = tokio::time::timeout(LIMIT, work) => done.context("the watchers are not done in time"),
        failure = group.failed() => bail!("a watcher failed: {failure}"),
    }
}

async fn open<M: Member>(member: &M, scope: &str) -> Result<M::Events> {
    member.watch(scope).await.map_err(|error| anyhow!("a watch was refused: {error}"))
}

/// Size of the watch message for one write.
async fn event_bytes<M: Member>(leader: &M) -> Result<usize> {
    let scope = format!("bytes-{}", Clock::system().now().as_millis());
    let mut events = open(leader, &scope).await?;
    let lost = |error| anyhow!("a watch failed: {error}");
    while !events.next().await.map_err(lost)?.on {}
    let written = leader.write(&format!("{scope}/{}", name(Duration::ZERO)), TRY).await;
    written.map_err(|error| anyhow!("a write was refused: {error}"))?;
    loop {
        let received = events.next().await.map_err(lost)?;
        if !received.names.is_empty() {
            return Ok(received.bytes);
        }
    }
}

async fn follow<M: Member>(member: M, scope: String, shared: Arc<Shared>) -> Result<(), String> {
    let clock = Clock::system();
    let mut events = Box::pin(member.watch(&scope)).await?;
    let mut whole = false;
    let mut spans = Vec::new();
    loop {
        let received = events.next().await?;
        if received.on && !whole {
            whole = true;
            shared.ready.send_modify(|ready| *ready += 1);
        }
        if received.names.is_empty() {
            continue;
        }
        let now = clock.monotonic();
        spans.extend(received.names.iter().filter_map(|name| shared.span(name, now)));
        if received.names.iter().any(|name| name == LAST) {
            let _over = shared.received.send(spans).await;
            return Ok(());
        }
    }
}
