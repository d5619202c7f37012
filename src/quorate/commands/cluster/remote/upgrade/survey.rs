//! What runs on a machine, according to `survey.sh`.

use quorate_pki::Certificate;
use semver::Version;

use super::health::Baseline;
use crate::commands::cluster::remote::facts::Facts;
use crate::commands::cluster::upgrade::plan::Member;

#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    /// The destination for `ssh`.
    pub(super) host: String,
    pub(super) hostname: String,
    /// The run of the command that may change the machine.
    pub(super) claim: String,
    /// Whether dpkg was interrupted while it installed Quorate.
    pub(super) is_half_installed: bool,
    /// Free bytes and mount points of the file systems that an upgrade writes to.
    pub(super) free: Vec<(u64, String)>,
    /// Those that run, or that an upgrade has left stopped.
    pub(super) services: Vec<Service>,
}

/// A systemd unit with a manager, an agent or both.
#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    pub(super) unit: String,
    pub(super) pid: Option<String>,
    pub(super) executable: String,
    pub(super) running: Option<Version>,
    pub(super) installed: Option<Version>,
    pub(super) network_daemon: Option<Version>,
    pub(super) manager: Option<String>,
    pub(super) manager_dir: Option<String>,
    /// The ID of the manager's cluster.
    pub(super) cluster: Option<String>,
    pub(super) agent: Option<String>,
    /// The directory that `doctor` examines.
    pub(super) node_dir: Option<String>,
    /// The ID of the key in its certificate.
    pub(super) key: Option<String>,
    /// Present from its restart until it has been found healthy.
    pub(super) baseline: Option<Baseline>,
}

/// Parses the output of `quorate --version`.
pub(super) fn version(output: &str) -> Option<Version> {
    output.split_whitespace().nth(1)?.parse().ok()
}

impl Survey {
    pub(super) fn parse(host: &str, output: &str) -> Self {
        let machine = Facts(output.to_owned());
        let free = machine.all("free").into_iter().filter_map(|line| {
            let (kibibytes, mount) = line.split_once(' ')?;
            Some((kibibytes.parse::<u64>().ok()?.saturating_mul(1024), mount.to_owned()))
        });
        let services = output.split("\n\n").skip(1).map(Service::parse);
        Self {
            host: host.to_owned(),
            hostname: machine.get("hostname").unwrap_or_default().to_owned(),
            claim: machine.get("claim").unwrap_or_default().to_owned(),
            is_half_installed: matches!(
                machine.get("dpkg"),
                Some("half-installed" | "unpacked" | "half-configured")
            ),
            free: free.collect(),
            services: services
                .filter(|service| service.pid.is_some() || service.baseline.is_some())
                .collect(),
        }
    }

    pub(super) fn service_of(&self, member: &Member) -> Option<&Service> {
        self.services.iter().find(|service| service.runs(member))
    }

    pub(super) fn has_installed(&self, target: &Version) -> bool {
        self.services.iter().any(|service| service.installed.as_ref() == Some(target))
    }

    pub(super) fn is_older_than(&self, target: &Version) -> bool {
        self.services.iter().any(|service| !service.has_reached(target))
    }
}

impl Service {
    fn parse(paragraph: &str) -> Self {
        let facts = Facts(paragraph.to_owned());
        let text = |key: &str| facts.get(key).map(str::to_owned);
        let certificate = Certificate::from_pem(&facts.all("certificate").join("\n")).ok();
        let running = facts.get("running").and_then(version);
        let running_version = running.as_ref().map(Version::to_string);
        let baseline = facts
            .get("baseline")
            .and_then(|json| serde_json::from_str::<Baseline>(json).ok())
            .filter(|baseline| running.is_none() || baseline.unless_running != running_version);
        Self {
            unit: text("unit").unwrap_or_default(),
            pid: text("pid"),
            executable: text("executable").unwrap_or_default(),
            running,
            installed: facts.get("installed").and_then(version),
            network_daemon: facts.get("network").and_then(version),
            manager: text("manager"),
            manager_dir: text("manager-dir"),
            cluster: text("cluster"),
            agent: text("agent"),
            node_dir: text("node-dir").or_else(|| text("agent-dir")),
            key: certificate.and_then(|certificate| certificate.identity).map(|identity| identity.id),
            baseline,
        }
    }

    /// Empty until it has opened its data.
    pub(super) fn name(&self) -> &str {
        self.manager.as_deref().or(self.agent.as_deref()).unwrap_or_default()
    }

    pub(super) fn runs(&self, member: &Member) -> bool {
        let own = if member.is_manager() { &self.manager } else { &self.agent };
        own.as_ref() == Some(&member.name)
    }

    pub(super) fn has_reached(&self, target: &Version) -> bool {
        self.running.as_ref() == Some(target)
    }

    /// Its baseline, if an earlier run restarted it and ended before it was found healthy.
    pub(super) fn unverified(&self, target: &Version) -> Option<&Baseline> {
        self.baseline.as_ref().filter(|_| self.has_reached(target))
    }
}
