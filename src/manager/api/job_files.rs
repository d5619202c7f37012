//! `JobFileService`: the command line's parsers, applied to the request alone.

mod compose;
mod edit;
mod text;

use std::sync::Arc;

use quorate_jobfile::{
    JobFiles, LoadOptions, Variables,
    document::{Problem, Problems},
};
use quorate_model::{Invalid, Name};
use quorate_wire::{
    api::{
        self as pb,
        job_file_service_server::{JobFileService, JobFileServiceServer},
    },
    status::{ApiError, Reason},
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::confidential,
    api::{Context, JobApi},
    core::Core,
    request::{invalid, lookup::job_not_found, name},
};

pub(super) struct JobFileApi {
    core: Core,
    stacks: JobApi,
    parser: Arc<Semaphore>,
}

pub(super) fn server(context: &Context<'_>) -> JobFileServiceServer<JobFileApi> {
    let stacks = JobApi::new(context.core.clone(), context.router.clone(), context.relays.clone());
    let api = JobFileApi { core: context.core.clone(), stacks, parser: Arc::new(Semaphore::new(1)) };
    JobFileServiceServer::new(api).accept_compressed(Gzip)
}

impl JobFileApi {
    /// Works on one file at a time, so that parsing cannot starve the manager.
    async fn parse<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = self.parser.clone().acquire_owned().await;
        let parsed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        parsed.await.map_err(|error| ApiError::new(Reason::Internal, error.to_string()))
    }

    async fn export(&self, request: pb::ExportJobRequest) -> Result<pb::ExportJobResponse, ApiError> {
        let namespace = pb::namespace(&request.namespace)?;
        let job = name("name", &request.name)?;
        let view = self.core.view(request.read.as_ref()).await?;
        let spec = view.job_named(&namespace, &job).and_then(|found| found.spec()).cloned();
        let spec = spec.ok_or_else(|| job_not_found(&namespace, &job))?;
        let whole =
            pb::Job { namespace: namespace.to_string(), spec: Some((&*spec).into()), ..Default::default() };
        if confidential::job(whole.clone()) != whole {
            let why = format!(
                "job {namespace}/{job} has confidential values, so exporting it needs the permission write job"
            );
            return Err(ApiError::new(Reason::PermissionDenied, why));
        }
        let exported = self.parse(move || quorate_jobfile::export(&spec)).await?;
        let content = exported.map_err(|why| invalid(Invalid::new("name", why)))?;
        Ok(pb::ExportJobResponse { meta: Some(self.core.meta(&view)), content })
    }
}

#[quorate_service_macro::service]
impl JobFileService for JobFileApi {
    async fn parse_job_file(
        &self,
        request: Request<pb::ParseJobFileRequest>,
    ) -> Result<Response<pb::ParseJobFileResponse>, Status> {
        let mut response = self.parse(move || parse(request.get_ref())).await??;
        response.meta = Some(self.core.meta(&self.core.node.view()));
        Ok(Response::new(response))
    }

    async fn plan_compose_file(
        &self,
        request: Request<pb::PlanComposeFileRequest>,
    ) -> Result<Response<pb::PlanComposeFileResponse>, Status> {
        self.plan_compose(request.into_inner()).await.map(Response::new)
    }

    async fn export_job(
        &self,
        request: Request<pb::ExportJobRequest>,
    ) -> Result<Response<pb::ExportJobResponse>, Status> {
        Ok(Response::new(self.export(request.into_inner()).await?))
    }
}

/// Checks each field's length against its limit.
fn check_lengths<const N: usize>(fields: [(&str, usize, usize); N]) -> Result<(), ApiError> {
    for (field, length, limit) in fields {
        if length > limit {
            return Err(invalid(Invalid::new(field, format!("has length {length}; the limit is {limit}"))));
        }
    }
    Ok(())
}

fn optional_namespace(text: &str) -> Result<Option<Name>, ApiError> {
    (!text.is_empty()).then(|| name("namespace", text)).transpose()
}

fn parse(request: &pb::ParseJobFileRequest) -> Result<pb::ParseJobFileResponse, ApiError> {
    check_lengths([
        ("file_name", request.file_name.len(), 255),
        ("variables", request.variables.len(), 1000),
        ("violations", request.violations.len(), 100),
    ])?;
    let mut response = pb::ParseJobFileResponse::default();
    match load(request, optional_namespace(&request.namespace)?) {
        Ok(file) => {
            response.jobs = file.jobs.iter().map(|job| (&job.spec).into()).collect();
            response.warnings = file.warnings.into_iter().map(problem).collect();
        }
        Err(errors) => {
            response.errors = errors.0.into_iter().map(problem).collect();
            response.is_compose = quorate_compose::is_compose(&request.content);
        }
    }
    Ok(response)
}

fn load(request: &pb::ParseJobFileRequest, namespace: Option<Name>) -> Result<JobFiles, Problems> {
    let name = if request.file_name.is_empty() { "job.yaml" } else { &request.file_name };
    let variables = Variables::from_flags(&request.variables, &[], false)?;
    let options = LoadOptions { namespace, variables, ..LoadOptions::default() };
    let file = quorate_jobfile::load_text(name, &request.content, &options)?;
    if request.violations.is_empty() {
        return Ok(file);
    }
    let locate = |one: &pb::JobFileViolation| match file.jobs.get(one.job as usize) {
        Some(job) => job.problem(&one.field, &one.description),
        None => Problem::of_file(name, format!("{}: {}", one.field, one.description)),
    };
    Err(Problems(request.violations.iter().map(locate).collect()))
}

fn problem(problem: Problem) -> pb::JobFileProblem {
    let line = problem.line as u32;
    let column = problem.column as u32;
    pb::JobFileProblem {
        line,
        column,
        rendered: problem.to_string(),
        message: problem.message,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: &str = "apiVersion: quorate/v1\nname: web\nimage: web:${TAG:-1}\nreplicas: 2\n";

    fn request(content: &str) -> pb::ParseJobFileRequest {
        pb::ParseJobFileRequest { content: content.to_owned(), ..Default::default() }
    }

    fn first_error(request: &pb::ParseJobFileRequest) -> pb::JobFileProblem {
        let mut response = parse(request).unwrap();
        assert_eq!(response.jobs, []);
        response.errors.remove(0)
    }

    #[test]
    fn line_endings_and_a_byte_order_mark_change_nothing() {
        let clean = parse(&request(WEB)).unwrap();
        assert_eq!(clean.jobs[0].name, "web");
        for text in [format!("\u{feff}{WEB}"), WEB.replace('\n', "\r\n"), WEB.replace('\n', "\r")] {
            assert_eq!(parse(&request(&text)).unwrap(), clean);
        }
    }

    #[test]
    fn errors_equal_those_of_the_command_line_and_the_named_file_is_not_read() {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
        let file_name = file.path().display().to_string();
        let text = WEB.replace("replicas", "replcas");
        std::fs::write(&file, &text).unwrap();
        let expected = quorate_jobfile::load(std::slice::from_ref(&file_name), &LoadOptions::default());
        std::fs::write(&file, WEB).unwrap();
        let error = first_error(&pb::ParseJobFileRequest { file_name, ..request(&text) });
        assert_eq!((error.line, error.column, error.rendered), (4, 1, expected.unwrap_err().to_string()));
    }

    #[test]
    fn variables_come_only_from_the_request() {
        let image = |variables| {
            let request = pb::ParseJobFileRequest { variables, ..request(&WEB.replace("TAG", "PATH")) };
            parse(&request).unwrap().jobs[0].containers.values().next().unwrap().image.clone()
        };
        assert_eq!([image(vec![]), image(vec!["PATH=2".to_owned()])], ["web:1", "web:2"]);
    }

    #[test]
    fn a_violation_gets_its_line() {
        for (job, line) in [(0, 3), (7, 0)] {
            let one = pb::JobFileViolation { job, field: "image".into(), description: "not found".into() };
            let error = first_error(&pb::ParseJobFileRequest { violations: vec![one], ..request(WEB) });
            assert_eq!((error.line, error.message.as_str()), (line, "image: not found"));
        }
    }

    #[test]
    fn compose_empty_and_oversized_input_is_refused() {
        for (text, expected) in [
            ("services:\n  web:\n    env_file: web.env\n", "quorate compose up"),
            ("", "contains no job"),
            (&"#".repeat((1 << 20) + 1), "larger than 1 MiB"),
        ] {
            let message = first_error(&request(text)).message;
            assert!(message.contains(expected), "{message}");
        }
        let many = pb::ParseJobFileRequest { variables: vec![String::new(); 1001], ..request(WEB) };
        assert_eq!(parse(&many).unwrap_err().reason, Reason::ArgumentInvalid);
    }
}
