//! The commands that stop, start, scale and await the services of a deployed stack.

pub(super) mod exits;
mod kill;
mod restart;
pub(super) mod rm;
pub(super) mod scale;
pub(super) mod start;
pub(super) mod stop;
mod wait;

use clap::Subcommand;
use quorate_wire::api::Job;
use serde_json::json;

use super::deployed::Stack;
use super::no_meaning;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::print;
use crate::cli::wait::interruptible;
use crate::cli::with_client;
use crate::render::stack::service_name;

#[derive(Debug, Subcommand)]
pub(super) enum LifecycleCommand {
    /// Stop services, and keep their settings and data
    Stop(stop::StopArgs),
    /// Start stopped services as they were deployed
    Start(start::StartArgs),
    /// Restart the containers of services, one replica at a time
    Restart(restart::RestartArgs),
    /// Stop services at once, or send them a signal
    Kill(kill::KillArgs),
    /// Remove stopped services
    Rm(rm::RmArgs),
    /// Set the number of replicas of services
    Scale(scale::ScaleArgs),
    /// Wait until the containers of services exit, and return their exit code
    Wait(wait::WaitArgs),
}

pub(super) fn dispatch(
    mut global: Global,
    outer: ProjectArgs,
    dry_run: bool,
    command: LifecycleCommand,
) -> Result<(), Failure> {
    let why = "it identifies one write, and this command may make several";
    no_meaning::refuse(global.request_id.is_some(), "--request-id", why)?;
    macro_rules! run {
        ($module:ident, $args:ident) => {{
            let mut args = $args;
            args.change.inherit(outer, dry_run);
            with_client(global, args, async |context: &Context, args| {
                interruptible(Box::pin($module::run(context, args))).await
            })
        }};
    }
    match command {
        LifecycleCommand::Stop(args) => {
            args.shutdown.separate(&mut global);
            run!(stop, args)
        }
        LifecycleCommand::Start(args) => {
            start::limit_wait(&mut global, args.wait_timeout);
            run!(start, args)
        }
        LifecycleCommand::Restart(args) => {
            args.shutdown.separate(&mut global);
            run!(restart, args)
        }
        // It chooses the moment at which an interruption ends it.
        LifecycleCommand::Kill(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, kill::run)
        }
        LifecycleCommand::Rm(args) => run!(rm, args),
        LifecycleCommand::Scale(args) => run!(scale, args),
        LifecycleCommand::Wait(args) => run!(wait, args),
    }
}

/// What a command does to services, in words.
struct Verb {
    /// As in "nothing to stop".
    infinitive: &'static str,
    past: &'static str,
}

impl Verb {
    /// Prints the services that the command has acted on, or would in a dry run.
    fn report<'a>(
        &self,
        context: &Context,
        stack: &Stack,
        dry_run: bool,
        jobs: impl IntoIterator<Item = &'a Job>,
    ) -> Result<(), Failure> {
        let services: Vec<&str> = jobs.into_iter().map(service_name).collect();
        if context.names_only() {
            return services.into_iter().try_for_each(print);
        }
        let document = json!({"stack": stack.to_string(), "services": services, "dryRun": dry_run});
        context.written(&document, "", || match (services.join(", "), dry_run) {
            (names, _) if names.is_empty() => format!("stack {stack}: nothing to {}", self.infinitive),
            (names, true) => format!("stack {stack}: would {} {names}", self.infinitive),
            (names, false) => format!("stack {stack}: {} {names}", self.past),
        })
    }
}
