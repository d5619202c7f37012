//! Maps a container's `engine` settings to the create request.

use bollard::models::{ContainerCreateBody, DeviceRequest};
use quorate_model::options::{DeviceClaim, EngineOptions};

use super::options::if_set;

pub(super) fn apply(body: &mut ContainerCreateBody, options: EngineOptions) {
    let EngineOptions {
        stdin_open,
        no_entrypoint,
        domain_name,
        // A query parameter of the pull and of the create request.
        platform: _,
        oci_runtime,
        cpu_shares,
        cpu_set,
        memory_soft_limit,
        memory_and_swap,
        unlimited_swap,
        swappiness,
        oom_score_adjust,
        oom_kill_disable,
        io_weight,
        cgroup,
        cgroup_parent,
        uts,
        userns,
        device_rules,
        device_requests,
        storage_options,
        unset_env,
        // For the health checks, which the runner runs.
        image_shell: _,
        container_name: _,
    } = options;
    let bytes = |amount: u64| if_set(i64::try_from(amount).unwrap_or(i64::MAX));
    body.open_stdin = if_set(stdin_open);
    body.domainname = if_set(domain_name);
    if no_entrypoint {
        // Unlike one empty string, an empty list keeps the image's command.
        body.entrypoint.get_or_insert_default();
    }
    if !unset_env.is_empty() {
        // To the engine, a name without a value removes the image's variable.
        body.env.get_or_insert_default().extend(unset_env);
    }
    let host = body.host_config.get_or_insert_default();
    host.runtime = if_set(oci_runtime);
    host.cpu_shares = if_set(i64::from(cpu_shares)).or(host.cpu_shares);
    host.cpuset_cpus = if_set(cpu_set);
    host.memory_reservation = bytes(memory_soft_limit);
    host.memory_swap = if unlimited_swap { Some(-1) } else { bytes(memory_and_swap) };
    host.memory_swappiness = swappiness.map(i64::from);
    host.oom_score_adj = oom_score_adjust.parse().ok();
    host.oom_kill_disable = if_set(oom_kill_disable);
    host.blkio_weight = u16::try_from(io_weight).ok().and_then(if_set);
    host.cgroupns_mode = if_set(cgroup).and_then(|mode| mode.parse().ok());
    host.cgroup_parent = if_set(cgroup_parent);
    host.uts_mode = if_set(uts);
    host.userns_mode = if_set(userns);
    host.device_cgroup_rules = if_set(device_rules);
    host.device_requests = if_set(device_requests.into_iter().map(device_request).collect());
    host.storage_opt = if_set(storage_options.into_iter().collect());
}

fn device_request(DeviceClaim { capabilities, driver, count, ids, options }: DeviceClaim) -> DeviceRequest {
    DeviceRequest {
        driver: if_set(driver),
        count: ids.is_empty().then_some(if count == 0 { -1 } else { i64::from(count) }),
        device_ids: if_set(ids),
        capabilities: Some(vec![capabilities]),
        options: if_set(options.into_iter().collect()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn tuning_sets_only_the_requested_fields() {
        let options = json!({
            "stdinOpen": true, "noEntrypoint": true, "unlimitedSwap": true, "swappiness": 0, "oomScoreAdjust": "-5",
            "cgroup": "host", "deviceRequests": [{"capabilities": ["gpu"]}],
        });
        let mut body = ContainerCreateBody::default();
        apply(&mut body, from_value(options).unwrap());
        let host = json!({
            "MemorySwap": -1, "MemorySwappiness": 0, "OomScoreAdj": -5, "CgroupnsMode": "host",
            "DeviceRequests": [{"Count": -1, "Capabilities": [["gpu"]]}],
        });
        assert_eq!(to_value(body).unwrap(), json!({"OpenStdin": true, "Entrypoint": [], "HostConfig": host}));
    }
}
