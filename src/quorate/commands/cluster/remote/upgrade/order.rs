//! Applies the order of `upgrade-plan` to the listed machines. Pure.

use semver::Version;

use super::survey::{Service, Survey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::cluster::upgrade::blocked_by;
use crate::commands::cluster::upgrade::observe::Cluster;
use crate::commands::cluster::upgrade::plan::{self, Member};

/// The restart of one service.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// The machine's position in the list.
    pub(super) host: usize,
    pub(super) service: Service,
}

/// The steps that are left, in order. Fails while the first of them is not safe.
pub(super) fn steps(surveys: &[&Survey], cluster: &Cluster, target: &Version) -> Result<Vec<Step>, Failure> {
    let step_for = |member: &Member| {
        let mut hosts = surveys.iter().enumerate();
        hosts.find_map(|(host, survey)| Some(Step { host, service: survey.service_of(member)?.clone() }))
    };
    let is_left_for_later =
        |member: &Member| !member.is_manager() && member.is_older_than(target) && step_for(member).is_none();
    let members: Vec<Member> =
        cluster.members.iter().filter(|member| !is_left_for_later(member)).cloned().collect();
    if let Some(failure) = members.iter().find_map(blocked_by) {
        return Err(failure);
    }
    // Just after a rollback, the leader could raise the cluster version beyond that manager.
    let was_rolled_back = |member: &&Member| {
        !member.is_older_than(target)
            && step_for(member).is_some_and(|step| !step.service.has_reached(target))
    };
    if let Some(member) = members.iter().find(was_rolled_back) {
        return Err(unexpected_version(member));
    }
    let mut steps: Vec<Step> = Vec::new();
    for member in plan::plan(members, target).remaining {
        // It joined or was restarted by someone else since the machines were examined.
        let Some(step) = step_for(&member).filter(|step| !step.service.has_reached(target)) else {
            return Err(unexpected_version(&member));
        };
        if !steps.iter().any(|earlier| earlier.service.runs(&member)) {
            steps.push(step);
        }
    }
    // Only the leader knows of voters that cannot reach each other.
    let is_fragile = cluster.statuses().any(|status| status.failure_tolerance == Some(0));
    if is_fragile && plan::can_spare_a_voter(&cluster.members) && restarts_a_voter(&steps, cluster) {
        return Err(not_safe("the leader reports that the quorum needs every voter"));
    }
    Ok(steps)
}

/// Whether `steps` leave the cluster without a leader for a moment.
pub(super) fn causes_outage(steps: &[Step], cluster: &Cluster) -> bool {
    restarts_a_voter(steps, cluster) && !plan::can_spare_a_voter(&cluster.members)
}

fn restarts_a_voter(steps: &[Step], cluster: &Cluster) -> bool {
    cluster.managers().any(|member| member.votes() && steps.iter().any(|step| step.service.runs(member)))
}

fn unexpected_version(member: &Member) -> Failure {
    not_safe(&format!("{} unexpectedly reports version {}", member.name, member.version))
}

fn not_safe(why: &str) -> Failure {
    Failure::new(exit::QUORUM_AT_RISK, format!("no step is safe yet: {why}"))
        .hint("check quorate cluster status, then run this command again")
}
