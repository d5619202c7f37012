//! The revisions of a stack.

use quorate_model::source::short_commit;
use quorate_wire::api::{StackRevision, StackRevisionCause, StackRevisionJob, StackSources};

use crate::render::table::Align::{Left, Right};
use crate::render::table::{Cell, Column, Keep, column};
use crate::render::words::{ago, or_none};

pub(crate) const REVISIONS: &[Column<StackRevision>] = &[
    column("revision", "REVISION", Right, Keep::Always, |row, _| Cell::number(row.number)),
    column("age", "AGE", Right, Keep::Until(1), |row, now| ago(row.create_time.as_ref(), now)),
    column("author", "AUTHOR", Left, Keep::Shorten(12), |row, _| row.author.as_str().into()),
    column("cause", "CAUSE", Left, Keep::Always, |row, _| cause(row).into()),
    column("commit", "COMMIT", Left, Keep::Always, |row, _| short_commit(&row.commit).into()),
    column("healthy", "WAS HEALTHY", Left, Keep::Always, |row, _| yes_or_no(row.healthy)),
    column("sources", "SOURCES", Left, Keep::Wide, |row, _| yes_or_no(row.has_sources)),
    column("changed", "CHANGED", Left, Keep::Shorten(16), |row, _| {
        or_none(&row.changed_jobs.join(", ")).into()
    }),
];

pub(crate) const JOBS: &[Column<StackRevisionJob>] = &[
    column("job", "JOB", Left, Keep::Always, |row, _| row.name.as_str().into()),
    column("version", "VERSION", Right, Keep::Always, |row, _| Cell::number(row.version)),
    column("images", "IMAGES", Left, Keep::Shorten(32), |row, _| or_none(&row.images.join(", ")).into()),
    column("files", "FILES", Left, Keep::Until(1), |row, _| {
        or_none(&Vec::from_iter(row.files.keys().map(String::as_str)).join(", ")).into()
    }),
];

fn yes_or_no(value: bool) -> Cell {
    if value { "yes".into() } else { "no".into() }
}

fn cause(revision: &StackRevision) -> String {
    match revision.cause() {
        StackRevisionCause::Rollback => format!("rollback to {}", revision.restores),
        StackRevisionCause::Adoption => "adopted".to_owned(),
        StackRevisionCause::Apply | StackRevisionCause::Unspecified => "up".to_owned(),
    }
}

/// One line for each secret and config.
pub(crate) fn data(revision: &StackRevision) -> Vec<String> {
    let kinds = [("secret", &revision.secrets), ("config", &revision.configs)];
    let lines = kinds.into_iter().flat_map(|(kind, all)| {
        all.iter().map(move |(name, version)| format!("{kind} {name}: version {version}"))
    });
    lines.collect()
}

/// Each file below its name, and then the variables.
pub(crate) fn sources(sources: &StackSources) -> String {
    let files = sources.files.iter().map(|file| format!("# {}\n{}", file.name, file.content.trim_end()));
    let variables: Vec<String> =
        sources.variables.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    let variables = (!variables.is_empty()).then(|| format!("# variables\n{}", variables.join("\n")));
    files.chain(variables).collect::<Vec<_>>().join("\n\n")
}
