//! `PlanComposeFile`: the steps of `quorate compose up --dry-run`, for a file that needs nothing from a machine.

use prost::Message as _;
use quorate_compose::{Level, Project};
use quorate_jobfile::document::{Problem, Problems};
use quorate_model::{JobSpec, Name};
use quorate_state::{State, pb::VolumeRecord};
use quorate_wire::{
    api::{self as pb, stack_service_server::StackService as _},
    status::ApiError,
};
use tonic::{Request, Response, Status};

use super::{
    JobFileApi, problem,
    text::{Text, VARIABLES},
};
use crate::access::authorize_step;

const TOO_LARGE: &str =
    "the files are too large for the stack's history, so they cannot be edited here later";

/// Why there is no plan.
pub(super) enum Failure {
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

/// A project in the form for this cluster.
pub(super) struct Converted {
    pub(super) project: Project,
    pub(super) form_warning: Option<&'static str>,
    /// The jobs that an edit does not change.
    pub(super) unchanged: Vec<Name>,
}

impl JobFileApi {
    pub(super) async fn plan_compose(
        &self,
        request: pb::PlanComposeFileRequest,
    ) -> Result<pb::PlanComposeFileResponse, Status> {
        let text = Text::accept(&request)?;
        let main = text.main().to_owned();
        let mut response = match Box::pin(self.prepare(&request, text)).await {
            Ok(response) => response,
            Err(Failure::Call(status)) => return Err(status),
            Err(Failure::File(errors)) => {
                let errors = errors.into_iter().map(|error| located(error, &main)).collect();
                pb::PlanComposeFileResponse { errors, ..Default::default() }
            }
        };
        response.meta = Some(self.core.meta(&self.core.node.view()));
        Ok(response)
    }

    async fn prepare(
        &self,
        request: &pb::PlanComposeFileRequest,
        text: Text,
    ) -> Result<pb::PlanComposeFileResponse, Failure> {
        let pb::PlanComposeFileRequest { remove_orphans, base_revision, .. } = *request;
        let main = text.main().to_owned();
        let view = self.core.view(None).await?;
        let Converted { project, form_warning, unchanged } = match base_revision {
            None | Some(0) => Box::pin(self.convert_pasted(&view, text)).await?,
            Some(base) => Box::pin(self.convert_edit(&view, text, base)).await?,
        };
        let deployed = deployed(&view, &project.namespace, &project.name);
        refuse(unmet_needs(&view, &project))?;
        refuse(quorate_stack::dropped_routes(&project, &deployed, remove_orphans))?;
        refuse(quorate_stack::moved_data(&project, &deployed, &[]))?;

        // An edit has put the deployed jobs in place of the unchanged ones, which keep their fingerprints.
        let converted = project.services.iter().filter(|service| !unchanged.contains(&service.spec.name));
        let fingerprints = converted.map(|service| {
            (service.spec.name.to_string(), quorate_stack::fingerprint(&project, service, &[]))
        });
        let mut spec = pb::StackSpec {
            fingerprints: fingerprints.collect(),
            remove_orphans,
            base_revision,
            // Not even `pull_policy: always` may change a service that the edit leaves alone.
            skip_pull_jobs: unchanged.iter().map(ToString::to_string).collect(),
            ..quorate_stack::stack_spec(&project)
        };
        let mut plan = self.plan_project(&project, spec.clone()).await?;
        spec.recreate.extend(quorate_stack::one_shots_due(&project, &plan));
        if !spec.recreate.is_empty() {
            plan = self.plan_project(&project, spec.clone()).await?;
        }
        refuse(quorate_stack::host_port_clashes(&project, &plan))?;

        let spec = quorate_stack::with_sources(spec, &project);
        let size_warning = spec.sources.is_none().then_some(TOO_LARGE);
        let mut response = pb::PlanComposeFileResponse {
            spec: Some(spec),
            changes: plan.changes,
            survival: plan.survival,
            ..Default::default()
        };
        let general = quorate_stack::dropped_volumes(&project, &deployed);
        for message in form_warning.into_iter().chain(size_warning).map(str::to_owned).chain(general) {
            response.warnings.push(pb::JobFileProblem {
                rendered: message.clone(),
                message,
                ..Default::default()
            });
        }
        for diagnostic in project.diagnostics {
            let list =
                if diagnostic.level == Level::Note { &mut response.notes } else { &mut response.warnings };
            let rendered = diagnostic.to_string();
            list.push(pb::JobFileProblem { rendered, ..located(diagnostic.problem, &main) });
        }
        Ok(response)
    }

    async fn convert_pasted(&self, view: &State, text: Text) -> Result<Converted, Failure> {
        let loaded = self.parse(move || text.load()).await??;
        let capabilities = self.admit(view, (&loaded.namespace, &loaded.name), None).await?;
        let deployed = deployed(view, &loaded.namespace, &loaded.name);
        let (cluster, form_warning) = quorate_stack::choose_form(&loaded, &capabilities, &deployed);
        let project = self.parse(move || loaded.for_cluster(&cluster)).await??;
        Ok(Converted { project, form_warning, unchanged: Vec::new() })
    }

    /// Checks that the caller may plan a stack on this revision, and returns the cluster's capabilities.
    pub(super) async fn admit(
        &self,
        view: &State,
        (namespace, name): (&Name, &Name),
        base_revision: Option<u32>,
    ) -> Result<Vec<String>, Failure> {
        let empty = pb::StackSpec {
            namespace: namespace.to_string(),
            name: name.to_string(),
            base_revision,
            ..Default::default()
        };
        let request = pb::PlanStackRequest { spec: Some(empty), ..Default::default() };
        // The file may name a namespace that the request does not.
        authorize_step(view, "StackService/PlanStack", request.encode_to_vec(), "")?;
        let plan = self.stacks.plan_stack(Request::new(request)).await.map_err(Failure::Call)?;
        Ok(plan.into_inner().capabilities)
    }

    async fn plan_project(
        &self,
        project: &Project,
        spec: pb::StackSpec,
    ) -> Result<pb::PlanStackResponse, Failure> {
        let request = Request::new(pb::PlanStackRequest { spec: Some(spec), ..Default::default() });
        self.stacks.plan_stack(request).await.map(Response::into_inner).map_err(|status| {
            let violations = ApiError::from_status(&status).violations;
            if violations.0.is_empty() {
                return Failure::Call(status);
            }
            Failure::File(quorate_stack::locate_violations(project, &violations))
        })
    }
}

/// A problem in the variables has its line only in the text, since they are no file.
fn located(found: Problem, main: &str) -> pb::JobFileProblem {
    if found.file == VARIABLES {
        return pb::JobFileProblem { line: 0, column: 0, ..problem(found) };
    }
    let is_in_other_file = found.line > 0 && found.file != main;
    let file = if is_in_other_file { found.file.clone() } else { String::new() };
    pb::JobFileProblem { file, ..problem(found) }
}

pub(super) fn deployed(view: &State, namespace: &Name, stack: &Name) -> Vec<JobSpec> {
    let specs = view.stack_jobs(namespace, stack.as_str()).filter_map(|job| job.spec());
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
    use quorate_compose::Options;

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
        let request =
            pb::PlanComposeFileRequest { content: content.to_owned(), variables, ..Default::default() };
        Text::accept(&request).unwrap().load()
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

        let error =
            located(pasted(SHOP, &["TAG=2", "KEY='hunter2"]).unwrap_err().0.remove(0), "compose.yaml");
        assert_eq!(error.line, 0);
        assert!(error.rendered.contains("<variables>:2"), "{}", error.rendered);
        assert!(!error.rendered.contains("hunter2"), "{}", error.rendered);
    }

    fn with_files(content: &str, files: &[(&str, &str)]) -> pb::PlanComposeFileRequest {
        let file = |(name, content): &(&str, &str)| pb::StackSourceFile {
            name: (*name).to_owned(),
            content: (*content).to_owned(),
        };
        let files = files.iter().map(file).collect();
        pb::PlanComposeFileRequest { content: content.to_owned(), files, ..Default::default() }
    }

    #[test]
    fn the_files_of_a_request_give_the_stack_of_the_command_line_and_are_stored_without_secrets() {
        let main = "name: shop
include: [parts/db.yaml]
services:
  web: {extends: {file: base.yaml, service: base}, env_file: [.env, web.env], label_file: labels, secrets: [key]}
  tool: {image: tool, profiles: [debug], configs: [site]}
secrets: {key: {file: key.txt}}
configs: {site: {file: ./site.conf}}
";
        let files = [
            ("parts/db.yaml", "services: {db: {image: db, env_file: ../web.env}}"),
            ("base.yaml", "services: {base: {image: 'web:${TAG}'}}"),
            ("live.yaml", "services: {web: {user: app}}"),
            ("web.env", "MODE=live-${TAG}"),
            ("labels", "team=shop"),
            ("key.txt", "hunter2"),
            ("site.conf", "listen 80"),
        ];
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("parts")).unwrap();
        for (name, text) in files.iter().chain(&[("compose.yaml", main), (".env", "TAG=2\nSPARE=1")]) {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let options = Options {
            files: vec!["compose.yaml".to_owned(), "live.yaml".to_owned()],
            profiles: vec!["debug".to_owned()],
            working_directory: directory.path().to_owned(),
            ..Options::default()
        };
        let request = pb::PlanComposeFileRequest {
            variables: vec!["TAG=2".to_owned(), "SPARE=1".to_owned()],
            override_files: vec!["live.yaml".to_owned()],
            profiles: options.profiles.clone(),
            ..with_files(main, &files)
        };
        let project = Text::accept(&request).unwrap().load().unwrap();
        let spec = quorate_stack::stack_spec(&project);
        assert_eq!(spec, quorate_stack::stack_spec(&quorate_compose::load(&options).unwrap()));

        let sources = quorate_stack::with_sources(spec, &project).sources.unwrap();
        assert_eq!((&sources.compose_files, &sources.profiles), (&options.files, &options.profiles));
        assert_eq!(Vec::from_iter(sources.variables.keys()), ["SPARE", "TAG"]);
        assert_eq!(sources.files.len(), files.len());
        assert!(sources.files.iter().all(|file| file.name != "key.txt"));
    }

    #[test]
    fn a_problem_names_its_file_and_ciphertext_is_not_decrypted() {
        let main = "name: shop\ninclude: [db.yaml]\n";
        let encrypted =
            "A=ENC[AES256_GCM,data:a,iv:b,tag:c,type:str]\nsops_lastmodified=2026-01-01T00:00:00Z\n";
        for (db, expected) in [
            ("services:\n  db: {imgae: db}", "did you mean"),
            ("services:\n  db: {image: db, env_file: db.env}", "cannot be decrypted here"),
            ("services:\n  db: {image: db, env_file: ../db.env}", "add ../db.env to the files"),
        ] {
            let request = with_files(main, &[("db.yaml", db), ("db.env", encrypted)]);
            let error =
                located(Text::accept(&request).unwrap().load().unwrap_err().0.remove(0), "compose.yaml");
            assert_eq!((error.file.as_str(), error.line), ("db.yaml", 2));
            assert!(error.message.contains(expected), "{}", error.message);
        }
    }

    #[test]
    fn the_files_of_a_request_are_bounded_and_distinct() {
        let large = "#".repeat(1 << 20);
        let unknown = vec!["live.yaml".to_owned()];
        for request in [
            with_files(SHOP, &[("a", ""); 257]),
            with_files(SHOP, &[("a", &large), ("b", &large), ("c", &large)]),
            with_files(SHOP, &[("a", ""), ("a", "")]),
            with_files(SHOP, &[("compose.yaml", "")]),
            with_files(SHOP, &[("", "")]),
            pb::PlanComposeFileRequest { override_files: unknown, ..with_files(SHOP, &[]) },
            pb::PlanComposeFileRequest { base_revision: Some(1), ..with_files(SHOP, &[]) },
        ] {
            assert!(Text::accept(&request).is_err());
        }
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
