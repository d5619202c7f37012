//! A test-bed host: its own address, host name, `/etc`, `/run`, `/var/lib` and home directory.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sched::{CloneFlags, setns};
use tokio::net::TcpSocket;

use crate::harness::bed::{BRIDGE, HARNESS};
use crate::harness::clients::cli::Cli;
use crate::harness::system::namespaces::run;
use crate::harness::system::process::{Process, Program};
use crate::harness::system::sweep;
use crate::harness::wait::{Poll, until};

/// Start-up timeout.
const LIMIT: Duration = Duration::from_secs(60);
/// The search path on a host, after its own `bin` directory.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// One host. It shares the machine's process ids, so the harness can signal its processes.
#[derive(Debug)]
pub struct Host {
    /// Its host name.
    pub name: String,
    /// The address of its `eth0`.
    pub address: Ipv4Addr,
    /// Holds its logs, and its `etc`, `var/lib`, `root` and `bin`.
    pub directory: PathBuf,
    /// Its network namespace.
    pub network: Network,
    /// Keeps the namespaces alive.
    _holder: Process,
}

/// A host's network namespace, identified by a process in it.
#[derive(Clone, Copy, Debug)]
pub struct Network(u32);

impl Network {
    /// A socket on the host. It reaches the host's containers and its loopback address.
    ///
    /// # Errors
    /// The host is gone.
    pub fn socket(self) -> Result<TcpSocket> {
        let own = File::open("/proc/thread-self/ns/net")?;
        setns(File::open(format!("/proc/{}/ns/net", self.0))?, CloneFlags::CLONE_NEWNET)?;
        let socket = TcpSocket::new_v4();
        setns(own, CloneFlags::CLONE_NEWNET).context("cannot return to the harness's network")?;
        Ok(socket?)
    }
}

impl Host {
    pub(super) async fn create(name: &str, address: Ipv4Addr, directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(directory.join("bin"))?;
        let script = include_str!("host.sh");
        let words = ["--net", "--mount", "--uts", "--", "bash", "-c", script, "host.sh", name];
        let mut holder = Process::new(Program {
            name: format!("host {name}"),
            path: "unshare".into(),
            args: words.into_iter().map(Into::into).chain([directory.clone().into()]).collect(),
            log: directory.join("host.log"),
        });
        let pid = holder.start()?;
        until(&format!("host {name}"), LIMIT, async || {
            holder.must_run()?;
            let last = holder.log_tail(1);
            Ok(if last == "ready" { Poll::Done(()) } else { Poll::NotYet(last) })
        })
        .await?;
        let host = Self { name: name.to_owned(), address, directory, network: Network(pid), _holder: holder };
        let link = format!("to-{name}");
        run(&[
            "ip",
            "link",
            "add",
            &link,
            "type",
            "veth",
            "peer",
            "name",
            "eth0",
            "netns",
            &pid.to_string(),
        ])?;
        run(&["ip", "link", "set", &link, "master", BRIDGE, "up"])?;
        host.run(&["ip", "address", "add", &format!("{address}/24"), "dev", "eth0"])?;
        host.run(&["ip", "link", "set", "eth0", "up"])?;
        host.run(&["ip", "route", "add", "default", "via", &HARNESS.to_string()])?;
        Ok(host)
    }

    /// The command prefix that runs a program on this host, in its home directory. Of the harness's environment, only
    /// the daemons' settings are passed on. `NAME=VALUE` words may precede the program.
    pub fn enter(&self) -> Vec<String> {
        let directory = self.directory.display();
        let nsenter = ["nsenter", "--target", &self.network.0.to_string(), "--net", "--mount", "--uts", "--"]
            .map(ToOwned::to_owned);
        // Clean-up finds the host's processes by these paths in their environment.
        let env = [
            "env".to_owned(),
            "--ignore-environment".to_owned(),
            format!("--chdir={directory}/root"),
            format!("HOME={directory}/root"),
            format!("PATH={directory}/bin:{PATH}"),
        ];
        let settings = std::env::vars_os()
            .map(|(name, value)| format!("{}={}", name.display(), value.display()))
            .filter(|pair| pair.starts_with("QUORATE_MANAGER_") || pair.starts_with("QUORATE_AGENT_"));
        nsenter.into_iter().chain(env).chain(settings).collect()
    }

    /// The CLI in a root shell of this host.
    pub(crate) fn cli(&self) -> Cli {
        Cli { path: "quorate".into(), dir: self.path("/root"), prefix: self.enter() }
    }

    /// A daemon on this host, which logs to `LOG.log` in the host's directory.
    pub fn program(&self, log: &str, words: &[&str]) -> Program {
        let words = self.enter().into_iter().chain(words.iter().map(|word| (*word).to_owned()));
        Program::new(&format!("{log} on {}", self.name), self.directory.join(format!("{log}.log")), words)
    }

    /// Runs a short command on this host.
    ///
    /// # Errors
    /// It fails.
    pub fn run(&self, words: &[&str]) -> Result<()> {
        let enter = self.enter();
        run(&enter.iter().map(String::as_str).chain(words.iter().copied()).collect::<Vec<_>>())
    }

    /// Unplugs the host, then kills its processes, so that its peers hear nothing more.
    ///
    /// # Errors
    /// Its link cannot be changed.
    pub fn power_off(&self) -> Result<()> {
        run(&["ip", "link", "set", &format!("to-{}", self.name), "down"])?;
        sweep::end_processes(&self.directory);
        Ok(())
    }

    /// Where the harness sees a file of the host's `/etc`, `/var/lib` or `/root`.
    pub fn path(&self, on_host: &str) -> PathBuf {
        self.directory.join(on_host.trim_start_matches('/'))
    }
}
