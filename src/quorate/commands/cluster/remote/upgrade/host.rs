//! What an upgrade does on one machine.

use std::path::Path;

use quorate_daemon_shared::quoted;
use semver::Version;

use super::health::Baseline;
use super::preflight;
use super::survey::{self, Service, Survey};
use super::way_back::WayBack;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::cluster::remote::checkup::{self, Check};
use crate::commands::cluster::remote::machine::{Installation, Machine};
use crate::commands::cluster::remote::package::{self, Package};

/// Holds the previous executable, the script that puts it back, and the baselines of unverified services.
pub(super) const STATE_DIR: &str = "/var/lib/quorate-upgrade";

pub(super) struct Host<'a> {
    pub(super) machine: Machine<'a>,
    pub(super) survey: Survey,
    pub(super) package: Package,
    /// Identifies this run of the command.
    run_id: String,
    /// The package's path there, from its upload until its installation begins.
    upload: Option<String>,
}

async fn survey(machine: &Machine<'_>) -> Result<Survey, Failure> {
    let printed = machine.run_in_turn(include_str!("survey.sh"), &[STATE_DIR]).await?;
    if !printed.succeeded {
        return Err(
            Failure::new(exit::ERROR, format!("cannot examine {}", machine.host())).detail(printed.stderr)
        );
    }
    Ok(Survey::parse(machine.host(), &printed.stdout))
}

impl<'a> Host<'a> {
    /// Finds the machine's services and chooses its package. Changes nothing.
    pub(super) async fn examine(
        machine: Machine<'a>,
        packages: &[Package],
        run_id: &str,
    ) -> Result<Self, Failure> {
        let survey = survey(&machine).await?;
        let was_restarted = survey.services.iter().any(|service| service.baseline.is_some());
        let way_back = was_restarted.then(|| WayBack::Unknown.describe(&[machine.host()], None));
        let kind = preflight::installed_kind(&survey)
            .map_err(|failure| way_back.into_iter().fold(failure, Failure::detail))?;
        let package = package::choose(packages, machine.host(), machine.architecture(), &[kind])?.clone();
        Ok(Self { machine, survey, package, run_id: run_id.to_owned(), upload: None })
    }

    /// Uploads the package, and checks that it can be installed and that its executable runs there.
    pub(super) async fn stage(&mut self, target: &Version) -> Result<(), Failure> {
        let name = &self.package.name;
        self.machine.announce(&format!("checking {name}"));
        let path = self.upload.insert(self.machine.upload(&self.package).await?);
        let found = self.machine.run_installer(Installation::Check, &self.package, path).await?;
        if survey::version(&found).as_ref() == Some(target) {
            return Ok(());
        }
        Err(Failure::new(
            exit::INVALID,
            format!("{name} claims version {target}, but contains {}", found.trim()),
        )
        .hint(package::HINT))
    }

    pub(super) const fn is_staged(&self) -> bool {
        self.upload.is_some()
    }

    pub(super) async fn discard_upload(&self) {
        if let Some(path) = &self.upload {
            // A later upload deletes what this leaves behind.
            let _ = self.machine.ssh.run(r#"rm -f "$1" "${1%/*}/log"; rmdir "${1%/*}""#, &[path]).await;
        }
    }

    /// Waits for any step of another run, and keeps that run from taking a further one.
    pub(super) async fn claim(&self) -> Result<(), Failure> {
        self.change("begin the upgrade", &["claim"]).await
    }

    /// Examines the machine again. Fails if this run has lost its claim.
    pub(super) async fn refresh(&mut self) -> Result<(), Failure> {
        self.survey = survey(&self.machine).await?;
        if self.survey.claim == self.run_id { Ok(()) } else { Err(self.superseded()) }
    }

    /// The present state of `unit`.
    pub(super) async fn service(&mut self, unit: &str) -> Result<Service, Failure> {
        self.refresh().await?;
        let found = self.survey.services.iter().find(|service| service.unit == unit);
        Ok(found.cloned().unwrap_or_else(|| Service { unit: unit.to_owned(), ..Service::default() }))
    }

    /// Saves the executable that `service` runs, with a script that puts it back.
    pub(super) async fn keep_previous(&self, service: &Service, cluster_version: u32) -> Result<(), Failure> {
        let services = &self.survey.services;
        let units: Vec<&str> = services.iter().map(|one| one.unit.as_str()).collect();
        let manager_dirs: Vec<&str> = services.iter().filter_map(|one| one.manager_dir.as_deref()).collect();
        let managers: Vec<&str> = services.iter().filter_map(|one| one.manager.as_deref()).collect();
        let script = format!(
            "state={STATE_DIR}\nexecutable={}\nunits={}\nmanagers={}\nmanager_dirs={}\n\
             cluster_version={cluster_version}\n{}",
            quoted(&service.executable),
            quoted(&units.join("\n")),
            quoted(&managers.join("\n")),
            quoted(&manager_dirs.join("\n")),
            include_str!("roll-back.sh"),
        );
        self.change("keep the old executable", &["keep", service.pid.as_deref().unwrap_or("0"), &script])
            .await
    }

    /// Installs the staged package, which restarts nothing.
    pub(super) async fn install(&mut self) -> Result<(), Failure> {
        // From here on the installer deletes the upload, because it may outlive this command.
        let Some(path) = self.upload.take() else { return Ok(()) };
        self.machine.announce(&format!("installing {}", self.package.name));
        self.machine.run_installer(Installation::Upgrade, &self.package, &path).await.map(drop)
    }

    /// Makes a later run verify `service` if a reboot or a crash starts the new version before this run does.
    pub(super) async fn record(&self, service: &Service, mut baseline: Baseline) -> Result<(), Failure> {
        baseline.unless_running = service.running.as_ref().map(Version::to_string);
        let baseline = serde_json::json!(baseline).to_string();
        self.change("record the service's health", &["record", service.unit.as_str(), baseline.as_str()])
            .await
    }

    pub(super) async fn restart(&self, unit: &str, baseline: &Baseline) -> Result<(), Failure> {
        self.machine.announce(&format!("restarting {unit}"));
        let baseline = serde_json::json!(baseline).to_string();
        self.change(&format!("restart {unit}"), &["restart", unit, &baseline]).await
    }

    /// Records that `unit` was found healthy.
    pub(super) async fn accept(&self, unit: &str) -> Result<(), Failure> {
        self.change("record the upgrade", &["accept", unit]).await
    }

    /// The checks of `doctor`, which has none for a manager that is not part of a node.
    pub(super) async fn checks(&self, service: &Service) -> Result<Vec<Check>, Failure> {
        let Some(dir) = &service.node_dir else { return Ok(Vec::new()) };
        checkup::doctor(&self.machine, Some(Path::new(dir))).await
    }

    pub(super) async fn passed_checks(&self, service: &Service) -> Result<Vec<String>, Failure> {
        let checks = self.checks(service).await?;
        Ok(checks.into_iter().filter(|check| !check.has_failed()).map(|check| check.name).collect())
    }

    async fn change(&self, purpose: &str, step: &[&str]) -> Result<(), Failure> {
        let arguments = [&[STATE_DIR, self.run_id.as_str()], step].concat();
        let printed = self.machine.run_in_turn(include_str!("change.sh"), &arguments).await?;
        match printed.stdout.trim() {
            _ if printed.succeeded => Ok(()),
            "superseded" => Err(self.superseded()),
            _ => Err(Failure::new(exit::FAILED, format!("cannot {purpose} on {}", self.machine.host()))
                .detail(printed.stderr)
                .hint("repeating this command resumes the upgrade")),
        }
    }

    fn superseded(&self) -> Failure {
        let message = format!(
            "another upgrade has taken over {}, or it was rebooted or rolled back",
            self.machine.host()
        );
        Failure::new(exit::CONFLICT, message).hint("if no other upgrade is running, repeat this command")
    }
}
