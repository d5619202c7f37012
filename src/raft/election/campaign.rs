//! Drives the election timer: starts pre-votes, and an election once one succeeds.
//!
//! openraft's timers are fixed at startup and also limit how long a vote may take. They are therefore set far
//! out of the way, and this task decides instead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::raft::{VoteRequest, VoteResponse};
use quorate_base::Rng;
use quorate_base::sync::lock;

use crate::codec::{get_vote_response, put_vote_request};
use crate::core::Core;
use crate::election::pace::Pace;
use crate::error::FatalError;
use crate::read::confirm::is_quorum;
use crate::status::Metrics;
use crate::types::{TypeConfig, Vote};

/// How long a pre-vote waits for responses. Later ones start meanwhile, so this delays nothing.
const PRE_VOTE_DEADLINE: Duration = Duration::from_secs(2);

/// Whose support a pre-vote needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Support {
    Quorum,
    /// See [`RaftConfig::start_grace`](crate::RaftConfig::start_grace).
    AllVoters,
}

/// Runs until the node stops.
pub(crate) async fn run(core: Arc<Core>, mut rng: Rng) -> Result<(), FatalError> {
    let mut draw_timeout = move || rng.below(1000) as f64 / 1000.0;
    let mut draw = draw_timeout();
    let mut pre_votes = FuturesUnordered::new();
    let mut pace = Pace::default();
    let mut leadership = core.leadership.subscribe();
    let mut ran = Duration::ZERO;
    let started = core.clock.monotonic();
    let mut support = Support::AllVoters;
    loop {
        let timers = core.timing.timers();
        let metrics = core.metrics();
        let now = core.clock.monotonic();
        let leads = metrics.state == ServerState::Leader;
        let knows_leader = core.leadership.borrow().leader.is_some();
        if knows_leader || now.since(started) >= core.config.start_grace {
            support = Support::Quorum;
        }
        let mut nap = pace.drive_heartbeats(&core, &metrics, ran).await;

        let due = lock(&core.election).due(&timers, draw).filter(|_| !leads && may_campaign(&core, &metrics));
        // A delay and not a ban: a manager with blocked ports may be the only one whose log can win.
        let deferral = if core.defers_election() { timers.election_max * 2 } else { Duration::ZERO };
        match due.map(|due| due.saturating_add(deferral)) {
            Some(due) if due <= now => {
                let mut timer = lock(&core.election);
                timer.polling(now);
                pre_votes.push(pre_vote(&core, metrics, support, timer.generation()));
                draw = draw_timeout();
            }
            // The last stretch passes in short naps, so that a pause of this process is noticed in time.
            Some(due) if core.idleness.is_idle(now) && due.since(now) > timers.election_min + nap => {
                nap = due.since(now) - timers.election_min;
            }
            Some(due) => nap = nap.min(due.since(now)),
            None => {}
        }

        tokio::select! {
            biased;
            Some(()) = pre_votes.next() => {}
            // The election may be due earlier now. `core` keeps the sender alive.
            _ = leadership.changed() => {}
            () = tokio::time::sleep(nap) => {}
        }
        let woke = core.clock.monotonic();
        ran = woke.since(now).min(nap);
        let late = woke.since(now).saturating_sub(nap);
        if late > timers.heartbeat {
            // A long nap may have hidden the beginning of the pause.
            lock(&core.election).postpone(late + nap.saturating_sub(timers.heartbeat), woke);
        }
    }
}

/// Whether this node is a voter that openraft does not elect by itself.
fn may_campaign(core: &Core, metrics: &Metrics) -> bool {
    // A voter whose removal is not yet committed may be the only one with a log that can win.
    let mut voters =
        metrics.membership_config.voter_ids().chain(metrics.committed_membership_config.voter_ids());
    let is_voter = voters.any(|id| id == core.id);
    let has_peers = metrics.membership_config.voter_ids().any(|id| id != core.id);
    // A sole voter that last voted for another member would wait for openraft's long timers.
    let is_elected_at_once = !has_peers && metrics.vote.leader_id.voted_for == core.id;
    is_voter && !is_elected_at_once && !core.removed.load(Ordering::Relaxed)
}

/// Runs one pre-vote, and starts an election if it succeeds and the timer is still in `generation`.
async fn pre_vote(core: &Core, metrics: Metrics, support: Support, generation: u64) {
    let deadline = core.timing.extend(PRE_VOTE_DEADLINE);
    let Ok(Some(())) = tokio::time::timeout(deadline, win_pre_vote(core, &metrics, support)).await else {
        return;
    };
    let stands = lock(&core.election).may_stand(generation, &core.timing.timers(), core.clock.monotonic());
    if stands {
        // An error means that the core has stopped, which others report.
        let _ = core.raft.trigger().elect(false).await;
    }
}

/// Asks the voters whether they would elect this node; `None` unless enough would.
async fn win_pre_vote(core: &Core, metrics: &Metrics, support: Support) -> Option<()> {
    let (own, last_log) = core.vote_and_last_log().await?;
    let request = VoteRequest::new(Vote::new(own.leader_id.term + 1, core.id), last_log);
    let others = metrics.membership_config.voter_ids().filter(|id| *id != core.id);
    let mut responses: FuturesUnordered<_> = others.map(|id| ask(core, metrics, id, &request)).collect();
    let mut granted = BTreeSet::from([core.id]);
    let is_enough = |granted: &BTreeSet<u64>| match support {
        Support::Quorum => is_quorum(metrics.membership_config.get_joint_config(), granted),
        Support::AllVoters => metrics.membership_config.voter_ids().all(|id| granted.contains(&id)),
    };
    while !is_enough(&granted) {
        let Some((id, response)) = responses.next().await? else { continue };
        let theirs = response.vote.leader_id;
        if response.vote_granted {
            granted.insert(id);
        } else if theirs.term > own.leader_id.term && theirs.voted_for != core.id {
            // Catch up with that term, or this voter would refuse every later pre-vote too.
            let vote = Vote::new(theirs.term, theirs.voted_for);
            let adopt = VoteRequest { vote, last_log_id: last_log, leadership_transfer_from: Some(own) };
            core.raft.vote(adopt).await.ok()?;
            return None;
        }
    }
    Some(())
}

async fn ask(
    core: &Core,
    metrics: &Metrics,
    id: u64,
    request: &VoteRequest<TypeConfig>,
) -> Option<(u64, VoteResponse<TypeConfig>)> {
    let peer = metrics.membership_config.get_node(&id)?;
    let mut client = core.peers.member(id, &peer.addr).ok()?;
    let response = client.pre_vote(put_vote_request(request)).await.inspect_err(|status| {
        // The rejection may report a later epoch.
        core.peers.refused(status);
    });
    Some((id, get_vote_response(response.ok()?.into_inner()).ok()?))
}
