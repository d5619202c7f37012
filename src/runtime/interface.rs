//! The [`Runtime`] trait.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use nix::sys::signal::Signal;
use prost::bytes::Bytes;
use quorate_model::{ContainerSpec, RuntimeKind, StopPolicy, TaskId};
use quorate_wire::agent::{HeldImage, ResolveOrder};
use quorate_wire::common::{ContainerImage, ContainerStats, ProcessList};
use quorate_wire::status::{ApiError, Reason};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use crate::config::OUTAGE_GRACE;
use crate::fault::Fault;
use crate::observed::{Counters, Details, Observed, PullProgress, Resolved};
use crate::sandbox::HolderState;
use crate::streams::{self, Attach, Exec, LogItem, LogRead};
use crate::unit::{Owner, Unit};
use crate::work::Work;

/// The pieces of an archive. It is complete if the stream ends without an error.
pub type Chunks = BoxStream<'static, Result<Bytes, Fault>>;

/// Runs containers. All operations are idempotent.
///
/// `pull`, `wait` and `stop` are cancel safe. The others are cancelled only while [`Runtime::probe`] fails.
pub trait Runtime: Send + Sync + fmt::Debug {
    /// Which runtime it is.
    fn kind(&self) -> RuntimeKind;

    /// Checks that the runtime is available and returns its version.
    fn probe(&self) -> BoxFuture<'_, Result<String, Fault>>;

    /// Waits until the result of [`Runtime::probe`] may have changed.
    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Lists the containers of `owner`, for adoption and orphan removal.
    fn list<'a>(&'a self, owner: &'a Owner) -> BoxFuture<'a, Result<Vec<Unit>, Fault>>;

    /// Pulls the image according to the pull policy.
    fn pull<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<(), Fault>>;

    /// After [`Runtime::pull`], checks what else the container needs of this node, without creating anything.
    fn check<'a>(&'a self, _work: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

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

    /// Pauses or resumes the container if it is running, and returns its state. [`Runtime::stop`] also resumes it.
    fn set_paused<'a>(&'a self, unit: &'a Unit, paused: bool) -> BoxFuture<'a, Result<Observed, Fault>>;

    /// Removes the container and its private data.
    fn remove<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<(), Fault>>;

    /// Creates the [holder](crate::sandbox::Holder) of a task, given its main container, unless that container can be its own holder.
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

    /// Describes a running container.
    fn details<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Details, Fault>>;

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

    /// Removes a container that has ended, if it holds an image that [`Runtime::collect_images`] would otherwise remove.
    fn collect_container<'a>(&'a self, _unit: &'a Unit, _needed: &'a [ContainerSpec]) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// The SHA-256 of an image's configuration, which is empty for an upload or an image that cannot be exported.
    /// `None` if the namespace has no such image here.
    fn image_configuration<'a>(
        &'a self,
        _image: &'a HeldImage,
    ) -> BoxFuture<'a, Result<Option<String>, Fault>> {
        Box::pin(async { Ok(None) })
    }

    /// Reads an image as an archive in the format of `docker save`.
    fn export_image<'a>(&'a self, _image: &'a HeldImage) -> BoxFuture<'a, Result<Chunks, Fault>> {
        Box::pin(async { Err(Fault::permanent("this runtime has no images")) })
    }

    /// Like [`Runtime::collect_images`], for one image.
    fn release_image<'a>(&'a self, _image: &'a HeldImage, _needed: &'a [ContainerSpec]) -> BoxFuture<'a, ()> {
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

    /// Connects to the main process of a container, until its output ends.
    fn attach<'a>(&'a self, _attach: Attach<'a>) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async { Err(Fault::permanent("only Docker containers can be attached to")) })
    }

    /// Connects to a TCP port of a running container, and never to one of the node.
    fn dial<'a>(&'a self, _unit: &'a Unit, _port: u16) -> BoxFuture<'a, Result<TcpStream, ApiError>> {
        Box::pin(async {
            Err(ApiError::new(Reason::WrongState, "only Docker containers have ports of their own"))
        })
    }

    /// Signals the main process of a container.
    fn signal<'a>(&'a self, unit: &'a Unit, signal: Signal) -> BoxFuture<'a, Result<(), ApiError>>;

    /// The directory on this machine that holds the files of a running container. If a restart invalidates an open
    /// directory, it changes the path.
    fn root_directory<'a>(&'a self, _unit: &'a Unit) -> BoxFuture<'a, Result<PathBuf, ApiError>> {
        Box::pin(async {
            Err(ApiError::new(Reason::FileNotFound, "the tasks of this runtime have no files"))
        })
    }

    /// Lists the processes of a running container.
    fn processes<'a>(&'a self, _unit: &'a Unit) -> BoxFuture<'a, Result<ProcessList, ApiError>> {
        Box::pin(async { Err(streams::unsupported("only Docker containers can list their processes")) })
    }

    /// Measures the resource usage of a running container.
    fn container_stats<'a>(&'a self, _unit: &'a Unit) -> BoxFuture<'a, Result<ContainerStats, ApiError>> {
        Box::pin(async {
            Err(streams::unsupported("only Docker containers have stats: use quorate top tasks"))
        })
    }

    /// Describes the image that a container was created from.
    fn container_image<'a>(&'a self, _unit: &'a Unit) -> BoxFuture<'a, Result<ContainerImage, ApiError>> {
        Box::pin(async { Err(streams::unsupported("this runtime has no images")) })
    }

    /// Resolves an image reference to its digest, which is empty for a local-only image. `fresh` always queries
    /// the registry.
    fn resolve<'a>(&'a self, _image: &'a str, _fresh: bool) -> BoxFuture<'a, Result<String, ApiError>> {
        Box::pin(async { Err(streams::unsupported("this runtime has no images")) })
    }

    /// [`Runtime::resolve`] with the job's credentials, if the order has any, instead of the node's.
    fn look_up<'a>(&'a self, order: &'a ResolveOrder) -> BoxFuture<'a, Result<Resolved, ApiError>> {
        Box::pin(async {
            Ok(Resolved { digest: self.resolve(&order.image, order.fresh).await?, platforms: Vec::new() })
        })
    }

    /// Logs in to the registry at `host`, and stores nothing. A refusal is `PERMISSION_DENIED`.
    fn try_login<'a>(&'a self, _host: &'a str, _secret: &'a [u8]) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async { Err(streams::unsupported("this runtime has no images")) })
    }

    /// Whether containers run without their memory limits, as of the last probe.
    fn discards_memory_limits(&self) -> bool {
        false
    }

    /// The runtime's own data directories, to monitor for disk pressure.
    fn data_roots(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}
