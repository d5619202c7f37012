//! The one refusal for programs from before [`crate::ClusterVersion::FLOOR`].

use std::fmt;

/// The release of [`crate::ClusterVersion::FLOOR`], from which a rolling upgrade works.
pub const FLOOR_RELEASE: &str = "0.5.0";

/// Who runs a release before [`FLOOR_RELEASE`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BelowFloor {
    /// The managers with these names.
    Managers(Vec<String>),
    /// The agents of these nodes.
    Agents(Vec<String>),
    /// The caller.
    Client,
    /// The cluster that a client has called.
    Cluster,
}

impl fmt::Display for BelowFloor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (subject, is_plural) = match self {
            Self::Managers(names) => listed("manager", names),
            Self::Agents(names) => listed("agent", names),
            Self::Client => ("this client".to_owned(), false),
            Self::Cluster => ("the cluster".to_owned(), false),
        };
        let (verb, object) = if is_plural { ("run", "them") } else { ("runs", "it") };
        write!(
            f,
            "{subject} {verb} a release before {FLOOR_RELEASE}: upgrade {object} to {FLOOR_RELEASE} first"
        )
    }
}

impl std::error::Error for BelowFloor {}

fn listed(noun: &str, names: &[String]) -> (String, bool) {
    let is_plural = names.len() > 1;
    let ending = if is_plural { "s" } else { "" };
    (format!("{noun}{ending} {}", crate::explain::abbreviate(names)), is_plural)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_names_the_programs_and_the_step() {
        assert_eq!(
            BelowFloor::Agents(vec!["a1".into()]).to_string(),
            "agent a1 runs a release before 0.5.0: upgrade it to 0.5.0 first"
        );
        assert_eq!(
            BelowFloor::Managers(vec!["m1".into(), "m2".into()]).to_string(),
            "managers m1, m2 run a release before 0.5.0: upgrade them to 0.5.0 first"
        );
    }
}
