//! What the gateways see counts for the status, and a task that is being replaced serves for as long as it can.

use std::time::Duration;

use quorate_model::{TaskStatus, port::OpenPorts};
use quorate_state::pb::{NetworkPeer, network_operation::Action};
use quorate_wire::{
    agent::{self, endpoint},
    common::TrafficFault,
};

use crate::{
    conditions::{site, summary},
    scenario::{Scenario, apply, release},
};

fn report(s: &mut Scenario, silent: u32, erring: u32) -> String {
    let fault = TrafficFault { namespace: "default".into(), job: "web".into(), tasks: 2, silent, erring };
    let traffic_faults = Vec::from_iter((silent + erring > 0).then_some(fault));
    s.run(
        Action::Announce(NetworkPeer {
            node: 0,
            address: "192.0.2.1".into(),
            traffic_faults,
            ..Default::default()
        }),
        0,
    );
    summary(&s.cluster)
}

#[test]
fn a_site_is_down_only_if_no_task_responds() {
    let mut s = site(|_| {});
    assert_eq!(report(&mut s, 1, 0), "Degraded traffic/no-response");
    assert_eq!(report(&mut s, 2, 0), "Down traffic/no-response");
    assert_eq!(report(&mut s, 0, 2), "Degraded traffic/error-responses");
    assert_eq!(report(&mut s, 0, 0), "Healthy");
}

#[test]
fn only_a_task_with_a_long_grace_period_lingers_and_only_until_it_closes() {
    for (grace, lingers) in [(10, false), (90, true)] {
        let mut s = site(|_| {});
        let mut spec = (**s.cluster.lab.state.job(s.job).unwrap().spec().unwrap()).clone();
        spec.containers.values_mut().for_each(|one| one.stop.grace = Duration::from_secs(grace));
        s.run(apply(spec.clone()), 30);
        let old = s.ready().remove(0);
        let open = TaskStatus { open_ports: OpenPorts::default().with(0), ..old.status };
        s.cluster.tell(old.id, open.clone());
        s.cluster.run(apply(release(spec, "web:2", |_| {})));
        s.cluster.settle();
        let seen =
            |s: &Scenario| endpoint(&s.cluster.lab.state, old.id.0).map(|one| (one.ready, one.lingers));
        assert_eq!(seen(&s), Some((false, lingers)));
        s.cluster.tell(old.id, TaskStatus { is_closing: true, ..open });
        assert_eq!(seen(&s), Some((false, false)));
    }
}

#[test]
fn an_update_must_keep_a_published_port_only_if_the_old_task_has_used_it() {
    let unused = OpenPorts::default().after_wait();
    for (open_ports, kept, patience_ms) in [(OpenPorts::default().with(0), 1, 120_000), (unused, 0, 0)] {
        let mut s = site(|_| {});
        let mut spec = (**s.cluster.lab.state.job(s.job).unwrap().spec().unwrap()).clone();
        spec.job_options.routes.clear();
        s.run(apply(spec.clone()), 30);
        let old = s.ready().remove(0);
        s.cluster.tell(old.id, TaskStatus { open_ports, ..old.status });
        s.cluster.run(apply(release(spec, "web:2", |_| {})));
        s.cluster.settle();
        let state = &s.cluster.lab.state;
        let new = state.tasks_of(s.job).max_by_key(|task| task.id).unwrap();
        let awaited = agent::bindings(state, new, state.spec_of(new).unwrap()).awaited_ports.unwrap();
        assert_eq!((awaited.required.len(), awaited.kept.len(), awaited.patience_ms), (0, kept, patience_ms));
    }
}
