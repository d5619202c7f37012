//! Refuses to upgrade a cluster that has programs from before the version floor. Pure.
//!
//! Upgraded managers refuse such an agent, which then loses its tasks. So every member counts, also one that is down.

use quorate_model::{BelowFloor, FLOOR_RELEASE};
use quorate_wire::status::{ApiError, Reason};
use semver::Version;

use super::plan::Member;
use super::removal_hint;
use crate::cli::failure::Failure;

pub(crate) fn is_below(version: &Version) -> bool {
    Version::parse(FLOOR_RELEASE).is_ok_and(|floor| *version < floor)
}

/// Fails if a member runs a release before the floor. A manager that has reported no version is unhealthy instead.
pub(crate) fn check(members: &[Member]) -> Result<(), Failure> {
    let is_old = |member: &&Member| Version::parse(&member.version).is_ok_and(|version| is_below(&version));
    refuse(&Vec::from_iter(members.iter().filter(is_old)))
}

/// Fails with the names of the `old` members, if there are any.
pub(crate) fn refuse(old: &[&Member]) -> Result<(), Failure> {
    let names = |is_manager: bool| {
        let of_kind = old.iter().filter(|member| member.is_manager() == is_manager);
        Some(Vec::from_iter(of_kind.map(|member| member.name.clone()))).filter(|names| !names.is_empty())
    };
    let mut refusals =
        names(true).map(BelowFloor::Managers).into_iter().chain(names(false).map(BelowFloor::Agents));
    let Some(first) = refusals.next() else { return Ok(()) };
    let failure = Failure::of_api(&ApiError::new(Reason::ClusterTooOld, first.to_string()))
        .without_hints()
        .hint(format!("run cluster upgrade with the quorate command and the packages of {FLOOR_RELEASE}"));
    let failure = refusals.map(|other| other.to_string()).fold(failure, Failure::detail);
    let unhealthy = old.iter().find(|member| member.problem.is_some());
    Err(unhealthy.into_iter().fold(failure, |failure, member| failure.hint(removal_hint(member))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::cluster::upgrade::plan::Role;

    fn member(name: &str, role: Role, version: &str) -> Member {
        Member { name: name.to_owned(), role, version: version.to_owned(), problem: None }
    }

    #[test]
    fn the_floor_and_later_releases_pass() {
        let members = [
            member("m1", Role::Leader, FLOOR_RELEASE),
            member("m2", Role::Learner, ""),
            member("a1", Role::Agent, "0.10.0"),
        ];
        assert!(check(&members).is_ok());
    }

    #[test]
    fn old_managers_and_agents_are_named() {
        let members = [
            member("m1", Role::Leader, "0.4.0"),
            member("m2", Role::Follower, "0.5.0"),
            member("a1", Role::Agent, "0.3.0"),
        ];
        let failure = check(&members).unwrap_err();
        assert!(failure.has_reason(Reason::ClusterTooOld));
        assert_eq!(failure.message(), BelowFloor::Managers(vec!["m1".to_owned()]).to_string());
        let error = &failure.to_json()["error"];
        assert_eq!(error["details"][0], BelowFloor::Agents(vec!["a1".to_owned()]).to_string());
        assert_eq!(error["hints"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn an_old_agent_that_is_down_can_be_removed_instead() {
        let down = Member { problem: Some("is down".to_owned()), ..member("a1", Role::Agent, "0.4.0") };
        let failure = check(&[member("m1", Role::Leader, "0.5.0"), down]).unwrap_err();
        assert_eq!(failure.message(), BelowFloor::Agents(vec!["a1".to_owned()]).to_string());
        assert_eq!(failure.to_json()["error"]["hints"][1], "quorate node rm a1    if it is gone for good");
    }
}
