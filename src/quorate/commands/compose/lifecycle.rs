//! The commands that stop, start, scale and await the services of a deployed stack.

mod cancel;
pub(super) mod exits;
mod kill;
pub(super) mod operation;
mod pause;
mod restart;
mod rm;
pub(super) mod scale;
pub(super) mod start;
mod stop;
mod wait;

use clap::Subcommand;

use self::operation::{Action, Request};
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::wait::interruptible;
use crate::cli::with_client;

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
    /// Freeze the containers of services
    Pause(pause::PauseArgs),
    /// Resume paused services
    Unpause(pause::PauseArgs),
    /// Call off a running command, and roll back the updates that are under way
    Cancel(cancel::CancelArgs),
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
    macro_rules! run {
        ($module:ident, $args:ident $(, $action:expr)?) => {{
            let mut args = $args;
            args.change.inherit(outer, dry_run);
            with_client(global, args, async |context: &Context, args| {
                interruptible(Box::pin($module::run(context, args $(, $action)?))).await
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
        LifecycleCommand::Kill(args) => run!(kill, args),
        LifecycleCommand::Pause(args) => run!(pause, args, Action::Pause),
        LifecycleCommand::Unpause(args) => run!(pause, args, Action::Unpause),
        LifecycleCommand::Cancel(args) => run!(cancel, args),
        LifecycleCommand::Rm(args) => run!(rm, args),
        LifecycleCommand::Scale(args) => run!(scale, args),
        LifecycleCommand::Wait(args) => run!(wait, args),
    }
}

/// Restarts these services and no others, and waits for them.
pub(super) async fn restart_services(
    context: &Context,
    stack: &Stack,
    services: Vec<String>,
) -> Result<(), Failure> {
    let action = Action::Restart { grace: None, no_deps: true };
    Request { stack, services, action, dry_run: false }.carry_out(context).await.map(drop)
}
