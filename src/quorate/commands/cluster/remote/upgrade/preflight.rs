//! The reasons to refuse an upgrade before any machine changes. Pure.

use semver::Version;

use super::survey::{Service, Survey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::cluster::remote::package::{self, Kind, Package};
use crate::commands::cluster::upgrade::floor;
use crate::commands::cluster::upgrade::observe::Cluster;
use crate::commands::cluster::upgrade::plan::Member;

const MIB: u64 = 1024 * 1024;
/// What must stay free for the manager's log and the tasks.
const SPARE_BYTES: u64 = 256 * MIB;

/// The version that all `packages` have.
pub(super) fn target(packages: &[Package]) -> Result<Version, Failure> {
    let mut target = None;
    for Package { name, contents, .. } in packages {
        let Some(version) = &contents.version else {
            return Err(
                Failure::new(exit::INVALID, format!("cannot read the version of {name}")).hint(package::HINT)
            );
        };
        if let Some(other) = target.replace(version).filter(|other| *other != version) {
            return Err(Failure::new(
                exit::INVALID,
                format!("{name} has version {version}, and another package {other}"),
            )
            .hint("give --package the files of one version only"));
        }
    }
    target.cloned().ok_or_else(|| Failure::new(exit::USAGE, package::HINT))
}

/// The kind of package that replaces the executable of the machine's services.
pub(super) fn installed_kind(survey: &Survey) -> Result<Kind, Failure> {
    let host = &survey.host;
    if survey.services.is_empty() || survey.services.iter().any(|service| service.name().is_empty()) {
        return Err(Failure::new(
            exit::UNAVAILABLE,
            format!("Quorate is not running as a service on {host}"),
        )
        .hint(format!("on {host}: systemctl status 'quorate*'"))
        .hint("start it, or leave the machine out of --ssh"));
    }
    let mut executables: Vec<&str> =
        survey.services.iter().map(|service| service.executable.as_str()).collect();
    executables.dedup();
    match executables[..] {
        ["/usr/bin/quorate"] => Ok(Kind::Deb),
        ["/usr/local/bin/quorate"] => Ok(Kind::Tarball),
        _ => Err(Failure::new(
            exit::INVALID,
            format!("{host} runs {}, which no single package replaces", executables.join(" and ")),
        )
        .hint("upgrade that machine by hand, when quorate cluster upgrade-plan names it")),
    }
}

/// Fails unless there is room for the upload, its unpacked files and a copy of the old executable.
pub(super) fn check_space(survey: &Survey, unpacked_bytes: u64) -> Result<(), Failure> {
    let needed = unpacked_bytes.saturating_mul(3).saturating_add(SPARE_BYTES);
    let Some((free, mount)) = survey.free.iter().find(|(free, _)| *free < needed) else { return Ok(()) };
    let message = format!(
        "{} has {} MiB free on {mount}, but the upgrade needs {} MiB",
        survey.host,
        free / MIB,
        needed / MIB
    );
    Err(Failure::new(exit::ERROR, message).hint("free some disk space there, then repeat this command"))
}

/// Fails unless these are the right machines for upgrading `cluster`, which has certified `keys`.
pub(super) fn check_machines(
    surveys: &[&Survey],
    cluster: &Cluster,
    keys: &[String],
    target: &Version,
) -> Result<(), Failure> {
    for survey in surveys {
        if let Some(foreign) = survey.services.iter().find(|service| !belongs(survey, service, cluster, keys))
        {
            let message =
                format!("{} runs {}, which is not a member of this cluster", survey.host, foreign.name());
            return Err(Failure::new(exit::CONFLICT, message)
                .hint("check --ssh, and the context: quorate context ls"));
        }
    }
    check_executables(surveys, cluster)?;
    check_direction(surveys, cluster, target)?;
    let mut unlisted = Vec::new();
    for member in &cluster.members {
        let hosts: Vec<_> = surveys.iter().filter(|survey| survey.service_of(member).is_some()).collect();
        match hosts[..] {
            [first, second, ..] => {
                let message = format!("{} and {} are both {}", first.host, second.host, member.name);
                return Err(Failure::new(exit::INVALID, message).hint("name each machine once"));
            }
            // Two runs that restart managers thus always share a machine, where one supersedes the other.
            [] if member.is_manager() && member.is_older_than(target) => unlisted.push(member.name.as_str()),
            _ => {}
        }
    }
    if unlisted.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        exit::INVALID,
        format!("--ssh lacks managers that need the upgrade: {}", unlisted.join(", ")),
    )
    .hint("name them too; --limit 1 upgrades only the next machine")
    .hint("quorate cluster remove NAME    if one is gone for good"))
}

/// Names prove nothing, because another cluster may use the same ones.
fn belongs(survey: &Survey, service: &Service, cluster: &Cluster, keys: &[String]) -> bool {
    let has_proof = match (&service.cluster, &service.key) {
        (Some(id), _) => *id == cluster.id,
        (None, Some(key)) => keys.contains(key),
        (None, None) => cluster.node(service.name()).is_some_and(|node| node.hostname == survey.hostname),
    };
    has_proof && cluster.members.iter().any(|member| service.runs(member))
}

/// The cluster knows only what its members last reported. The installed file is what a reboot would start.
fn check_executables(surveys: &[&Survey], cluster: &Cluster) -> Result<(), Failure> {
    let has_old_executable = |member: &&Member| {
        let services = surveys.iter().filter_map(|survey| survey.service_of(member));
        services.flat_map(|service| service.running.iter().chain(&service.installed)).any(floor::is_below)
    };
    floor::refuse(&Vec::from_iter(cluster.members.iter().filter(has_old_executable)))
}

fn check_direction(surveys: &[&Survey], cluster: &Cluster, target: &Version) -> Result<(), Failure> {
    let managers =
        cluster.managers().map(|member| (member.name.as_str(), Version::parse(&member.version).ok()));
    let services = surveys.iter().flat_map(|survey| &survey.services);
    let listed =
        services.map(|service| (service.name(), service.running.clone().max(service.installed.clone())));
    let mut known = managers.chain(listed).filter_map(|(name, version)| Some((name, version?)));
    let Some((name, newer)) = known.find(|(_, version)| version > target) else { return Ok(()) };
    Err(Failure::new(exit::INVALID, format!("{target} would be a downgrade, because {name} has {newer}"))
        .hint("give --package a newer version; docs/operate/upgrades.md shows how to go back"))
}
