//! The processes, images and resource usage of containers.

use quorate_wire::common::{ContainerImage, ContainerProcess, ContainerStats, moment};
use serde::Serialize;

use super::container::{Container, SHORT_ID, spoken};
use super::format::Format;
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

/// A row of `compose stats`, with Docker's field names and notation.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StatsRow {
    #[serde(rename = "ID")]
    id: String,
    container: String,
    pub(crate) name: String,
    node: String,
    #[serde(rename = "CPUPerc")]
    cpu_perc: String,
    mem_usage: String,
    mem_perc: String,
    #[serde(rename = "NetIO")]
    net_io: String,
    #[serde(rename = "BlockIO")]
    block_io: String,
    #[serde(rename = "PIDs")]
    pids: String,
}

impl StatsRow {
    pub(crate) fn format(text: &str) -> Result<Format, String> {
        let table = "{{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}";
        Format::parse_for::<Self>(text, table)
    }

    /// `stats` is `None` if the container could not be measured.
    pub(crate) fn new(container: &Container, stats: Option<ContainerStats>, has_whole_id: bool) -> Self {
        let known = |text: Option<String>| text.unwrap_or_else(|| "--".to_owned());
        let percent = |part: u64, whole: u64| format!("{:.2}%", part as f64 * 100.0 / whole.max(1) as f64);
        let size = |bytes: u64| if bytes == 0 { "0B".to_owned() } else { decimal_size(bytes) };
        let both_ways = |(inward, outward): (u64, u64)| format!("{} / {}", size(inward), size(outward));
        let memory = |one: ContainerStats| {
            format!("{} / {}", binary_size(one.memory_bytes), binary_size(one.memory_limit_bytes))
        };
        let id = container.id();
        Self {
            id: id.chars().take(if has_whole_id { usize::MAX } else { SHORT_ID }).collect(),
            container: id.to_owned(),
            name: container.name(),
            node: container.task.node.clone(),
            cpu_perc: known(stats.map(|one| percent(one.cpu_millis, 1000))),
            mem_usage: known(stats.map(memory)),
            mem_perc: known(stats.map(|one| percent(one.memory_bytes, one.memory_limit_bytes))),
            net_io: known(
                stats.and_then(|one| one.network_received_bytes.zip(one.network_sent_bytes)).map(both_ways),
            ),
            block_io: known(stats.map(|one| both_ways((one.block_read_bytes, one.block_written_bytes)))),
            pids: known(stats.map(|one| one.pids.to_string())),
        }
    }
}

/// At most two decimals and a binary unit.
fn binary_size(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let (size, unit) = units.into_iter().find(|(size, _)| bytes >= *size).unwrap_or((1, "B"));
    format!("{}{unit}", (bytes as f64 * 100.0 / size as f64).round() / 100.0)
}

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
    fn usage_that_is_not_known_is_not_shown_as_zero() {
        let task = crate::render::task::tests::task(1, 0, quorate_wire::api::TaskState::Running);
        let container = crate::render::stack::container::tests::container(task);
        let stats = ContainerStats {
            cpu_millis: 1505,
            memory_bytes: 3 << 19,
            memory_limit_bytes: 6 << 20,
            ..Default::default()
        };
        let rows = [Some(stats), None].map(|stats| StatsRow::new(&container, stats, false));
        let format =
            StatsRow::format("{{.CPUPerc}},{{.MemUsage}},{{.MemPerc}},{{.NetIO}},{{.BlockIO}}").unwrap();
        assert_eq!(format.render(&rows), ["150.50%,1.5MiB / 6MiB,25.00%,--,0B / 0B", "--,--,--,--,--"]);
    }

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
