//! Starter files for `quorate job init`.

use quorate_model::Name;

use crate::document::{self, Format, Problem, Problems, Report, Source};
use crate::load::{LoadOptions, load_sources};

/// The type of job to create.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum TemplateKind {
    /// Tasks that keep running.
    #[default]
    Service,
    /// Tasks that run to completion.
    Batch,
    /// A batch that runs on a schedule.
    #[value(alias = "cron")]
    Periodic,
}

/// What the job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateRuntime {
    /// A container.
    Docker {
        /// An image to run with its own command. Without one, the job runs a shell script in busybox.
        image: Option<String>,
    },
    /// A shell script on the node.
    Process,
}

const DOCKER_EXTRAS: &str = r#"  # limit: {cpu: 1, memory: 256MiB}    # what the engine enforces

# ports: ["8080:80"]                   # NODE:CONTAINER; allows one task per node
# volumes: ["data:/data"]
"#;

/// A commented YAML job that is valid as it is.
///
/// # Errors
/// If the image is not a valid reference.
pub fn template(kind: TemplateKind, name: &Name, runtime: &TemplateRuntime) -> Result<String, Problems> {
    let (counts, script) = match kind {
        TemplateKind::Service => (
            "type: service\nreplicas: 1",
            "trap exit TERM; while true; do echo $GREETING; sleep 5 & wait; done",
        ),
        TemplateKind::Batch => ("type: batch\ncompletions: 1\nparallelism: 1", "echo $GREETING"),
        TemplateKind::Periodic => (
            "type: batch\nperiodic:\n  cron: \"*/5 * * * *\"\n  timeZone: UTC\n  overlap: forbid",
            "echo $GREETING at ${run.time}",
        ),
    };
    let command = format!("command: [/bin/sh, -c, \"{script}\"]");
    let (program, extras) = match runtime {
        TemplateRuntime::Process => (format!("runtime: process\n{command}"), ""),
        TemplateRuntime::Docker { image: None } => {
            (format!("image: busybox:stable\n{command}"), DOCKER_EXTRAS)
        }
        TemplateRuntime::Docker { image: Some(image) } => {
            (format!("image: {}\n# {command}", quote(image)), DOCKER_EXTRAS)
        }
    };
    let name = quote(name.as_str());
    let text = format!(
        "\
# yaml-language-server: $schema=./quorate-job.schema.json
# For completion in editors: quorate job schema > quorate-job.schema.json
# For all fields: quorate help spec
apiVersion: quorate/v1
name: {name}
{counts}

# Defaults for ${{NAME}}; override them with --var NAME=VALUE. Write $$ for a literal $.
variables:
  GREETING: hello

{program}
env:
  GREETING: ${{GREETING}}
resources:
  reserve: {{cpu: 50m, memory: 32MiB}}   # what the scheduler sets aside
{extras}"
    );
    match load_sources([Ok(yaml(text.clone()))], &LoadOptions::default()) {
        Ok(_) => Ok(text),
        Err(found) => Err(Problems(
            found.0.into_iter().map(|problem| Problem::of_file("--image", problem.message)).collect(),
        )),
    }
}

fn yaml(text: String) -> Source {
    Source { name: "template".to_owned(), text, format: Format::Yaml }
}

/// Quotes a string only if YAML would read it as something else, such as `123` or `null`.
fn quote(text: &str) -> String {
    match document::parse(&yaml(format!("key: {text}\n")), &mut Report::default()).as_deref() {
        Ok([root]) if root.field("key").as_str() == Some(text) => text.to_owned(),
        _ => serde_json::Value::from(text).to_string(),
    }
}
