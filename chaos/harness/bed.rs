//! The multi-host test bed: hosts are sets of namespaces on one bridge, and each can run its own Docker engine.
//!
//! The bridge is in the harness's [private namespaces](crate::harness::system::namespaces) and has no uplink,
//! so the machine's own routes, firewall and engine are untouched.

pub mod engine;
pub mod host;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::harness::bed::engine::Engine;
use crate::harness::bed::host::Host;
use crate::harness::runtime::IMAGE;
use crate::harness::system::namespaces::{self, run};

/// The harness's own address on the bridge.
pub const HARNESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);
const BRIDGE: &str = "bed";

/// The hosts. A process can have one bed.
#[derive(Debug)]
pub struct Bed {
    /// The engines that have been added.
    pub engines: Vec<Engine>,
    /// The hosts, at 10.0.0.1 and up, as in the manual.
    pub hosts: Vec<Host>,
    /// The images that each engine gets.
    pub(crate) images: Vec<String>,
    directory: PathBuf,
}

impl Bed {
    /// Creates hosts with these names. `directory` must be a [run's directory](crate::harness::system::scratch),
    /// whose clean-up also ends the hosts' containers and removes their cgroups.
    ///
    /// # Errors
    /// The harness is not in private namespaces, or a host cannot be set up.
    pub async fn create(directory: &Path, names: &[String]) -> Result<Self> {
        ensure!(namespaces::entered(), "the test bed needs private namespaces");
        // With a fixed MAC address: otherwise it changes as ports are added.
        run(&["ip", "link", "add", BRIDGE, "address", "02:00:0a:00:00:fe", "up", "type", "bridge"])?;
        run(&["ip", "address", "add", &format!("{HARNESS}/24"), "dev", BRIDGE])?;
        let mut hosts = Vec::new();
        for (number, name) in (1..).zip(names) {
            let address = Ipv4Addr::new(10, 0, 0, number);
            hosts.push(Host::create(name, address, directory.join("hosts").join(name)).await?);
        }
        let images = vec![IMAGE.to_owned()];
        Ok(Self { engines: Vec::new(), hosts, images, directory: directory.to_owned() })
    }

    /// The host of this name.
    ///
    /// # Errors
    /// There is none.
    pub fn host(&self, name: &str) -> Result<&Host> {
        self.hosts.iter().find(|host| host.name == name).with_context(|| format!("there is no host {name}"))
    }

    /// The engine of a host.
    ///
    /// # Errors
    /// It has none.
    pub fn engine(&mut self, host: &str) -> Result<&mut Engine> {
        let engine = self.engines.iter_mut().find(|engine| engine.socket.host == host);
        engine.with_context(|| format!("host {host} has no engine"))
    }

    /// Starts a Docker engine on a host and loads the test images.
    ///
    /// # Errors
    /// The engine does not start, or the machine's engine lacks the image.
    pub async fn add_engine(&mut self, host: &str, live_restore: bool) -> Result<()> {
        let archive = self.directory.join("image.tar");
        if !archive.exists() {
            let images: Vec<&str> = self.images.iter().map(String::as_str).collect();
            run(&[&["docker", "save", "--output", &archive.to_string_lossy()], images.as_slice()].concat())?;
        }
        let cgroup = self.directory.file_name().context("the run's directory has no name")?;
        let mut engine = Engine::configure(self.host(host)?, &cgroup.to_string_lossy(), live_restore)?;
        engine.start().await?;
        self.host(host)?.run(&["docker", "load", "--input", &archive.to_string_lossy()])?;
        self.engines.push(engine);
        Ok(())
    }
}
