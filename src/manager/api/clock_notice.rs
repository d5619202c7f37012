//! What `cluster status` says about the cluster's time.

use std::time::Duration;

use quorate_base::{Timestamp, format_duration};
use quorate_state::{State, clock::TOLERANCE};
use quorate_wire::{api as pb, common::duration};

use crate::core::Core;

const REWIND_SHOWN: Duration = Duration::from_hours(24);
/// Shorter, because most leaps are outages.
const LEAP_SHOWN: Duration = Duration::from_hours(1);

/// Only the leader has one, because its clock sets the time.
pub(super) fn notice(core: &Core) -> Option<pb::ManagerNotice> {
    if !core.node.leadership().borrow().me {
        return None;
    }
    let (words, ago) = describe(&core.node.view(), core.clock.now())?;
    Some(pb::ManagerNotice {
        manager: core.name.to_string(),
        topic: pb::NoticeTopic::Clock.into(),
        words,
        ago: ago.map(duration),
    })
}

/// The message, and its age if it is about an event.
fn describe(view: &State, now: Timestamp) -> Option<(String, Option<Duration>)> {
    let rounded = |span: Duration| format_duration(Duration::from_secs(span.as_secs()));
    let behind = view.now().since(now);
    if behind > TOLERANCE {
        let behind = rounded(behind);
        let problem =
            format!("its clock is {behind} behind the cluster's time, so updates and schedules wait");
        return Some((format!("{problem}; synchronize the managers' clocks with NTP"), None));
    }
    let history = view.clock_history()?;
    let step = history.last?;
    let at = Timestamp::from_millis(step.at_ms);
    let span = rounded(Duration::from_millis(step.span_ms));
    let (event, shown) = if history.last_was_rewind {
        (format!("went back by {span} to follow the managers' clocks"), REWIND_SHOWN)
    } else {
        (format!("jumped ahead by {span}, after an outage or a change of the clocks"), LEAP_SHOWN)
    };
    let message = format!("the cluster's time {event}; correct them if it was not {at}");
    let ago = now.since(at);
    (ago < shown).then_some((message, Some(ago)))
}

#[cfg(test)]
mod tests {
    use quorate_state::{
        lab::Lab,
        pb::{ClockRewind, ClockTick, clock_operation::Action},
    };

    use super::*;

    #[test]
    fn each_stage_of_a_wrong_clock_is_reported() {
        let mut lab = Lab::new();
        let right = lab.now;
        let message = |lab: &Lab| describe(&lab.state, lab.now).unwrap_or_default().0;
        lab.done(Action::Tick(ClockTick {}).into()).unwrap();
        assert_eq!(message(&lab), "");
        lab.pass(Duration::from_hours(2));
        lab.done(Action::Tick(ClockTick {}).into()).unwrap();
        assert!(message(&lab).contains("jumped ahead by 2h"));
        let rewind = ClockRewind { from_ms: lab.now.as_millis(), to_ms: right.as_millis() };
        lab.now = right;
        assert!(message(&lab).contains("2h behind the cluster's time"));
        lab.done(Action::Rewind(rewind).into()).unwrap();
        assert!(message(&lab).contains("went back by 2h"));
        lab.pass(REWIND_SHOWN);
        assert_eq!(message(&lab), "");
    }
}
