//! One cause is one incident, and the history is bounded.

use std::time::Duration;

use quorate_model::{NodeId, NodeStatus};
use quorate_orchestrator::alerts::{ManagerObservation, Observations};
use quorate_state::{notification::incidents, pb::AlertEvent};

use crate::{
    alerts::{add_webhook, pass, pass_with},
    cluster::service,
    half_dead::lose_runtime,
    scenario::Scenario,
};

fn pass_with_manager(s: &mut Scenario, is_responding: bool) {
    let silence = Duration::from_secs(if is_responding { 0 } else { 60 });
    let manager = ManagerObservation { name: "n0".into(), is_responding, silence, checkup: None };
    pass_with(&mut s.cluster, Observations { managers: vec![manager], ..Observations::default() });
}

#[test]
fn a_lost_machine_is_one_message_and_its_return_another() {
    let mut s = Scenario::new(2, service(2));
    add_webhook(&mut s.cluster);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    pass_with_manager(&mut s, false);
    s.cluster.judge(NodeId(0), NodeStatus::Ready);
    pass_with_manager(&mut s, true);
    pass_with_manager(&mut s, true);

    let state = &s.cluster.lab.state;
    let events = state
        .list::<AlertEvent>("")
        .map(|event| (event.alert.as_ref().unwrap().kind.as_str(), event.resolved));
    assert_eq!(Vec::from_iter(events), [("node-lost", false), ("node-lost", true)]);
    let [incident] = incidents::all(state).try_into().unwrap();
    assert!(incident.end_time.is_some());
    assert_eq!(Vec::from_iter(incident.effects.iter().map(|effect| effect.kind.as_str())), ["manager-lost"]);
}

#[test]
fn the_history_needs_no_target_and_keeps_the_newest() {
    let mut s = Scenario::new(1, service(0));
    for _ in 0..110 {
        for status in [NodeStatus::Down, NodeStatus::Ready] {
            s.cluster.judge(NodeId(0), status);
            pass(&mut s.cluster);
        }
    }
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    pass(&mut s.cluster);
    let all = incidents::all(&s.cluster.lab.state);
    assert_eq!((all.len(), all[0].end_time), (100, None));
}

#[test]
fn an_engine_that_stays_away_for_longer_than_a_restart_is_announced() {
    let mut s = Scenario::new(2, service(2));
    lose_runtime(&mut s);
    let mut after = |seconds| {
        let runtimes = [(NodeId(0), Duration::from_secs(seconds))].into();
        pass_with(&mut s.cluster, Observations { runtimes, ..Observations::default() }).join("\n")
    };
    assert_eq!(after(9), "");
    assert!(after(10).starts_with("+runtime-failed node n0: "));
}
