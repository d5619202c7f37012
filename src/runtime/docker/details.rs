//! A running container's address, its image's health check, and what an operator did to it.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use bollard::models::{
    ContainerInspectResponse, ContainerUpdateBody, HealthStatusEnum, HostConfig, RestartPolicy,
    RestartPolicyNameEnum,
};

use super::{DockerRuntime, create, gate, holder, seed};
use crate::fault::Fault;
use crate::observed::{Details, ImageCheck};
use crate::work::Work;

/// The engine's default time limit for a health check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The engine may number processes on another machine or in another PID namespace.
fn visible_pid(container: &ContainerInspectResponse) -> Option<u32> {
    let pid = u32::try_from(container.state.as_ref()?.pid?).ok()?;
    let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    cgroups.contains(container.id.as_deref()?).then_some(pid)
}

impl DockerRuntime {
    pub(super) async fn describe(&self, work: &Work) -> Result<Details, Fault> {
        let container = self.inspect_container(&work.unit).await?;
        let container = container.ok_or_else(|| Fault::unavailable("the container is being removed"))?;
        let actual = container.host_config.clone().unwrap_or_default();
        self.disable_restarts(work, &actual).await?;
        let mut wanted = create::host_config(work);
        create::fit_cpu_limit(&mut wanted, self.host().cpus);
        let limits =
            |host: &HostConfig| [host.nano_cpus, host.memory, host.pids_limit].map(|n| n.unwrap_or(0).max(0));
        // The image's check has no meaningful result once the container has exited.
        let running = container.state.as_ref().is_some_and(|state| state.running == Some(true));
        if running {
            Box::pin(seed::record_running(&self.copies, work)).await;
        }
        let main = work.sandbox.holder(&work.unit).filter(|_| !gate::request::has_gate(&container));
        let holder = match &main {
            Some(main) => self.inspect_holder(main).await?,
            None => None,
        };
        self.watchers.identify_holder(&work.unit, holder.as_ref().and_then(|holder| holder.id.clone()));
        let held_since = holder.as_ref().and_then(holder::run_of).map(|run| run.since);
        let connected = holder.as_ref().unwrap_or(&container);
        let drift = if wanted.memory.is_some() && self.host().discards_memory_limits {
            Some("its memory limit is discarded, because the node's kernel has no memory controller")
        } else {
            (limits(&actual) != limits(&wanted))
                .then_some("the container's resource limits differ from the job's")
        };
        let has_oom_kill = self.ooms.has(container.id.as_deref().unwrap_or_default())
            || container.state.as_ref().is_some_and(|state| state.oom_killed == Some(true));
        let lost_process = has_oom_kill
            .then_some("one of its processes was killed for lack of memory: raise its memory limit");
        Ok(Details {
            address: work
                .sandbox
                .address()
                .map(IpAddr::V4)
                .or_else(|| address(connected))
                .filter(|_| self.is_local()),
            shell: container.config.as_ref().and_then(|config| config.shell.clone()).unwrap_or_default(),
            paused: super::pause::is_paused(&container),
            pid: visible_pid(&container),
            impaired: impairment(&container, connected),
            lost_holder: main.is_some()
                && holder::run_of(&container)
                    .is_some_and(|run| held_since.is_none_or(|since| since > run.since)),
            remark: lost_process.or(drift),
            image_check: image_check(&container)
                .map(|check| ImageCheck { result: check.result.filter(|_| running), ..check }),
        })
    }

    /// Undoes `docker update --restart`. The engine would revive tasks that have moved to another node.
    async fn disable_restarts(&self, work: &Work, host: &HostConfig) -> Result<(), Fault> {
        let policy = host.restart_policy.as_ref().and_then(|policy| policy.name);
        if !matches!(policy, None | Some(RestartPolicyNameEnum::EMPTY | RestartPolicyNameEnum::NO)) {
            let never = RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: None };
            let update =
                ContainerUpdateBody { restart_policy: Some(never), ..ContainerUpdateBody::default() };
            let result = self.engine().await?.update_container(&self.names.of(&work.unit), update).await;
            tracing::warn!(unit = %work.unit, ?result, "removing the engine's restart policy from the container");
        }
        Ok(())
    }

    /// On this machine, the addresses of a remote engine's containers belong to something else.
    pub(super) fn is_local(&self) -> bool {
        let remote = |host: String| !host.is_empty() && !host.starts_with("unix:");
        self.config.socket.is_some() || !std::env::var("DOCKER_HOST").is_ok_and(remote)
    }
}

pub(super) fn address(container: &ContainerInspectResponse) -> Option<IpAddr> {
    let networks = container.network_settings.as_ref()?.networks.as_ref()?;
    if networks.contains_key("host") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    let (_, endpoint) = networks.iter().min_by_key(|(name, _)| (*name != "bridge", *name))?;
    [&endpoint.ip_address, &endpoint.global_ipv6_address]
        .into_iter()
        .find_map(|text| text.as_ref()?.parse().ok())
}

/// `connected` is the container that owns the network namespace.
fn impairment(
    container: &ContainerInspectResponse,
    connected: &ContainerInspectResponse,
) -> Option<&'static str> {
    let state = container.state.as_ref()?;
    if state.paused == Some(true) {
        return Some("the container is paused");
    }
    if state.restarting == Some(true) {
        return Some("the engine is restarting the container");
    }
    // The engine lists no network for an overlay task whose networking it leaves to the agent.
    if connected.config.as_ref().is_some_and(|config| config.network_disabled == Some(true)) {
        return None;
    }
    let networks = connected.network_settings.as_ref()?.networks.as_ref()?;
    networks.is_empty().then_some("the container is disconnected from its network")
}

fn image_check(container: &ContainerInspectResponse) -> Option<ImageCheck> {
    let config = container.config.as_ref()?;
    let check = config.healthcheck.as_ref()?;
    let (form, words) = check.test.as_ref()?.split_first()?;
    let mut command = match form.as_str() {
        "CMD" => Vec::new(),
        "CMD-SHELL" => config.shell.clone().unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]),
        _ => return None,
    };
    command.extend_from_slice(words);
    let nanos = check.timeout.and_then(|nanos| u64::try_from(nanos).ok()).filter(|nanos| *nanos > 0);
    let health = container.state.as_ref().and_then(|state| state.health.clone()).unwrap_or_default();
    let last = health.log.unwrap_or_default().pop().unwrap_or_default();
    let result = match health.status {
        Some(HealthStatusEnum::HEALTHY) => Some(Ok(())),
        // The engine also marks a container unhealthy from a pause until its next check.
        Some(HealthStatusEnum::UNHEALTHY) => last.exit_code.filter(|code| *code != 0).map(|code| {
            let output = last.output.filter(|text| !text.trim().is_empty());
            Err(output.unwrap_or_else(|| format!("health check exited with code {code}")))
        }),
        _ => None,
    };
    Some(ImageCheck { command, timeout: nanos.map_or(CHECK_TIMEOUT, Duration::from_nanos), result })
}
