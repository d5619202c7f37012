//! `job validate`

use clap::Args;
use serde::Serialize;
use serde_json::json;

use super::files::{Input, JobFileArgs};
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::Printer;
use crate::commands::compose::project::{is_note, report_each};

const EXAMPLES: &str = "\
Exits with 5 if a file is invalid. To also check a job against a cluster, use quorate plan.

Examples:
  # Check every file in a directory
  quorate job validate jobs/
  # Print the spec with variables and defaults resolved
  quorate job validate web.yaml --var TAG=1.4 -o json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ValidateArgs {
    #[command(flatten)]
    input: JobFileArgs,
}

#[derive(Serialize)]
struct ValidJob {
    file: String,
    spec: quorate_wire::api::JobSpec,
}

pub(super) fn run(global: &Global, args: &ValidateArgs) -> Result<(), Failure> {
    let namespace =
        global.namespace.as_deref().map(|text| crate::cli::context::name("--namespace", text)).transpose()?;
    let valid =
        |file: &str, spec: &quorate_model::JobSpec| ValidJob { file: file.to_owned(), spec: spec.into() };
    let (jobs, warnings): (Vec<_>, Vec<_>) = match args.input.load(global, namespace)? {
        Input::Jobs(files) => {
            (files.jobs.iter().map(|job| valid(job.file(), &job.spec)).collect(), files.warnings)
        }
        Input::Stack(project) => {
            report_each(global, project.diagnostics.iter().filter(|diagnostic| is_note(diagnostic)));
            (
                project.services.iter().map(|one| valid(&one.problem("", "").file, &one.spec)).collect(),
                project.diagnostics.into_iter().map(|diagnostic| diagnostic.problem).collect(),
            )
        }
    };
    let name = |job: &ValidJob| format!("{}/{}", job.spec.namespace, job.spec.name);
    Printer::new(global).list(&json!({ "jobs": jobs, "warnings": warnings }), &jobs, name, || {
        let lines: Vec<_> =
            jobs.iter().map(|job| format!("{}: job {} is valid", job.file, name(job))).collect();
        Ok(lines.join("\n"))
    })
}
