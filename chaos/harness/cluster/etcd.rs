//! A three-member etcd cluster on the same disk and network as the managers, for comparison.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::harness::clients::etcd::{Etcd, MemberStatus};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::cluster::stop_all;
use crate::harness::faults::disk::Disk;
use crate::harness::system::ports;
use crate::harness::system::process::{Process, Program, find_on_path};
use crate::harness::term::Note;
use crate::harness::wait::{Poll, until};

/// Members.
const MEMBERS: usize = 3;
/// Ports for clients and for members, where each has an address of its own.
const DOCUMENTED: [u16; 2] = [2379, 2380];

/// Heartbeat and election timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// Etcd's defaults: heartbeat 100 ms, election 1000 ms.
    Defaults,
    /// Matches Quorate, which waits at least 300 ms for a silent leader.
    Tuned,
}

impl Timing {
    /// A description of the settings.
    pub const fn summary(self) -> &'static str {
        match self {
            Self::Defaults => "defaults, heartbeat 100 ms, election 1000 ms",
            Self::Tuned => "tuned as ours: heartbeat 40 ms, election 300 ms",
        }
    }

    /// Command-line flags; none for the defaults.
    fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Defaults => &[],
            Self::Tuned => &["--heartbeat-interval=40", "--election-timeout=300"],
        }
    }
}

/// One member.
#[derive(Debug)]
pub struct Member {
    /// Its process.
    pub process: Process,
    /// A connection to it.
    pub api: Etcd,
    /// Its data directory.
    pub data: PathBuf,
}

/// The etcd processes. Dropping it kills them.
#[derive(Debug)]
pub struct EtcdCluster {
    /// The members.
    pub members: Vec<Member>,
    /// Heartbeat and election timeouts.
    pub timing: Timing,
    /// Its version; empty before it was ready for the first time.
    pub version: String,
    /// The members' fault-injecting disks, if mounted.
    pub disks: Vec<Disk>,
}

impl EtcdCluster {
    /// Configures members on `hosts` with data under `directory`, which the caller removes. Starts nothing.
    ///
    /// # Errors
    /// Etcd is not installed, or files or ports cannot be set up.
    pub fn configure(directory: &Path, timing: Timing, hosts: &Hosts) -> Result<Self> {
        let program = find()?;
        std::fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let mut places = Vec::new();
        for index in 0..MEMBERS {
            let url = |port| match hosts.addresses.get(index) {
                Some(address) => Ok(format!("http://{address}:{port}")),
                None => ports::any().map(|port| format!("http://127.0.0.1:{port}")),
            };
            places.push((format!("e{}", index + 1), url(DOCUMENTED[0])?, url(DOCUMENTED[1])?));
        }
        let peers: Vec<String> = places.iter().map(|(name, _, peer)| format!("{name}={peer}")).collect();
        let members = places
            .iter()
            .enumerate()
            .map(|(index, (name, client, peer))| {
                let data = directory.join(name);
                let args = [
                    format!("--name={name}"),
                    format!("--data-dir={}", data.display()),
                    format!("--listen-client-urls={client}"),
                    format!("--advertise-client-urls={client}"),
                    format!("--listen-peer-urls={peer}"),
                    format!("--initial-advertise-peer-urls={peer}"),
                    format!("--initial-cluster={}", peers.join(",")),
                ];
                let program = Program {
                    name: format!("etcd {name}"),
                    path: program.clone(),
                    args: args.iter().map(Into::into).chain(timing.flags().iter().map(Into::into)).collect(),
                    log: directory.join(format!("{name}.log")),
                };
                let process = Process::new(hosts.program(index, program));
                Ok(Member { process, api: Etcd::new(name, client)?, data })
            })
            .collect::<Result<_>>()?;
        Ok(Self { members, timing, version: String::new(), disks: Vec::new() })
    }

    /// Starts all members without waiting for readiness.
    ///
    /// # Errors
    /// When one cannot be started.
    pub fn start(&mut self) -> Result<()> {
        self.members.iter_mut().try_for_each(|member| member.process.start().map(drop))
    }

    /// Waits until all running members follow one leader. Returns its index and status.
    ///
    /// # Errors
    /// `limit` expires, or a member exits.
    pub async fn ready(&mut self, limit: Duration, note: &Note) -> Result<(usize, MemberStatus)> {
        let (index, seen) = until("etcd to be ready", limit, async || {
            self.members.iter_mut().try_for_each(|member| member.process.must_run())?;
            Ok(self.agreed_leader().await.map_or_else(Poll::NotYet, Poll::Done).noted(note))
        })
        .await?;
        self.version.clone_from(&seen.version);
        Ok((index, seen))
    }

    async fn agreed_leader(&self) -> Result<(usize, MemberStatus), String> {
        let mut seen = Vec::new();
        for (index, member) in self.members.iter().enumerate() {
            if member.process.pid().is_some() {
                let status = member.api.status().await;
                seen.push((index, status.map_err(|_| format!("{} does not respond", member.api.name))?));
            }
        }
        let leads = seen.iter().find(|(_, own)| own.leader == own.member && own.leader != 0);
        let (index, leader) = leads.cloned().ok_or_else(|| "no member leads".to_owned())?;
        let misrouted = |other: &MemberStatus| other.leader != leader.member || other.term != leader.term;
        if seen.iter().any(|(_, other)| misrouted(other)) {
            return Err("not all members follow the leader yet".to_owned());
        }
        Ok((index, leader))
    }

    /// Stops all members.
    ///
    /// # Errors
    /// A process cannot be stopped.
    pub async fn stop(&mut self) -> Result<()> {
        stop_all(self.members.iter_mut().map(|member| &mut member.process).collect()).await
    }
}

/// Where the executable is.
fn find() -> Result<PathBuf> {
    find_on_path("etcd").context(
        "there is no etcd on the PATH to measure against; install it (Debian: apt-get install etcd-server), or \
         measure without: --parts placement,fleet",
    )
}
