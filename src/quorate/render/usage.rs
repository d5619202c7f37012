//! Resource usage of nodes and tasks.

use std::collections::BTreeMap;

use quorate_base::Timestamp;
use quorate_model::quantity;
use quorate_wire::api::{NamedUsage, Node, Task};
use quorate_wire::common::{Resources, TaskProgress, TaskUsage};
use serde::Serialize;

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Key, Layout, column, draw};
use super::words::{NONE, percent};

/// Usage percentage at which a value is highlighted.
const NEARLY: u64 = 90;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) usage: NamedUsage,
    pub(crate) capacity: Resources,
    /// Number of active tasks.
    pub(crate) tasks: u32,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct TaskRow {
    pub(crate) id: String,
    /// `job[slot]`; empty when the task is not known any more.
    pub(crate) name: String,
    pub(crate) node: String,
    /// `None` while the task is starting.
    pub(crate) usage: Option<TaskUsage>,
    /// Startup progress.
    pub(crate) progress: Option<TaskProgress>,
}

pub(crate) const NODES: &[Column<NodeRow>] = &[
    column("name", "NODE", Align::Left, Keep::Always, |row, _| row.usage.node.as_str().into()),
    column("cpu", "CPU (use/cap)", Align::Left, Keep::Always, |row, _| {
        part(used(row).map(|(cpu, _)| cpu), row.capacity.cpu_millis, quantity::cpu)
    }),
    column("memory", "MEM (use/cap)", Align::Left, Keep::Always, |row, _| {
        part(used(row).map(|(_, memory)| memory), row.capacity.memory_bytes, quantity::memory)
    }),
    column("disk", "DISK (use/cap)", Align::Left, Keep::Until(1), |row, _| {
        let usage = row.usage.usage.as_ref();
        let room = usage.map_or(0, |usage| usage.disk_capacity_bytes);
        part(usage.map(|usage| usage.disk_bytes), room, quantity::memory)
    }),
    column("tasks", "TASKS", Align::Right, Keep::Always, |row, _| Cell::number(row.tasks)),
    column("starting", "STARTING", Align::Right, Keep::Until(2), |row, _| {
        Cell::number(row.usage.progress.len() as u64)
    }),
];

pub(crate) const TASKS: &[Column<TaskRow>] = &[
    column("id", "ID", Align::Left, Keep::Always, |row, _| row.id.as_str().into()),
    column("name", "TASK", Align::Left, Keep::Shorten(16), |row, _| {
        if row.name.is_empty() { NONE.into() } else { row.name.as_str().into() }
    }),
    column("node", "NODE", Align::Left, Keep::Always, |row, _| row.node.as_str().into()),
    column("cpu", "CPU", Align::Right, Keep::Always, |row, _| {
        amount(row, |usage| usage.cpu_millis, quantity::cpu)
    }),
    column("memory", "MEM", Align::Right, Keep::Always, |row, _| {
        amount(row, |usage| usage.memory_bytes, quantity::memory)
    }),
    column("pids", "PIDS", Align::Right, Keep::Until(1), |row, _| {
        amount(row, |usage| usage.pids, |pids| pids.to_string())
    }),
    column("activity", "ACTIVITY", Align::Left, Keep::Shorten(20), |row, _| activity(row).into()),
];

fn used(row: &NodeRow) -> Option<(u64, u64)> {
    row.usage.usage.as_ref().map(|usage| (usage.cpu_millis, usage.memory_bytes))
}

/// Formats usage against capacity, or a placeholder if there is no sample.
fn part(used: Option<u64>, room: u64, print: fn(u64) -> String) -> Cell {
    let (Some(used), 1..) = (used, room) else { return Cell::from(NONE).by(Key::Number(0)) };
    let full = percent(used, room);
    let tint = if full >= NEARLY { Tint::Warn } else { Tint::None };
    Cell::from(format!("{}/{}  {full}%", print(used), print(room))).by(Key::Number(full)).tint(tint)
}

fn amount(row: &TaskRow, part: fn(&TaskUsage) -> u64, print: fn(u64) -> String) -> Cell {
    match &row.usage {
        Some(usage) => Cell::from(print(part(usage))).by(Key::Number(part(usage))),
        None => Cell::from(NONE).by(Key::Number(0)),
    }
}

fn activity(row: &TaskRow) -> String {
    row.progress.as_ref().map(describe_progress).unwrap_or_default()
}

/// Describes the startup activity of a task.
pub(crate) fn describe_progress(progress: &TaskProgress) -> String {
    let done = quantity::memory(progress.done_bytes);
    let all = quantity::memory(progress.total_bytes);
    match (progress.done_bytes, progress.total_bytes) {
        (0, 0) => progress.activity.clone(),
        (_, 0) => format!("{}  {done}", progress.activity),
        _ => format!("{}  {done}/{all}", progress.activity),
    }
}

/// Joins node usage with capacity.
pub(crate) fn node_rows(nodes: Vec<NamedUsage>, known: &[Node]) -> Vec<NodeRow> {
    let row = |usage: NamedUsage| {
        let node = known.iter().find(|node| node.name == usage.node);
        let capacity = node.and_then(|node| node.capacity).unwrap_or_default();
        NodeRow { capacity, tasks: node.map_or(0, |node| node.tasks), usage }
    };
    nodes.into_iter().map(row).collect()
}

/// Builds task rows, busiest first.
pub(crate) fn task_rows(nodes: &[NamedUsage], known: &[Task]) -> Vec<TaskRow> {
    let known: BTreeMap<&str, &Task> = known.iter().map(|task| (task.id.as_str(), task)).collect();
    let mut rows = Vec::new();
    for node in nodes {
        let used = node.usage.iter().flat_map(|usage| &usage.tasks);
        let row = |id: u64| {
            let id = format!("t{id}");
            let task = known.get(id.as_str());
            let name = task.map(|task| format!("{}[{}]", task.job, task.slot)).unwrap_or_default();
            TaskRow { id, name, node: node.node.clone(), usage: None, progress: None }
        };
        rows.extend(used.map(|usage| TaskRow { usage: Some(*usage), ..row(usage.task_id) }));
        rows.extend(
            node.progress.iter().map(|one| TaskRow { progress: Some(one.clone()), ..row(one.task_id) }),
        );
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.usage.as_ref().map_or(0, |usage| usage.cpu_millis)));
    rows
}

/// Restricts a response to the tasks in `rows`, in that order. Node totals are unchanged.
pub(crate) fn only(nodes: Vec<NamedUsage>, rows: &[TaskRow]) -> Vec<NamedUsage> {
    let places: BTreeMap<&str, usize> =
        rows.iter().enumerate().map(|(at, row)| (row.id.as_str(), at)).collect();
    let place = |id: u64| places.get(format!("t{id}").as_str()).copied();
    let mut firsts: BTreeMap<&str, usize> = BTreeMap::new();
    for (at, row) in rows.iter().enumerate() {
        firsts.entry(&row.node).or_insert(at);
    }
    let mut kept = Vec::new();
    for mut node in nodes {
        if let Some(usage) = &mut node.usage {
            usage.tasks.retain(|task| place(task.task_id).is_some());
            usage.tasks.sort_by_cached_key(|task| place(task.task_id));
        }
        node.progress.retain(|progress| place(progress.task_id).is_some());
        node.progress.sort_by_cached_key(|progress| place(progress.task_id));
        let first = firsts.get(node.node.as_str()).copied();
        kept.extend(first.map(|first| (first, node)));
    }
    kept.sort_by_key(|(first, _)| *first);
    kept.into_iter().map(|(_, node)| node).collect()
}

pub(crate) fn nodes(rows: &[NodeRow], layout: &Layout, now: Timestamp) -> Result<String, String> {
    let text = draw(NODES, rows, layout, now)?;
    Ok(if rows.is_empty() { "no agent has a session with the leader".to_owned() } else { text })
}

pub(crate) fn tasks(rows: &[TaskRow], layout: &Layout, now: Timestamp) -> Result<String, String> {
    let text = draw(TASKS, rows, layout, now)?;
    Ok(if rows.is_empty() { "no usage data yet: agents sample every 10s".to_owned() } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_wire::common::NodeUsage;

    #[test]
    fn a_response_can_be_restricted_to_selected_tasks() {
        let usage = |task_id| TaskUsage { task_id, ..TaskUsage::default() };
        let node = |name: &str, ids: &[u64]| NamedUsage {
            node: name.to_owned(),
            usage: Some(NodeUsage {
                tasks: ids.iter().copied().map(usage).collect(),
                ..NodeUsage::default()
            }),
            progress: vec![TaskProgress { task_id: ids[0] + 10, ..TaskProgress::default() }],
            admin_address: String::new(),
        };
        let nodes = vec![node("n1", &[1, 2]), node("n2", &[3]), node("n3", &[4, 5])];
        let mut rows = task_rows(&nodes, &[]);
        rows.retain(|row| ["t2", "t4", "t5", "t14"].contains(&row.id.as_str()));
        rows.reverse();
        let kept = only(nodes, &rows);
        let tasks = |node: &NamedUsage| -> Vec<u64> {
            node.usage.iter().flat_map(|usage| &usage.tasks).map(|task| task.task_id).collect()
        };
        let shown: Vec<_> = kept.iter().map(|node| (&*node.node, tasks(node), node.progress.len())).collect();
        assert_eq!(shown, [("n3", vec![5, 4], 1), ("n1", vec![2], 0)]);
    }

    #[test]
    fn the_busiest_come_first_and_starts_show_how_far_they_are() {
        let usage = |task_id, cpu_millis| TaskUsage { task_id, cpu_millis, memory_bytes: 1 << 20, pids: 2 };
        let progress = TaskProgress {
            task_id: 3,
            activity: "pulling web:1".to_owned(),
            done_bytes: 1 << 20,
            total_bytes: 4 << 20,
        };
        let node = NamedUsage {
            node: "n1".to_owned(),
            usage: Some(NodeUsage { tasks: vec![usage(1, 10), usage(2, 500)], ..NodeUsage::default() }),
            progress: vec![progress],
            admin_address: String::new(),
        };
        let task = Task { id: "t2".to_owned(), job: "web".to_owned(), slot: 4, ..Task::default() };
        let rows = task_rows(&[node], &[task]);
        let ids: Vec<&str> = rows.iter().map(|row| row.id.as_str()).collect();
        assert_eq!(ids, ["t2", "t1", "t3"]);
        assert_eq!(rows[0].name, "web[4]");
        assert!(activity(&rows[2]).starts_with("pulling web:1  1"), "{}", activity(&rows[2]));
    }
}
