//! The versions of a job.

use quorate_base::Timestamp;
use quorate_wire::api::JobVersion;

use super::deployment::status_cell;
use super::table::{Align, Cell, Column, Keep, column};
use super::words::{NONE, ago};

/// The maximum number of changed fields that are named.
const NAMED: usize = 3;

pub(crate) const COLUMNS: &[Column<JobVersion>] = &[
    column("version", "VER", Align::Right, Keep::Always, |one, _| Cell::number(one.version)),
    column("deployment", "DEPLOYMENT", Align::Left, Keep::Always, |one, _| {
        one.deployment.as_ref().map_or_else(|| NONE.into(), status_cell)
    }),
    column("tasks", "TASKS", Align::Right, Keep::Until(2), |one, _| Cell::number(one.tasks)),
    column("image", "IMAGE", Align::Left, Keep::Shorten(16), |one, _| one.image.as_str().into()),
    column("editor", "EDITOR", Align::Left, Keep::Until(3), |one, _| one.created_by.as_str().into()),
    column("age", "AGE", Align::Right, Keep::Until(1), |one, now| ago(one.create_time.as_ref(), now)),
    column("changes", "CHANGES", Align::Left, Keep::Shorten(24), changes),
];

/// The cause of a version, and the fields that it changed.
fn changes(version: &JobVersion, _: Timestamp) -> Cell {
    let mut fields: Vec<&str> = version.diff.iter().map(|field| short_path(&field.path)).collect();
    fields.dedup();
    if fields.len() > NAMED {
        fields.truncate(NAMED);
        fields.push("…");
    }
    let separator = if version.cause.is_empty() || fields.is_empty() { "" } else { ": " };
    format!("{}{separator}{}", version.cause, fields.join(", ")).into()
}

/// A field's path without list indexes and the levels that job files omit.
fn short_path(path: &str) -> &str {
    let in_container = path.strip_prefix("containers.").and_then(|rest| rest.split_once('.'));
    let path = in_container.map_or(path, |(_, rest)| rest);
    let levels = ["options.", "jobOptions.", "taskOptions.", "service.", "batch."];
    let path = levels.iter().find_map(|level| path.strip_prefix(level)).unwrap_or(path);
    path.split_once('[').map_or(path, |(list, _)| list)
}
