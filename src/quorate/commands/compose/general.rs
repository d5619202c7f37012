//! The flags of `compose` itself, apart from those that select the project.

use clap::{Args, ValueEnum};

use super::no_meaning;
use super::project::ProjectArgs;
use crate::cli::global::{Global, Progress};
use crate::render::style::Color;

#[derive(Debug, Args)]
pub(super) struct GeneralArgs {
    /// Show what the command would do, and change nothing
    // As in Docker Compose, the commands that only read accept it too.
    #[arg(long, global = true)]
    pub(super) dry_run: bool,
    /// Same as --color
    #[arg(long, value_enum, value_name = "WHEN")]
    ansi: Option<Ansi>,
    #[arg(long, help = no_meaning::HELP)]
    compatibility: bool,
    #[arg(long, help = no_meaning::HELP, value_name = "N", allow_negative_numbers = true)]
    parallel: Option<i32>,
    #[arg(long, help = no_meaning::HELP)]
    all_resources: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Ansi {
    Never,
    Always,
    Auto,
}

/// A setting of Docker Compose. A value that only it knows must not fail the command.
fn from_variable<T: ValueEnum>(name: &str) -> Option<T> {
    T::from_str(&std::env::var(name).ok()?, false).ok()
}

impl GeneralArgs {
    /// Applies the flags that every subcommand treats alike.
    pub(super) fn apply(&self, global: &mut Global) {
        if global.progress == Progress::Auto {
            global.progress = from_variable("COMPOSE_PROGRESS").unwrap_or(Progress::Auto);
        }
        let default_ansi = from_variable("COMPOSE_ANSI").filter(|_| matches!(global.color, Color::Auto));
        match self.ansi.or(default_ansi) {
            Some(Ansi::Never) => global.color = Color::Never,
            Some(Ansi::Always) => global.color = Color::Always,
            Some(Ansi::Auto) | None => {}
        }
        for (is_given, flag, why) in [
            (
                self.compatibility,
                "--compatibility",
                "deploy keys always apply, and jobs have one form of name",
            ),
            (self.parallel.is_some(), "--parallel", "the cluster paces tasks, and builds run one at a time"),
            (self.all_resources, "--all-resources", "a stack has only the resources that its services use"),
        ] {
            no_meaning::ignore(global, is_given, flag, why);
        }
    }
}

// The flags of a command that changes something. They are accepted before and after it.
#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Show what the command would do, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl ChangeArgs {
    /// Adds the flags that precede the subcommand.
    pub(super) fn inherit(&mut self, project: ProjectArgs, dry_run: bool) {
        self.project = project.merge(std::mem::take(&mut self.project));
        self.dry_run |= dry_run;
    }
}
