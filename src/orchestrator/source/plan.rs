//! Decides when a source is polled, which commit gets a run, and on which node.
//!
//! A planner's memory only saves polls and writes. Whether a commit needs a run follows from the record, so a new leader
//! continues with a new planner. Times are durations since the planner was made.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Name, Node, NodeStatus, RuntimeKind, source::interval};
use quorate_state::{
    Resource as _, State,
    pb::{SourceBegin, SourceEnd, SourceProblem, SourceProgress, SourceRecord},
    source::{MAX_INTERRUPTIONS, down_data_node, is_paused, is_stalled, one_line, running, settings},
};
use quorate_wire::api::SourceRunState;
use xxhash_rust::xxh3::xxh3_64;

/// The seconds between the runs of a stalled source.
const STALLED_SECONDS: u64 = 300;
/// How often a stalled source checks whether the node with its data is back.
const DATA_CHECK: Duration = Duration::from_secs(5);
/// The seconds before a commit's next run, by the number of its interrupted ones.
const BACKOFF_SECONDS: [u64; MAX_INTERRUPTIONS as usize] = [0, 0, 1, 5, 15, 60];
/// The pause after a commit's first run that has failed without replacing anything. It doubles up to [`QUICK_RETRY_LIMIT`].
const FIRST_RUN_RETRY: Duration = Duration::from_secs(10);
const QUICK_RETRY_LIMIT: Duration = Duration::from_secs(300);
/// These take about an hour, in which most pipelines have pushed their image.
const QUICK_RETRIES: u32 = 16;
const SLOW_RETRY: Duration = Duration::from_secs(3600);
/// The pause after one failed poll. It doubles up to the source's interval.
const FIRST_RETRY: Duration = Duration::from_secs(5);
/// A new leader polls every source within this time, and at once those that had a webhook within it.
const CATCH_UP: Duration = Duration::from_secs(180);

/// The commit that the ref points to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Its full ID.
    pub commit: String,
    /// The node that could read the repository.
    pub node: Name,
}

/// Polls of one kind do not wait for those of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PollKind {
    /// A user or a push is waiting for it.
    Requested,
    /// The interval has passed.
    Routine,
    /// The last poll failed, so this one may hang.
    Retry,
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Resolve the ref, in place of any poll in progress, and pass the result to [`Planner::polled`].
    Poll(PollKind),
    /// Record that the repository cannot be read, or can be again.
    Report(SourceProblem),
    /// Begin this run, with a token added.
    Begin(SourceBegin),
    /// End a run that nobody is following.
    End(SourceEnd),
    /// Wait for a change, or at most this long.
    Wait(Option<Duration>),
}

impl Step {
    /// Postpones the retry of a stalled source while the stack's data is away: it would only deploy and roll back again.
    #[must_use]
    pub fn unless_futile(self, view: &State, source: &SourceRecord) -> Self {
        let Self::Begin(begin) = &self else { return self };
        let is_retry = source.runs.first().is_some_and(|run| run.commit == begin.commit);
        let is_futile = is_retry && is_stalled(source) && down_data_node(view, source).is_some();
        if is_futile { Self::Wait(Some(DATA_CHECK)) } else { self }
    }
}

/// When one of these changes, earlier polls no longer count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Basis {
    generation: u64,
    interrupted_run: u64,
    retries: u32,
}

impl Basis {
    fn of(source: &SourceRecord) -> Self {
        let interrupted = source.runs.iter().find(|run| run.state() == SourceRunState::Interrupted);
        Self {
            generation: source.generation,
            interrupted_run: interrupted.map_or(0, |run| run.id),
            retries: source.retries,
        }
    }
}

/// What one leader remembers of one source.
#[derive(Debug)]
pub struct Planner {
    basis: Basis,
    basis_since: Duration,
    /// The source's count of webhooks when the last poll began.
    prompts: u64,
    is_poll_requested: bool,
    last_poll: PollKind,
    /// `None` during a poll.
    next_poll: Option<Duration>,
    found: Option<Result<Head, String>>,
    failed_polls: u32,
    /// The nodes that have failed this source since its last successful run, the latest last.
    avoided: Vec<Name>,
}

impl Planner {
    /// A planner for a source that this leader sees for the first time, at the cluster's time `now`.
    #[must_use]
    pub fn new(source: &SourceRecord, now: Timestamp) -> Self {
        let was_prompted =
            source.prompts > 0 && now.since(Timestamp::from_millis(source.prompted_ms)) < CATCH_UP;
        Self {
            basis: Basis::of(source),
            basis_since: Duration::ZERO,
            prompts: source.prompts,
            is_poll_requested: source.needs_run || was_prompted,
            next_poll: Some(share(source, interval(settings(source)).min(CATCH_UP))),
            last_poll: PollKind::Routine,
            found: None,
            failed_polls: 0,
            avoided: Vec::new(),
        }
    }

    /// The next step. `followed_run` is the ID of the run whose node reports to this leader.
    pub fn step(&mut self, source: &SourceRecord, followed_run: Option<u64>, now: Duration) -> Step {
        if is_paused(source) {
            return Step::Wait(None);
        }
        if let Some(run) = running(source).filter(|run| Some(run.id) != followed_run) {
            return Step::End(SourceEnd {
                progress: Some(SourceProgress { run_id: run.id, ..SourceProgress::default() }),
                state: SourceRunState::Interrupted.into(),
                message: "the leader changed during the run".to_owned(),
                result: None,
            });
        }
        if self.basis != Basis::of(source) {
            self.basis = Basis::of(source);
            self.basis_since = now;
            self.found = None;
            self.failed_polls = 0;
            self.is_poll_requested = true;
        }
        if let Some(kind) = self.due_poll(source, now) {
            self.prompts = source.prompts;
            self.is_poll_requested = false;
            self.next_poll = None;
            self.last_poll = kind;
            return Step::Poll(kind);
        }
        if let Some(message) = self.unrecorded_problem(source) {
            return Step::Report(SourceProblem { generation: source.generation, message });
        }
        match self.next_run(source) {
            Some((due, begin)) if due <= now => Step::Begin(begin),
            later => {
                let wake = later.map(|(due, _)| due).into_iter().chain(self.next_poll).min();
                Step::Wait(wake.map(|at| at.saturating_sub(now)))
            }
        }
    }

    /// Takes the result of a poll, or the reason why a run could not begin.
    pub fn polled(&mut self, source: &SourceRecord, result: Result<Head, String>, now: Duration) {
        let full = interval(settings(source));
        // Sources that were added together drift apart.
        let mut pause = full.saturating_sub(share(source, full / 5));
        if result.is_ok() {
            self.failed_polls = 0;
        } else {
            // The poll may have been for a push, which must not wait a whole interval.
            pause = pause.min(FIRST_RETRY.saturating_mul(2_u32.saturating_pow(self.failed_polls)));
            self.failed_polls = self.failed_polls.saturating_add(1);
        }
        self.next_poll = Some(now.saturating_add(pause));
        self.found = Some(result.map_err(|message| one_line(&message)));
    }

    /// Makes a node the last choice.
    pub fn avoid(&mut self, node: Name) {
        self.avoided.retain(|other| *other != node);
        self.avoided.push(node);
    }

    /// Takes the outcome of a run. After a success its node stays first, and the others may have been repaired.
    pub fn run_ended(&mut self, state: SourceRunState) {
        if state == SourceRunState::Succeeded {
            self.avoided.clear();
        }
    }

    /// The nodes that could serve the source, best first. The one of the last run has the build cache.
    #[must_use]
    pub fn nodes<'a>(&self, view: &'a State, source: &SourceRecord) -> Vec<&'a Node> {
        let is_able = |node: &&Node| node.status == NodeStatus::Ready && node.facts.meets_floor();
        let mut nodes: Vec<&Node> = view.nodes().map(|node| &**node).filter(is_able).collect();
        let seed = xxh3_64(source.key().as_bytes());
        nodes.sort_by_cached_key(|node| {
            let lacks_engine =
                settings(source).allow_build && !node.facts.runtimes.contains_key(&RuntimeKind::Docker);
            let failure = self.avoided.iter().position(|name| *name == node.name);
            let has_caches = source.runs.first().is_some_and(|run| run.node == node.name.as_str());
            let spread = xxh3_64(&(seed ^ u64::from(node.id.0)).to_le_bytes());
            (lacks_engine, failure, !node.takes_tasks(), !has_caches, spread)
        });
        nodes
    }

    fn due_poll(&self, source: &SourceRecord, now: Duration) -> Option<PollKind> {
        if self.is_poll_requested {
            return Some(PollKind::Requested);
        }
        // A webhook replaces other polls, which may be queued behind a forge that hangs. If it replaced requested ones
        // too, a stream of webhooks would let none finish.
        let awaits_requested = self.next_poll.is_none() && self.last_poll == PollKind::Requested;
        if self.prompts != source.prompts && !awaits_requested {
            return Some(PollKind::Requested);
        }
        let due = self.next_poll?;
        let kind = if source.problem.is_empty() { PollKind::Routine } else { PollKind::Retry };
        (due <= now).then_some(kind)
    }

    fn unrecorded_problem(&self, source: &SourceRecord) -> Option<String> {
        match self.found.as_ref()? {
            Ok(_) => (source.unavailable_since_ms != 0).then(String::new),
            Err(message) => (!wording(message).eq(wording(&source.problem))).then(|| message.clone()),
        }
    }

    /// The run that the head needs, and when it is due.
    fn next_run(&self, source: &SourceRecord) -> Option<(Duration, SourceBegin)> {
        let head = self.found.as_ref()?.as_ref().ok()?;
        let newest = source.runs.first();
        let is_new = newest.is_none_or(|run| run.commit != head.commit);
        // If pushes could cancel builds, frequent ones would keep every commit from being deployed.
        let is_preparing = running(source).is_some_and(|run| run.stack_revision == 0);
        let is_retry = source.retries > 0 && running(source).is_none();
        let is_wanted = is_new || source.needs_run || is_retry;
        if is_preparing || !is_wanted {
            return None;
        }
        let backoff = if is_new { Duration::ZERO } else { backoff(source) };
        let begin = SourceBegin {
            generation: source.generation,
            number: newest.map_or(1, |run| run.number.saturating_add(1)),
            commit: head.commit.clone(),
            node: head.node.to_string(),
            ..SourceBegin::default()
        };
        Some((self.basis_since.saturating_add(backoff), begin))
    }
}

/// The pause before the newest run's commit gets another one.
fn backoff(source: &SourceRecord) -> Duration {
    if source.needs_run {
        let seconds = BACKOFF_SECONDS.get(source.interruptions as usize).copied();
        Duration::from_secs(seconds.unwrap_or(STALLED_SECONDS))
    } else if source.retries <= QUICK_RETRIES {
        let doublings = source.retries.saturating_sub(1);
        FIRST_RUN_RETRY.saturating_mul(2_u32.saturating_pow(doublings)).min(QUICK_RETRY_LIMIT)
    } else {
        SLOW_RETRY
    }
}

/// The words of a message that have no digit. Durations, addresses and request IDs differ each time that a poll fails.
fn wording(message: &str) -> impl Iterator<Item = &str> {
    message.split(' ').filter(|word| !word.contains(|c: char| c.is_ascii_digit()))
}

/// A part of `span` that is always the same for one source, and differs between sources.
fn share(source: &SourceRecord, span: Duration) -> Duration {
    span / 1000 * (xxh3_64(source.key().as_bytes()) % 1000) as u32
}
