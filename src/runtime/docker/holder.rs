//! The holder: an idle container that owns a task's network namespace and keeps its tmpfs volumes mounted.
//!
//! The engine creates a namespace only when it starts a process. With a holder, the overlay can be attached before the
//! task's own processes start, and they can restart without losing it. Most tasks of one container use a [`gate`] instead.

mod image;

use std::collections::HashMap;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, HostConfig, HostConfigLogConfig, Mount,
};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
};

use super::fault::{Operation, is_status};
use super::{DockerRuntime, bridge, create, gate, inspect};
use crate::fault::Fault;
use crate::observed::Observed;
use crate::sandbox::{Holder, HolderState};
use crate::unit::Unit;
use crate::work::Work;

/// A holder has its main container's labels under this prefix, so that a filter by job or task does not match it.
const LABEL_PREFIX: &str = "quorate.holder.";

fn name(main: &Unit) -> String {
    format!("{main}.holder")
}

fn labels(main: &Unit) -> HashMap<String, String> {
    let rename = |key: String| match key.as_str() {
        "quorate.cluster" | "quorate.node" => key,
        _ => key.replace("quorate.", LABEL_PREFIX),
    };
    create::labels(main).into_iter().map(|(key, value)| (rename(key), value)).collect()
}

/// The main container that a holder with these labels belongs to.
pub(super) fn read_labels(labels: &HashMap<String, String>) -> Option<Unit> {
    create::read_labels(
        &labels.iter().map(|(key, value)| (key.replace(LABEL_PREFIX, "quorate."), value.clone())).collect(),
    )
}

/// Makes a container join the holder of `main`. Returns the settings taken from it, which only the holder can have.
pub(super) fn join(body: &mut ContainerCreateBody, main: &Unit) -> ContainerCreateBody {
    let host = body.host_config.get_or_insert_default();
    ContainerCreateBody {
        hostname: body.hostname.take(),
        domainname: body.domainname.take(),
        exposed_ports: body.exposed_ports.take(),
        networking_config: body.networking_config.take(),
        host_config: Some(HostConfig {
            network_mode: host.network_mode.replace(format!("container:{}", name(main))),
            port_bindings: host.port_bindings.take(),
            dns: host.dns.take(),
            dns_search: host.dns_search.take(),
            dns_options: host.dns_options.take(),
            extra_hosts: host.extra_hosts.take(),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// Whether the container was created to join this holder, and not an earlier one of the same name.
pub(super) fn is_joined(container: &ContainerInspectResponse, holder: &ContainerInspectResponse) -> bool {
    let target = container
        .host_config
        .as_ref()
        .and_then(|host| host.network_mode.as_ref()?.strip_prefix("container:"));
    target == holder.id.as_deref()
        || target == holder.name.as_deref().map(|name| name.trim_start_matches('/'))
}

/// The current run of a container.
pub(super) fn run_of(container: &ContainerInspectResponse) -> Option<Holder> {
    let Ok(Observed::Running { since, .. }) = inspect::seen(container, false) else { return None };
    Some(Holder { pid: container.state.as_ref()?.pid?.try_into().ok()?, since: since.unwrap_or_default() })
}

/// The holder's create request, from the main container's.
fn body(mut own: ContainerCreateBody, main: &Work) -> ContainerCreateBody {
    let mut body = join(&mut own, &main.unit);
    body.image = Some(image::IMAGE.to_owned());
    body.entrypoint = Some(vec![format!("/{}", image::PROGRAM)]);
    body.labels = Some(labels(&main.unit));
    body.user = Some("65535:65535".to_owned());
    // It has no signal handler, and would delay the engine's shutdown.
    body.stop_signal = Some("SIGKILL".to_owned());
    let host = body.host_config.get_or_insert_default();
    host.init = Some(false);
    host.cap_drop = Some(vec!["ALL".to_owned()]);
    host.log_config = Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None });
    let mount =
        |name| Some(Mount { target: Some(format!("/volumes/{name}")), ..create::shared_tmpfs(main, name)? });
    host.mounts = Some(main.volumes.keys().filter_map(mount).collect());
    prepare_for_overlay(&mut body, main);
    body
}

/// If the task is on the overlay, gives the container that owns its network namespace an empty one, and the task's names.
pub(super) fn prepare_for_overlay(body: &mut ContainerCreateBody, main: &Work) {
    let Some((address, network)) = main.sandbox.address().zip(main.sandbox.network.as_ref()) else { return };
    let Unit { job, task, .. } = &main.unit;
    let host = body.host_config.get_or_insert_default();
    let hostname = body.hostname.get_or_insert_with(|| quorate_model::hostname::of_task(job, *task));
    let address = main.sandbox.replica_address().unwrap_or(address);
    // `hostname -f` prints the first name of the line that has the short one.
    let full_name =
        body.domainname.as_ref().map(|domain| format!("{hostname}.{domain} ")).unwrap_or_default();
    host.extra_hosts.get_or_insert_default().push(format!("{full_name}{hostname}:{address}"));
    // The network daemon publishes the ports and resolves names.
    host.network_mode = Some("none".to_owned());
    host.port_bindings = None;
    host.dns = Some(vec![network.gateway.clone()]);
    // As under Compose, a named replica gets the node's search list.
    if main.sandbox.replica_name().is_none() {
        host.dns_search.get_or_insert_with(|| vec![".".to_owned()]);
    }
    host.dns_options.get_or_insert_default().insert(0, "ndots:0".to_owned());
}

impl DockerRuntime {
    pub(super) async fn inspect_holder(
        &self,
        main: &Unit,
    ) -> Result<Option<ContainerInspectResponse>, Fault> {
        match self.engine().await?.inspect_container(&name(main), None).await {
            Err(error) if is_status(&error, 404) => Ok(None),
            other => other.map(Some).map_err(|error| Operation::Inspect.fault(&error)),
        }
    }

    pub(super) async fn make_holder(&self, main: &Work) -> Result<(), Fault> {
        let engine = self.engine().await?;
        {
            let _turn = self.setup.lock().await;
            image::provide(&engine).await?;
        }
        let _in_use = self.shared.read().await;
        self.create_networks(&engine, main).await?;
        let mut own = create::body(main, self.config.logs)?;
        bridge::apply(&mut own, main);
        let options = CreateContainerOptionsBuilder::new().name(&name(&main.unit)).build();
        match engine.create_container(Some(options), body(own, main)).await {
            Err(error) if !is_status(&error, 409) => Err(Operation::Create(image::IMAGE).fault(&error)),
            _ => Ok(()),
        }
    }

    /// Starts whichever container owns the task's network namespace.
    pub(super) async fn start_owner(&self, main: &Work) -> Result<HolderState, Fault> {
        if main.sandbox.address().is_some() && !self.is_local() {
            return Err(Fault::permanent("overlay networks need the Docker engine on the agent's machine"));
        }
        // An earlier attempt may have been postponed, and its process may be gone.
        self.gates.take_arrival(&main.unit);
        // The container decides, because an earlier agent may have created it.
        if main.sandbox.main.is_none()
            && let Some(container) = self.inspect_container(&main.unit).await?
            && gate::request::has_gate(&container)
        {
            return Box::pin(self.start_to_gate(main, &container)).await;
        }
        Ok(self.run_holder(main).await?.map_or(HolderState::Missing, HolderState::Running))
    }

    async fn run_holder(&self, main: &Work) -> Result<Option<Holder>, Fault> {
        let Some(holder) = self.inspect_holder(&main.unit).await? else { return Ok(None) };
        if let Some(run) = run_of(&holder) {
            return Ok(Some(run));
        }
        let engine = self.engine().await?;
        self.connect_networks(&engine, main, &holder).await?;
        match engine.start_container(&name(&main.unit), None).await {
            // Its network was removed.
            Err(error) if is_status(&error, 404) => {
                return self.delete_holder(&main.unit).await.map(|()| None);
            }
            Err(error) => return Err(Operation::Start.fault(&error)),
            Ok(_) => {}
        }
        let run = self.inspect_holder(&main.unit).await?.as_ref().and_then(run_of);
        run.map(Some).ok_or_else(|| {
            Fault::transient("cannot start: the container that holds the task's network exited")
        })
    }

    /// Finds the holder by its labels, in case it was renamed.
    pub(super) async fn delete_holder(&self, main: &Unit) -> Result<(), Fault> {
        let engine = self.engine().await?;
        let labels: Vec<String> = labels(main).iter().map(|(key, value)| format!("{key}={value}")).collect();
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&HashMap::from([("label", labels)]))
            .build();
        let listed =
            engine.list_containers(Some(options)).await.map_err(|error| Operation::List.fault(&error))?;
        for holder in listed {
            let options = RemoveContainerOptionsBuilder::new().force(true).build();
            match engine.remove_container(&holder.id.unwrap_or_default(), Some(options)).await {
                Err(error) if !is_status(&error, 404) => return Err(Operation::Remove.fault(&error)),
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::agent::{TaskNetwork, TaskSpec, Workload};
    use serde_json::{from_value, json, to_value};

    use super::*;
    use crate::config::LogLimits;
    use crate::unit::testing::unit;

    fn overlay_task() -> Work {
        named_overlay_task("")
    }

    fn named_overlay_task(hostname: &str) -> Work {
        let options = json!({"extraHosts": ["db:192.0.2.1"], "expandVariables": true});
        let main = json!({"image": "a", "args": ["${port.proxied}", "${port.own}"], "options": options});
        let proxied = json!({"container": 81, "host": 30001, "options": {"publish": {"mode": "ingress"}}});
        let spec = TaskSpec {
            containers: from_value(json!({"main": main})).unwrap(),
            ports: from_value(json!({"own": {"container": 80, "host": 30000}, "proxied": proxied})).unwrap(),
            network: Some(TaskNetwork {
                address: "10.210.0.2".into(),
                gateway: "10.210.0.1".into(),
                ..Default::default()
            }),
            hostname: hostname.to_owned(),
            ..TaskSpec::default()
        };
        Work::new(unit(7), &Workload::try_from(spec).unwrap())
    }

    #[test]
    fn an_overlay_holder_has_the_names_and_leaves_the_ports_to_the_daemon() {
        let work = overlay_task();
        let holder = to_value(body(create::body(&work, LogLimits::default()).unwrap(), &work)).unwrap();
        let settings =
            ["NetworkMode", "PortBindings", "Dns", "ExtraHosts"].map(|key| &holder["HostConfig"][key]);
        assert_eq!(
            json!(settings),
            json!(["none", null, ["10.210.0.1"], ["db:192.0.2.1", "web-t7:10.210.0.2"]])
        );
        let labels = labels(&work.unit);
        assert_eq!((create::read_labels(&labels), read_labels(&labels)), (None, Some(unit(7))));
    }

    #[test]
    fn the_host_name_of_a_replica_resolves_to_its_own_task() {
        let work = named_overlay_task("web-t4");
        let holder = to_value(body(create::body(&work, LogLimits::default()).unwrap(), &work)).unwrap();
        assert_eq!(holder["Hostname"], "web-t4");
        assert_eq!(holder["HostConfig"]["ExtraHosts"][1], "web-t4:10.210.0.2");
    }

    #[test]
    fn a_port_variable_ignores_a_host_port_that_only_the_proxy_uses() {
        assert_eq!(overlay_task().expand(&Default::default()).unwrap().spec.args, ["81", "30000"]);
    }
}
