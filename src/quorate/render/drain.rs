//! The plan and progress of a drain.

use std::time::Duration;

use quorate_wire::api::{DrainAction, DrainTask, DrainVolume};

use super::progress::bar;
use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, column};
use super::words::{job_name, printable, word};

/// Maximum number of tasks and volumes in the terminal display.
const SHOWN: usize = 10;

pub(crate) const COLUMNS: &[Column<DrainTask>] = &[
    column("id", "ID", Align::Left, Keep::Always, |task, _| task.task.as_str().into()),
    column("task", "TASK", Align::Left, Keep::Always, |task, _| name(task).into()),
    column("action", "ACTION", Align::Left, Keep::Always, |task, _| {
        Cell::from(action(task)).tint(if task.action() == DrainAction::Blocked {
            Tint::Bad
        } else {
            Tint::None
        })
    }),
    column("detail", "DETAIL", Align::Left, Keep::Always, |task, _| task.detail.as_str().into()),
];

/// `web[3]`
pub(crate) fn name(task: &DrainTask) -> String {
    format!("{}[{}]", job_name(&task.namespace, &task.job), task.slot)
}

fn action(task: &DrainTask) -> String {
    word(task.action().as_str_name(), "DRAIN_ACTION")
}

/// The progress of a task that is still on the node.
pub(crate) fn line(task: &DrainTask) -> String {
    let detail = printable(&task.detail);
    match task.action() {
        DrainAction::Blocked => format!("{} cannot move: {detail}", name(task)),
        DrainAction::Move if detail.is_empty() => format!("{}: waiting for its turn", name(task)),
        _ => format!("{}: {detail}", name(task)),
    }
}

/// The result for a task that has left the node, from its last progress.
pub(crate) fn left(task: &DrainTask) -> String {
    match task.target_node.as_str() {
        "" => format!("{}: stopped", name(task)),
        node => format!("{}: moved to {node}", name(task)),
    }
}

/// The progress of a volume that has yet to leave the node.
pub(crate) fn volume_line(volume: &DrainVolume) -> String {
    let name = job_name(&volume.namespace, &volume.name);
    let detail = printable(&volume.detail);
    if volume.blocked {
        format!("volume {name} cannot move: {detail}")
    } else {
        format!("volume {name}: {detail}")
    }
}

/// Renders the lines of the terminal display.
pub(crate) fn frame(
    node: &str,
    remaining: &[DrainTask],
    volumes: &[DrainVolume],
    total: usize,
    elapsed: Duration,
) -> Vec<String> {
    let [done, total] =
        [total.saturating_sub(remaining.len()), total].map(|count| u32::try_from(count).unwrap_or(0));
    let mut lines = vec![bar(node, (done, total), &format!("{done}/{total} tasks have left"), elapsed)];
    let items = volumes.iter().map(volume_line).chain(remaining.iter().map(line));
    lines.extend(items.take(SHOWN).map(|item| format!("    {item}")));
    let hidden = (volumes.len() + remaining.len()).saturating_sub(SHOWN);
    if hidden > 0 {
        lines.push(format!("    and {hidden} more"));
    }
    lines
}
