//! `job init`

use std::fs::File;
use std::io::{self, Write as _};

use clap::{Args, ValueEnum, ValueHint};
use quorate_jobfile::{TemplateKind, TemplateRuntime};

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print};

const EXAMPLES: &str = "\
Examples:
  # Create web.yaml for a container service
  quorate job init --name web --image nginx:1.27
  # Print a batch job that runs without Docker
  quorate job init batch --runtime process -f -";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InitArgs {
    /// Job type
    #[arg(value_enum, value_name = "TYPE", default_value = "service")]
    kind: TemplateKind,
    /// Job name
    #[arg(long, default_value = "example")]
    name: String,
    /// Container image to run
    #[arg(long)]
    image: Option<String>,
    /// Runtime for the job's tasks
    #[arg(long, value_enum, default_value = "docker")]
    runtime: Runtime,
    /// YAML file to create, or - for standard output [default: NAME.yaml]
    #[arg(short, long, value_hint = ValueHint::FilePath)]
    file: Option<String>,
    /// Overwrite the file if it exists
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Runtime {
    Docker,
    Process,
}

pub(super) fn run(global: &Global, args: InitArgs) -> Result<(), Failure> {
    let name = crate::cli::context::name("--name", &args.name)?;
    let runtime = match (args.runtime, args.image) {
        (Runtime::Docker, image) => TemplateRuntime::Docker { image },
        (Runtime::Process, None) => TemplateRuntime::Process,
        (Runtime::Process, Some(_)) => {
            return Err(Failure::new(exit::USAGE, "--image cannot be used with --runtime process"));
        }
    };
    let text = quorate_jobfile::template(args.kind, &name, &runtime)?;
    let file = args.file.unwrap_or_else(|| format!("{name}.yaml"));
    if file == "-" {
        return print(text.trim_end());
    }
    if [".toml", ".json"].iter().any(|extension| file.to_lowercase().ends_with(extension)) {
        return Err(Failure::new(
            exit::USAGE,
            format!("{file}: job init writes YAML; use a .yaml file name"),
        ));
    }
    let created = if args.force { File::create(&file) } else { File::create_new(&file) };
    created.and_then(|mut out| out.write_all(text.as_bytes())).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::new(exit::CONFLICT, format!("{file} already exists"))
            .hint("choose another --name or --file, or overwrite it with --force"),
        _ => Failure::new(exit::ERROR, format!("cannot write {file}: {error}"))
            .hint("choose another path with --file"),
    })?;
    match global.output() {
        Output::Table | Output::Wide => print(&format!("created {file}")),
        _ => Printer::new(global).object(&serde_json::json!({ "file": file }), &file),
    }
}
