//! Warns of live routes that move to a job with no ready task.
//!
//! Below cluster version 5, nothing lets the old job serve them meanwhile.

use quorate_model::{Feature, Job, JobSpec};
use quorate_state::State;

/// One for each route of `next` that another job of its stack serves `before` the change.
pub(super) fn warnings(before: &State, next: &JobSpec) -> Vec<String> {
    let wanted = next.http_routes();
    let is_ready = |job: &Job| before.tasks_of(job.id).any(|task| task.is_live() && task.status.is_ready());
    let can_serve = || before.job_named(&next.namespace, &next.name).is_some_and(|job| is_ready(job));
    if before.has(Feature::Successions) || wanted.is_empty() || can_serve() {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for holder in before.stack_jobs(&next.namespace, &next.job_options.stack).filter(|job| is_ready(job)) {
        let Some(service) = before.service(holder) else { continue };
        // A route without a port only redirects, and needs no task.
        for route in wanted.iter().filter(|route| route.port != 0) {
            if service.routes.iter().any(|held| held.selector() == route.selector()) {
                warnings.push(format!(
                    "route {}{} leaves job {} at once, and is down until job {} is ready: to avoid that, deploy the \
                     new service first and move the route afterwards",
                    route.host, route.path, holder.name, next.name
                ));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use quorate_model::{ClusterVersion, JobKind, JobVersion, Port, Resources, Slot, TaskState};
    use quorate_state::{
        Command, NewTasks,
        lab::{self, Lab},
        pb::{NetworkPeer, network_operation::Action},
    };
    use quorate_wire::common::{NetworkSettings, Route};

    use super::*;

    fn site(name: &str, host: &str) -> JobSpec {
        let mut spec = lab::spec(name, JobKind::Service { replicas: 1 }).unwrap();
        spec.ports.insert("http".parse().unwrap(), Port { container: 80, ..Port::default() });
        spec.job_options.stack = "shop".into();
        spec.job_options.routes.push(Route { host: host.into(), ..Default::default() });
        spec
    }

    #[test]
    fn only_a_served_route_that_moves_to_a_job_without_a_ready_task_is_warned_of() {
        let mut lab = Lab::new();
        lab.done(Command::RaiseVersion { version: ClusterVersion::V4 }).unwrap();
        let settings = NetworkSettings { mode: "overlay".into(), ..Default::default() };
        lab.done(Action::Configure(settings).into()).unwrap();
        let node = lab.node(1, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
        let peer = NetworkPeer { node: node.0, address: "192.0.2.1".into(), ..Default::default() };
        lab.done(Action::Announce(peer).into()).unwrap();
        let start = |lab: &mut Lab, job| {
            let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: lab.now }];
            lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
            let task = lab.state.tasks_of(job).next().unwrap().id;
            lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
            lab.report(task, TaskState::Running).unwrap();
        };
        let successor = site("new", "shop.test");

        let old = lab.job(site("old", "shop.test")).unwrap();
        assert!(warnings(&lab.state, &successor).is_empty());

        start(&mut lab, old);
        let found = warnings(&lab.state, &successor);
        assert!(
            matches!(&found[..], [one] if one.starts_with("route shop.test/ leaves job old")),
            "{found:?}"
        );
        assert!(warnings(&lab.state, &site("new", "other.test")).is_empty());

        let new = lab.job(site("new", "other.test")).unwrap();
        start(&mut lab, new);
        assert!(warnings(&lab.state, &successor).is_empty());
    }
}
