//! Runs `quorate doctor` on a machine before and after it becomes a node.

use std::path::Path;
use std::time::Duration;

use quorate_base::Clock;
use quorate_wire::api::merge_settings;
use quorate_wire::common::NetworkSettings;
use serde::Deserialize;

use super::args::SshArgs;
use super::machine::{Machine, remote_failure};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::node_flags::SetupArgs;

/// How long a new node may take to connect to the others.
const SETTLE: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(500);

/// One line of `doctor`'s output.
#[derive(Debug, Deserialize)]
pub(super) struct Check {
    pub(super) name: String,
    result: String,
    detail: String,
}

impl Check {
    pub(super) fn has_failed(&self) -> bool {
        self.result == "failed"
    }

    /// A node that is ready has reached its cluster. One manager that it cannot reach may be down, and is perhaps the
    /// one that it replaces.
    fn is_fault_of_node(&self) -> bool {
        self.has_failed() && !self.name.starts_with("manager ")
    }

    /// `doctor` passes a machine that cannot have synchronous volumes, but whoever sets it up should know.
    fn deserves_warning(&self) -> bool {
        let lacks_drbd = self.name == "synchronous volumes" && self.detail.starts_with("not possible");
        self.result != "ok" || lacks_drbd
    }

    pub(super) fn line(&self) -> String {
        format!("{}: {}", self.name, self.detail)
    }
}

/// The prerequisites that apply to a future node. Without a node, `doctor` assumes the default settings, so its
/// findings count only where the node will have those.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Needs {
    engine: bool,
    overlay: bool,
    manager_ports: bool,
}

impl Needs {
    /// `network` is the cluster's settings, if they are known.
    pub(super) fn of(
        setup: &SetupArgs,
        ssh: &SshArgs,
        network: Option<&NetworkSettings>,
        is_manager: bool,
    ) -> Self {
        let options = &setup.options;
        let runs_containers =
            options.runtimes.is_empty() || options.runtimes.iter().any(|name| name == "docker");
        let sets = |table: &str| options.settings.iter().any(|(key, _)| key.starts_with(table));
        let has_own_engine =
            options.docker_socket.is_some() || sets("agent.docker.") || sets("agent.runtimes");
        let has_own_network = ssh.forwards("port") || sets("agent.network.");
        Self {
            engine: !options.dedicated && runs_containers && !has_own_engine,
            overlay: !options.dedicated && !has_own_network && network.is_some_and(is_default_overlay),
            manager_ports: is_manager && !ssh.forwards("port") && !sets("manager."),
        }
    }

    /// `doctor` only warns of closed ports, because it does not know what the machine will become.
    fn is_unmet(&self, check: &Check) -> bool {
        match check.name.as_str() {
            "firewall (manager)" => self.manager_ports,
            "firewall (tunnel)" => self.overlay,
            name if name.starts_with("docker") => self.engine && check.has_failed(),
            _ => self.overlay && check.has_failed(),
        }
    }
}

fn is_default_overlay(settings: &NetworkSettings) -> bool {
    let layout = |settings: &NetworkSettings| {
        (
            settings.is_wireguard(),
            settings.tunnel_port,
            settings.task_range.clone(),
            settings.service_range.clone(),
        )
    };
    let defaults = merge_settings(None, &NetworkSettings::default()).unwrap_or_default();
    settings.is_overlay() && layout(settings) == layout(&defaults)
}

pub(super) async fn doctor(machine: &Machine<'_>, data_dir: Option<&Path>) -> Result<Vec<Check>, Failure> {
    let data_dir = data_dir.map(|dir| format!("--data-dir={}", dir.display()));
    let words: Vec<&str> = std::iter::once("doctor").chain(data_dir.as_deref()).collect();
    let printed = machine.attempt(&words, "").await?;
    if printed.stdout.is_empty() {
        return Err(remote_failure(machine.host(), &printed.stderr));
    }
    let checks = printed.stdout.lines().map(serde_json::from_str);
    checks.collect::<Result<_, _>>().map_err(|error| machine.unexpected(&error))
}

/// Fails if the machine lacks something that the node will need.
pub(super) async fn before(machine: &Machine<'_>, setup: &SetupArgs, needs: &Needs) -> Result<(), Failure> {
    // An existing node may be stopped, and repeating the command is what starts it.
    if machine.was_node() {
        return Ok(());
    }
    let mut missing = doctor(machine, setup.dir.data_dir.as_deref()).await?;
    missing.retain(|check| needs.is_unmet(check));
    if missing.is_empty() {
        return Ok(());
    }
    let failure =
        Failure::new(exit::INVALID, format!("{} lacks what a node needs; it was not set up", machine.host()));
    let failure = missing.iter().map(Check::line).fold(failure, Failure::detail);
    let failure = failure.hint("provide what is listed above on that machine, then repeat this command");
    let lacks_engine = missing.iter().any(|check| check.name == "docker");
    Err(if lacks_engine {
        failure.hint("for a node without containers, add --runtime process")
    } else {
        failure
    })
}

/// Waits until the node passes every check, and reports its warnings.
pub(super) async fn after(machine: &Machine<'_>, setup: &SetupArgs) -> Result<(), Failure> {
    machine.announce("checking the node");
    let clock = Clock::system();
    let started = clock.monotonic();
    loop {
        let checks = doctor(machine, setup.dir.data_dir.as_deref()).await?;
        let failed: Vec<String> =
            checks.iter().filter(|check| check.is_fault_of_node()).map(Check::line).collect();
        if failed.is_empty() {
            let warnings = checks.iter().filter(|check| check.deserves_warning());
            warnings.for_each(|check| machine.announce(&format!("warning: {}", check.line())));
            return Ok(());
        }
        if clock.monotonic().since(started) >= SETTLE {
            let failure = Failure::new(
                exit::ERROR,
                format!("{} is a node now, but it fails its checks", machine.host()),
            );
            return Err(failed
                .into_iter()
                .fold(failure, Failure::detail)
                .hint("quorate doctor    run it on that machine to repeat the checks"));
        }
        clock.sleep(RETRY).await;
    }
}

/// Adds `doctor`'s findings to the failure of a node that did not become ready.
pub(super) async fn explain(machine: &Machine<'_>, setup: &SetupArgs, failure: Failure) -> Failure {
    let is_timeout_there = failure.exit == exit::UNAVAILABLE && failure.is_remote;
    if !is_timeout_there {
        return failure;
    }
    let checks = doctor(machine, setup.dir.data_dir.as_deref()).await.unwrap_or_default();
    checks.iter().filter(|check| check.has_failed()).map(Check::line).fold(failure, Failure::detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::cluster::ClusterCommand;
    use crate::commands::{Command, parse};

    fn needs(flags: &str, network: NetworkSettings) -> (bool, bool) {
        let line = format!("quorate cluster join --ssh m2 {flags}");
        let words: Vec<_> = line.split_whitespace().map(Into::into).collect();
        let Command::Cluster(ClusterCommand::Join(args)) = parse::from_words(&words).unwrap().command else {
            panic!("not a join");
        };
        let needs = Needs::of(&args.setup, &args.ssh, Some(&merge_settings(None, &network).unwrap()), false);
        (needs.engine, needs.overlay)
    }

    #[test]
    fn a_machine_without_drbd_is_set_up_with_a_warning() {
        let check = |detail: &str| Check {
            name: "synchronous volumes".to_owned(),
            result: "ok".to_owned(),
            detail: detail.to_owned(),
        };
        let lacking = check("not possible, because its kernel has no DRBD module");
        assert!(lacking.deserves_warning() && !lacking.is_fault_of_node());
        assert!(!check("DRBD is installed").deserves_warning());
    }

    #[test]
    fn only_what_the_node_will_use_is_required() {
        let overlay = || NetworkSettings { mode: "overlay".into(), ..Default::default() };
        assert_eq!(needs("", overlay()), (true, true));
        assert_eq!(needs("--runtime process", overlay()), (false, true));
        assert_eq!(needs("--docker-socket /run/podman.sock", overlay()), (false, true));
        assert_eq!(needs("--dedicated", overlay()), (false, false));
        assert_eq!(needs("", NetworkSettings { mode: "off".into(), ..overlay() }), (true, false));
        assert_eq!(
            needs("", NetworkSettings { task_range: "10.9.0.0/16".into(), ..overlay() }),
            (true, false)
        );
    }
}
