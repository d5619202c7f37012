//! `compose`

mod attach;
mod backup;
mod build;
mod check;
mod config;
mod containers;
mod convert;
mod cp;
mod create;
mod data_directories;
mod deployed;
mod down;
mod events;
mod exec;
mod files;
mod fingerprints;
mod follow;
mod general;
mod history;
mod images;
mod lifecycle;
mod list;
mod logs;
mod news;
mod no_meaning;
#[cfg(test)]
mod parity;
pub(super) mod plan;
mod platform;
mod port;
mod prepare;
mod progress;
pub(super) mod project;
mod pull;
mod pulled;
#[cfg(feature = "server")]
mod removed_files;
mod restore;
mod rollback;
mod run;
mod schema;
mod selection;
mod shutdown;
mod stats;
mod status;
mod swarm;
mod takeover;
mod top;
mod transfers;
pub(super) mod up;
mod version;
mod volume_list;
mod watch;
#[cfg(feature = "server")]
pub(super) mod worker;

use clap::{Args, Subcommand};

use self::project::ProjectArgs;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::with_client;
use crate::render::style::Color;

#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    general: general::GeneralArgs,
    #[command(subcommand)]
    command: ComposeCommand,
}

#[derive(Debug, Subcommand)]
enum ComposeCommand {
    /// Deploy or update a stack and wait until it is healthy
    Up(up::UpArgs),
    /// Deploy services without starting them
    Create(create::CreateArgs),
    /// Remove a stack, but keep its volumes
    Down(down::DownArgs),
    #[command(flatten)]
    Lifecycle(lifecycle::LifecycleCommand),
    /// Show the health of a stack, and what to do about it
    Status(status::StatusArgs),
    /// Show what the loss of each machine would do to a stack
    Check(check::CheckArgs),
    /// List the revisions of a stack
    History(history::HistoryArgs),
    /// Restore an earlier revision of a stack, but not its data
    Rollback(rollback::RollbackArgs),
    /// Back up the volumes and paths of a stack
    Backup(backup::BackupArgs),
    /// List the backups of a stack
    Backups(backup::BackupsArgs),
    /// Restore the data of a stack, and deploy the stack if it is gone
    Restore(restore::RestoreArgs),
    /// List the services of a stack
    Ps(list::PsArgs),
    /// Show the logs of a stack
    Logs(logs::LogsArgs),
    /// Run a command in a running service
    Exec(exec::ExecArgs),
    /// Run a one-off command with the settings of a service
    Run(run::RunArgs),
    /// Connect to the input and output of a running service
    Attach(attach::AttachArgs),
    /// Update services when their source files change
    Watch(watch::WatchArgs),
    /// Show the resource usage of a stack's containers
    Stats(stats::StatsArgs),
    /// List the volumes of a stack
    Volumes(volume_list::VolumesArgs),
    /// List the processes of a stack's containers
    Top(top::TopArgs),
    /// Print the public address of a service's port
    Port(port::PortArgs),
    /// List the images of a stack's containers
    Images(images::ImagesArgs),
    /// Stream the events of a stack's containers
    Events(events::EventsArgs),
    /// Copy files between a service and this machine
    Cp(cp::CpArgs),
    /// Build the images of services on this machine
    Build(build::command::BuildArgs),
    /// Push built images to their registries
    Push(build::publish::PushArgs),
    /// Look for newer images, which the next up deploys
    Pull(pull::PullArgs),
    /// Validate a project, and print it merged and interpolated
    Config(config::ConfigArgs),
    /// Print the version
    Version(version::VersionArgs),
    /// Print the jobs that a Compose file becomes
    Convert(convert::ConvertArgs),
    /// Print the JSON Schema of x-quorate, for editors
    Schema(schema::Args),
    /// List stacks
    Ls(list::LsArgs),
}

pub(super) fn dispatch(mut global: Global, args: ComposeArgs) -> Result<(), Failure> {
    let outer = args.project;
    let dry_run = args.general.dry_run;
    args.general.apply(&mut global);
    match args.command {
        ComposeCommand::Up(args) => up::dispatch(global, outer, dry_run, args),
        ComposeCommand::Create(args) => up::dispatch(global, outer, dry_run, args.into()),
        ComposeCommand::Down(args) => down::dispatch(global, outer, dry_run, args),
        ComposeCommand::Lifecycle(command) => lifecycle::dispatch(global, outer, dry_run, command),
        ComposeCommand::Status(args) => {
            args.refuse_services()?;
            with_client(global, outer.merge(args.project), status::run)
        }
        ComposeCommand::Check(args) => check::dispatch(global, outer, args),
        ComposeCommand::History(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, history::run)
        }
        ComposeCommand::Rollback(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, rollback::run)
        }
        ComposeCommand::Backup(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, backup::start)
        }
        ComposeCommand::Backups(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, backup::list)
        }
        ComposeCommand::Restore(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, restore::run)
        }
        ComposeCommand::Cp(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, cp::run)
        }
        ComposeCommand::Attach(mut args) => {
            no_meaning::refuse(dry_run, "--dry-run", "to only read the output, use quorate compose logs -f")?;
            args.project = outer.merge(args.project);
            with_client(global, args, attach::run)
        }
        ComposeCommand::Watch(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, watch::run)
        }
        ComposeCommand::Stats(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, stats::run)
        }
        ComposeCommand::Volumes(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, volume_list::run)
        }
        ComposeCommand::Push(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, build::publish::run)
        }
        ComposeCommand::Build(mut args) => {
            build::command::check_short_flag(&global)?;
            args.change.inherit(outer, dry_run);
            with_client(global, args, build::command::run)
        }
        ComposeCommand::Pull(mut args) => {
            args.change.inherit(outer, dry_run);
            with_client(global, args, pull::run)
        }
        ComposeCommand::Config(args) => config::run(&global, outer, args),
        ComposeCommand::Version(args) => version::run(&global, &args),
        ComposeCommand::Ps(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, list::ps)
        }
        ComposeCommand::Logs(mut args) => {
            args.project = outer.merge(args.project);
            global.color = if args.no_color { Color::Never } else { global.color };
            with_client(global, args, logs::run)
        }
        ComposeCommand::Top(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, top::run)
        }
        ComposeCommand::Port(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, port::run)
        }
        ComposeCommand::Images(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, images::run)
        }
        ComposeCommand::Events(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, events::run)
        }
        ComposeCommand::Exec(mut args) => {
            no_meaning::refuse(
                dry_run,
                "--dry-run",
                "the effect of a command cannot be previewed; compose ps shows where it would run",
            )?;
            args.project = outer.merge(args.project);
            with_client(global, args, exec::run)
        }
        ComposeCommand::Run(mut args) => {
            no_meaning::refuse(
                dry_run,
                "--dry-run",
                "the effect of a command cannot be previewed; up --dry-run checks its service",
            )?;
            args.project = outer;
            with_client(global, args, run::run)
        }
        ComposeCommand::Convert(args) => convert::run(&global, outer, args),
        ComposeCommand::Schema(args) => schema::run(&global, &args),
        ComposeCommand::Ls(args) => with_client(global, args, list::ls),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::{Cli, Command};

    fn parse(line: &str) -> (Global, ComposeArgs) {
        let cli = Cli::try_parse_from(line.split_whitespace()).unwrap();
        let Command::Compose(args) = cli.command else { panic!("{line}") };
        (cli.global, *args)
    }

    #[test]
    fn the_status_of_a_service_leads_to_ps() {
        let (_, args) = parse("quorate compose status web db");
        let ComposeCommand::Status(status) = args.command else { panic!() };
        let failure = status.refuse_services().unwrap_err();
        assert_eq!(failure.exit, crate::cli::exit::USAGE);
        assert!(failure.to_json().to_string().contains("quorate compose ps web db"));
    }

    #[test]
    fn short_flags_mean_what_they_do_in_docker_compose() {
        let (_, args) = parse("quorate compose -f a.yaml -p one up -f b.yaml -p two -d");
        let ComposeCommand::Up(up) = args.command else { panic!() };
        let options = args.project.merge(up.project).options(None).unwrap();
        assert_eq!(options.files, ["a.yaml", "b.yaml"]);
        assert_eq!(options.project_name.as_deref(), Some("two"));

        let (_, args) = parse("quorate compose -f a.yaml logs -f web");
        assert!(
            matches!(args.command, ComposeCommand::Logs(logs) if logs.follow && logs.services == ["web"])
        );

        let (global, args) = parse("quorate compose down -v");
        assert!(global.verbose == 0 && matches!(args.command, ComposeCommand::Down(down) if down.volumes));
        let (global, args) = parse("quorate -v compose down");
        assert!(global.verbose == 1 && matches!(args.command, ComposeCommand::Down(down) if !down.volumes));
    }
}
