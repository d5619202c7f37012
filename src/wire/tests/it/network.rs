//! Network allocation, from commands to the map and the assignments.

mod allocation;
mod claims;
mod last_known;
mod properties;
mod scopes;
mod versions;

use quorate_model::{JobKind, JobSpec, NodeId, Port, Resources, Slot, TaskId};
use quorate_state::{
    Command, NewTasks, Receipt, Record, State,
    lab::{self, Lab},
    pb::{self, network_operation::Action, rollout_operation::Kind},
};
use serde_json::{Value, from_value, json};

fn configure(settings: Value) -> Command {
    Action::Configure(from_value(settings).unwrap()).into()
}

fn cluster(settings: Value) -> Lab {
    let mut lab = Lab::new();
    lab.done(configure(settings)).unwrap();
    lab
}

fn join(lab: &mut Lab, number: u32) -> NodeId {
    let facts = lab::facts(Resources { cpu_millis: 100_000, memory_bytes: 1 << 40 });
    let node = lab.node_with(number, facts).unwrap();
    let peer = pb::NetworkPeer { node: node.0, address: format!("192.0.2.{number}"), ..Default::default() };
    lab.done(Action::Announce(peer).into()).unwrap();
    node
}

/// The job `NAMESPACE/NAME` with the port `http`, changed by words such as `ingress=80` and `route=a.test/api`.
fn spec(key: &str, words: &str) -> JobSpec {
    let (namespace, name) = key.split_once('/').unwrap();
    let mut spec = lab::spec(name, JobKind::Service { replicas: 2 }).unwrap();
    spec.namespace = namespace.parse().unwrap();
    let mut port = Port { container: 8080, ..Port::default() };
    for (word, value) in words.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, ""))) {
        match word {
            "host" | "ingress" => {
                port.host = value.parse().ok();
                port.options.publish = from_value(json!({"mode": word})).unwrap();
            }
            "port" => port.container = value.parse().unwrap(),
            "udp" => port.udp = true,
            "count" => port.options.count = value.parse().unwrap(),
            "image" => spec = lab::with_image(spec, value),
            "net" => spec.task_options.networks.push(from_value(json!({"name": value})).unwrap()),
            "hostnet" => spec.task_options.network.get_or_insert_default().mode = "host".into(),
            "dnsrr" => spec.job_options.service = from_value(json!({"endpointMode": word})).unwrap(),
            "route" => {
                let (host, path) = value.split_at(value.find('/').unwrap_or(value.len()));
                spec.job_options.routes.push(from_value(json!({"host": host, "path": path})).unwrap());
            }
            "prefix" => {
                spec.job_options.routes[0].rules.push(from_value(json!({"addPrefix": value})).unwrap())
            }
            "auth" => {
                let rules = json!([{"forwardAuth": {"url": format!("http://{value}/")}}]);
                let route = json!({"host": format!("{name}.{namespace}.example"), "rules": rules});
                spec.job_options.routes.push(from_value(route).unwrap());
            }
            other => panic!("{other}"),
        }
    }
    spec.ports.insert("http".parse().unwrap(), port);
    spec.normalize();
    spec
}

fn run(key: &str, words: &str) -> Command {
    Command::ApplyJob { spec: spec(key, words).into(), expect: None }
}

fn stop(key: &str, purge: bool) -> Command {
    let JobSpec { namespace, name, .. } = spec(key, "");
    Command::DeleteJob { namespace, name, purge, expect: None }
}

fn rollback(key: &str) -> Command {
    let (namespace, job) = key.split_once('/').unwrap();
    let verb = pb::RolloutVerb::Rollback.into();
    Kind::Control(pb::RolloutControl { namespace: namespace.into(), job: job.into(), version: 0, verb })
        .into()
}

fn revert(key: &str, version: u32) -> Command {
    let (namespace, job) = key.split_once('/').unwrap();
    Kind::Revert(pb::RolloutRevert { namespace: namespace.into(), job: job.into(), version, expect: None })
        .into()
}

/// Ends the job's deployment successfully, if it has an open one.
fn succeed(lab: &mut Lab, key: &str) {
    let assessment = pb::RolloutAssessment {
        job: lab.state.jobs().find(|job| job.key() == key).map_or(u32::MAX, |job| job.id.0),
        seen: lab.at.index.0,
        progress: Some(pb::DeploymentProgress { desired: 2, healthy: 2, ..Default::default() }),
        status: pb::DeploymentStatus::Successful.into(),
        ..Default::default()
    };
    lab.apply(Kind::Assessment(assessment).into());
}

/// Creates a task in a new slot and assigns it; `None` if either is refused.
fn place(lab: &mut Lab, key: &str, node: NodeId) -> Option<TaskId> {
    let job = lab.state.jobs().find(|job| job.key() == key)?.clone();
    let groups =
        vec![NewTasks { first: Slot(lab.at.index.0 as u32), count: 1, attempt: 0, not_before: lab.now }];
    let created = lab.done(Command::CreateTasks { job: job.id, version: job.version, groups });
    let Ok(Receipt::Tasks { first, .. }) = created else { return None };
    lab.done(Command::AssignTasks { placements: vec![(first, node)] }).unwrap().is_whole().then_some(first)
}

/// Applies a command. A rejection must change nothing, and its message is returned.
fn attempt(lab: &mut Lab, command: Command) -> String {
    let content = |state: &State| state.records().skip(1).collect::<Vec<Record>>();
    let before = lab.state.clone();
    let Err(rejection) = lab.apply(command).outcome else { return String::new() };
    assert_eq!(content(&lab.state), content(&before), "{rejection}");
    rejection.to_string()
}

/// Expects a rejection that contains `message`, or success if that is empty.
#[track_caller]
fn expect(lab: &mut Lab, command: Command, message: &str) {
    let got = attempt(lab, command);
    assert!(
        got.contains(message) && got.is_empty() == message.is_empty(),
        "expected {message:?}, got {got:?}"
    );
}
