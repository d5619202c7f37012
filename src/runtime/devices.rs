//! Hands assigned devices to a container.

pub mod nvidia;

use quorate_model::device::{Device, NVIDIA, variable};
use quorate_model::options::DeviceClaim;
use quorate_model::{ContainerSpec, RuntimeKind};

use crate::fault::Fault;

/// Adds the device nodes, engine requests and variables for the IDs that the managers put in the environment.
///
/// # Errors
/// A permanent fault if the node no longer offers one of them.
pub(crate) fn attach(mut spec: ContainerSpec, offered: &[Device]) -> Result<ContainerSpec, Fault> {
    let kinds: Vec<String> = spec.devices().map(|(kind, _)| kind.to_owned()).collect();
    let mut variables = std::collections::BTreeMap::<&str, Vec<&str>>::new();
    let mut requests = std::collections::BTreeMap::<&str, Vec<String>>::new();
    let process = spec.runtime == RuntimeKind::Process;
    for kind in kinds {
        for id in spec.env.get(&variable(&kind)).map_or("", String::as_str).split(',') {
            let device = offered.iter().find(|one| one.kind == kind && one.id == id);
            let device = device
                .ok_or_else(|| Fault::permanent(format!("this node no longer offers {kind} {id:?}")))?;
            // A container sees only its own GPUs, renumbered, so the node's indexes would be wrong there.
            let cuda = (process && device.driver == NVIDIA).then_some("CUDA_VISIBLE_DEVICES");
            for name in device.env.iter().map(String::as_str).filter(|name| Some(*name) != cuda).chain(cuda) {
                variables.entry(name).or_default().push(&device.id);
            }
            if process {
                continue;
            }
            for path in &device.paths {
                if !spec.options.devices.contains(path) {
                    spec.options.devices.push(path.clone());
                }
            }
            if !device.driver.is_empty() {
                requests.entry(&device.driver).or_default().push(device.id.clone());
            }
        }
    }
    spec.env.extend(variables.into_iter().map(|(name, ids)| (name.to_owned(), ids.join(","))));
    for (driver, ids) in requests {
        let capabilities = vec![if driver == NVIDIA { "gpu" } else { driver }.to_owned()];
        let request = DeviceClaim { capabilities, driver: driver.to_owned(), ids, ..DeviceClaim::default() };
        spec.options.engine.get_or_insert_default().device_requests.push(request);
    }
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn attached(runtime: RuntimeKind, ids: &str) -> Result<ContainerSpec, Fault> {
        let device = |id: &str| {
            let paths = ["/dev/ctl".to_owned(), format!("/dev/card{id}")];
            from_value(json!({"kind": "gpu", "id": id, "driver": "nvidia", "paths": paths, "env": ["CARDS"]}))
                .unwrap()
        };
        let options = from_value(json!({"resources": {"devices": [{"kind": "gpu", "count": 2}]}})).unwrap();
        let env = [(variable("gpu"), ids.to_owned())].into();
        attach(
            ContainerSpec { runtime, options, env, ..ContainerSpec::default() },
            &["0", "1", "2"].map(device),
        )
    }

    #[test]
    fn a_container_gets_only_its_own_devices() {
        let spec = attached(RuntimeKind::Docker, "0,2").unwrap();
        assert_eq!(spec.options.devices, ["/dev/ctl", "/dev/card0", "/dev/card2"]);
        let request = json!({"capabilities": ["gpu"], "driver": "nvidia", "ids": ["0", "2"]});
        assert_eq!(json!(spec.options.engine), json!({"deviceRequests": [request]}));
        assert_eq!(json!(spec.env), json!({"QUORATE_DEVICE_GPU": "0,2", "CARDS": "0,2"}));
    }

    #[test]
    fn a_process_gets_only_variables() {
        let spec = attached(RuntimeKind::Process, "1,2").unwrap();
        assert_eq!(spec.env["CUDA_VISIBLE_DEVICES"], "1,2");
        assert!(spec.options.devices.is_empty() && spec.options.engine.is_none());
    }

    #[test]
    fn a_withdrawn_device_is_a_fault() {
        assert!(
            format!("{:?}", attached(RuntimeKind::Docker, "0,7").unwrap_err())
                .contains("no longer offers gpu")
        );
    }
}
