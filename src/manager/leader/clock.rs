//! Keeps replicated time in step with the managers' clocks.

mod tenure;

use std::time::Duration;

use quorate_base::{
    Timestamp,
    tasks::{TaskGroup, TaskKind},
};
use quorate_model::Term;
use quorate_state::{
    State,
    clock::TOLERANCE,
    pb::{ClockRewind, ClockTick, clock_operation::Action},
};
use tracing::{debug, warn};

pub(super) use self::tenure::Tenure;
use crate::{
    core::{Core, proposer::WriteError},
    leader::actor,
};

const INTERVAL: Duration = Duration::from_millis(500);
/// Well below [`quorate_state::clock::MAX_GAP`], so that idleness is not taken for a leap.
const IDLE_TICK: Duration = Duration::from_secs(120);
/// The start of 1990. An earlier clock was never set, and stored times could not be moved that far back.
const EARLIEST: Timestamp = Timestamp::from_millis(631_152_000_000);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    group.spawn(TaskKind::critical("clock"), run(core.clone(), term));
}

async fn run(core: Core, term: Term) -> Result<(), WriteError> {
    loop {
        // The view is read first, so that a pause between the two cannot make the clock seem behind.
        let action = plan(&core.node.view(), core.clock.now(), |time| core.node.quorum_shows(time));
        if let Some(action) = action {
            let written = core.proposer.submit_fenced(actor(&core.name), term, action.into()).await;
            match (written, action) {
                (Err(error @ WriteError::Stopped), _) => return Err(error),
                (Err(error), _) => debug!(%error, "cannot update the cluster's time; retrying"),
                (Ok(_), Action::Rewind(rewind)) => {
                    let from = Timestamp::from_millis(rewind.from_ms);
                    let to = Timestamp::from_millis(rewind.to_ms);
                    warn!(%from, %to, "set the cluster's time back to that of the managers' clocks");
                }
                (Ok(_), Action::Tick(_)) => {}
            }
        }
        core.tick(INTERVAL).await;
    }
}

fn plan(view: &State, now: Timestamp, quorum_shows: impl Fn(Timestamp) -> bool) -> Option<Action> {
    let is_cluster_ahead = view.now().since(now) > TOLERANCE;
    if is_cluster_ahead {
        let rewind = ClockRewind { from_ms: view.now().as_millis(), to_ms: now.as_millis() };
        return (now >= EARLIEST && quorum_shows(now)).then_some(Action::Rewind(rewind));
    }
    let is_first = view.clock_history().is_none();
    let is_idle = now.since(view.now()) >= IDLE_TICK;
    // An expiry is final only once replicated time has passed it.
    let has_new_expiry = view.next_expiry().is_some_and(|at| at <= now);
    (is_first || is_idle || has_new_expiry).then_some(Action::Tick(ClockTick {}))
}

#[cfg(test)]
mod tests {
    use quorate_state::{
        lab::Lab,
        pb::{AccessTokenRecord, access_operation::Kind},
    };
    use quorate_wire::{api::AccessToken, common::timestamp};

    use super::*;

    const TICK: Action = Action::Tick(ClockTick {});

    fn second(offset: i64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000_u64.saturating_add_signed(offset * 1_000))
    }

    fn cluster() -> Lab {
        let mut lab = Lab { now: second(0), ..Lab::new() };
        lab.done(TICK.into()).unwrap();
        lab
    }

    #[test]
    fn time_goes_back_only_to_a_plausible_time_that_a_quorum_shows() {
        let view = cluster().state;
        let rewind = ClockRewind { from_ms: second(0).as_millis(), to_ms: second(-11).as_millis() };
        assert_eq!(plan(&view, second(-11), |_| true), Some(Action::Rewind(rewind)));
        assert_eq!(plan(&view, second(-11), |_| false), None);
        assert_eq!(plan(&view, second(-10), |_| true), None);
        assert_eq!(plan(&view, Timestamp::EPOCH, |_| true), None);
    }

    #[test]
    fn an_idle_cluster_ticks_rarely_and_when_a_credential_expires() {
        let mut lab = cluster();
        assert_eq!([119, 120].map(|at| plan(&lab.state, second(at), |_| true)), [None, Some(TICK)]);
        let info = AccessToken {
            policies: vec!["admin".to_owned()],
            expire_time: Some(timestamp(second(30))),
            ..AccessToken::default()
        };
        lab.done(Kind::CreateToken(AccessTokenRecord { info: Some(info), ..Default::default() }).into())
            .unwrap();
        assert_eq!([29, 30].map(|at| plan(&lab.state, second(at), |_| true)), [None, Some(TICK)]);
    }
}
