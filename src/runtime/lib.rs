//! The [`Runtime`] trait and its implementations.
//!
//! Every operation is idempotent, because the agent can crash between performing and recording it. Runtimes make
//! no decisions; `step` does.

pub mod docker;
pub mod fake;
pub mod process;
mod sandbox;
pub(crate) mod set;
pub mod shim;
pub mod streams;
mod timeout;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use nix::sys::signal::Signal;
use quorate_model::{
    ClusterVersion, ContainerSpec, Epoch, JobVersion, Name, NodeFacts, Port, RuntimeKind, Slot, StopPolicy,
    TaskId, TaskOptions, Volume, template,
};
use quorate_wire::agent::Workload;
use quorate_wire::status::ApiError;
use tokio::sync::{mpsc, watch};

pub(crate) use self::timeout::within;
use crate::config::OUTAGE_GRACE;
use crate::secrets::{Delivered, RegistrySecret};
use crate::step::{Cause, Exit, Fault, Observed};
pub use sandbox::{Holder, HolderState, Sandbox};
use streams::{Exec, LogItem, LogRead};

/// The node and cluster that own a container. Several agents can share one engine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// The cluster's identity.
    pub cluster: Arc<str>,
    /// The node's name.
    pub node: Name,
}

impl Owner {
    /// The start of the names of the cluster's containers and networks.
    fn prefix(&self) -> String {
        // Use the random end of the ULID. Its start is a timestamp.
        let cluster = &self.cluster;
        format!(
            "quorate-{}",
            cluster.get(cluster.len().saturating_sub(8)..).unwrap_or(cluster).to_ascii_lowercase()
        )
    }
}

/// The permanent identity of a task's container, used in its name, labels and directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unit {
    /// The owning node.
    pub owner: Owner,
    /// The cluster's epoch in which it was created; task ids repeat after a disaster recovery.
    pub epoch: Epoch,
    /// Its task.
    pub task: TaskId,
    /// Its name in the job.
    pub container: Name,
    /// Namespace of its job.
    pub namespace: Name,
    /// Its job.
    pub job: Name,
    /// Version of its job.
    pub version: JobVersion,
    /// The replica's slot.
    pub slot: Slot,
}

impl Unit {
    /// Another container of the same task.
    #[must_use]
    pub fn sibling(&self, container: &Name) -> Self {
        Self { container: container.clone(), ..self.clone() }
    }

    /// Whether both identify the same container, ignoring the epoch.
    #[must_use]
    pub fn is_same_task(&self, other: &Self) -> bool {
        Self { epoch: self.epoch, ..other.clone() } == *self
    }
}

impl fmt::Display for Unit {
    /// `quorate-<cluster, short>-<epoch>-t<id>-<container>`: unique on a machine, legal as a container's name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.owner.prefix(), self.epoch, self.task, self.container)
    }
}

/// A container to run.
#[derive(Debug, Clone, PartialEq)]
pub struct Work {
    /// Its identity.
    pub unit: Unit,
    /// Its spec. Runtime variables are expanded only for [`Runtime::create`].
    pub spec: ContainerSpec,
    /// The job's volumes by name.
    pub volumes: BTreeMap<Name, Volume>,
    /// The job's ports by name.
    pub ports: BTreeMap<Name, Port>,
    /// The options of the whole task.
    pub options: TaskOptions,
    /// The values of its secrets and configs.
    pub secrets: Delivered,
    /// What it shares with the task's other containers.
    pub sandbox: Sandbox,
}

impl Work {
    /// Copies the container that `unit` names out of its task's workload.
    pub(crate) fn new(unit: Unit, workload: &Workload) -> Self {
        Self {
            spec: workload.container(&unit.container).unwrap_or_default(),
            unit,
            volumes: workload.volumes(),
            ports: workload.ports(),
            options: workload.spec.options.clone(),
            secrets: Delivered::default(),
            sandbox: Sandbox::of(workload),
        }
    }

    /// A key for a volume that the agent adds to those of the job.
    pub(crate) fn unused_volume_key(&self) -> Result<Name, Fault> {
        let mut keys =
            (0..=self.volumes.len()).filter_map(|number| format!("added-{number}").parse::<Name>().ok());
        keys.find(|key| !self.volumes.contains_key(key)).ok_or_else(|| Fault::permanent("too many volumes"))
    }

    /// A copy with the runtime variables expanded and the devices attached for this node.
    ///
    /// # Errors
    /// A permanent fault if a variable has no value or a device is gone.
    pub(crate) fn expand(&self, facts: &NodeFacts) -> Result<Self, Fault> {
        let unit = &self.unit;
        let context = template::Context {
            namespace: &unit.namespace,
            job: &unit.job,
            version: unit.version,
            task: unit.task,
            slot: unit.slot,
            node: &unit.owner.node,
            facts,
            ports: &self.ports,
        };
        let spec = template::expand(&self.spec, &context)
            .map_err(|errors| Fault::permanent(format!("cannot expand variables: {errors}")))?;
        Ok(Self { spec: crate::devices::attach(spec, &facts.devices)?, ..self.clone() })
    }
}

/// A container's resource usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Processor time since its start.
    pub cpu: Duration,
    /// Bytes of memory in use now, without caches that can be dropped.
    pub memory_bytes: u64,
    /// The number of processes, or 0 if unknown.
    pub pids: u64,
}

/// What a runtime knows about a running container beyond its state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// Where this node reaches the container. Probes connect to no other address.
    pub address: Option<IpAddr>,
    /// Why it cannot serve, whatever its probes say.
    pub impaired: Option<&'static str>,
    /// How it differs from its spec.
    pub drift: Option<&'static str>,
    /// The image's health check.
    pub image_check: Option<ImageCheck>,
    /// Whether its holder has stopped since it started. It must then restart to join the new network namespace.
    pub lost_holder: bool,
    /// The image's `SHELL`. Empty if it has none.
    pub shell: Vec<String>,
}

/// An image's `HEALTHCHECK`, which the engine runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageCheck {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The time limit of one attempt.
    pub timeout: Duration,
    /// The engine's result, with the output of a failure. `None` until it has one.
    pub result: Option<Result<(), String>>,
}

/// The progress of an image pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PullProgress {
    /// Bytes downloaded.
    pub done_bytes: u64,
    /// Total bytes known so far.
    pub total_bytes: u64,
}

/// Runs containers. All operations are idempotent.
///
/// `pull` and `wait` are cancel safe. The others are cancelled only while [`Runtime::probe`] fails.
pub trait Runtime: Send + Sync + fmt::Debug {
    /// Which runtime it is.
    fn kind(&self) -> RuntimeKind;

    /// Checks that the runtime is available and returns its version.
    fn probe(&self) -> BoxFuture<'_, Result<String, Fault>>;

    /// Waits until the result of [`Runtime::probe`] may have changed.
    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Learns the cluster's version, which decides whether new containers must suit an older agent.
    fn follow_version(&self, _version: ClusterVersion) {}

    /// Lists the containers of `owner`, for adoption and orphan removal.
    fn list<'a>(&'a self, owner: &'a Owner) -> BoxFuture<'a, Result<Vec<Unit>, Fault>>;

    /// Pulls the image according to the pull policy.
    fn pull<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<(), Fault>>;

    /// Creates the container without starting it.
    fn create<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>>;

    /// Starts the container, or restarts it after an exit.
    fn start<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>>;

    /// Returns the container's state.
    fn inspect<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>>;

    /// Like [`Runtime::inspect`], for a task that has no container as far as the agent knows. It need not search for one.
    fn inspect_new<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        self.inspect(unit)
    }

    /// Waits until the container is not running.
    fn wait<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>>;

    /// Sends the stop signal, then SIGKILL after the grace period, and returns the resulting state. Without
    /// `policy`, as for an orphan, uses the policy that the container was created with.
    fn stop<'a>(
        &'a self,
        unit: &'a Unit,
        policy: Option<&'a StopPolicy>,
    ) -> BoxFuture<'a, Result<Observed, Fault>>;

    /// Removes the container and its private data.
    fn remove<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<(), Fault>>;

    /// Creates the [`Holder`] of a task, given its main container, unless that container can be its own holder.
    fn create_holder<'a>(&'a self, _main: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

    /// Starts a task's holder unless it is running. A container that is its own holder starts without its program, and
    /// counts as created until [`Runtime::start`].
    fn start_holder<'a>(&'a self, _main: &'a Work) -> BoxFuture<'a, Result<HolderState, Fault>> {
        Box::pin(async { Ok(HolderState::Missing) })
    }

    /// Removes the holder that is named after this container, if any, or stops the container if it is only a holder so far.
    /// [`Runtime::list`] lists a holder as that container.
    fn remove_holder<'a>(&'a self, _main: &'a Unit) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

    /// Removes the networks and shared tmpfs volumes that no container refers to.
    fn remove_unused<'a>(&'a self, _owner: &'a Owner) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

    /// Describes a running container. By default it shares the node's network.
    fn details<'a>(&'a self, _work: &'a Work) -> BoxFuture<'a, Result<Details, Fault>> {
        Box::pin(async { Ok(Details { address: Some(Ipv4Addr::LOCALHOST.into()), ..Details::default() }) })
    }

    /// Subscribes to changes that [`Runtime::wait`] does not report, such as an operator pausing the container.
    fn changes(&self, _unit: &Unit) -> Option<watch::Receiver<()>> {
        None
    }

    /// The result of any probe, if the runtime only simulates containers.
    fn simulated_probe(&self, _unit: &Unit) -> Option<Result<(), String>> {
        None
    }

    /// How long the runtime may be unavailable before its tasks are given up.
    fn outage_grace(&self) -> Duration {
        OUTAGE_GRACE
    }

    /// Removes the images that this agent pulled, except those of `needed` or of any container.
    fn collect_images<'a>(&'a self, _needed: &'a [ContainerSpec]) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// The progress of the pull for this container, if one is running.
    fn pulling(&self, _spec: &ContainerSpec) -> Option<PullProgress> {
        None
    }

    /// Returns resource usage, omitting containers that are stopped or cannot be queried.
    fn usage<'a>(&'a self, units: &'a [Unit]) -> BoxFuture<'a, BTreeMap<TaskId, Counters>>;

    /// Sends the output of all runs of a container to `sink`, in order and with backpressure. Returns at the end
    /// of the log, or at the container's exit when following, or when `sink` closes.
    fn logs<'a>(
        &'a self,
        unit: &'a Unit,
        read: &'a LogRead,
        sink: &'a mpsc::Sender<LogItem>,
    ) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Runs a command in a container and returns its exit code: 128 + n if killed by signal n.
    fn exec<'a>(&'a self, exec: Exec<'a>) -> BoxFuture<'a, Result<i32, ApiError>>;

    /// Signals the main process of a container.
    fn signal<'a>(&'a self, unit: &'a Unit, signal: Signal) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Resolves an image reference to its digest, which is empty for a local-only image. `fresh` always queries
    /// the registry.
    fn resolve<'a>(&'a self, _image: &'a str, _fresh: bool) -> BoxFuture<'a, Result<String, ApiError>> {
        Box::pin(async { Err(streams::unsupported("this runtime has no images")) })
    }

    /// [`Runtime::resolve`] with a job's credentials, if it has any, instead of the node's.
    fn resolve_as<'a>(
        &'a self,
        image: &'a str,
        fresh: bool,
        _secret: Option<RegistrySecret>,
    ) -> BoxFuture<'a, Result<String, ApiError>> {
        self.resolve(image, fresh)
    }

    /// The runtime's own data directories, to monitor for disk pressure.
    fn data_roots(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}

/// The exit of a container killed by `signal`, with the shell's exit code convention.
pub(crate) fn by_signal(signal: i32) -> Exit {
    let name =
        nix::sys::signal::Signal::try_from(signal).map_or("an unknown signal", |signal| signal.as_str());
    Exit { code: Some(128 + signal), detail: format!("killed by {name}"), cause: Cause::Signal(signal) }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn unit(task: u64) -> Unit {
        let name = |text: &str| Name::parse("name", text).unwrap();
        Unit {
            owner: Owner { cluster: "01ARYZ6S41TSV4RRFFQ69G5FAV".into(), node: name("n1") },
            epoch: Epoch(1),
            task: TaskId(task),
            container: name("main"),
            namespace: name("default"),
            job: name("web"),
            version: JobVersion(1),
            slot: Slot(0),
        }
    }

    #[test]
    fn names_are_those_of_the_architecture() {
        assert_eq!(unit(42).to_string(), "quorate-q69g5fav-1-t42-main");
    }

    #[test]
    fn another_epoch_is_the_same_task_and_another_version_is_not() {
        assert!(unit(1).is_same_task(&Unit { epoch: Epoch(2), ..unit(1) }));
        assert!(!unit(1).is_same_task(&Unit { version: JobVersion(2), ..unit(1) }));
    }

    #[test]
    fn a_signal_is_named() {
        let killed = by_signal(9);
        assert_eq!(
            (killed.code, killed.detail.as_str(), killed.cause),
            (Some(137), "killed by SIGKILL", Cause::Signal(9))
        );
    }
}
