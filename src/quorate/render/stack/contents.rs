//! The processes and images of containers.

use quorate_wire::common::{ContainerImage, ContainerProcess, moment};
use serde::Serialize;

use super::container::{Container, SHORT_ID, spoken};
use crate::render::table::Align::Left;
use crate::render::table::{Cell, Column, Keep, column};
use crate::render::words::or_none;

/// A row of `compose top`.
#[derive(Serialize)]
pub(crate) struct ProcessRow {
    service: String,
    index: u32,
    task: String,
    node: String,
    #[serde(flatten)]
    pub(crate) process: ContainerProcess,
}

impl ProcessRow {
    pub(crate) fn new(container: &Container, process: ContainerProcess) -> Self {
        Self {
            service: container.service.clone(),
            index: container.index(),
            task: container.task.id.clone(),
            node: container.task.node.clone(),
            process,
        }
    }
}

pub(crate) const PROCESSES: &[Column<ProcessRow>] = &[
    column("service", "SERVICE", Left, Keep::Always, |row, _| row.service.as_str().into()),
    column("index", "#", Left, Keep::Always, |row, _| Cell::number(row.index)),
    column("task", "TASK", Left, Keep::Wide, |row, _| row.task.as_str().into()),
    column("node", "NODE", Left, Keep::Wide, |row, _| row.node.as_str().into()),
    column("uid", "UID", Left, Keep::Always, |row, _| row.process.user.as_str().into()),
    column("pid", "PID", Left, Keep::Always, |row, _| Cell::number(row.process.pid)),
    column("ppid", "PPID", Left, Keep::Until(1), |row, _| Cell::number(row.process.parent_pid)),
    column("c", "C", Left, Keep::Until(2), |row, _| Cell::number(row.process.cpu_percent)),
    column("stime", "STIME", Left, Keep::Until(4), |row, _| row.process.started.as_str().into()),
    column("tty", "TTY", Left, Keep::Until(5), |row, _| row.process.terminal.as_str().into()),
    column("time", "TIME", Left, Keep::Until(3), |row, _| row.process.cpu_time.as_str().into()),
    column("cmd", "CMD", Left, Keep::Shorten(24), |row, _| row.process.command.as_str().into()),
];

/// A row of `compose images`, with Docker Compose's field names.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ImageRow {
    /// Empty if the node no longer has the container, or did not respond.
    #[serde(rename = "ID")]
    id: String,
    container_name: String,
    repository: String,
    tag: String,
    platform: String,
    size: u64,
    created: Option<pbjson_types::Timestamp>,
    node: String,
}

impl ImageRow {
    pub(crate) fn new(container: &Container, image: ContainerImage) -> Self {
        let (repository, tag) = repository_and_tag(&container.image);
        Self {
            id: image.id,
            container_name: container.name(),
            repository: repository.to_owned(),
            tag: tag.to_owned(),
            platform: image.platform,
            size: image.size_bytes,
            created: image.create_time,
            node: container.task.node.clone(),
        }
    }

    /// The ID without the name of its algorithm.
    pub(crate) fn digits(&self) -> &str {
        self.id.rsplit(':').next().unwrap_or_default()
    }
}

pub(crate) const IMAGES: &[Column<ImageRow>] = &[
    column("container", "CONTAINER", Left, Keep::Always, |row, _| row.container_name.as_str().into()),
    column("node", "NODE", Left, Keep::Wide, |row, _| row.node.as_str().into()),
    column("repository", "REPOSITORY", Left, Keep::Shorten(16), |row, _| or_none(&row.repository).into()),
    column("tag", "TAG", Left, Keep::Shorten(12), |row, _| or_none(&row.tag).into()),
    column("platform", "PLATFORM", Left, Keep::Until(3), |row, _| or_none(&row.platform).into()),
    column("id", "IMAGE ID", Left, Keep::Always, |row, _| {
        or_none(&row.digits().chars().take(SHORT_ID).collect::<String>()).into()
    }),
    column("size", "SIZE", Left, Keep::Until(1), |row, _| or_none(&decimal_size(row.size)).into()),
    column("created", "CREATED", Left, Keep::Until(2), |row, now| {
        let age = row.created.as_ref().map(|time| format!("{} ago", spoken(now.since(moment(time)))));
        or_none(&age.unwrap_or_default()).into()
    }),
];

/// The tag is empty if the reference has only a digest.
fn repository_and_tag(reference: &str) -> (&str, &str) {
    let (name, default_tag) = reference.split_once('@').map_or((reference, "latest"), |(name, _)| (name, ""));
    // A colon before the last slash is that of a registry's port.
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, default_tag))
}

/// Three digits and a decimal unit, as in `docker images`. Empty for 0, which means unknown.
fn decimal_size(bytes: u64) -> String {
    let units = [(1_000_000_000, "GB"), (1_000_000, "MB"), (1_000, "kB"), (1, "B")];
    let Some((size, unit)) = units.into_iter().find(|(size, _)| bytes >= *size) else { return String::new() };
    let amount = bytes as f64 / size as f64;
    let decimals = [10.0, 100.0].into_iter().filter(|limit| size > 1 && amount < *limit).count();
    format!("{amount:.decimals$}{unit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_split_as_docker_does() {
        for (reference, expected) in [
            ("nginx", ("nginx", "latest")),
            ("nginx:1.27@sha256:ab", ("nginx", "1.27")),
            ("nginx@sha256:ab", ("nginx", "")),
            ("host:5000/shop/web", ("host:5000/shop/web", "latest")),
            ("host:5000/shop/web:7", ("host:5000/shop/web", "7")),
        ] {
            assert_eq!(repository_and_tag(reference), expected);
        }
    }

    #[test]
    fn sizes_have_three_digits() {
        let sizes = [0, 7, 1_984_231, 45_670_000, 187_400_000].map(decimal_size);
        assert_eq!(sizes, ["", "7B", "1.98MB", "45.7MB", "187MB"]);
    }
}
