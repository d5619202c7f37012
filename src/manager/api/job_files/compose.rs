//! `PlanComposeFile`: the steps of `quorate compose up --dry-run`, for a file that needs nothing from a machine.

use prost::Message as _;
use quorate_compose::{Cluster, Edition, Form, Level, Options, Project};
use quorate_jobfile::document::{Format, Problem, Problems, Source};
use quorate_model::{InvalidList, JobSpec, Name};
use quorate_state::{State, pb::VolumeRecord};
use quorate_wire::{
    api::{self as pb, stack_service_server::StackService as _},
    status::ApiError,
};
use tonic::{Request, Status};

use super::{JobFileApi, check_lengths, optional_namespace, problem};
use crate::access::authorize_step;

/// The name of the request's variables in messages.
const VARIABLES: &str = "<variables>";

/// Why there is no plan.
enum Failure {
    /// Something in the file.
    File(Vec<Problem>),
    Call(Status),
}

impl From<Problems> for Failure {
    fn from(problems: Problems) -> Self {
        Self::File(problems.0)
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Call(error.into())
    }
}

impl JobFileApi {
    pub(super) async fn plan_compose(
        &self,
        request: pb::PlanComposeFileRequest,
    ) -> Result<pb::PlanComposeFileResponse, Status> {
        check_lengths([
            ("file_name", request.file_name.len(), 255),
            ("project_name", request.project_name.len(), 255),
            ("variables", request.variables.len(), 1000),
            ("variables", request.variables.iter().map(String::len).sum(), 1 << 20),
        ])?;
        let namespace = optional_namespace(&request.namespace)?;
        let mut response = match self.prepare(request, namespace).await {
            Ok(response) => response,
            Err(Failure::Call(status)) => return Err(status),
            Err(Failure::File(errors)) => {
                let errors = errors.into_iter().map(located).collect();
                pb::PlanComposeFileResponse { errors, ..Default::default() }
            }
        };
        response.meta = Some(self.core.meta(&self.core.node.view()));
        Ok(response)
    }

    async fn prepare(
        &self,
        request: pb::PlanComposeFileRequest,
        namespace: Option<Name>,
    ) -> Result<pb::PlanComposeFileResponse, Failure> {
        let remove_orphans = request.remove_orphans;
        let loaded = self.parse(move || load(&request, namespace)).await??;
        let empty = pb::StackSpec {
            namespace: loaded.namespace.to_string(),
            name: loaded.name.to_string(),
            ..Default::default()
        };
        let view = self.core.view(None).await?;
        // The file may name a namespace that the request does not.
        let asked = pb::PlanStackRequest { spec: Some(empty.clone()), ..Default::default() };
        authorize_step(&view, "StackService/PlanStack", asked.encode_to_vec(), "")?;
        let deployed = deployed(&view, &loaded);
        let capabilities = self.plan_project(&loaded, empty).await?.capabilities;
        let (cluster, form_warning) = quorate_stack::choose_form(&loaded, &capabilities, &deployed);
        let project = self.in_form(loaded, cluster, &deployed).await?;
        refuse(unmet_needs(&view, &project))?;
        refuse(quorate_stack::dropped_routes(&project, &deployed, remove_orphans))?;

        let mut spec = pb::StackSpec { remove_orphans, ..quorate_stack::stack_spec(&project) };
        let mut plan = self.plan_project(&project, spec.clone()).await?;
        spec.recreate.extend(quorate_stack::one_shots_due(&project, &plan));
        if !spec.recreate.is_empty() {
            plan = self.plan_project(&project, spec.clone()).await?;
        }
        refuse(quorate_stack::host_port_clashes(&project, &plan))?;

        let mut response = pb::PlanComposeFileResponse {
            spec: Some(quorate_stack::with_sources(spec, &project)),
            changes: plan.changes,
            survival: plan.survival,
            ..Default::default()
        };
        let general = quorate_stack::dropped_volumes(&project, &deployed);
        for message in form_warning.map(str::to_owned).into_iter().chain(general) {
            response.warnings.push(pb::JobFileProblem {
                rendered: message.clone(),
                message,
                line: 0,
                column: 0,
            });
        }
        for diagnostic in project.diagnostics {
            let list =
                if diagnostic.level == Level::Note { &mut response.notes } else { &mut response.warnings };
            list.push(pb::JobFileProblem { rendered: diagnostic.to_string(), ..located(diagnostic.problem) });
        }
        Ok(response)
    }

    /// The project for this cluster, apart from the jobs of earlier releases that it does not change.
    async fn in_form(
        &self,
        loaded: Project,
        cluster: Cluster,
        deployed: &[JobSpec],
    ) -> Result<Project, Failure> {
        let convert = |cluster: Cluster| {
            let source = loaded.clone();
            self.parse(move || source.for_cluster(&cluster))
        };
        let jobs = |is_of_it: fn(&JobSpec) -> bool| -> Vec<Name> {
            deployed.iter().filter(|spec| is_of_it(spec)).map(|spec| spec.name.clone()).collect()
        };
        let mut project = convert(cluster.clone()).await??;
        for (earlier, candidates) in [
            (Cluster { form: Form::Released, ..cluster.clone() }, jobs(quorate_stack::is_released)),
            (Cluster { edition: Edition::Previous, ..cluster.clone() }, jobs(quorate_stack::is_previous)),
        ] {
            if earlier == cluster || candidates.is_empty() {
                continue;
            }
            // A file that the old form cannot express has changed since it was deployed.
            let Ok(mut old) = convert(earlier).await? else { continue };
            old.services.retain(|service| candidates.contains(&service.spec.name));
            quorate_stack::keep_released(&mut project, &old, |spec| self.changes_unless_refused(spec))
                .await?;
        }
        Ok(project)
    }

    async fn plan(&self, spec: pb::StackSpec) -> Result<Result<pb::PlanStackResponse, InvalidList>, Failure> {
        let request = Request::new(pb::PlanStackRequest { spec: Some(spec), ..Default::default() });
        let status = match self.stacks.plan_stack(request).await {
            Ok(response) => return Ok(Ok(response.into_inner())),
            Err(status) => status,
        };
        let violations = ApiError::from_status(&status).violations;
        if violations.0.is_empty() { Err(Failure::Call(status)) } else { Ok(Err(violations)) }
    }

    async fn changes_unless_refused(
        &self,
        spec: pb::StackSpec,
    ) -> Result<Option<Vec<pb::StackChange>>, Failure> {
        Ok(self.plan(spec).await?.ok().map(|plan| plan.changes))
    }

    async fn plan_project(
        &self,
        project: &Project,
        spec: pb::StackSpec,
    ) -> Result<pb::PlanStackResponse, Failure> {
        let planned = self.plan(spec).await?;
        planned.map_err(|violations| Failure::File(quorate_stack::locate_violations(project, &violations)))
    }
}

/// Positions refer to the Compose file, so a problem in the variables has its line only in the text.
fn located(found: Problem) -> pb::JobFileProblem {
    let is_in_variables = found.file == VARIABLES;
    let reported = problem(found);
    if is_in_variables { pb::JobFileProblem { line: 0, column: 0, ..reported } } else { reported }
}

fn load(request: &pb::PlanComposeFileRequest, namespace: Option<Name>) -> Result<Project, Problems> {
    let name = if request.file_name.is_empty() { "compose.yaml" } else { &request.file_name };
    let text = request.variables.join("\n").trim_start_matches('\u{feff}').to_owned();
    let options = Options {
        project_name: Some(request.project_name.clone()).filter(|name| !name.is_empty()),
        env_text: Some(Source { name: VARIABLES.to_owned(), text, format: Format::Yaml }),
        namespace,
        ..Options::default()
    };
    quorate_compose::load_isolated(name, &request.content, &options)
}

fn deployed(view: &State, project: &Project) -> Vec<JobSpec> {
    let specs = view.stack_jobs(&project.namespace, project.name.as_str()).filter_map(|job| job.spec());
    specs.map(|spec| (**spec).clone()).collect()
}

/// The checks that the stack request does not cover.
fn unmet_needs(view: &State, project: &Project) -> Vec<Problem> {
    let prefix = format!("{}/", project.namespace);
    let exists = |name: &str| {
        view.volume(project.namespace.as_str(), name).is_some()
            || view.list::<VolumeRecord>(&prefix).any(|record| record.spec().location == name)
    };
    let external = project.volumes.iter().filter(|volume| volume.external);
    external
        .filter(|volume| !quorate_stack::is_surveyed(project, &volume.name) && !exists(&volume.name))
        .map(quorate_stack::missing_volume)
        .chain(quorate_stack::unencrypted_network(project, view.network_settings()))
        .chain(quorate_stack::oversized_data(project))
        .collect()
}

fn refuse(problems: Vec<Problem>) -> Result<(), Failure> {
    if problems.is_empty() { Ok(()) } else { Err(Failure::File(problems)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: &str = "name: shop
services:
  web:
    image: web:${TAG:-1}
    environment: [PATH]
    secrets: [key]
    volumes: [data:/data]
volumes: {data: {}}
secrets: {key: {environment: KEY}}
";

    fn pasted(content: &str, variables: &[&str]) -> Result<Project, Problems> {
        let variables = variables.iter().map(ToString::to_string).collect();
        load(
            &pb::PlanComposeFileRequest { content: content.to_owned(), variables, ..Default::default() },
            None,
        )
    }

    #[test]
    fn a_pasted_file_gives_the_stack_of_the_command_line() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("compose.yaml"), SHOP).unwrap();
        std::fs::write(directory.path().join(".env"), "TAG=2\nKEY=k\n").unwrap();
        let options = Options { working_directory: directory.path().to_owned(), ..Options::default() };
        let expected = quorate_stack::stack_spec(&quorate_compose::load(&options).unwrap());
        for text in [SHOP.to_owned(), format!("\u{feff}{}", SHOP.replace('\n', "\r\n"))] {
            assert_eq!(quorate_stack::stack_spec(&pasted(&text, &["TAG=2", "KEY=k"]).unwrap()), expected);
        }
    }

    #[test]
    fn variables_are_read_like_an_env_file() {
        let stack = |variables: &[&str]| quorate_stack::stack_spec(&pasted(SHOP, variables).unwrap());
        let as_typed = ["# The release", "", "V=2", "export TAG=${V} # pinned", "KEY=\"k\""];
        assert_eq!(stack(&as_typed), stack(&["TAG=2", "KEY=k"]));

        let error = located(pasted(SHOP, &["TAG=2", "KEY='hunter2"]).unwrap_err().0.remove(0));
        assert_eq!(error.line, 0);
        assert!(error.rendered.contains("<variables>:2"), "{}", error.rendered);
        assert!(!error.rendered.contains("hunter2"), "{}", error.rendered);
    }

    #[test]
    fn whatever_needs_a_machine_is_an_error_at_its_line() {
        for (rest, line) in [
            ("    env_file: web.env", 5),
            ("    build: .", 5),
            ("    volumes: [./site:/site]", 5),
            ("    volumes: ['${PWD}/site:/site']", 5),
            ("    volumes: ['~/site:/site']", 5),
            ("    extends: {file: base.yaml, service: web}", 5),
            ("include: [other.yaml]", 5),
            ("    secrets: [key]\nsecrets: {key: {file: key.txt}}", 6),
            ("    secrets: [key]\nsecrets: {key: {environment: PATH}}", 6),
            ("    user: ${PATH:?}", 5),
        ] {
            let text = format!("name: shop\nservices:\n  web:\n    image: web:1\n{rest}\n");
            let errors = pasted(&text, &[]).unwrap_err();
            assert_eq!(errors.0[0].line, line, "{errors}");
        }
    }
}
