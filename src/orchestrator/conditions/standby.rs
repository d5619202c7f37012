//! Volumes that should have a current standby copy, and do not.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::protection::standby_interval;
use quorate_state::{
    access::Permission,
    notification::with_reason,
    volume::{self, groups::Group, policies, standby},
};

use super::{Condition, Severity, Stack};
use crate::volumes::{
    Moment, first_name,
    standby::{Next, next},
};

/// A copy is stale once it has missed this many updates.
const MISSED_UPDATES: u32 = 3;
/// With a short interval, one slow update would otherwise be enough.
const MIN_STALE_AGE: Duration = Duration::from_secs(300);

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for group in &stack.volumes {
        let Some((severity, reason, message)) = problem(stack, group) else { continue };
        let name = first_name(group);
        let inspect = stack.command(&format!("volume inspect {name}"));
        let remedy = format!("it needs a second ready node that its services may run on; see {inspect}");
        let condition = Condition::new(severity, reason, format!("volume {name}"), message, remedy);
        all.push(condition.needs(Permission::ReadVolume));
    }
    all
}

fn problem<'a>(stack: &Stack<'a>, group: &Group<'a>) -> Option<(Severity, &'static str, String)> {
    let view = stack.view;
    let now = stack.inputs.now;
    let interval = standby_interval(&policies::standby(view, stack.namespace.as_str(), group))?;
    let sets = standby::sets(view, group);
    let error =
        sets.iter().flat_map(|set| &set.copies).map(|copy| &copy.copy_error).find(|text| !text.is_empty());
    // Only the leader knows when it took over, and every manager must come to the same result.
    let obstacle =
        || match next(view, stack.namespace.as_str(), group, Moment { now, takeover: Timestamp::EPOCH }) {
            Next::Blocked(why) => Some(why),
            _ => error.cloned(),
        };
    let usable =
        standby::promotable(view, group, first_name(group)).ok().filter(|set| set.lacks(group).is_none());
    if let Some(copied) = usable.and_then(|set| set.copied_ms()).map(Timestamp::from_millis) {
        let is_stale = now.since(copied) > interval.saturating_mul(MISSED_UPDATES).max(MIN_STALE_AGE);
        return is_stale.then(|| {
            let message = format!("its standby copy has not been updated since {copied}");
            (Severity::Degraded, "stale", with_reason(&message, &obstacle().unwrap_or_default()))
        });
    }
    // A new copy is unavailable until its node has created it, which is no fault.
    let is_being_created = sets.last().is_some_and(|set| {
        let mut reports = set.copies.iter().flat_map(|copy| copy.nodes.values());
        volume::is_ready(view, set.node()) && reports.any(|report| !report.created && report.error.is_empty())
    });
    let lost_home = || {
        let home = group.node().filter(|home| !volume::is_ready(view, home))?;
        Some(format!("its own node {home} is down"))
    };
    Some(match lost_home().or_else(|| obstacle().filter(|_| !is_being_created)) {
        Some(why) => (Severity::Degraded, "missing", with_reason("it has no usable standby copy", &why)),
        None => (Severity::Pending, "copying", "its standby copy is being made".to_owned()),
    })
}
