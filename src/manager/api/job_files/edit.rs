//! `PlanComposeFile` for an edit of the files that are stored with a stack's newest revision.

#[cfg(test)]
mod tests;

use prost::Message as _;
use quorate_compose::{CONTAINER_PROJECT_LABEL, Edit, Options};
use quorate_model::{JobSpec, Name};
use quorate_stack::Baseline;
use quorate_state::{State, stack::is_held_by_user};
use quorate_wire::{
    api::{self as pb, stack_service_server::StackService as _},
    status::{ApiError, Reason},
};
use tonic::Request;

use super::{
    JobFileApi,
    compose::{Converted, Failure, deployed},
    text::Text,
};
use crate::{access::authorize_step, api::volumes};

/// The stack that is edited, and its cluster.
struct Edited {
    name: Name,
    stored: pb::StackSources,
    deployed: Vec<JobSpec>,
    volumes: Vec<pb::Volume>,
    capabilities: Vec<String>,
}

impl Edited {
    fn convert(&self, mut text: Text) -> Result<Converted, Failure> {
        let Self { name, stored, deployed, volumes, capabilities } = self;
        let edit = edit_of(stored, deployed);
        text.options.project_name = Some(project_name(name, stored, deployed));
        let before = text.before(stored, &edit);
        text.given.edit = Some(edit);
        let loaded = text.load()?;
        let (cluster, form_warning) = quorate_stack::choose_form(&loaded, capabilities, deployed);
        let cluster = quorate_stack::with_mounts(cluster, volumes.clone(), deployed);
        let mut project = loaded.for_cluster(&cluster)?;
        // The stored files may need something that only the edit has added.
        let before = before.load().and_then(|before| before.for_cluster(&cluster)).ok();
        let may_lack_variables = stored.compose_files.is_empty();
        let baseline = Baseline { deployed, stored: before.as_ref(), may_lack_variables };
        let unchanged = quorate_stack::keep_deployed(&mut project, baseline).map_err(Failure::File)?;
        Ok(Converted { project, form_warning, unchanged })
    }
}

impl JobFileApi {
    pub(super) async fn convert_edit(
        &self,
        view: &State,
        mut text: Text,
        base: u32,
    ) -> Result<Converted, Failure> {
        let namespace = text.options.namespace.get_or_insert_with(Name::default_namespace).clone();
        let name = stack_name(text.options.project_name.as_deref().unwrap_or_default()).ok_or_else(|| {
            ApiError::new(Reason::ArgumentInvalid, "project_name is not the name of a stack")
        })?;
        let capabilities = self.admit(view, (&namespace, &name), Some(base)).await?;
        let stored = self.stored_sources(view, (&namespace, &name), base).await?;
        let deployed = deployed(view, &namespace, &name);
        let volumes = volumes::of_stack(view, &namespace, &name);
        let edited = Edited { name, stored, deployed, volumes, capabilities };
        let mut converted = self.parse(move || edited.convert(text)).await??;
        leave_stopped(view, &mut converted);
        Ok(converted)
    }

    /// The sources of a revision, which are empty if it has none. The plan shows what they hold, so it needs the same permissions.
    async fn stored_sources(
        &self,
        view: &State,
        (namespace, name): (&Name, &Name),
        number: u32,
    ) -> Result<pb::StackSources, Failure> {
        let request = pb::GetStackRevisionRequest {
            namespace: namespace.to_string(),
            name: name.to_string(),
            number,
            include_sources: true,
            read: None,
        };
        authorize_step(view, "StackService/GetStackRevision", request.encode_to_vec(), "")?;
        match self.stacks.get_stack_revision(Request::new(request)).await {
            Ok(response) => Ok(response.into_inner().sources.unwrap_or_default()),
            Err(status) if ApiError::from_status(&status).reason == Reason::ResourceNotFound => {
                Ok(pb::StackSources::default())
            }
            Err(status) => Err(Failure::Call(status)),
        }
    }
}

/// `None` if a file would have to name the stack.
fn stack_name(project: &str) -> Option<Name> {
    let options = Options { project_name: Some(project.to_owned()), ..Options::default() };
    let is_named = project.contains(|c: char| c.is_ascii_alphanumeric());
    is_named.then(|| quorate_compose::stack_name(&options).ok()).flatten()
}

/// Compose's name of the deployed project. The stack `my-app` may be the project `my_app`, whose volumes have that name.
fn project_name(stack: &Name, stored: &pb::StackSources, deployed: &[JobSpec]) -> String {
    let containers = deployed.iter().flat_map(|spec| spec.containers.values());
    let labelled = containers.filter_map(|one| one.options.container_labels.get(CONTAINER_PROJECT_LABEL));
    let mut candidates = stored.variables.get("COMPOSE_PROJECT_NAME").into_iter().chain(labelled);
    let found = candidates.find(|project| stack_name(project).as_ref() == Some(stack));
    found.cloned().unwrap_or_else(|| stack.to_string())
}

fn edit_of(stored: &pb::StackSources, deployed: &[JobSpec]) -> Edit {
    let single_files = quorate_stack::single_files(deployed);
    let mounted = deployed.iter().flat_map(JobSpec::project_files).map(|files| files.source.clone());
    Edit {
        files: stored.files.iter().map(|file| (file.name.clone(), file.content.clone())).collect(),
        variables: stored.variables.clone(),
        directories: mounted.filter(|source| !single_files.contains(source)).collect(),
        single_files,
    }
}

/// Takes the unchanged services that a user has stopped or paused out of the request, which would start them.
fn leave_stopped(view: &State, converted: &mut Converted) {
    let Converted { project, unchanged, .. } = converted;
    for name in unchanged.iter() {
        if view.job_named(&project.namespace, name).is_some_and(|job| is_held_by_user(view, job)) {
            project.services.retain(|service| service.spec.name != *name);
            project.inactive.push(name.clone());
        }
    }
}
