//! Gathers what the stack has now, and decides whether a commit must wait for approval.

use std::collections::BTreeSet;

use quorate_compose::SERVICE_LABEL;
use quorate_stack::{Before, ImageVolume, service_of};
use quorate_wire::api::{GetStackRevisionRequest, StackAction};
use quorate_wire::common::ApprovalRequest;

use super::Worker;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::commands::compose::prepare::Prepared;
use crate::commands::compose::removed_files;
use crate::render::words::printable;

/// Bounds the record of the source. Approving these approves the rest, which the log lists.
const MAX_DANGERS: usize = 50;

impl Worker<'_> {
    pub(super) async fn needed_approval(
        &self,
        prepared: &Prepared,
    ) -> Result<Option<ApprovalRequest>, Failure> {
        let Prepared { project, files, plan, deployed, selection, .. } = prepared;
        let named = |kind: &str, action: StackAction| -> BTreeSet<String> {
            let changes =
                plan.changes.iter().filter(|change| change.kind == kind && change.action() == action);
            changes.map(|change| change.name.clone()).collect()
        };
        let updated = named("job", StackAction::Update);
        let takes_something = !updated.is_empty() || !selection.removed.is_empty();
        if !takes_something {
            return Ok(None);
        }
        let basis = self.basis();
        let names = deployed.0.iter().map(|spec| spec.name.to_string());
        let (image_volumes, variables, removed_files) = tokio::try_join!(
            self.image_volumes(),
            self.earlier_variables(prepared),
            removed_files::find(&self.context, project, files, deployed, basis.is_first),
        )?;
        let before = Before {
            jobs: deployed.0.clone(),
            foreign_jobs: names.filter(|job| basis.is_first && !basis.unsettled_jobs.contains(job)).collect(),
            removed_jobs: selection.removed.clone(),
            image_volumes,
            variables,
            rotated_secrets: named("secret", StackAction::Update),
            removed_files,
        };
        let mut dangers = quorate_stack::dangers(project, &before);
        let is_approved = dangers.iter().take(MAX_DANGERS).all(|danger| basis.approved.contains(danger));
        let verdict = if is_approved { "approved" } else { "needs approval" };
        dangers.iter().for_each(|danger| say(&format!("{verdict}: {}", printable(&danger.message))));
        dangers.truncate(MAX_DANGERS);
        let services = |jobs: &BTreeSet<String>| {
            let service = |job: &String| {
                let spec =
                    service_of(project, job).map(|service| &service.spec).or_else(|| deployed.spec(job));
                spec.and_then(|spec| spec.labels.get(SERVICE_LABEL)).unwrap_or(job).clone()
            };
            jobs.iter().map(service).collect()
        };
        Ok((!is_approved).then(|| ApprovalRequest {
            dangers,
            created: services(&named("job", StackAction::Create)),
            updated: services(&updated),
            removed: services(&selection.removed),
        }))
    }

    async fn image_volumes(&self) -> Result<Vec<ImageVolume>, Failure> {
        let volumes = unless_unknown(self.stack().volumes(&self.context).await)?;
        let of_images =
            volumes.iter().filter(|volume| !volume.image_path.is_empty() && volume.copy.is_none());
        let pairs = of_images.flat_map(|volume| volume.jobs.iter().map(|job| (job, &volume.image_path)));
        // Each replica has one.
        let distinct: BTreeSet<_> = pairs.collect();
        Ok(distinct
            .into_iter()
            .map(|(job, target)| ImageVolume { job: job.clone(), target: target.clone() })
            .collect())
    }

    /// The variables with which the newest revision was made. Reading them is audited, so it is done only if needed.
    async fn earlier_variables(&self, prepared: &Prepared) -> Result<BTreeSet<String>, Failure> {
        if prepared.project.empty_variables().is_empty() {
            return Ok(BTreeSet::new());
        }
        let request = GetStackRevisionRequest {
            namespace: self.work.namespace.clone(),
            name: self.work.name.clone(),
            include_sources: true,
            ..GetStackRevisionRequest::default()
        };
        let response = self.context.client.get_stack_revision(request).await.map_err(Failure::from);
        let variables = unless_unknown(response)?.sources.unwrap_or_default().variables;
        Ok(variables.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name).collect())
    }
}

/// The jobs show most dangers by themselves, so a narrow policy or a revision without sources does not stop a run.
fn unless_unknown<T: Default>(read: Result<T, Failure>) -> Result<T, Failure> {
    match read {
        Err(failure) if failure.exit == exit::NOT_FOUND || !failure.missing_permissions().is_empty() => {
            Ok(T::default())
        }
        read => read,
    }
}
