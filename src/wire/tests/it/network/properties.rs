//! Random histories over ranges small enough to run out.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Rng;
use quorate_model::{NodeStatus, TaskState};
use quorate_wire::{
    agent::{NetworkMap, network_map, network_update},
    store::{decode_record, digest, encode_record},
};

use super::*;

const JOBS: [&str; 4] = ["a/one", "a/two", "b/one", "b/two"];
const WORDS: [&str; 13] = [
    "",
    "image=b",
    "dnsrr",
    "host",
    "host count=2",
    "host=3001",
    "ingress",
    "ingress count=2",
    "ingress=80",
    "ingress=3001",
    "route=x.test",
    "route=*.test",
    "route=x.test/api",
];

/// Changes the cluster at random. A job gets two of the `words`.
pub(super) fn step(lab: &mut Lab, rng: &mut Rng, words: &[&str]) {
    let key = *rng.pick(&JOBS).unwrap();
    let number = rng.between(1, 3) as u32;
    let node = rng.pick(&Vec::from_iter(lab.state.nodes().map(|node| node.id))).copied();
    let task =
        rng.pick(&Vec::from_iter(lab.state.tasks().filter(|t| t.holds_resources()).map(|t| t.id))).copied();
    let command = match (rng.below(22), node, task) {
        (0..=3, ..) => run(key, &format!("{} {}", rng.pick(words).unwrap(), rng.pick(words).unwrap())),
        (4, ..) => rollback(key),
        (5, ..) => revert(key, number),
        (6, ..) => stop(key, rng.chance(0.5)),
        (7, ..) => {
            Kind::RemoveNode(pb::NodeRemove { node: format!("n{number}"), force: rng.chance(0.3) }).into()
        }
        (8, Some(node), _) => {
            Command::SetNodeStatus { node, status: NodeStatus::Down, reason: String::new() }
        }
        (9 | 10, ..) => return succeed(lab, key),
        (11, ..) => return collect(lab),
        (12..=14, _, Some(task)) => {
            lab.report(task, *rng.pick(&[TaskState::Running, TaskState::Failed]).unwrap()).unwrap();
            return;
        }
        (15..=19, Some(node), _) => {
            place(lab, key, node);
            return;
        }
        _ => {
            join(lab, number);
            return;
        }
    };
    attempt(lab, command);
}

/// Ends and removes the tasks of stopped jobs, and forgets the purged jobs.
fn collect(lab: &mut Lab) {
    for job in lab.state.clone().jobs().filter(|job| !job.status.wants_tasks()) {
        let tasks: Vec<_> = lab.state.tasks_of(job.id).map(|task| task.id).collect();
        lab.apply(Command::SetDesired { desired: TaskState::Remove, tasks: tasks.clone() });
        tasks.iter().for_each(|task| drop(lab.report(*task, TaskState::Shutdown)));
        lab.apply(Command::RemoveTasks { tasks });
        lab.apply(Command::ForgetJob { job: job.id });
    }
}

/// Everything in the map that must be unique, and whether the hosts, which all overlap, have one namespace.
fn holdings(map: &NetworkMap) -> (Vec<String>, bool) {
    let mut held: Vec<String> = map.peers.values().map(|peer| peer.subnet.clone()).collect();
    let mut owners = BTreeSet::new();
    for service in map.services.values() {
        held.push(service.vip.clone());
        held.extend(
            service
                .ingress
                .iter()
                .flat_map(|one| one.port..one.port + one.count)
                .map(|port| port.to_string()),
        );
        held.extend(service.routes.iter().map(|route| format!("{}{}", route.host, route.path)));
        owners.extend(service.routes.first().map(|_| &service.namespace));
    }
    // A route that an update has dropped keeps its host, but lets another job publish the gateway's port.
    let mut routes = map.services.values().flat_map(|service| &service.routes);
    let has_current_route = routes.any(|route| !route.retired);
    held.extend(has_current_route.then(|| "80".to_owned()));
    for endpoint in map.endpoints.values() {
        held.push(endpoint.address.clone());
        let ports =
            endpoint.ports.iter().filter(|one| one.host != 0).flat_map(|one| one.host..one.host + one.count);
        held.extend(ports.map(|port| format!("{}:{port}", endpoint.node)));
    }
    held.retain(|one| !one.is_empty());
    (held, owners.len() <= 1)
}

fn restored(state: &State) -> State {
    let mut builder = quorate_state::Builder::default();
    for record in state.records() {
        let mut bytes = Vec::new();
        encode_record(&record, &mut bytes);
        builder.push(decode_record(&bytes).unwrap()).unwrap();
    }
    builder.finish().unwrap()
}

#[test]
fn nothing_is_held_twice_or_leaked_and_updates_add_up_to_the_map() {
    let mut max_endpoints = BTreeMap::<_, usize>::new();
    for (seed, mode) in (0..40).zip(["overlay", "bridge"].into_iter().cycle()) {
        let lab = &mut cluster(json!({
            "mode": mode, "taskRange": "10.1.0.0/28", "nodePrefix": 29, "serviceRange": "10.2.0.0/30", "dynamicPorts": "3000-3007",
        }));
        let mut rng = Rng::seeded(seed);
        let mut map = network_map(&lab.state);
        for _ in 0..80 {
            let before = lab.state.clone();
            (0..rng.between(1, 4)).for_each(|_| step(lab, &mut rng, &WORDS));
            map.apply(network_update(&before, &lab.state).unwrap_or_default());
            map.revision = lab.at.index.0;
            assert_eq!(map, network_map(&lab.state), "seed {seed}");
            let (held, one_owner) = holdings(&map);
            assert!(one_owner && BTreeSet::from_iter(&held).len() == held.len(), "seed {seed}: {held:?}");
            let max = max_endpoints.entry(mode).or_default();
            *max = map.endpoints.len().max(*max);
        }
        let copy = restored(&lab.state);
        assert_eq!((digest(&copy), network_map(&copy)), (digest(&lab.state), map), "seed {seed}");
        lab.state = copy;
        JOBS.iter().for_each(|key| drop(lab.apply(stop(key, true))));
        collect(lab);
        let state = &lab.state;
        let left = [
            state.count::<pb::NetworkClaim>(),
            state.attachments().count(),
            state.count::<pb::ServiceRecord>(),
        ];
        assert_eq!(left, [0; 3], "seed {seed}");
    }
    assert!(max_endpoints.values().all(|max| *max >= 5), "{max_endpoints:?}");
}
