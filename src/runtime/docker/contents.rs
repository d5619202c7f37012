//! What a container consists of: its processes and its image.

use std::collections::BTreeMap;

use bollard::models::{ContainerTopResponse, ImageInspect};
use quorate_base::Timestamp;
use quorate_wire::common::{ContainerImage, ContainerProcess, ProcessList, timestamp};
use quorate_wire::status::{ApiError, Reason};

use super::fault::{Operation, is_status};
use super::incomplete::inspect_image;
use super::{DockerRuntime, inspect};
use crate::streams::{failed, not_running};
use crate::unit::Unit;

/// Maximum length of one command line, in bytes.
const MAX_COMMAND: usize = 4 << 10;
/// Maximum size of a process list, in bytes. A task chooses its own processes, and the list travels in one message.
const MAX_LIST: usize = 256 << 10;

impl DockerRuntime {
    /// The engine runs the node's `ps`, so the image needs none.
    pub(super) async fn list_processes(&self, unit: &Unit) -> Result<ProcessList, ApiError> {
        let engine = self.engine().await.map_err(|fault| failed(&fault))?;
        match engine.top_processes(&self.names.of(unit), None).await {
            Ok(table) => Ok(process_list(table)),
            Err(error) if is_status(&error, 404) || is_status(&error, 409) => Err(not_running(unit)),
            Err(error) => Err(failed(&Operation::Inspect.fault(&error))),
        }
    }

    pub(super) async fn describe_image(&self, unit: &Unit) -> Result<ContainerImage, ApiError> {
        let container = self.inspect_container(unit).await.map_err(|fault| failed(&fault))?;
        let Some(id) = container.and_then(|container| container.image) else {
            let text = format!("task {} has no container {} on this node", unit.task, unit.container);
            return Err(ApiError::new(Reason::TaskNotRunning, text));
        };
        let engine = self.engine().await.map_err(|fault| failed(&fault))?;
        match inspect_image(&engine, &id).await {
            Ok(image) => Ok(container_image(id, image)),
            // An operator can force the removal of a stopped container's image.
            Err(error) if is_status(&error, 404) => Ok(ContainerImage { id, ..ContainerImage::default() }),
            Err(error) => Err(failed(&Operation::Inspect.fault(&error))),
        }
    }
}

fn process_list(table: ContainerTopResponse) -> ProcessList {
    let titles = table.titles.unwrap_or_default();
    let mut list = ProcessList::default();
    let mut bytes = 0;
    for row in table.processes.unwrap_or_default() {
        let process = process(&titles.iter().map(String::as_str).zip(row).collect());
        bytes += prost::Message::encoded_len(&process);
        if bytes > MAX_LIST {
            list.omitted += 1;
        } else {
            list.processes.push(process);
        }
    }
    list
}

/// Reads a row of `ps -ef`. The alternative titles are those of busybox, which some hosts have instead of procps.
fn process(cells: &BTreeMap<&str, String>) -> ContainerProcess {
    let text =
        |titles: &[&str]| titles.iter().find_map(|title| cells.get(title)).cloned().unwrap_or_default();
    let number = |title: &str| cells.get(title).and_then(|cell| cell.parse().ok()).unwrap_or(0);
    let mut command = text(&["CMD", "COMMAND"]);
    command.truncate(command.floor_char_boundary(MAX_COMMAND));
    ContainerProcess {
        user: text(&["UID", "USER"]),
        pid: number("PID"),
        parent_pid: number("PPID"),
        cpu_percent: number("C"),
        started: text(&["STIME"]),
        terminal: text(&["TTY"]),
        cpu_time: text(&["TIME"]),
        command,
    }
}

fn container_image(id: String, image: ImageInspect) -> ContainerImage {
    let platform = [image.os, image.architecture, image.variant].into_iter().flatten();
    let created = image.created.as_deref().and_then(inspect::unix_nanos);
    ContainerImage {
        id,
        platform: platform.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/"),
        size_bytes: image.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
        create_time: created.map(|nanos| timestamp(Timestamp::from_millis(nanos / 1_000_000))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(titles: &str, rows: Vec<Vec<String>>) -> ContainerTopResponse {
        let titles = titles.split(' ').map(str::to_owned).collect();
        ContainerTopResponse { titles: Some(titles), processes: Some(rows) }
    }

    #[test]
    fn columns_are_found_by_their_titles() {
        let read = |titles, row: &str| {
            let row = row.split('|').map(str::to_owned).collect();
            process_list(table(titles, vec![row])).processes.remove(0)
        };
        let full = read("UID PID PPID C STIME TTY TIME CMD", "root|15|9|3|02:38|?|00:00:01|sleep 1d");
        assert_eq!((full.user.as_str(), full.pid, full.parent_pid, full.cpu_percent), ("root", 15, 9, 3));
        assert_eq!([full.started, full.terminal, full.cpu_time], ["02:38", "?", "00:00:01"]);
        let busybox = read("PID USER TIME COMMAND", "15|root|0:01|sleep 1d");
        assert_eq!((busybox.user, busybox.pid, busybox.command), (full.user, 15, full.command));
    }

    #[test]
    fn a_long_list_is_cut_and_says_so() {
        let list = process_list(table("CMD", vec![vec!["€".repeat(MAX_COMMAND)]; 1000]));
        assert_eq!(list.processes.len() + list.omitted as usize, 1000);
        assert_eq!(list.processes[0].command.len(), MAX_COMMAND - 1, "cut between characters");
        assert!(list.omitted > 0 && prost::Message::encoded_len(&list) < MAX_LIST + 1024);
    }
}
