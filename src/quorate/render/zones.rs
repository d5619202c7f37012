//! Warns about zones whose loss would stop the control plane.

use std::collections::BTreeMap;

use super::words::printable;

/// Takes the name and zone of each voter. A single manager is not expected to survive anything.
pub(super) fn warnings(voters: &[(&str, Option<&str>)]) -> Vec<String> {
    let total = voters.len();
    let quorum = voters.len() / 2 + 1;
    let mut zones: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, zone) in voters {
        if let Some(zone) = zone.filter(|zone| !zone.is_empty()) {
            zones.entry(zone).or_default().push(name);
        }
    }
    let critical = zones.into_iter().filter(|(_, names)| total > 1 && total - names.len() < quorum);
    let warnings = critical.map(|(zone, names)| {
        let share = if names.len() >= quorum { "a quorum" } else { "half" };
        format!(
            "zone {} holds {share} of the {total} voters ({}): losing it stops all writes; spread the managers over \
             three zones",
            printable(zone),
            names.join(", ")
        )
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One zone per voter; `-` is none.
    fn of(zones: &str) -> Vec<String> {
        let zones = zones.split(' ').map(|zone| (zone != "-").then_some(zone));
        warnings(&Vec::from_iter(["m1", "m2", "m3", "m4", "m5"].into_iter().zip(zones)))
    }

    #[test]
    fn a_zone_is_named_if_the_others_are_no_quorum() {
        assert!(of("a b a")[0].starts_with("zone a holds a quorum of the 3 voters (m1, m3)"));
        assert!(of("a b b c")[0].starts_with("zone b holds half of the 4 voters (m2, m3)"));
        assert_eq!(["a a a", "a a -", "a a b b"].map(|zones| of(zones).len()), [1, 1, 2]);
    }

    #[test]
    fn spread_or_unlabelled_managers_get_no_warning() {
        for zones in ["a", "- - -", "a - -", "a b c", "a a b b c"] {
            assert!(of(zones).is_empty(), "{zones}");
        }
    }
}
