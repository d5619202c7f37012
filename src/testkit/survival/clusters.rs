//! Random clusters, and the stacks that compete for them.

use std::collections::BTreeMap;

use quorate_base::rand::Rng;
use quorate_model::{
    Constraint, ImagePull, Invalid, JobKind, JobSpec, Mount, Name, NodeFacts, Port, Resources,
    RestartCondition, Strategy, Volume, VolumeOptions,
    options::{Dependency, MountOptions, StandbyOptions},
};
use quorate_state::lab;

use crate::{
    application::sized,
    generate::pick,
    tenant_jobs::{gpus, with_gpus},
    world::STARTUP_LABEL,
};

const STACKS: [&str; 3] = ["shop", "blog", "wiki"];
const ZONES: [&str; 3] = ["a", "b", "c"];
/// `standby.maxAge` of the jobs that set it themselves, in seconds.
pub(super) const MAX_AGE_S: u64 = 90;
/// Their `standby.every`, in seconds and in ascending order.
pub(super) const INTERVALS_S: [u64; 3] = [5, 10, 30];

/// Machines, and what is deployed on them.
pub(super) struct Cluster {
    /// The nodes `n0`, `n1` and so on.
    pub(super) nodes: Vec<NodeFacts>,
    /// The machine of each manager.
    pub(super) voters: Vec<String>,
    pub(super) preempts: bool,
    pub(super) stacks: Vec<Stack>,
}

pub(super) struct Stack {
    pub(super) name: &'static str,
    pub(super) is_promised: bool,
    /// Each follows those that it depends on.
    pub(super) jobs: Vec<JobSpec>,
}

impl Cluster {
    pub(super) fn draw(rng: &mut Rng) -> Result<Self, Invalid> {
        let size = pick(rng, &[1, 2, 2, 3, 3, 3, 3, 3, 4, 4, 5, 6, 7], 3);
        let is_tight = rng.chance(0.4);
        let zones = &ZONES[..pick(rng, &[0, 0, 2, 3], 0)];
        let nodes = (0..size).map(|index| node(rng, index, zones, is_tight)).collect();
        let are_colocated = rng.chance(0.7);
        let machine = |index| format!("{}{index}", if are_colocated && index < size { 'n' } else { 'm' });
        let voters = (0..pick(rng, &[1, 2, 3, 3, 3, 3, 3, 3, 5], 3)).map(machine).collect();
        let names = &STACKS[..pick(rng, &[1, 2, 2, 3], 1)];
        let stacks = names.iter().map(|name| Stack::draw(rng, name)).collect::<Result<_, _>>()?;
        Ok(Self { nodes, voters, preempts: rng.chance(0.5), stacks })
    }

    /// Each machine and each zone, with the machines that are lost.
    pub(super) fn losses(&self) -> Vec<(String, Vec<String>)> {
        let mut losses: BTreeMap<_, _> =
            self.voters.iter().map(|name| (name.clone(), vec![name.clone()])).collect();
        for (index, facts) in self.nodes.iter().enumerate() {
            let name = format!("n{index}");
            losses.insert(name.clone(), vec![name.clone()]);
            if let Some(zone) = facts.labels.get("zone").filter(|_| self.nodes.len() > 1) {
                losses.entry(zone.clone()).or_default().push(name);
            }
        }
        Vec::from_iter(losses)
    }
}

/// The first node has every label and device, so that each job can run somewhere.
fn node(rng: &mut Rng, index: usize, zones: &[&str], is_tight: bool) -> NodeFacts {
    let cpu_millis = if is_tight { pick(rng, &[1_000, 1_500, 2_000], 1_000) } else { 16_000 };
    let mut facts = lab::facts(Resources { cpu_millis, memory_bytes: 4 << 30 });
    if let Some(zone) = zones.iter().cycle().nth(index) {
        facts.labels.insert("zone".to_owned(), (*zone).to_owned());
    }
    if index == 0 || rng.chance(0.35) {
        facts.labels.insert("disk".to_owned(), "ssd".to_owned());
    }
    if index == 0 || rng.chance(0.35) {
        facts.devices = gpus(2);
    }
    facts
}

impl Stack {
    fn draw(rng: &mut Rng, name: &'static str) -> Result<Self, Invalid> {
        let is_promised = rng.chance(0.55);
        let priority = pick(rng, &[20, 50, 50, 80], 50);
        let mut jobs: Vec<JobSpec> = Vec::new();
        for (role, chance) in [("db", 0.7), ("web", 1.0), ("worker", 0.4), ("agent", 0.2)] {
            if !rng.chance(chance) {
                continue;
            }
            let mut spec = service(rng, name, role)?;
            spec.priority = priority;
            if is_promised {
                spec.job_options.survive = if rng.chance(0.1) { "none" } else { "node-loss" }.to_owned();
            } else {
                protect_by_hand(rng, &mut spec);
            }
            if let Some(earlier) = jobs.last().filter(|_| rng.chance(0.6)) {
                spec.job_options.depends_on.push(Dependency {
                    job: earlier.name.to_string(),
                    condition: pick(rng, &["", "healthy"], "").to_owned(),
                    optional: rng.chance(0.15),
                    ..Dependency::default()
                });
            }
            jobs.push(spec);
        }
        Ok(Self { name, is_promised, jobs })
    }
}

fn service(rng: &mut Rng, stack: &str, role: &str) -> Result<JobSpec, Invalid> {
    let kind = match role {
        "agent" => JobKind::Global,
        "db" => JobKind::Service { replicas: pick(rng, &[1, 1, 1, 1, 2], 1) },
        _ => JobKind::Service { replicas: pick(rng, &[1, 1, 2, 2, 3], 1) },
    };
    let spec = lab::spec(&format!("{stack}-{role}"), kind)?;
    let mut spec = sized(spec, pick(rng, &[100, 300, 500, 700], 100));
    stack.clone_into(&mut spec.job_options.stack);
    spec.labels.insert(STARTUP_LABEL.to_owned(), pick(rng, &["0", "0", "3000", "12000"], "0").to_owned());
    choose_image(rng, &mut spec);
    match role {
        "agent" => return Ok(spec),
        "db" => mount_data(rng, &mut spec, &format!("{stack}-db"))?,
        // Where both have it, the web service and the worker share their data.
        _ if rng.chance(0.2) => mount_data(rng, &mut spec, &format!("{stack}-files"))?,
        _ => {}
    }
    restrict(rng, spec)
}

/// Most images are pinned to a digest, which the nodes can get from each other.
fn choose_image(rng: &mut Rng, spec: &mut JobSpec) {
    for container in spec.containers.values_mut() {
        container.image = Some(format!("{}:1", spec.name));
        match rng.below(20) {
            0 => container.pull = ImagePull::Never,
            1 => {}
            _ => container.digest = Some(format!("sha256:{:064x}", rng.next_u64())),
        }
    }
}

/// Mounts a cluster volume or a path, as a service from a Compose file does.
fn mount_data(rng: &mut Rng, spec: &mut JobSpec, name: &str) -> Result<(), Invalid> {
    let key = Name::parse("volume", "data")?;
    let target = "/data".to_owned();
    let is_path = rng.chance(0.35);
    for container in spec.containers.values_mut() {
        container.mounts.push(Mount { volume: key.clone(), target: target.clone(), read_only: false });
        if is_path {
            let options =
                MountOptions { target: target.clone(), holds_data: true, ..MountOptions::default() };
            container.options.mount_options.push(options);
        }
    }
    let volume = if is_path {
        let source = format!("/srv/{name}");
        spec.job_options.placement.get_or_insert_default().with_data.push(source.clone());
        Volume::Bind { source }
    } else {
        let options = VolumeOptions { managed: true, per_slot: rng.chance(0.4), ..VolumeOptions::default() };
        Volume::Named { source: name.to_owned(), options }
    };
    spec.volumes.insert(key, volume);
    Ok(())
}

/// Gives some jobs a reason not to run on every node, or not at once.
fn restrict(rng: &mut Rng, mut spec: JobSpec) -> Result<JobSpec, Invalid> {
    match rng.below(20) {
        0 | 1 => spec.placement.constraints.push(Constraint::parse("constraint", "node.labels.disk == ssd")?),
        2 | 3 => {
            let port = Port { container: 80, host: Some(8080), udp: false, options: Default::default() };
            spec.ports.insert(Name::parse("port", "http")?, port);
        }
        4 | 5 => spec = with_gpus(spec, 1),
        6 => spec.placement.max_per_node = 1,
        7 => spec.placement.strategy = Some(Strategy::Binpack),
        8 => spec.job_options.on_node_loss.get_or_insert_default().replace_after = "30s".to_owned(),
        _ => {}
    }
    Ok(spec)
}

/// The settings that `survive` stands for, often incomplete.
fn protect_by_hand(rng: &mut Rng, spec: &mut JobSpec) {
    let has_standby = !spec.volumes.is_empty() && rng.chance(0.7);
    let auto_promote = has_standby && rng.chance(0.8);
    if has_standby {
        let every = format!("{}s", pick(rng, &INTERVALS_S, 10));
        let max_age = format!("{MAX_AGE_S}s");
        spec.job_options.standby =
            Some(StandbyOptions { every, max_age, auto_promote, ..Default::default() }.into());
    }
    if auto_promote || (!spec.kind.is_global() && rng.chance(0.1)) {
        spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    }
    if rng.chance(0.08) {
        spec.restart.condition = RestartCondition::Never;
        spec.reschedule.attempts = Some(0);
    }
}
