//! `job validate`

use clap::Args;
use serde::Serialize;
use serde_json::json;

use super::files::JobFileArgs;
use crate::cli::global::Global;
use crate::cli::print::Printer;
use crate::failure::Failure;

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
struct ValidJob<'a> {
    file: &'a str,
    spec: quorate_wire::api::JobSpec,
}

pub(super) fn run(global: &Global, args: &ValidateArgs) -> Result<(), Failure> {
    let namespace =
        global.namespace.as_deref().map(|text| crate::cli::context::name("--namespace", text)).transpose()?;
    let loaded = args.input.load(global, namespace)?;
    let jobs: Vec<_> =
        loaded.jobs.iter().map(|job| ValidJob { file: job.file(), spec: (&job.spec).into() }).collect();
    let name = |job: &ValidJob<'_>| format!("{}/{}", job.spec.namespace, job.spec.name);
    Printer::new(global).list(&json!({ "jobs": jobs, "warnings": loaded.warnings }), &jobs, name, || {
        let lines: Vec<_> =
            jobs.iter().map(|job| format!("{}: job {} is valid", job.file, name(job))).collect();
        Ok(lines.join("\n"))
    })
}
