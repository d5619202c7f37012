//! Decides which containers can have a gate, and adds it to their create requests.

use std::path::Path;

use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ImageConfig, ImageInspect, SystemInfo};

use crate::docker::{create, holder};
use crate::fault::Fault;
use crate::work::Work;

pub(super) const FILE_NAME: &str = "quorate-gate";
/// `/dev` is a tmpfs, so the mount leaves no trace in the container's file system.
pub(super) const TARGET: &str = "/dev/quorate-gate";

/// Whether the engine runs containers on the agent's kernel, and without restrictions that the gate could run into.
pub(in crate::docker) fn suits_engine(info: &SystemInfo) -> bool {
    let runtime = info.default_runtime.as_deref().unwrap_or_default();
    let is_standard = |option: &String| {
        let name = option.split(',').next().unwrap_or_default();
        matches!(name, "name=apparmor" | "name=cgroupns")
            || matches!(option.as_str(), "name=seccomp,profile=default" | "name=seccomp,profile=builtin")
    };
    matches!(runtime, "runc" | "io.containerd.runc.v2" | "crun" | "nvidia")
        && info.security_options.iter().flatten().all(is_standard)
}

/// Whether this is the only container of an overlay task, and behaves the same with a gate as with a holder.
pub(super) fn suits(work: &Work) -> bool {
    let options = &work.spec.options;
    let is_alone_on_overlay = work.sandbox.main.is_none() && work.sandbox.address().is_some();
    // A profile may forbid the gate's calls. Without new privileges, a program that the gate runs loses its file capabilities.
    let is_confined =
        options.security.iter().any(|security| security.no_new_privileges || !security.options.is_empty());
    // Another runtime may read the network only once, the image's command may depend on the platform, and the engine refuses
    // a host name in the host's UTS namespace.
    let is_unusual = options.engine.iter().any(|engine| {
        !(engine.oci_runtime.is_empty() && engine.platform.is_empty() && engine.uts.is_empty())
    });
    let replaces_dev = work.spec.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new("/dev"));
    is_alone_on_overlay
        && !is_confined
        && !is_unusual
        && !replaces_dev
        && !options.sysctls.keys().any(|name| must_follow_attachment(name))
}

/// Whether the engine has reported the image's configuration. The containerd store omits that of a foreign platform.
pub(super) fn is_described(image: &ImageInspect) -> bool {
    image.config.is_some() && image.architecture.as_ref().is_some_and(|name| !name.is_empty())
}

/// Whether a sysctl may need the task's interface, or override what attaching it sets.
fn must_follow_attachment(sysctl: &str) -> bool {
    sysctl.split(['.', '/']).any(|part| matches!(part, "conf" | "neigh" | "netfilter"))
}

/// Makes the container start at the gate in `file`, in a network namespace of its own.
///
/// # Errors
/// A permanent fault if neither the request nor the image has a command.
pub(in crate::docker) fn apply(
    body: &mut ContainerCreateBody,
    work: &Work,
    image: ImageConfig,
    file: &Path,
) -> Result<(), Fault> {
    let (entrypoint, arguments) = command(body, image);
    if entrypoint.is_empty() && arguments.is_empty() {
        return Err(Fault::permanent("cannot create the container: no command specified"));
    }
    body.entrypoint = Some([TARGET.to_owned()].into_iter().chain(entrypoint).collect());
    body.cmd = Some(arguments);
    let mounts = body.host_config.get_or_insert_default().mounts.get_or_insert_default();
    mounts.push(create::read_only_bind(file, TARGET));
    holder::prepare_for_overlay(body, work);
    Ok(())
}

/// The entry point and the command that the engine would take from the request and the image.
fn command(body: &ContainerCreateBody, image: ImageConfig) -> (Vec<String>, Vec<String>) {
    let own_arguments = body.cmd.clone().filter(|arguments| !arguments.is_empty());
    let replaces_entrypoint = body.entrypoint.as_ref().is_some_and(|words| !words.is_empty());
    let arguments = own_arguments.or(image.cmd.filter(|_| !replaces_entrypoint));
    let entrypoint = body.entrypoint.clone().or(image.entrypoint).filter(|words| *words != [""]);
    (entrypoint.unwrap_or_default(), arguments.unwrap_or_default())
}

pub(in crate::docker) fn has_gate(container: &ContainerInspectResponse) -> bool {
    container.path.as_deref() == Some(TARGET)
}

/// Whether the engine failed because of the gate's file, for example because it cannot see or execute it.
pub(in crate::docker) fn is_about_gate(error: &Error) -> bool {
    matches!(error, Error::DockerResponseServerError { message, .. } if message.contains(&format!("/{FILE_NAME}")))
}

#[cfg(test)]
mod tests {
    use quorate_wire::agent::{TaskNetwork, TaskSpec, Workload};
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::unit::testing::unit;

    fn overlay_task(options: &Value) -> Work {
        let spec = TaskSpec {
            containers: from_value(json!({"main": {"image": "a", "options": options}})).unwrap(),
            network: Some(TaskNetwork { address: "10.210.0.2".into(), ..TaskNetwork::default() }),
            ..TaskSpec::default()
        };
        Work::new(unit(7), &Workload::try_from(spec).unwrap())
    }

    #[test]
    fn a_container_that_a_gate_would_change_keeps_the_holder() {
        for (options, expected) in [
            (json!({}), true),
            (json!({"init": true, "security": {"readOnlyRoot": true, "capDrop": ["ALL"]}}), true),
            (json!({"sysctls": {"net.core.somaxconn": "1024"}}), true),
            (json!({"sysctls": {"net.ipv4.conf.eth0.rp_filter": "1"}}), false),
            (json!({"security": {"noNewPrivileges": true}}), false),
            (json!({"security": {"options": ["apparmor=strict"]}}), false),
            (json!({"engine": {"ociRuntime": "runsc"}}), false),
            (json!({"engine": {"platform": "linux/arm64"}}), false),
            (json!({"engine": {"uts": "host"}}), false),
        ] {
            assert_eq!(suits(&overlay_task(&options)), expected, "{options}");
        }
        let plain = overlay_task(&json!({}));
        assert!(!suits(&Work { sandbox: Default::default(), ..plain.clone() }));
        let mut with_sidecar = plain;
        with_sidecar.sandbox.main = Some(with_sidecar.unit.container.clone());
        assert!(!suits(&with_sidecar));
    }

    #[test]
    fn an_engine_with_its_own_restrictions_keeps_the_holder() {
        for (runtime, security, expected) in [
            ("runc", "name=seccomp,profile=builtin", true),
            ("runc", "name=seccomp,profile=/etc/strict.json", false),
            ("runc", "name=selinux", false),
            ("runc", "name=userns", false),
            ("runsc", "name=cgroupns", false),
        ] {
            let info = json!({"DefaultRuntime": runtime, "SecurityOptions": ["name=apparmor", security]});
            assert_eq!(suits_engine(&from_value(info).unwrap()), expected, "{runtime} {security}");
        }
    }

    #[test]
    fn an_image_without_a_configuration_keeps_the_holder() {
        for (image, expected) in [
            (json!({"Architecture": "amd64", "Config": {}}), true),
            (json!({"Architecture": "", "Config": {}}), false),
            (json!({"Architecture": "amd64"}), false),
        ] {
            assert_eq!(is_described(&from_value(image.clone()).unwrap()), expected, "{image}");
        }
    }

    #[test]
    fn the_command_is_merged_with_the_images_as_the_engine_does() {
        for (request, expected) in [
            (json!({}), json!([["entry"], ["default"]])),
            (json!({"Cmd": ["own"]}), json!([["entry"], ["own"]])),
            (json!({"Entrypoint": ["other"]}), json!([["other"], []])),
            (json!({"Entrypoint": ["other"], "Cmd": ["own"]}), json!([["other"], ["own"]])),
            (json!({"Entrypoint": []}), json!([[], ["default"]])),
            (json!({"Entrypoint": [""], "Cmd": ["own"]}), json!([[], ["own"]])),
        ] {
            let image = from_value(json!({"Entrypoint": ["entry"], "Cmd": ["default"]})).unwrap();
            assert_eq!(json!(command(&from_value(request.clone()).unwrap(), image)), expected, "{request}");
        }
    }
}
