//! Explains why a task cannot be placed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use quorate_model::recorded::placement as recorded;
use quorate_model::{
    Attribute, BelowFloor, Explanation, Filter, Node, NodeCondition, NodeStatus, Reason, explain::abbreviate,
    quantity,
};

use crate::{
    group::{Need, Scope},
    ledger::Ledger,
    rules::Rules,
};

/// Details of the excluded nodes, per filter.
#[derive(Default)]
struct Tally {
    /// Nodes other than the one that the task is pinned to.
    elsewhere: u32,
    down: u32,
    suspected: u32,
    not_eligible: u32,
    pressed: u32,
    /// Their conditions, each with one node's description.
    pressures: BTreeMap<NodeCondition, String>,
    runtime: u32,
    missing: BTreeSet<&'static str>,
    constraint: u32,
    platform: u32,
    platforms: BTreeSet<String>,
    broken: BTreeSet<usize>,
    /// The nodes whose agent is too old.
    outdated: Vec<String>,
    devices: crate::devices::Shortages,
    cpu: u32,
    best_cpu: u64,
    memory: u32,
    best_memory: u64,
    full: u32,
    port: u32,
    taken: BTreeSet<(u16, bool)>,
    limit: u32,
    /// The number of nodes that break each of `Need::rules`.
    rules: BTreeMap<usize, u32>,
    /// The number of nodes for each reason that they cannot connect the task.
    network: BTreeMap<String, u32>,
    /// The number of nodes for each obstacle to a cluster volume.
    volumes: BTreeMap<String, u32>,
    machines: BTreeMap<String, u32>,
}

/// Counts each node for the first filter that it fails.
pub(crate) fn explain(ledger: &mut Ledger<'_>, need: &Need) -> Explanation {
    let total = u32::try_from(ledger.nodes.len()).unwrap_or(u32::MAX);
    let rules = Rules::new(ledger, &need.rules);
    Explanation { total, reasons: reasons(ledger, need, &rules, 0..total) }
}

/// Why the nodes at `positions` do not fit.
pub(crate) fn reasons(
    ledger: &mut Ledger<'_>,
    need: &Need,
    rules: &Rules,
    positions: Range<u32>,
) -> Vec<Reason> {
    let mut tally = Tally::default();
    for at in positions {
        judge(ledger, need, rules, at, &mut tally);
    }
    let mut reasons = tally.reasons(need);
    for (why, nodes) in &tally.machines {
        reasons.push(Reason { filter: Filter::Constraint, nodes: *nodes, detail: why.clone() });
    }
    if let (Scope::Only { node, global, .. }, 1..) = (need.class.scope, tally.elsewhere) {
        let name = ledger.view.node(node).map_or("a removed node", |n| n.name.as_str());
        let detail = if global {
            recorded::pinned_to(name)
        } else if !need.volume_obstacles.is_empty() {
            recorded::pinned_by_volume(name)
        } else {
            format!("{} (see placement.allowFreshVolume)", recorded::pinned_by_volume(name))
        };
        reasons.push(Reason { filter: Filter::Constraint, nodes: tally.elsewhere, detail });
    }
    reasons
}

fn judge(ledger: &mut Ledger<'_>, need: &Need, rules: &Rules, at: u32, tally: &mut Tally) {
    let index = at as usize;
    let node: &Node = ledger.nodes[index];
    let lacks = |kind: &&quorate_model::RuntimeKind| !node.facts.runtimes.contains_key(*kind);
    let scope = need.class.scope;
    if matches!(scope, Scope::Only { node: only, .. } if only != node.id) {
        tally.elsewhere += 1;
    } else if node.status == NodeStatus::Down {
        tally.down += 1;
    } else if ledger.suspected.contains(&node.id) {
        tally.suspected += 1;
    } else if node.is_healthy() && !scope.admits(node) {
        tally.not_eligible += 1;
    } else if !scope.admits(node) {
        tally.pressed += 1;
        for (condition, text) in node.facts.conditions.iter().filter(|(c, _)| c.is_pressure()) {
            tally.pressures.entry(*condition).or_insert_with(|| text.clone());
        }
    } else if need.class.runtimes.iter().any(|kind| lacks(&kind)) {
        tally.runtime += 1;
        tally.missing.extend(need.class.runtimes.iter().filter(lacks).map(|kind| kind.as_str()));
    } else if let Some(first) = need.class.constraints.iter().position(|c| !c.holds(node)) {
        tally.constraint += 1;
        tally.broken.insert(first);
    } else if let Some(platform) = need.class.platforms.iter().find(|platform| !platform.admits(node)) {
        tally.platform += 1;
        tally.platforms.insert(platform.to_string());
    } else if let Some(rule) = rules.broken(at) {
        *tally.rules.entry(rule).or_default() += 1;
    } else if !node.facts.supports(need.class.version) {
        tally.outdated.push(node.name.to_string());
    } else if let Some(why) = ledger.network_obstacle(&need.class, node) {
        *tally.network.entry(why).or_default() += 1;
    } else if let Some(why) = need.machine_obstacles.get(&at) {
        *tally.machines.entry(why.clone()).or_default() += 1;
    } else if let Some(why) = need.volume_obstacles.get(&at) {
        *tally.volumes.entry(why.clone()).or_default() += 1;
    } else {
        judge_room(ledger, need, at, tally);
    }
}

fn judge_room(ledger: &mut Ledger<'_>, need: &Need, at: u32, tally: &mut Tally) {
    let free = ledger.free[at as usize];
    let reserve = need.reserve();
    let node = ledger.nodes[at as usize];
    if let Some(shortage) = ledger.devices.shortage(at, node, &need.devices) {
        tally.devices.add(node, shortage);
    } else if reserve.cpu_millis > free.cpu_millis {
        tally.cpu += 1;
        tally.best_cpu = tally.best_cpu.max(free.cpu_millis);
    } else if reserve.memory_bytes > free.memory_bytes {
        tally.memory += 1;
        tally.best_memory = tally.best_memory.max(free.memory_bytes);
    } else if ledger.free_slots[at as usize] == 0 {
        tally.full += 1;
    } else if let Some(port) = ledger.taken_port(at, &need.ports) {
        tally.port += 1;
        tally.taken.insert(port);
    } else {
        tally.limit += u32::from(need.limit.is_some());
    }
}

impl Tally {
    fn reasons(&self, need: &Need) -> Vec<Reason> {
        let reserve = need.reserve();
        let all = [
            (Filter::Ready, self.down + self.not_eligible, self.ready()),
            (Filter::Ready, self.suspected, "is silent, and may be down".to_owned()),
            (Filter::Pressure, self.pressed, self.pressures()),
            (
                Filter::Runtime,
                self.runtime,
                format!(
                    "lacks the {} runtime",
                    self.missing.iter().copied().collect::<Vec<_>>().join(" or ")
                ),
            ),
            (Filter::Constraint, self.constraint, self.constraints(need)),
            (Filter::Constraint, self.platform, Vec::from_iter(self.platforms.iter().cloned()).join(", or ")),
            (Filter::Constraint, self.rules.values().sum(), self.rules(need)),
            (Filter::Capability, u32::try_from(self.outdated.len()).unwrap_or(u32::MAX), self.outdated(need)),
            (Filter::Device, self.devices.nodes, self.devices.describe(&need.devices)),
            (
                Filter::Cpu,
                self.cpu,
                format!(
                    "need {} CPU, best free {}",
                    quantity::cpu(reserve.cpu_millis),
                    quantity::cpu(self.best_cpu)
                ),
            ),
            (
                Filter::Memory,
                self.memory,
                format!(
                    "need {} of memory, best free {}",
                    quantity::memory(reserve.memory_bytes),
                    quantity::memory(self.best_memory)
                ),
            ),
            (
                Filter::Volume,
                self.volumes.values().sum(),
                self.volumes.keys().take(3).cloned().collect::<Vec<_>>().join(", or "),
            ),
            (
                Filter::Network,
                self.network.values().sum(),
                abbreviate(&Vec::from_iter(self.network.keys().cloned())),
            ),
            (Filter::Tasks, self.full, "at the agent's task limit (max_tasks)".to_owned()),
            (Filter::Port, self.port, self.ports()),
            (Filter::MaxPerNode, self.limit, at_most(need.limit.map_or(0, |m| m.per_node))),
        ];
        all.into_iter()
            .filter(|(_, nodes, _)| *nodes > 0)
            .map(|(filter, nodes, detail)| Reason { filter, nodes, detail })
            .collect()
    }

    fn ready(&self) -> String {
        match (self.down, self.not_eligible) {
            (_, 0) => "is down".to_owned(),
            (0, _) => "is ineligible".to_owned(),
            (_, _) => "is down or ineligible".to_owned(),
        }
    }

    fn pressures(&self) -> String {
        let each = self.pressures.iter().map(|(condition, text)| format!("{}: {text}", condition.as_str()));
        format!("accepts no new tasks under {}", each.collect::<Vec<_>>().join("; "))
    }

    fn constraints(&self, need: &Need) -> String {
        let broken = || self.broken.iter().filter_map(|at| need.class.constraints.get(*at));
        let texts: Vec<String> = broken().map(ToString::to_string).collect();
        let hint =
            if broken().any(|one| one.attribute == Attribute::Pool) { " (see placement.pool)" } else { "" };
        format!("{} is not satisfied{hint}", texts.join(" or "))
    }

    fn outdated(&self, need: &Need) -> String {
        if need.newest_fields.is_empty() {
            BelowFloor::Agents(self.outdated.clone()).to_string()
        } else {
            format!(
                "the agent does not support {}: upgrade {}",
                need.newest_fields,
                abbreviate(&self.outdated)
            )
        }
    }

    fn rules(&self, need: &Need) -> String {
        let texts: Vec<String> = self.rules.keys().take(3).map(|at| need.rules[*at].violation()).collect();
        texts.join(", or ")
    }

    fn ports(&self) -> String {
        let texts: Vec<String> = self
            .taken
            .iter()
            .map(|(port, udp)| if *udp { format!("{port}/udp") } else { port.to_string() })
            .collect();
        format!("port {} is taken", texts.join(" or "))
    }
}

fn at_most(per_node: u32) -> String {
    let tasks = if per_node == 1 { "task" } else { "tasks" };
    format!("runs {per_node} {tasks} of this job already (maxPerNode {per_node})")
}
