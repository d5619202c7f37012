//! `compose`

mod build;
mod convert;
mod deployed;
mod down;
mod files;
mod list;
mod logs;
pub(super) mod plan;
mod platform;
mod prepare;
pub(super) mod project;
mod released;
mod removal;
mod started;
pub(super) mod up;

use std::time::Duration;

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
    #[command(subcommand)]
    command: ComposeCommand,
}

#[derive(Debug, Subcommand)]
enum ComposeCommand {
    /// Deploy or update a stack and wait until it is healthy
    Up(up::UpArgs),
    /// Remove a stack, but keep its volumes
    Down(down::DownArgs),
    /// List the services of a stack
    Ps(list::PsArgs),
    /// Show the logs of a stack
    Logs(logs::LogsArgs),
    /// Print the jobs that a Compose file becomes
    Convert(convert::ConvertArgs),
    /// List stacks
    #[command(alias = "list", after_help = list::LS_EXAMPLES)]
    Ls,
}

pub(super) fn dispatch(mut global: Global, args: ComposeArgs) -> Result<(), Failure> {
    let outer = args.project;
    match args.command {
        ComposeCommand::Up(mut args) => {
            args.project = outer.merge(args.project);
            let limit = args.wait_timeout.filter(|seconds| *seconds > 0);
            global.timeout = limit.map(|seconds| Duration::from_secs(seconds.into())).or(global.timeout);
            with_client(global, args, up::run)
        }
        ComposeCommand::Down(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, down::run)
        }
        ComposeCommand::Ps(mut args) => {
            args.project = outer.merge(args.project);
            with_client(global, args, list::ps)
        }
        ComposeCommand::Logs(mut args) => {
            args.project = outer.merge(args.project);
            global.color = if args.no_color { Color::Never } else { global.color };
            with_client(global, args, logs::run)
        }
        ComposeCommand::Convert(args) => convert::run(&global, outer, args),
        ComposeCommand::Ls => with_client(global, (), list::ls),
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
