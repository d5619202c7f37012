//! What a loss does to a service that is one [member](quorate_state::volume::members) of a replicating application.

use quorate_model::Job;
use quorate_state::volume::members;
use quorate_wire::api::LossEffect;

use super::{
    baseline::Service,
    gap::{Gap, Kind},
    impact::{Aftermath, Impact, REROUTING},
};

impl Aftermath<'_, '_> {
    /// Whether the service loses only data that the other members have.
    pub(super) fn is_member(&self, service: &Service<'_>) -> bool {
        let view = self.baseline.view;
        let lost = self.lost_groups(service);
        !members::peers(view, service.spec).is_empty()
            && !lost.is_empty()
            && lost.iter().all(|group| members::covers(view, group))
    }

    /// The member waits for its machine, so the application continues only if enough others do.
    pub(super) fn judge_member(&self, service: &Service<'_>, impact: &mut Impact) {
        let peers = members::peers(self.baseline.view, service.spec);
        let serves = |job: &&&Job| {
            self.after
                .tasks_of(job.id)
                .any(|task| self.after.is_ready(task) && !self.stopped.contains(&task.id))
        };
        let left = peers.iter().filter(serves).count();
        let total = peers.len() + 1;
        if !members::suffice(service.spec, left, total) {
            let message = format!("only {left} of {total} members would remain");
            let remedy = if peers.iter().all(|peer| members::serves(self.baseline.view, peer)) {
                "run at least three members, each on a machine of its own: see quorate volume move"
            } else {
                "bring back the members that are not running"
            };
            return impact.stay_down(Gap::fatal(Kind::Spread, message, remedy));
        }
        impact.has_replication_lag =
            !service.spec.member_volumes().any(|volume| volume.options.is_synchronous());
        let failover = service.spec.failover_time().unwrap_or_default();
        let message = format!("waits for its machine, with {left} of {total} members serving");
        impact.worsen(LossEffect::Continues, REROUTING.max(failover), message);
    }
}
