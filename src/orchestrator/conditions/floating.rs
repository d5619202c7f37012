//! Floating addresses that do not serve, or that could not move.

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
    let condition =
        Condition::new(severity, reason, subject(status), message, "see quorate gateway address ls");
    Some(condition.of_kind("address").needs(Permission::ReadNetwork))
}

/// What the condition of an address means for a route. Its visitors may come by another address, so it is not down.
pub(super) fn for_routes(of_address: &Condition) -> Option<Condition> {
    (of_address.severity == Severity::Down)
        .then(|| Condition { severity: Severity::Degraded, ..of_address.clone() }.quiet())
}
