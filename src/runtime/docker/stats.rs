//! Container resource usage from the engine's stats API.

use std::collections::BTreeMap;
use std::time::Duration;

use bollard::Docker;
use bollard::models::ContainerStatsResponse;
use bollard::query_parameters::StatsOptionsBuilder;
use futures::StreamExt as _;
use futures::stream;
use quorate_model::TaskId;
use quorate_wire::common::ContainerStats;
use quorate_wire::status::ApiError;

use super::DockerRuntime;
use super::fault::{Operation, is_status};
use super::names::Names;
use crate::observed::Counters;
use crate::streams::{failed, not_running};
use crate::unit::Unit;

/// Maximum concurrent stats requests.
const CONCURRENCY: usize = 8;
/// Timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between the two samples that give a container's CPU usage.
const MEASUREMENT: Duration = Duration::from_millis(500);

impl DockerRuntime {
    pub(super) async fn measure(&self, unit: &Unit) -> Result<ContainerStats, ApiError> {
        let engine = self.engine().await.map_err(|fault| failed(&fault))?;
        let (before, _) = sample(&engine, &self.names, unit).await?;
        let began = self.clock.monotonic();
        self.clock.sleep(MEASUREMENT).await;
        let (after, response) = sample(&engine, &self.names, unit).await?;
        let elapsed = self.clock.monotonic().since(began);
        let cpu_millis = after.cpu.saturating_sub(before.cpu).as_micros() / elapsed.as_millis().max(1);
        let traffic = match engine_traffic(&response) {
            Some(traffic) => Some(traffic),
            None => self.kernel_traffic(unit).await,
        };
        Ok(ContainerStats {
            cpu_millis: u64::try_from(cpu_millis).unwrap_or(u64::MAX),
            memory_bytes: after.memory_bytes,
            memory_limit_bytes: response.memory_stats.as_ref().and_then(|memory| memory.limit).unwrap_or(0),
            network_received_bytes: traffic.map(|(received, _)| received),
            network_sent_bytes: traffic.map(|(_, sent)| sent),
            block_read_bytes: block_bytes(&response, "read"),
            block_written_bytes: block_bytes(&response, "write"),
            pids: after.pids,
        })
    }

    /// The engine does not count the interfaces of a cluster network, because it has not created them.
    async fn kernel_traffic(&self, unit: &Unit) -> Option<(u64, u64)> {
        let root = self.container_root(unit).await.ok()?;
        let process = root.parent()?;
        let namespace = std::fs::read_link(process.join("ns/net")).ok()?;
        let is_on_node_network = namespace == std::fs::read_link("/proc/self/ns/net").ok()?;
        if is_on_node_network {
            return None;
        }
        interface_traffic(&std::fs::read_to_string(process.join("net/dev")).ok()?)
    }
}

/// The bytes received and sent on the engine's networks.
fn engine_traffic(response: &ContainerStatsResponse) -> Option<(u64, u64)> {
    let networks = response.networks.as_ref().filter(|networks| !networks.is_empty())?;
    let received = networks.values().filter_map(|network| network.rx_bytes).sum();
    let sent = networks.values().filter_map(|network| network.tx_bytes).sum();
    Some((received, sent))
}

/// The bytes received and sent according to `/proc/net/dev`, without the loopback interface.
fn interface_traffic(table: &str) -> Option<(u64, u64)> {
    const SENT_COLUMN: usize = 8;
    let mut received = 0;
    let mut sent = 0;
    let interfaces = table.lines().filter_map(|line| line.split_once(':'));
    for (_, columns) in interfaces.filter(|(name, _)| name.trim() != "lo") {
        let column = |index| columns.split_whitespace().nth(index)?.parse::<u64>().ok();
        received += column(0)?;
        sent += column(SENT_COLUMN)?;
    }
    Some((received, sent))
}

fn block_bytes(response: &ContainerStatsResponse, operation: &str) -> u64 {
    let entries = response.blkio_stats.iter().flat_map(|stats| &stats.io_service_bytes_recursive).flatten();
    // Version 1 of cgroups capitalizes the names.
    entries
        .filter(|entry| entry.op.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(operation)))
        .filter_map(|entry| entry.value)
        .sum()
}

async fn sample(
    engine: &Docker,
    names: &Names,
    unit: &Unit,
) -> Result<(Counters, ContainerStatsResponse), ApiError> {
    let options = StatsOptionsBuilder::default().stream(false).one_shot(true).build();
    let mut responses = std::pin::pin!(engine.stats(&names.of(unit), Some(options)));
    match responses.next().await {
        Some(Ok(response)) => Ok((counters(&response).ok_or_else(|| not_running(unit))?, response)),
        Some(Err(error)) if !is_status(&error, 404) => Err(failed(&Operation::Inspect.fault(&error))),
        Some(Err(_)) | None => Err(not_running(unit)),
    }
}

/// Collects usage for `units`, omitting those without stats.
pub(super) async fn all(engine: &Docker, names: &Names, units: &[Unit]) -> BTreeMap<TaskId, Counters> {
    let asked = stream::iter(units.to_vec()).map(|unit| async move {
        let (counters, _) = tokio::time::timeout(TIMEOUT, sample(engine, names, &unit)).await.ok()?.ok()?;
        Some((unit.task, counters))
    });
    asked.buffer_unordered(CONCURRENCY).filter_map(std::future::ready).collect().await
}

/// `None` if the container is not running.
fn counters(response: &ContainerStatsResponse) -> Option<Counters> {
    let cpu = response.cpu_stats.as_ref()?.cpu_usage.as_ref()?.total_usage?;
    let memory = response.memory_stats.as_ref()?;
    let stats = memory.stats.as_ref();
    let droppable = stats.and_then(|stats| stats.get("inactive_file").or(stats.get("total_inactive_file")));
    let pids = response.pids_stats.as_ref().and_then(|pids| pids.current);
    Some(Counters {
        cpu: Duration::from_nanos(cpu),
        memory_bytes: memory.usage?.saturating_sub(droppable.copied().unwrap_or(0)),
        pids: pids.unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::{ContainerCpuStats, ContainerCpuUsage, ContainerMemoryStats, ContainerPidsStats};

    #[test]
    fn traffic_is_summed_without_the_loopback_interface() {
        let table = "Inter-| Receive | Transmit\n face |bytes packets\n    lo: 900 1 0 0 0 0 0 0 900 1\n  \
                     eth0: 10 1 0 0 0 0 0 0 20 2\n  eth1:1 1 0 0 0 0 0 0 2 2\n";
        assert_eq!(interface_traffic(table), Some((11, 22)));
        assert_eq!(interface_traffic("eth0: 10"), None);
    }

    #[test]
    fn counts_are_read_without_droppable_caches() {
        let cpu_usage = ContainerCpuUsage { total_usage: Some(7), ..Default::default() };
        let stats = [("inactive_file".to_owned(), 40)].into();
        let response = ContainerStatsResponse {
            cpu_stats: Some(ContainerCpuStats { cpu_usage: Some(cpu_usage), ..Default::default() }),
            memory_stats: Some(ContainerMemoryStats {
                usage: Some(100),
                stats: Some(stats),
                ..Default::default()
            }),
            pids_stats: Some(ContainerPidsStats { current: Some(3), ..Default::default() }),
            ..Default::default()
        };
        let used = Counters { cpu: Duration::from_nanos(7), memory_bytes: 60, pids: 3 };
        assert_eq!(counters(&response), Some(used));
        assert_eq!(counters(&ContainerStatsResponse::default()), None);
    }
}
