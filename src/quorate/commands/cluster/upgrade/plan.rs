//! Chooses the next step of a rolling upgrade: followers, then the leader, then agents.

use semver::Version;
use serde::Serialize;

/// Roles, in the order in which they are upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Learner,
    Follower,
    Leader,
    Agent,
}

impl Role {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Leader => "leader",
            Self::Agent => "agent",
        }
    }
}

/// A manager or an agent.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) version: String,
    /// Why it is not healthy, as a phrase that follows its name.
    pub(crate) problem: Option<String>,
}

impl Member {
    pub(crate) fn is_older_than(&self, target: &Version) -> bool {
        !Version::parse(&self.version).is_ok_and(|runs| runs >= *target)
    }

    pub(crate) fn is_manager(&self) -> bool {
        self.role != Role::Agent
    }

    pub(crate) const fn votes(&self) -> bool {
        matches!(self.role, Role::Follower | Role::Leader)
    }

    /// Its problem as a sentence.
    pub(crate) fn complaint(&self) -> Option<String> {
        self.problem.as_ref().map(|problem| format!("{} {} {problem}", self.role.as_str(), self.name))
    }
}

/// Whether the cluster has enough voters to keep its quorum while one restarts.
pub(crate) fn can_spare_a_voter(members: &[Member]) -> bool {
    members.iter().filter(|member| member.votes()).count() >= 3
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Upgrade,
    Wait,
    Done,
}

/// The next step and what remains. This is also the command's JSON output.
#[derive(Debug, Serialize)]
pub(crate) struct Plan {
    pub(crate) target: String,
    pub(crate) action: Action,
    /// The member to upgrade or to wait for.
    pub(crate) member: Option<Member>,
    pub(crate) remaining: Vec<Member>,
    pub(crate) warnings: Vec<&'static str>,
}

const OUTAGE: &str = "the cluster has fewer than three voters, so the API is unavailable during this restart; tasks keep running";
const LAST_MANAGER: &str = "this is the last manager; afterwards only a backup leads back to the old version (quorate snapshot save)";

pub(crate) fn plan(mut members: Vec<Member>, target: &Version) -> Plan {
    members.sort_by(|a, b| (a.role, &a.name).cmp(&(b.role, &b.name)));
    let outdated = |member: &&Member| member.is_older_than(target);
    let remaining: Vec<Member> = members.iter().filter(outdated).cloned().collect();
    // An agent that went down on the new version suggests a bad upgrade. One that was already down does not.
    let blocks = |member: &&Member| member.problem.is_some() && (member.is_manager() || !outdated(member));
    let (action, member) = if let Some(unhealthy) = members.iter().find(blocks) {
        (Action::Wait, Some(unhealthy))
    } else if let Some(next) = remaining.iter().find(|member| member.problem.is_none()) {
        (Action::Upgrade, Some(next))
    } else {
        (if remaining.is_empty() { Action::Done } else { Action::Wait }, remaining.first())
    };
    let mut warnings = Vec::new();
    if action == Action::Upgrade {
        if member.is_some_and(Member::votes) && !can_spare_a_voter(&members) {
            warnings.push(OUTAGE);
        }
        if remaining.iter().filter(|member| member.is_manager()).count() == 1 {
            warnings.push(LAST_MANAGER);
        }
    }
    Plan { target: target.to_string(), action, member: member.cloned(), remaining, warnings }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans for members whose names start with their role. `+` marks an upgraded member and `!` an unhealthy one.
    fn of(members: &str) -> Plan {
        let roles = [Role::Learner, Role::Follower, Role::Leader, Role::Agent];
        let member = |word: &str| Member {
            name: word.trim_end_matches(['+', '!']).to_owned(),
            role: roles.into_iter().find(|role| word.starts_with(role.as_str())).unwrap(),
            version: if word.contains('+') { "0.10.0" } else { "0.9.0" }.to_owned(),
            problem: word.contains('!').then(|| "is down".to_owned()),
        };
        plan(members.split(' ').map(member).collect(), &Version::new(0, 10, 0))
    }

    #[test]
    fn the_next_step_never_risks_the_quorum_or_overtakes_the_managers() {
        for (members, action, name) in [
            ("agent leader follower2 follower1 learner", Action::Upgrade, "learner"),
            ("agent leader follower2 follower1", Action::Upgrade, "follower1"),
            ("agent leader follower2 follower1+!", Action::Wait, "follower1"),
            ("agent leader follower2! follower1", Action::Wait, "follower2"),
            ("agent leader+ follower2 follower1+", Action::Upgrade, "follower2"),
            ("agent! leader follower2+ follower1+", Action::Upgrade, "leader"),
            ("agent1! agent2 leader+", Action::Upgrade, "agent2"),
            ("agent1+! agent2 leader+", Action::Wait, "agent1"),
            ("agent1! agent2+ leader+", Action::Wait, "agent1"),
            ("agent+ leader+", Action::Done, ""),
        ] {
            let plan = of(members);
            let found = plan.member.map(|member| member.name).unwrap_or_default();
            assert_eq!((plan.action, found.as_str()), (action, name), "{members}");
        }
    }

    #[test]
    fn an_outage_and_the_point_of_no_return_are_announced() {
        assert!(of("leader follower1 follower2+").warnings.is_empty());
        assert_eq!(of("leader follower1+ follower2+ agent").warnings, [LAST_MANAGER]);
        assert_eq!(of("leader").warnings, [OUTAGE, LAST_MANAGER]);
        assert!(of("leader+ agent").warnings.is_empty());
    }
}
