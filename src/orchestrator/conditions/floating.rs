//! Floating addresses that do not serve, or that could not move.

use quorate_model::recorded::ports::is_about_tasks;
use quorate_state::access::Permission;
use quorate_wire::api::FloatingAddressStatus;

use super::{Condition, Severity};

/// The reason of an address that is served, but could not move.
pub(crate) const NO_STANDBY: &str = "no-standby";

pub(crate) fn subject(status: &FloatingAddressStatus) -> String {
    format!("floating address {}", status.address)
}

pub(crate) fn of_address(status: &FloatingAddressStatus) -> Option<Condition> {
    let (severity, reason, message) = if status.problem.is_empty() {
        let has_no_successor = status.standbys.is_empty() && status.starting.is_empty();
        let cause = status.warnings.first().filter(|_| has_no_successor)?;
        (Severity::Degraded, NO_STANDBY, format!("no other node can take it over; {cause}"))
    } else {
        (Severity::Down, "not-served", status.problem.clone())
    };
    // The alert of the site covers tasks that accept no connection.
    let is_quiet = !status.holder.is_empty() && is_about_tasks(&message);
    let condition =
        Condition::new(severity, reason, subject(status), message, "see quorate gateway address ls");
    Some(Condition { is_quiet, ..condition }.of_kind("address").needs(Permission::ReadNetwork))
}

/// What the condition of an address means for a route. Its visitors may come by another address, so it is not down.
pub(super) fn for_routes(of_address: &Condition) -> Option<Condition> {
    (of_address.severity == Severity::Down)
        .then(|| Condition { severity: Severity::Degraded, ..of_address.clone() }.quiet())
}

#[cfg(test)]
mod tests {
    use quorate_model::recorded::ports::REACHES_NO_TASK;

    use super::*;

    #[test]
    fn a_hung_service_raises_no_alert_for_the_address() {
        for (cause, alerts) in [(REACHES_NO_TASK, false), ("its tunnels to most other nodes fail", true)] {
            let problem = format!("node n1 holds it, but {cause}");
            let condition =
                of_address(&FloatingAddressStatus { problem, holder: "n1".into(), ..Default::default() })
                    .unwrap();
            assert_eq!(condition.deserves_alert(), alerts, "{cause}");
        }
    }
}
