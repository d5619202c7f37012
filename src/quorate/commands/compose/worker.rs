//! `source-worker`: deploys a commit that an agent has checked out, as `compose up` would.

mod approval;
mod checkout;
mod deploy;
mod findings;
mod outcome;
mod permissions;
mod unfetched;

use std::io::Read as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{OsStr, Resettable};
use clap::{Args as _, FromArgMatches as _};
use prost::Message as _;
use quorate_base::format_duration;
use quorate_pki::Mode;
use quorate_wire::agent::{SourceBasis, SourceDeployment, SourceFault, SourceOutcome, SourceWork};
use quorate_wire::api::{
    ListStackRevisionsRequest, RollbackStackRequest, ServiceVerdict, StackOrigin, StackRevision,
};
use quorate_wire::common::{ApprovalRequest, SourceMemory};
use quorate_wire::status::Reason;

use self::deploy::{Attempt, Ending};
use self::outcome::Aftermath;
use super::deployed::Stack;
use super::follow::{self, Follow, Goal};
use super::rollback;
use crate::cli::context::Context;
use crate::cli::contexts_file::Saved;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::cli::wait::{has_reason, poll};
use crate::cli::{exit, redact, stacks};
use crate::render::Style;

/// The time limit of one call, which outlasts an election.
const CALL_LIMIT: Duration = Duration::from_secs(30);
/// How long a manager may take to learn of the run's token.
const TOKEN_LIMIT: Duration = Duration::from_secs(10);
/// With the calls that precede it, this stays within the five minutes that the agent allows.
const RESTORE_LIMIT: Duration = Duration::from_secs(220);

/// Together with [`RESTORE_LIMIT`], this stays within those five minutes too.
const LEFTOVER_LIMIT: Duration = Duration::from_secs(60);

/// Succeeds if it has written an outcome, whichever that is.
pub(crate) fn main() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            say(&failure.to_text(Style::plain()));
            ExitCode::from(failure.exit)
        }
    }
}

fn serve() -> Result<(), Failure> {
    let misuse = || {
        Failure::new(exit::USAGE, "source-worker is run by an agent, and reads its work from standard input")
    };
    let mut input = Vec::new();
    std::io::stdin().read_to_end(&mut input).map_err(|_| misuse())?;
    let work = SourceWork::decode(input.as_slice()).map_err(|_| misuse())?;
    let deployment = work.deployment.as_ref().ok_or_else(misuse)?;
    let wanted = checkout::wanted_submodules(&work, deployment);
    if !wanted.is_empty() {
        return unfetched::ask_for(&work, &wanted);
    }
    let memory = deployment.basis.as_ref().and_then(|basis| basis.memory.as_ref());
    // A plan may show the decrypted values of the deployed commit, even if this one has none.
    if memory.is_none_or(|memory| memory.exposes_decrypted || memory.deployed.is_empty()) {
        redact::hide_earlier_text();
    }
    let runtime = crate::cli::runtime()?;
    let outcome = runtime.block_on(async {
        match connect(&work, deployment) {
            Ok(context) => Box::pin(Worker { context, work: &work, deployment }.run()).await,
            Err(failure) => outcome::of(&failure.local(), &Aftermath::Unknown),
        }
    });
    // Blocking work that has outlasted the time limit must not delay the exit.
    runtime.shutdown_background();
    std::fs::write(&work.outcome_file, outcome.encode_to_vec())
        .map_err(|error| Failure::new(exit::ERROR, format!("cannot write {}: {error}", work.outcome_file)))
}

/// Uses no variable, saved context or credential of the node.
fn connect(work: &SourceWork, deployment: &SourceDeployment) -> Result<Context, Failure> {
    let command = Global::augment_args(clap::Command::new("quorate"));
    let mut global = command
        .mut_args(|arg| arg.env(Resettable::<OsStr>::Reset))
        .try_get_matches_from(["quorate", "--no-input", "--progress=plain", "--color=never"])
        .and_then(|matches| Global::from_arg_matches(&matches))
        .map_err(|error| Failure::new(exit::ERROR, error.to_string()))?;
    // The worker's own limits end every wait. One that ended by itself would look like an outage.
    global.timeout = Some(Duration::from_millis(deployment.timeout_ms) + RESTORE_LIMIT);
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let mode = if deployment.cluster_ca_pem.is_empty() { Mode::PlaintextAnywhere } else { Mode::Mtls };
    let saved = Saved {
        managers: deployment.managers.clone(),
        namespace: Some(work.namespace.clone()),
        security: Some(mode.to_string()),
        ca: given(&deployment.cluster_ca_pem),
        token: given(&deployment.api_token),
        // The list is complete, and the node's own manager may be out of reach at the address that it advertises.
        balanced: true,
        ..Saved::default()
    };
    if saved.managers.is_empty() {
        return Err(Failure::new(exit::ERROR, "the run names no manager"));
    }
    let mut context = Context::connect(global, &saved, None)?;
    context.client = context.client.with_deadline(CALL_LIMIT);
    Ok(context)
}

struct Worker<'a> {
    context: Context,
    work: &'a SourceWork,
    deployment: &'a SourceDeployment,
}

impl Worker<'_> {
    async fn run(&self) -> SourceOutcome {
        let deadline = tokio::time::sleep(self.limit());
        let before = match self.revisions().await {
            Ok(revisions) => revisions.first().map_or(0, |newest| newest.number),
            Err(failure) => return outcome::of(&failure, &Aftermath::Unknown),
        };
        let mut attempt = Attempt::default();
        let deployed = tokio::select! {
            biased;
            deployed = Box::pin(self.deploy(&mut attempt)) => deployed,
            () = deadline => Err(Box::pin(self.explain_timeout()).await),
        };
        match deployed {
            Ok(Ending::InEffect) => outcome::of_success(&attempt, self.memory()),
            Ok(Ending::NeedsApproval(approval)) => Box::pin(self.await_approval(approval, before)).await,
            Err(failure) => Box::pin(self.fail(failure, &attempt, before)).await,
        }
    }

    /// The wait may be long, so what an unfinished run has changed stays only if it becomes healthy.
    async fn await_approval(&self, approval: ApprovalRequest, before: u32) -> SourceOutcome {
        if Box::pin(self.has_healthy_leftovers()).await {
            return outcome::of_approval(approval, self.memory());
        }
        match Box::pin(self.settle(before)).await {
            Aftermath::NotRestored(failure) => outcome::of(&failure, &Aftermath::Unknown),
            _ => outcome::of_approval(approval, self.memory()),
        }
    }

    async fn has_healthy_leftovers(&self) -> bool {
        let stack = self.stack();
        let unsettled = self.deployment.basis.iter().flat_map(|basis| &basis.unsettled_jobs);
        let Ok(status) = stacks::get(&self.context, &stack.namespace, &stack.name).await else {
            return false;
        };
        let services = status.unwrap_or_default().services;
        // The others were removed.
        let jobs: Vec<String> =
            unsettled.filter(|job| services.iter().any(|one| one.job == **job)).cloned().collect();
        if jobs.is_empty() {
            return false;
        }
        let awaited = Follow { goal: Goal::RolledOut, jobs, ..Follow::default() };
        let waiting = Box::pin(follow::run(&self.context, &stack, awaited));
        tokio::time::timeout(LEFTOVER_LIMIT, waiting).await.is_ok_and(|outcome| outcome.is_ok())
    }

    async fn fail(&self, failure: Failure, attempt: &Attempt, before: u32) -> SourceOutcome {
        let mut failure =
            failure.rename_files(|file| checkout::repository_path(self.work, self.deployment, file));
        let advice = permissions::advice(self.work, self.deployment, failure.missing_permissions());
        if advice.is_some() {
            failure = failure.without_hints();
        }
        say(&failure.to_text(Style::plain()));
        // The next run carries on from here, and restoring would only replace the tasks twice more.
        if outcome::fault(&failure) == SourceFault::Cluster {
            return outcome::of(&failure, &Aftermath::Unknown);
        }
        // The rollback replaces the tasks that show what has happened.
        let findings = Box::pin(self.examine(attempt)).await;
        let aftermath = Box::pin(self.settle(before)).await;
        aftermath.describe().iter().chain(&advice).for_each(|line| say(line));
        let mut outcome = outcome::of(&failure, &aftermath);
        let commit = &self.deployment.commit;
        outcome.result =
            Some(outcome::result_of_failure(attempt, &findings, self.memory(), commit, &failure));
        outcome.message.extend(advice.iter().flat_map(|advice| ["; ", advice]));
        outcome
    }

    fn memory(&self) -> SourceMemory {
        self.basis().memory.unwrap_or_default()
    }

    fn basis(&self) -> SourceBasis {
        self.deployment.basis.clone().unwrap_or_default()
    }

    fn stack(&self) -> Stack {
        Stack { namespace: self.work.namespace.clone(), name: self.work.name.clone() }
    }

    fn limit(&self) -> Duration {
        Duration::from_millis(self.deployment.timeout_ms)
    }

    fn origin(&self) -> StackOrigin {
        StackOrigin { run_id: self.deployment.run_id }
    }

    /// The stack's revisions, newest first. A manager that does not know the run's token yet is asked again.
    async fn revisions(&self) -> Result<Vec<StackRevision>, Failure> {
        let read = async || -> Result<Option<Vec<StackRevision>>, Failure> {
            let request = ListStackRevisionsRequest {
                namespace: self.work.namespace.clone(),
                name: self.work.name.clone(),
                read: None,
            };
            match self.context.client.list_stack_revisions(request).await {
                Err(error) if has_reason(&error, Reason::Unauthenticated) => Ok(None),
                Err(error) if has_reason(&error, Reason::ResourceNotFound) => Ok(Some(Vec::new())),
                listed => Ok(Some(listed?.revisions)),
            }
        };
        let what = "a manager to accept the run's token";
        Box::pin(poll::until(&self.context, Some(TOKEN_LIMIT), what, "the run may have ended", read)).await
    }

    /// Blames the commit only if the managers respond.
    async fn explain_timeout(&self) -> Failure {
        let services = match stacks::get(&self.context, &self.work.namespace, &self.work.name).await {
            Ok(status) => status.unwrap_or_default().services,
            Err(outage) => return outage,
        };
        let message =
            format!("the commit was not deployed and healthy within {}", format_duration(self.limit()));
        services
            .iter()
            .filter(|service| {
                !matches!(service.verdict(), ServiceVerdict::Healthy | ServiceVerdict::Completed)
            })
            .map(|service| format!("service {}: {}", service.name, service.message))
            .fold(Failure::new(exit::FAILED, message), Failure::detail)
            .hint("if it needs longer, raise the source's --deploy-timeout")
    }

    /// Undoes what this run, or an unfinished one, has changed. `before` is the stack's revision at the start.
    async fn settle(&self, before: u32) -> Aftermath {
        let fallback = self.deployment.fallback_revision;
        // The managers are asked, because a write whose response was lost may have been applied.
        let has_written = match self.revisions().await {
            Ok(revisions) => outcome::has_written(&revisions, before, &self.deployment.commit),
            Err(failure) => return Aftermath::NotRestored(failure),
        };
        if !has_written && !self.deployment.is_unsettled {
            return Aftermath::Unchanged;
        }
        if fallback == 0 {
            return Aftermath::NoFallback;
        }
        let stack = self.stack();
        let request =
            RollbackStackRequest { number: fallback, origin: Some(self.origin()), ..Default::default() };
        let restoring = Box::pin(rollback::restore(&self.context, &stack, request, Goal::Healthy));
        let failure = match tokio::time::timeout(RESTORE_LIMIT, restoring).await {
            Ok(Ok(())) => return Aftermath::Restored(fallback),
            Ok(Err(failure)) => failure,
            Err(_) => {
                let limit = format_duration(RESTORE_LIMIT);
                Failure::new(exit::FAILED, format!("revision {fallback} was not healthy within {limit}"))
            }
        };
        let revisions = self.revisions().await.unwrap_or_default();
        let is_back = revisions.first().is_some_and(|newest| newest.restores == fallback);
        if is_back && outcome::fault(&failure) != SourceFault::Cluster {
            Aftermath::RestoredUnwell(fallback, failure)
        } else {
            Aftermath::NotRestored(failure)
        }
    }
}
