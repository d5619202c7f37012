//! Affinities, spread, pools and the rules between jobs, case by case.

use quorate_base::time::Timestamp;
use quorate_model::{
    ClusterVersion, Constraint, JobId, JobKind, JobSpec, NodeFacts, NodeId, Resources, Slot, TaskId,
    options::{JobAffinity, NodeAffinity, PlacementOptions, Spread},
};
use quorate_scheduler::{Scheduled, schedule};
use quorate_state::{
    Command, NewTasks, Receipt,
    lab::{self, Lab},
};

pub(crate) fn spread(attribute: &str, weight: u32, targets: &[(&str, u32)]) -> Spread {
    let targets = targets.iter().map(|(value, share)| ((*value).to_owned(), share.to_string())).collect();
    Spread { attribute: attribute.into(), weight, targets }
}

pub(crate) fn related(job: &str, topology: &str, weight: u32) -> JobAffinity {
    JobAffinity { job: job.into(), topology: topology.into(), weight }
}

pub(crate) fn prefer(condition: &str, weight: i32) -> NodeAffinity {
    NodeAffinity { r#match: condition.into(), weight: weight.to_string() }
}

/// Nodes with room for ten tasks and an agent of release 0.1.0, each from its `KEY=VALUE` labels.
pub(crate) fn cluster(nodes: &[impl AsRef<str>]) -> Lab {
    let mut lab = Lab::new();
    for (number, labels) in (0..).zip(nodes) {
        let pairs = labels.as_ref().split(' ').filter_map(|label| label.split_once('='));
        let labels = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let facts = lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        lab.node_with(number, NodeFacts { labels, ..facts }).unwrap();
    }
    lab
}

pub(crate) fn job(
    name: &str,
    replicas: u32,
    constraints: &[&str],
    edit: impl FnOnce(&mut PlacementOptions),
) -> JobSpec {
    let mut spec = lab::spec(name, JobKind::Service { replicas }).unwrap();
    spec.placement.constraints =
        constraints.iter().map(|text| Constraint::parse("c", text).unwrap()).collect();
    edit(spec.job_options.placement.get_or_insert_default());
    spec.normalize();
    spec
}

pub(crate) fn submit(lab: &mut Lab, spec: JobSpec) -> JobId {
    let groups =
        vec![NewTasks { first: Slot(0), count: spec.kind.width(), attempt: 0, not_before: Timestamp::EPOCH }];
    let job = lab.job(spec).unwrap();
    let version = lab.job_record(job).unwrap().version;
    lab.done(Command::CreateTasks { job, version, groups }).unwrap();
    job
}

pub(crate) fn plan(lab: &Lab) -> Scheduled {
    let pending: Vec<TaskId> = lab.state.unplaced().map(|task| task.id).collect();
    schedule(&lab.state, &pending, lab.now)
}

/// Places a job, and returns its tasks per node.
fn run(lab: &mut Lab, spec: JobSpec) -> Vec<usize> {
    let job = submit(lab, spec);
    let placements = plan(lab).placed;
    lab.done(Command::AssignTasks { placements }).unwrap();
    lab.state.nodes().map(|node| lab.state.tasks_on(node.id).filter(|task| task.job == job).count()).collect()
}

fn why(lab: &Lab) -> String {
    plan(lab).unplaced[0].0.to_string()
}

#[test]
fn targets_set_the_shares_while_the_tasks_fit() {
    for (replicas, targets, expected) in [
        (8, &[("a", 50), ("b", 25), ("c", 25)][..], [4, 2, 2]),
        (10, &[("c", 60)][..], [2, 2, 6]),
        (1, &[("a", 30), ("b", 70)][..], [0, 1, 0]),
        (14, &[("a", 100)][..], [10, 2, 2]),
    ] {
        let spec = job("web", replicas, &[], |p| p.spread = vec![spread("node.zone", 0, targets)]);
        assert_eq!(run(&mut cluster(&["zone=a", "zone=b", "zone=c"]), spec), expected, "{targets:?}");
    }
}

#[test]
fn a_plain_spread_outranks_affinities_and_a_weighted_one_competes() {
    for (weight, expected) in [(None, [0, 8, 0]), (Some(0), [0, 4, 4]), (Some(50), [0, 6, 2])] {
        let spec = job("web", 8, &[], |p| {
            p.affinities = vec![prefer("node.labels.disk == ssd", 50)];
            p.spread.extend(weight.map(|weight| spread("node.zone", weight, &[])));
        });
        assert_eq!(run(&mut cluster(&["zone=a", "zone=a disk=ssd", "zone=b"]), spec), expected);
    }
}

#[test]
fn a_pool_takes_only_the_jobs_that_ask_for_it() {
    for (constraint, expected) in [
        ("node.os == linux", [6, 0, 0]),
        ("node.pool != gpu", [6, 0, 0]),
        ("node.pool == gpu", [0, 6, 0]),
        ("node.pool != default", [0, 3, 3]),
        ("node.pool is set", [2, 2, 2]),
    ] {
        let mut lab = cluster(&["pool=old", "quorate.pool=gpu", "quorate.pool=ci"]);
        assert_eq!(run(&mut lab, job("web", 6, &[constraint], |_| {})), expected, "{constraint}");
    }
    let mut lab = cluster(&["quorate.pool=gpu"]);
    submit(&mut lab, job("web", 1, &[], |_| {}));
    assert_eq!(why(&lab), "1 of 1 node: node.pool == default is not satisfied (see placement.pool)");
}

#[test]
fn a_required_anti_affinity_binds_both_jobs_until_it_is_removed() {
    let mut lab = cluster(&["zone=a", "zone=a"]);
    run(&mut lab, job("db", 1, &[], |p| p.job_anti_affinities = vec![related("web", "node.zone", 0)]));
    assert_eq!(run(&mut lab, job("web", 1, &[], |_| {})), [0, 0]);
    assert_eq!(why(&lab), "2 of 2 nodes: job db runs in the same node.zone (jobAntiAffinities of db)");
    let elsewhere = JobSpec { namespace: "other".parse().unwrap(), ..job("web", 1, &[], |_| {}) };
    assert_eq!(run(&mut lab, elsewhere), [0, 1]);
    lab.job(job("db", 1, &[], |_| {})).unwrap();
    assert_eq!(plan(&lab).placed.len(), 1);
}

#[test]
fn the_state_machine_refuses_placements_that_conflict_within_one_command() {
    let mut lab = cluster(&["zone=a", "zone=a"]);
    submit(&mut lab, job("web", 2, &["distinct node.zone"], |_| {}));
    let placements = vec![(TaskId(0), NodeId(0)), (TaskId(1), NodeId(1))];
    let receipt = lab.done(Command::AssignTasks { placements }).unwrap();
    assert_eq!(receipt, Receipt::Changed { changed: 1, refused: vec![TaskId(1)] });
    assert_eq!(why(&lab), "2 of 2 nodes: another replica runs in the same node.zone (distinct)");
}

#[test]
fn sets_and_comparisons_need_nothing_of_the_agent() {
    for text in ["node.os in [linux]", "node.resources.memory >= 1GiB", "node.runtime.docker.healthy == true"]
    {
        let spec = job("web", 1, &[text], |_| {});
        assert_eq!(spec.agent_version(), ClusterVersion::V1);
        assert_eq!(run(&mut cluster(&[""]), spec), [1]);
    }
}

#[test]
fn invalid_rules_are_reported_at_their_paths() {
    let avoiding =
        |name, topology| job("web", 1, &[], |p| p.job_anti_affinities = vec![related(name, topology, 0)]);
    let preferring =
        |text, weight, count| job("web", 1, &[], |p| p.affinities = vec![prefer(text, weight); count]);
    for (spec, path) in [
        (avoiding("web", ""), "jobAntiAffinities[0].job"),
        (avoiding("db", "zone"), "jobAntiAffinities[0].topology"),
        (JobSpec { kind: JobKind::Global, ..avoiding("db", "") }, "jobAntiAffinities"),
        (preferring("distinct_hosts", 1, 1), "affinities[0].match"),
        (preferring("node.os == a", 0, 1), "affinities[0].weight"),
        (preferring("node.os == a", 1, 17), "affinities"),
        (
            job("web", 1, &[], |p| p.spread = vec![spread("node.zone", 0, &[("a", 60), ("b", 50)])]),
            "spread[0].targets",
        ),
    ] {
        let paths: Vec<_> = spec.validate().unwrap_err().0.into_iter().map(|invalid| invalid.path).collect();
        assert_eq!(paths, [format!("placement.{path}")]);
    }
}
