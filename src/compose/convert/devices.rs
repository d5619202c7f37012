//! GPU reservations and generic resources. Those with a plain count are scheduled; the rest go to the engine as they are.

use std::collections::BTreeMap;

use super::{Context, Draft, copy, literal};
use crate::tree::Node;

pub(super) fn reservations(cx: &mut Context<'_>, Draft { service, job, .. }: &mut Draft<'_>) {
    // A file for both Compose and Swarm asks for the same GPUs in two ways, so the last one counts.
    let mut counted: BTreeMap<String, &Node> = BTreeMap::new();
    for key in ["gpus", "deploy.resources.reservations.devices"] {
        for device in service.at(key).items() {
            let Some(request) = engine_request(device, key == "gpus") else { continue };
            if is_countable(&request) {
                counted.insert("gpu".to_owned(), device.at("count"));
                cx.report.warn(
                    device,
                    "each task gets its own GPUs: to share them, use `count: all` or device_ids",
                );
                continue;
            }
            if service.get("deploy.placement.constraints").is_none() {
                cx.report.warn(
                    device,
                    "the scheduler does not know which nodes have the device: add a constraint",
                );
            }
            job.push("engine.deviceRequests", request);
        }
    }
    for resource in service.at("deploy.resources.reservations.generic_resources").items() {
        match resource.get("discrete_resource_spec.kind").zip(resource.get("discrete_resource_spec.value")) {
            Some((name, count)) => counted.extend([(kind(name.text()), count)]),
            None => {
                cx.report.warn(resource, "ignored: it needs discrete_resource_spec with a kind and a value")
            }
        }
    }
    for (kind, count) in counted {
        let mut request = count.mapping();
        request.set("kind", literal(&count.with(kind)));
        request.set("count", literal(count));
        job.push("resources.devices", request);
    }
}

/// `None` for a count of 0.
fn engine_request(device: &Node, gpu: bool) -> Option<Node> {
    let mut request = device.mapping();
    let fields = [
        ("capabilities", "capabilities"),
        ("driver", "driver"),
        ("device_ids", "ids"),
        ("options", "options"),
    ];
    copy(device, &mut request, &fields);
    match device.at("count").int() {
        Some(0) if device.get("device_ids").is_none() => return None,
        Some(count @ 1..) => request.put("count", count),
        _ => {}
    }
    if gpu {
        request.push("capabilities", device.with("gpu"));
    }
    Some(request)
}

/// Whether a number of GPUs says everything that the request does. `compute` and `utility` are the driver's defaults.
fn is_countable(request: &Node) -> bool {
    let capabilities = || request.at("capabilities").items().iter().map(Node::text);
    request.get("count").is_some()
        && request.get("ids").or(request.get("options")).is_none()
        && matches!(request.at("driver").text(), "" | "nvidia")
        && capabilities().any(|name| name == "gpu")
        && capabilities().all(|name| matches!(name, "gpu" | "compute" | "utility"))
}

/// The device kind for a generic resource. Swarm setups usually call GPUs `NVIDIA-GPU`.
fn kind(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace(['_', '.', '/'], "-");
    if name == "nvidia-gpu" { "gpu".to_owned() } else { name }
}
