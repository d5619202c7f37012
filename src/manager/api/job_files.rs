//! `JobFileService`: the command line's parser, applied to the request alone.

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
    api::Context,
    core::Core,
    request::{invalid, name},
};

/// Parses job files, one at a time, so that parsing cannot starve the manager.
pub(super) struct JobFileApi {
    core: Core,
    parser: Arc<Semaphore>,
}

pub(super) fn server(context: &Context<'_>) -> JobFileServiceServer<JobFileApi> {
    let api = JobFileApi { core: context.core.clone(), parser: Arc::new(Semaphore::new(1)) };
    JobFileServiceServer::new(api).accept_compressed(Gzip)
}

#[quorate_service_macro::service]
impl JobFileService for JobFileApi {
    async fn parse_job_file(
        &self,
        request: Request<pb::ParseJobFileRequest>,
    ) -> Result<Response<pb::ParseJobFileResponse>, Status> {
        let permit = self.parser.clone().acquire_owned().await;
        let parsed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            parse(request.get_ref())
        });
        let mut response =
            parsed.await.map_err(|error| ApiError::new(Reason::Internal, error.to_string()))??;
        response.meta = Some(self.core.meta(&self.core.node.view()));
        Ok(Response::new(response))
    }
}

fn parse(request: &pb::ParseJobFileRequest) -> Result<pb::ParseJobFileResponse, ApiError> {
    for (field, length, limit) in [
        ("file_name", request.file_name.len(), 255),
        ("variables", request.variables.len(), 1000),
        ("violations", request.violations.len(), 100),
    ] {
        if length > limit {
            return Err(invalid(Invalid::new(field, format!("has length {length}; the limit is {limit}"))));
        }
    }
    let namespace = (!request.namespace.is_empty()).then(|| name("namespace", &request.namespace));
    let mut response = pb::ParseJobFileResponse::default();
    match load(request, namespace.transpose()?) {
        Ok(file) => {
            response.jobs = file.jobs.iter().map(|job| (&job.spec).into()).collect();
            response.warnings = file.warnings.into_iter().map(problem).collect();
        }
        Err(errors) => response.errors = errors.0.into_iter().map(problem).collect(),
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
    pb::JobFileProblem { line, column, rendered: problem.to_string(), message: problem.message }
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
