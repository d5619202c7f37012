//! `compose convert`

use clap::{Args, ValueHint};
use quorate_compose::{Options, Project};
use quorate_wire::api;
use serde_json::{Value, json};

use super::project::{self, ProjectArgs};
use crate::cli::context::name;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print, say};

const EXAMPLES: &str = "\
Needs no cluster. Keys that are not supported are listed on standard error, each with its line and the consequence.

Examples:
  # Write the jobs of this directory's project
  quorate compose convert > jobs.yaml

  # Check that every key of a file is supported
  quorate compose convert --strict --quiet stack.yaml";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ConvertArgs {
    /// Compose files to merge, as with --file
    #[arg(value_name = "FILE", value_hint = ValueHint::AnyPath)]
    paths: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
    /// Print the merged and interpolated Compose project instead of jobs
    #[arg(long)]
    resolved: bool,
}

pub(super) fn run(global: &Global, outer: ProjectArgs, args: ConvertArgs) -> Result<(), Failure> {
    let namespace = global.namespace.as_deref().map(|text| name("--namespace", text)).transpose()?;
    let mut options = Options { allow_missing_files: true, ..outer.merge(args.project).options(namespace)? };
    options.files.extend(args.paths);
    if args.resolved {
        let mut resolved = quorate_compose::resolve(&options)?;
        escape_dollars(&mut resolved);
        return Printer::new(global).document(&resolved);
    }
    let project = quorate_compose::load(&options)?;
    match global.output() {
        Output::Table | Output::Wide | Output::Yaml => print(project.to_yaml().trim_end())?,
        Output::Name => project.services.iter().try_for_each(|service| print(service.spec.name.as_str()))?,
        Output::Json | Output::Jsonl | Output::Template(_) => {
            return Printer::new(global).document(&document(&project));
        }
    }
    project::report(global, &project);
    if !global.quiet {
        say(&format!("Converted {}", project.summary()));
    }
    Ok(())
}

/// Makes the result a Compose file with the same meaning, as `docker compose config` does.
pub(super) fn escape_dollars(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('$', "$$"),
        Value::Array(items) => items.iter_mut().for_each(escape_dollars),
        Value::Object(entries) => entries.values_mut().for_each(escape_dollars),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn document(project: &Project) -> Value {
    let jobs: Vec<api::JobSpec> = project.services.iter().map(|service| (&service.spec).into()).collect();
    let diagnostics = project.diagnostics.iter().map(|diagnostic| {
        let problem = &diagnostic.problem;
        json!({
            "level": diagnostic.level.as_str(), "key": diagnostic.key,
            "file": problem.file, "line": problem.line, "column": problem.column, "message": problem.message,
        })
    });
    json!({"stack": project.name.as_str(), "jobs": jobs, "diagnostics": diagnostics.collect::<Value>()})
}
