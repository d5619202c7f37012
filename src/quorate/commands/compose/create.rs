//! `compose create`, which is `up --no-start` with fewer flags.

use clap::Args;

use super::general::ChangeArgs;
use super::lifecycle::scale::scale_arg;
use super::no_meaning;
use super::up::{Pull, UpArgs};

const EXAMPLES: &str = "\
Stores new and changed services as stopped. A running service stops only if it has changed.

Examples:
  # Deploy the stack now, and start it later
  quorate compose create
  quorate compose start";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CreateArgs {
    /// Create only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    change: ChangeArgs,
    /// Build images, using the engine's cache (the default)
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Use the images of an earlier build, or else those in the registry
    #[arg(long)]
    no_build: bool,
    /// Recreate the services even if nothing has changed, which stops them
    #[arg(long)]
    force_recreate: bool,
    /// Leave the deployed services as they are, even if the file has changed
    #[arg(long, conflicts_with = "force_recreate")]
    no_recreate: bool,
    /// With always, update the services whose image tags have moved
    #[arg(long, value_enum, value_name = "WHEN")]
    pull: Option<Pull>,
    #[arg(long, help = no_meaning::HELP)]
    quiet_pull: bool,
    /// Remove the services, networks, secrets and configs that are no longer in the file
    #[arg(long)]
    remove_orphans: bool,
    /// Override the replicas of a service; repeatable
    #[arg(long, value_name = "SERVICE=N", value_parser = scale_arg)]
    scale: Vec<(String, u32)>,
}

impl From<CreateArgs> for UpArgs {
    fn from(args: CreateArgs) -> Self {
        let mut up = Self {
            no_start: true,
            services: args.services,
            project: args.change.project,
            dry_run: args.change.dry_run,
            build: args.build,
            no_build: args.no_build,
            force_recreate: args.force_recreate,
            no_recreate: args.no_recreate,
            pull: args.pull,
            remove_orphans: args.remove_orphans,
            scale: args.scale,
            ..Self::default()
        };
        up.inert.quiet_pull = args.quiet_pull;
        up
    }
}
