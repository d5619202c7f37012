//! Prints placements per second at 1x, 10x and 100x nodes: `cargo run --release -p quorate-scheduler --example placements`.
//!
//! Each line is the median of five passes over one snapshot. `one job` is a single group of equal tasks, `many jobs`
//! is a group per task (the worst case: a scan per task), `constrained` adds a constraint that half the nodes meet, a
//! host port and a bound per node.
//!
//! The second table compares the same tasks with and without rules, on the same cluster: a spread over three zones and
//! a required anti-affinity to a job that runs on a tenth of the nodes. `weighted` spreads over zones and racks.

use std::{error::Error, time::Duration};

use quorate_base::time::{Clock, Timestamp};
use quorate_model::{
    Constraint, JobKind, JobSpec, Port, Resources, Slot, TaskId,
    options::{JobAffinity, Spread},
};
use quorate_scheduler::schedule;
use quorate_state::{
    Command, NewTasks,
    lab::{self, Lab},
};

const ROUNDS: usize = 5;

fn cluster(nodes: u32) -> Result<Lab, Box<dyn Error>> {
    let mut lab = Lab::new();
    for number in 0..nodes {
        let mut facts = lab::facts(Resources { cpu_millis: 64_000, memory_bytes: 256 << 30 });
        for (label, values) in [("half", 2), ("zone", 3), ("rack", 60)] {
            facts.labels.insert(label.to_owned(), (number % values).to_string());
        }
        lab.node_with(number, facts)?;
    }
    Ok(lab)
}

fn submit(lab: &mut Lab, spec: JobSpec, count: u32) -> Result<(), Box<dyn Error>> {
    let job = lab.job(spec)?;
    let version = lab.job_record(job)?.version;
    let groups = vec![NewTasks { first: Slot(0), count, attempt: 0, not_before: Timestamp::EPOCH }];
    lab.done(Command::CreateTasks { job, version, groups })?;
    Ok(())
}

fn constrained(mut spec: JobSpec, port: u16) -> Result<JobSpec, Box<dyn Error>> {
    spec.placement.constraints = vec![Constraint::parse("constraint", "node.labels.half == 0")?];
    spec.placement.max_per_node = 1000;
    spec.ports =
        [("http".parse()?, Port { container: 80, host: Some(port), udp: false, ..Default::default() })]
            .into();
    Ok(spec)
}

/// The tasks that a pass places, and its median duration.
fn time(lab: &Lab) -> (usize, Duration) {
    let clock = Clock::system();
    let pending: Vec<TaskId> = lab.state.unplaced().map(|t| t.id).collect();
    let mut placed = 0;
    let mut spans: Vec<Duration> = (0..ROUNDS)
        .map(|_| {
            let start = clock.monotonic();
            placed = schedule(&lab.state, &pending, lab.now).placed.len();
            clock.monotonic().since(start)
        })
        .collect();
    spans.sort_unstable();
    (placed, spans[ROUNDS / 2])
}

fn measure(name: &str, nodes: u32, lab: &Lab) {
    let (placed, median) = time(lab);
    let rate = placed as f64 / median.as_secs_f64();
    println!(
        "{name:<24} {nodes:>7} {:>7} {placed:>7} {:>10.2} {rate:>12.0}",
        lab.state.unplaced_count(),
        median.as_secs_f64() * 1e3
    );
}

/// Placements per second of `jobs` equal jobs. If they have a spread, they also avoid the job `db`.
fn rate(cluster: &Lab, jobs: u32, replicas: u32, spread: &[Spread]) -> Result<f64, Box<dyn Error>> {
    let mut lab = cluster.clone();
    for job in 0..jobs {
        let mut spec = lab::spec(&format!("j{job}"), JobKind::Service { replicas })?;
        if !spread.is_empty() {
            let placement = spec.job_options.placement.get_or_insert_default();
            placement.spread = spread.to_vec();
            placement.job_anti_affinities = vec![JobAffinity { job: "db".to_owned(), ..Default::default() }];
        }
        submit(&mut lab, spec, replicas)?;
    }
    let (placed, median) = time(&lab);
    if placed != lab.state.unplaced_count() {
        return Err(format!("only {placed} tasks were placed").into());
    }
    Ok(placed as f64 / median.as_secs_f64())
}

fn compare_rules() -> Result<(), Box<dyn Error>> {
    let over =
        |attribute: &str, weight| Spread { attribute: attribute.to_owned(), weight, ..Default::default() };
    println!("\n  nodes    jobs replicas unconstrained/s spread+anti/s  ratio weighted+anti/s  ratio");
    for nodes in [1_000, 10_000] {
        let mut lab = cluster(nodes)?;
        submit(&mut lab, lab::spec("db", JobKind::Service { replicas: nodes / 10 })?, nodes / 10)?;
        let pending: Vec<TaskId> = lab.state.unplaced().map(|task| task.id).collect();
        let placements = schedule(&lab.state, &pending, lab.now).placed;
        lab.done(Command::AssignTasks { placements })?;
        for (jobs, replicas) in [(1, 10_000), (100, 100), (1_000, 1)] {
            let free = rate(&lab, jobs, replicas, &[])?;
            let plain = rate(&lab, jobs, replicas, &[over("node.zone", 0)])?;
            let weighted =
                rate(&lab, jobs, replicas, &[over("node.zone", 80), over("node.labels.rack", 20)])?;
            println!(
                "{nodes:>7} {jobs:>7} {replicas:>8} {free:>15.0} {plain:>13.0} {:>6.2} {weighted:>15.0} {:>6.2}",
                plain / free,
                weighted / free
            );
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("{:<24} {:>7} {:>7} {:>7} {:>10} {:>12}", "case", "nodes", "tasks", "placed", "ms", "placed/s");
    for nodes in [100, 1_000, 10_000, 100_000] {
        let empty = cluster(nodes)?;
        for tasks in [1_000, 10_000] {
            let mut lab = empty.clone();
            submit(&mut lab, lab::spec("web", JobKind::Service { replicas: tasks })?, tasks)?;
            measure("one job", nodes, &lab);
        }
        let mut lab = empty.clone();
        for job in 0..1_000 {
            submit(&mut lab, lab::spec(&format!("j{job}"), JobKind::Service { replicas: 1 })?, 1)?;
        }
        measure("many jobs", nodes, &lab);
        let mut lab = empty.clone();
        submit(&mut lab, constrained(lab::spec("web", JobKind::Service { replicas: 1_000 })?, 8080)?, 1_000)?;
        measure("constrained, one job", nodes, &lab);
        let mut lab = empty.clone();
        for job in 0..100 {
            let spec = lab::spec(&format!("j{job}"), JobKind::Service { replicas: 10 })?;
            submit(&mut lab, constrained(spec, 8000 + job)?, 10)?;
        }
        measure("constrained, 100 jobs", nodes, &lab);
    }
    compare_rules()
}
