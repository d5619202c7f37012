//! Applies what a commit changes, and waits for that alone.

use std::collections::{BTreeMap, BTreeSet};

use quorate_pki::Checksum;
use quorate_stack::Selection;
use quorate_wire::api::{ApplyStackResponse, JobStatus, ServiceVerdict, StackAction, StackChange};
use quorate_wire::common::ApprovalRequest;

use super::{Worker, checkout};
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::{exit, redact, stacks};
use crate::commands::compose::follow::{self, Goal};
use crate::commands::compose::prepare::{Prepared, prepare};
use crate::commands::compose::project::report_warnings;
use crate::commands::compose::up::{self, SourceRun, UpArgs};
use crate::commands::compose::{build, files, plan};

/// How far a run has come. It outlasts a failure and the time limit.
#[derive(Default)]
pub(super) struct Attempt {
    /// Whether the files could be loaded. If not, the same commit would only fail again.
    pub(super) is_loaded: bool,
    pub(super) exposes_decrypted: bool,
    pub(super) selection: Option<Selection>,
    /// The jobs that the run changes, and is judged by.
    pub(super) changing: BTreeSet<String>,
    pub(super) written: Option<Written>,
}

/// The write of a run.
pub(super) struct Written {
    pub(super) revision: u64,
    /// The version of each job after it.
    pub(super) versions: BTreeMap<String, u32>,
}

pub(super) enum Ending {
    InEffect,
    NeedsApproval(ApprovalRequest),
}

impl Worker<'_> {
    pub(super) async fn deploy(&self, attempt: &mut Attempt) -> Result<Ending, Failure> {
        let context = &self.context;
        if !self.work.refusal.is_empty() {
            return Err(Failure::new(exit::INVALID, &self.work.refusal));
        }
        let began = context.clock.monotonic();
        // The server of a submodule may come back, so that failure is worth another attempt too.
        attempt.is_loaded = super::unfetched::has_failed_submodule(self.work);
        let loaded = checkout::load(self.work, self.deployment)?;
        attempt.is_loaded = true;
        attempt.exposes_decrypted = loaded.exposes_decrypted();
        redact::learn(&loaded);
        report_warnings(&context.global, &loaded);
        let args = UpArgs { remove_orphans: true, source_run: Some(self.source_run()), ..UpArgs::default() };
        let prepared = Box::pin(prepare(context, &loaded, &args)).await?;
        let selection = attempt.selection.insert(prepared.selection.clone());
        plan::check_host_ports(&prepared.project, &prepared.plan)?;
        if selection.applied.is_empty() && selection.removed.is_empty() && !selection.held.is_empty() {
            return Ok(Ending::InEffect);
        }
        plan::show(context, &prepared.project, &prepared.plan)?;
        let changing = self.changing_jobs(selection, &prepared.plan.changes);
        let (approval, Bystanders { healthy, unwell }) =
            tokio::try_join!(Box::pin(self.needed_approval(&prepared)), self.bystanders(&changing))?;
        if let Some(approval) = approval {
            return Ok(Ending::NeedsApproval(approval));
        }

        let Prepared { project, images, files, mut spec, plan, data, deployed, .. } = prepared;
        attempt.changing = changing;
        // A run is also judged by what it breaks, but not by what was broken before.
        let exposed = &(&selection.dependents(&attempt.changing, &deployed.0) & &healthy) - &unwell;
        // Pruning waits for every service.
        spec.prune &= unwell.is_empty();
        build::push(context, project.namespace.as_str(), &images).await?;
        Box::pin(files::push(context, &project, &files)).await?;
        Box::pin(data.send(context, &project, &plan)).await?;
        let pulled_jobs = spec.pull_jobs.clone();
        let applied = up::apply(context, &project, spec, plan, false).await?;
        // A tag may have moved since the plan.
        attempt.changing.extend(self.changing_jobs(selection, &applied.changes));
        attempt.written = Some(Written::of(&applied));
        let stack = self.stack();
        up::forget_pulls(context, &stack, &pulled_jobs, &applied).await;

        // A commit that succeeds is what later failures return to, so a canary must have been promoted.
        let mut awaited = up::awaited(&applied, Goal::RolledOut);
        awaited.jobs = Vec::from_iter(&attempt.changing | &exposed);
        if awaited.jobs.is_empty() && awaited.removed.is_empty() {
            say("no service has changed");
            return Ok(Ending::InEffect);
        }
        let outcome = Box::pin(follow::run(context, &stack, awaited)).await;
        data.warn_of_unsent_files(context, &project);
        // A file that was not delivered may be why a service has failed.
        let reported = Box::pin(files::report_conflicts(context, &project)).await;
        up::summarize(context, &stack, &applied, &outcome?, Goal::RolledOut, began)?;
        reported.map(|()| Ending::InEffect)
    }

    fn source_run(&self) -> SourceRun {
        let mut salt = Checksum::default();
        salt.update(self.deployment.age_identity.as_bytes());
        let basis = self.basis();
        SourceRun {
            origin: self.origin(),
            allows_build: self.deployment.allow_build,
            salt: salt.hex(),
            is_first: basis.is_first,
            basis,
        }
    }

    /// The jobs that get a new version, and those that an unfinished run has given one. A job that is only started again
    /// had failed for a reason of its own.
    fn changing_jobs(&self, selection: &Selection, changes: &[StackChange]) -> BTreeSet<String> {
        let unsettled_jobs = self.basis().unsettled_jobs;
        let is_unsettled = |job: &String| {
            if unsettled_jobs.is_empty() {
                self.deployment.is_unsettled
            } else {
                unsettled_jobs.contains(job)
            }
        };
        let is_changing = |change: &&StackChange| match change.action() {
            StackAction::Create => true,
            StackAction::Update => {
                let has_failed = change.job.as_ref().is_some_and(|job| job.status() == JobStatus::Failed);
                !has_failed || selection.changed.contains(&change.name)
            }
            StackAction::Unchanged => is_unsettled(&change.name),
            StackAction::Remove | StackAction::Orphan | StackAction::Unspecified => false,
        };
        changes
            .iter()
            .filter(|change| change.kind == "job")
            .filter(is_changing)
            .map(|change| change.name.clone())
            .collect()
    }

    /// How the jobs that do not change are now.
    async fn bystanders(&self, changing: &BTreeSet<String>) -> Result<Bystanders, Failure> {
        let status = stacks::get(&self.context, &self.work.namespace, &self.work.name).await?;
        let mut bystanders = Bystanders::default();
        for service in
            status.unwrap_or_default().services.into_iter().filter(|one| !changing.contains(&one.job))
        {
            match service.verdict() {
                ServiceVerdict::Healthy => bystanders.healthy.insert(service.job),
                ServiceVerdict::Completed => false,
                _ => bystanders.unwell.insert(service.job),
            };
        }
        Ok(bystanders)
    }
}

#[derive(Default)]
struct Bystanders {
    healthy: BTreeSet<String>,
    unwell: BTreeSet<String>,
}

impl Written {
    fn of(applied: &ApplyStackResponse) -> Self {
        let jobs = applied.changes.iter().filter_map(|change| change.job.as_ref());
        Self {
            revision: applied.revision,
            versions: jobs.map(|job| (job.name.clone(), job.version)).collect(),
        }
    }
}
