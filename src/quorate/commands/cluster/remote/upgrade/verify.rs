//! Waits until a restarted service has stayed healthy for a while.

use std::time::Duration;

use semver::Version;

use super::api;
use super::health::{self, Baseline, Fate};
use super::host::{Host, STATE_DIR};
use super::survey::Service;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::cluster::upgrade::blocked_by;
use crate::commands::cluster::upgrade::plan::Member;

/// Twice the default node lease, so that a node that has lost its leader is seen to go down.
const STABLE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(1);

pub(super) struct Verification<'a> {
    pub(super) context: &'a Context,
    pub(super) target: &'a Version,
    pub(super) service: &'a Service,
    pub(super) baseline: &'a Baseline,
    pub(super) unlock_key: Option<&'a str>,
}

#[derive(Default)]
struct Findings {
    problems: Vec<String>,
    restarted_tasks: Vec<String>,
    members: Vec<Member>,
}

impl Verification<'_> {
    pub(super) async fn run(&self, host: &mut Host<'_>) -> Result<(), Failure> {
        let name = self.service.name();
        host.machine.announce(&format!("waiting until {name} is healthy"));
        let clock = &self.context.clock;
        let began = clock.monotonic();
        let restarted_tasks = loop {
            let findings = self.attempt(host).await?;
            if findings.problems.is_empty() {
                break findings.restarted_tasks;
            }
            if clock.monotonic().since(began) >= self.context.wait_timeout() {
                return Err(self.unhealthy(host.machine.host(), findings.problems));
            }
            clock.sleep(POLL).await;
        };
        host.accept(&self.service.unit).await?;
        if restarted_tasks.is_empty() {
            return Ok(());
        }
        // The same could happen on every other machine, so the operator decides.
        let failure =
            Failure::new(exit::FAILED, format!("{name} is healthy, but tasks restarted during its upgrade"))
                .hint("quorate task inspect TASK    show why")
                .hint("repeat this command to go on with the other machines");
        Err(restarted_tasks.into_iter().fold(failure, Failure::detail))
    }

    /// Watches the service until it has a problem, or has had none for [`STABLE`].
    async fn attempt(&self, host: &mut Host<'_>) -> Result<Findings, Failure> {
        let earlier = host.service(&self.service.unit).await?;
        let clock = &self.context.clock;
        let mut healthy_since = None;
        let mut findings = loop {
            let findings = match self.ask_managers().await {
                Err(outage) if outage.exit == exit::UNAVAILABLE => {
                    Findings { problems: vec![outage.message().to_owned()], ..Findings::default() }
                }
                result => result?,
            };
            let now = clock.monotonic();
            if !findings.problems.is_empty() || now.since(*healthy_since.get_or_insert(now)) >= STABLE {
                break findings;
            }
            clock.sleep(POLL).await;
        };
        if findings.problems.is_empty() {
            let checks = host.checks(self.service).await?;
            let broken = checks
                .iter()
                .filter(|check| check.has_failed() && self.baseline.checks.contains(&check.name));
            for check in broken {
                // The service is not at fault, and stays unverified until a later run.
                let peer = health::lost_peer(&check.name, self.service, &findings.members);
                if let Some(failure) = peer.and_then(blocked_by) {
                    return Err(failure);
                }
                findings.problems.push(check.line());
            }
        }
        let now = host.service(&self.service.unit).await?;
        findings.problems.extend(health::process_problem(&earlier, &now, self.target));
        Ok(findings)
    }

    async fn ask_managers(&self) -> Result<Findings, Failure> {
        let cluster = api::observe(self.context).await?;
        let may_be_locked = cluster.managers().any(|manager| manager.problem.is_some());
        if let Some(key) = self.unlock_key.filter(|_| may_be_locked) {
            api::unlock(self.context, key).await?;
        }
        let tasks = api::tasks(self.context, self.service, &self.baseline.tasks).await?;
        Ok(Findings {
            problems: self.baseline.problems(self.service, &cluster, &tasks, self.target),
            restarted_tasks: self.baseline.tasks_that_are(Fate::Restarted, &tasks),
            members: cluster.members,
        })
    }

    fn unhealthy(&self, host: &str, problems: Vec<String>) -> Failure {
        let unit = &self.service.unit;
        let failure = Failure::new(
            exit::FAILED,
            format!("{} is not healthy after its upgrade", self.service.name()),
        )
        .hint(format!("see journalctl -u {unit} on {host}, fix the cause, and repeat this command"))
        .hint(format!(
            "to accept its tasks and checks as they are, first delete {STATE_DIR}/{unit}.baseline there"
        ));
        problems.into_iter().fold(failure, Failure::detail)
    }
}
