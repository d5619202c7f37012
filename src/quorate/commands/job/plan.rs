//! `job plan`, its shortcut `plan`, and the confirmation step of `run --plan-first`

use clap::Args;
use quorate_daemon_shared::quoted;
use quorate_jobfile::Loaded;
use quorate_wire::api::{PlanJobRequest, PlanJobResponse};

use super::files::{Input, JobFileArgs, refused};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::{confirm, print};
use crate::commands::compose;
use crate::render::plan::{is_empty, text};

const EXAMPLES: &str = "\
Examples:
  # Preview a change and print the command that applies it
  quorate plan web.yaml
  # Detect drift in a script
  quorate plan web.yaml --var-file prod.env --exit-code
  # Check that everything still fits if a zone fails
  quorate plan --without-zone b";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("files", |files| files.required_unless_present_any(["without_node", "without_zone"])))]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    input: JobFileArgs,
    /// Exit with 10 if there are changes, or 11 if some of their tasks cannot be placed
    #[arg(long)]
    pub(crate) exit_code: bool,
    #[command(flatten)]
    outage: super::outage::OutageArgs,
}

/// Plans the jobs of all files.
pub(super) async fn run(context: &Context, args: PlanArgs) -> Result<(), Failure> {
    if args.outage.is_set() {
        return Box::pin(super::outage::run(context, &args.input, &args.outage)).await;
    }
    let (changes, unplaced) = match args.input.load(&context.global, context.namespace.clone())? {
        Input::Jobs(files) => {
            super::files::check_uploads(&context.global, &files.jobs)?;
            preview(context, &files.jobs, &args.input.to_arguments()).await?
        }
        Input::Stack(project) => Box::pin(compose::plan::preview(context, *project)).await?,
    };
    match (args.exit_code, changes, unplaced) {
        (true, true, true) => Err(Failure::silent(exit::PLAN_UNPLACED)),
        (true, true, false) => Err(Failure::silent(exit::PLAN_CHANGES)),
        _ => Ok(()),
    }
}

/// Shows the plans. Returns whether anything would change, and whether any task would be unplaced.
async fn preview(context: &Context, jobs: &[Loaded], arguments: &[String]) -> Result<(bool, bool), Failure> {
    let mut changes = false;
    let mut unplaced = false;
    for (at, job) in jobs.iter().enumerate() {
        let plan = request_plan(context, job).await?;
        if at > 0 && !context.json() && !context.names_only() {
            print("")?;
        }
        show(context, job, &plan, &command(arguments, &plan, jobs.len()))?;
        changes |= !is_empty(&plan);
        unplaced |= plan.unplaced > 0;
    }
    Ok((changes, unplaced))
}

/// Shows the plans, asks for confirmation and returns the etags that pin them.
pub(super) async fn agreed(context: &Context, jobs: &[Loaded]) -> Result<Vec<String>, Failure> {
    let mut etags = Vec::new();
    let mut changes = 0;
    for job in jobs {
        let plan = request_plan(context, job).await?;
        if !context.json() && !context.names_only() {
            show(context, job, &plan, "answer yes")?;
        }
        changes += usize::from(!is_empty(&plan));
        etags.push(plan.etag);
    }
    match changes {
        0 => {}
        1 => confirm(&context.global, "Apply this plan?")?,
        _ => confirm(&context.global, &format!("Apply these {changes} plans?"))?,
    }
    Ok(etags)
}

async fn request_plan(context: &Context, job: &Loaded) -> Result<PlanJobResponse, Failure> {
    let request = PlanJobRequest { spec: Some((&job.spec).into()), update_mask: None, read: context.read() };
    context.client.plan_job(request).await.map_err(|error| refused(job, error))
}

fn show(context: &Context, job: &Loaded, plan: &PlanJobResponse, apply: &str) -> Result<(), Failure> {
    let name = format!("{}/{}", job.spec.namespace, job.spec.name);
    if context.json() || context.names_only() {
        return context.printer.object(plan, &name);
    }
    let layout = context.printer.layout(&ListArgs::default());
    let mut plan = plan.clone();
    context.printer.hide_values(&mut plan.diff);
    print(&text(&name, &plan, apply, layout.style, layout.width))
}

/// The command that applies exactly this plan.
fn command(arguments: &[String], plan: &PlanJobResponse, jobs: usize) -> String {
    let arguments: Vec<String> = arguments.iter().map(|argument| quoted(argument)).collect();
    match jobs {
        1 => format!("quorate run {} --etag {}", arguments.join(" "), quoted(&plan.etag)),
        // An etag applies to a single job.
        _ => format!("quorate run {} --plan-first", arguments.join(" ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_quoted_for_a_shell() {
        let plan = PlanJobResponse { etag: "W/\"7\"".into(), ..PlanJobResponse::default() };
        let arguments = ["web.yaml".to_owned(), "it's.yaml".to_owned()];
        assert_eq!(command(&arguments[..1], &plan, 1), "quorate run web.yaml --etag 'W/\"7\"'");
        assert_eq!(command(&arguments, &plan, 2), "quorate run web.yaml 'it'\\''s.yaml' --plan-first");
    }
}
