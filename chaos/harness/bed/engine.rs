//! The Docker engine of a test-bed host.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::net::UnixStream;

use crate::harness::bed::host::{Host, Network};
use crate::harness::clients::http;
use crate::harness::system::process::Process;
use crate::harness::wait::{Poll, until};

/// Start-up timeout. After a crash, the engine first stops the containers that it left behind.
const LIMIT: Duration = Duration::from_secs(120);
const CONTAINERD: &str = "/run/containerd/containerd.sock";
/// Lists the hosts whose engines use the containerd image store, or says `all`.
const CONTAINERD_STORE_VARIABLE: &str = "BED_CONTAINERD_STORE";

/// A `dockerd` at the host's default socket. As in Docker's packages, containerd is a separate service.
#[derive(Debug)]
pub struct Engine {
    /// `dockerd`.
    pub process: Process,
    /// The harness's way to its API.
    pub socket: Socket,
    containerd: Process,
}

/// An engine's API.
#[derive(Clone, Debug)]
pub struct Socket {
    /// The name of its host.
    pub host: String,
    /// The network from which its containers can be reached.
    pub network: Network,
    /// The path of the socket outside the host.
    pub path: PathBuf,
}

/// A running container.
#[derive(Clone, Debug)]
pub struct Container {
    /// Its full id.
    pub id: String,
    /// Its address on the engine's default bridge.
    pub address: Option<Ipv4Addr>,
}

impl Engine {
    pub(super) fn configure(host: &Host, cgroup: &str, live_restore: bool) -> Result<Self> {
        let path = host.directory.join("docker.sock");
        let mut settings = json!({
            "hosts": ["unix:///var/run/docker.sock", format!("unix://{}", path.display())],
            "containerd": CONTAINERD,
            "cgroup-parent": format!("/{cgroup}/{}", host.name),
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "live-restore": live_restore,
        });
        let chosen = std::env::var(CONTAINERD_STORE_VARIABLE).unwrap_or_default();
        if chosen.split(',').any(|name| name == "all" || name == host.name) {
            settings["features"] = json!({"containerd-snapshotter": true});
        }
        let daemon = |program: &str, flag: &str, file: &str, text: &str| -> Result<Process> {
            let file = host.directory.join(file);
            std::fs::write(&file, text)?;
            Ok(Process::new(host.program(program, &[program, flag, &file.to_string_lossy()])))
        };
        let plugins = "version = 2\ndisabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.internal.v1.opt']\n";
        Ok(Self {
            process: daemon("dockerd", "--config-file", "daemon.json", &settings.to_string())?,
            containerd: daemon("containerd", "--config", "containerd.toml", plugins)?,
            socket: Socket { host: host.name.clone(), network: host.network, path },
        })
    }

    /// Starts it, also after a kill, and waits until it responds.
    ///
    /// # Errors
    /// It exits or does not respond in time.
    pub async fn start(&mut self) -> Result<()> {
        if self.containerd.pid().is_none() {
            self.containerd.start()?;
        }
        self.process.start()?;
        until(&format!("the engine of {}", self.socket.host), LIMIT, async || {
            self.containerd.must_run()?;
            self.process.must_run()?;
            Ok(Poll::of(self.socket.containers().await.map(drop)))
        })
        .await
    }
}

impl Socket {
    /// The running containers.
    ///
    /// # Errors
    /// The engine does not respond.
    pub async fn containers(&self) -> Result<Vec<Container>> {
        let listed =
            async { http::get_over(UnixStream::connect(&self.path).await?, "/containers/json").await };
        let (status, body) =
            listed.await.with_context(|| format!("cannot list the containers of {}", self.host))?;
        ensure!(status == 200, "the engine of {} returned status {status}: {body}", self.host);
        let container = |listed: &Value| {
            let address = listed["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].as_str();
            Ok(Container {
                id: listed["Id"].as_str().context("a container has no id")?.to_owned(),
                address: address.and_then(|address| address.parse().ok()),
            })
        };
        // The list also has paused containers.
        let all: Vec<Value> = serde_json::from_str(&body)?;
        all.iter().filter(|listed| listed["State"] == "running").map(container).collect()
    }
}
