//! Secrets and configs.

use std::collections::BTreeSet;

use quorate_base::Timestamp;
use quorate_model::quantity;
use quorate_wire::api::{DataObject, DataVersion};

use super::table::{Align, Cell, Column, Keep, Key, Layout, column, draw};
use super::words::{ago, job_name, or_none};

pub(crate) const COLUMNS: &[Column<DataObject>] = &[
    column("namespace", "NAMESPACE", Align::Left, Keep::Wide, |one, _| one.namespace.as_str().into()),
    column("name", "NAME", Align::Left, Keep::Always, |one, _| {
        Cell::from(job_name(&one.namespace, &one.name)).by(Key::Word(one.name.clone()))
    }),
    column("version", "VERSION", Align::Right, Keep::Always, |one, _| Cell::number(one.version)),
    column("size", "SIZE", Align::Right, Keep::Until(3), |one, _| size(one.versions.last())),
    column("jobs", "USED BY", Align::Left, Keep::Shorten(12), |one, _| jobs(&one.versions)),
    column("labels", "LABELS", Align::Left, Keep::Wide, |one, _| or_none(&labels(one)).into()),
    column("changed", "CHANGED", Align::Right, Keep::Until(1), |one, now| {
        ago(one.versions.last().and_then(|latest| latest.create_time.as_ref()), now)
    }),
    column("age", "AGE", Align::Right, Keep::Until(2), |one, now| ago(one.create_time.as_ref(), now)),
];

const VERSIONS: &[Column<DataVersion>] = &[
    column("version", "VERSION", Align::Right, Keep::Always, |one, _| Cell::number(one.version)),
    column("size", "SIZE", Align::Right, Keep::Until(3), |one, _| size(Some(one))),
    column("jobs", "USED BY", Align::Left, Keep::Shorten(12), |one, _| jobs(std::slice::from_ref(one))),
    column("author", "AUTHOR", Align::Left, Keep::Until(2), |one, _| one.created_by.as_str().into()),
    column("age", "AGE", Align::Right, Keep::Until(1), |one, now| ago(one.create_time.as_ref(), now)),
];

/// The labels and the table of versions.
pub(crate) fn details(object: &DataObject, layout: &Layout, now: Timestamp) -> Result<String, String> {
    Ok(format!("labels {}\n\n{}", or_none(&labels(object)), draw(VERSIONS, &object.versions, layout, now)?))
}

fn size(version: Option<&DataVersion>) -> Cell {
    let bytes = version.map_or(0, |version| version.size_bytes.into());
    Cell::from(quantity::memory(bytes)).by(Key::Number(bytes))
}

fn jobs(versions: &[DataVersion]) -> Cell {
    let names: BTreeSet<&str> =
        versions.iter().flat_map(|version| &version.jobs).map(String::as_str).collect();
    or_none(&Vec::from_iter(names).join(", ")).into()
}

fn labels(object: &DataObject) -> String {
    object.labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}
