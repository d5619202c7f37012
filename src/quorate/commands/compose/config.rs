//! `compose config`

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, ValueEnum, ValueHint};
use quorate_compose::{Options, Project};
use serde_json::Value;

use super::convert::escape_dollars;
use super::no_meaning;
use super::project::{ProjectArgs, report};
use crate::cli::context::name;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{document, print};
use crate::commands::job::warn;

const EXAMPLES: &str = "\
Needs no cluster. It fails for a file that up would refuse; quorate compose convert prints the jobs instead.

Examples:
  # Print the merged and interpolated project
  quorate compose -f compose.yaml -f prod.yaml config
  # Only validate it
  quorate compose config -q
  # List its services
  quorate compose config --services";

/// The ID of the global flag, which [`Destination`] replaces and whose value it sets.
const OUTPUT_FLAG: &str = "output";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ConfigArgs {
    /// Only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
    /// Format of the project [default: yaml]
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<Format>,
    #[command(flatten)]
    destination: Destination,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    unsupported: UnsupportedArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Yaml,
    Json,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct ListArgs {
    /// Print the names of the services
    #[arg(long)]
    services: bool,
    /// Print the names of the volumes
    #[arg(long)]
    volumes: bool,
    /// Print the names of the networks
    #[arg(long)]
    networks: bool,
    /// Print the names of the profiles
    #[arg(long = "profiles")]
    profile_names: bool,
    /// Print the names of the images
    #[arg(long)]
    images: bool,
    /// Print the variables that interpolation uses
    #[arg(long)]
    environment: bool,
}

#[derive(Debug, Args)]
struct UnsupportedArgs {
    #[arg(long, help = no_meaning::HELP, value_name = "SERVICES")]
    hash: Option<String>,
    #[arg(long, help = no_meaning::HELP)]
    models: bool,
    #[arg(long, help = no_meaning::HELP, alias = "lock-image-digests")]
    resolve_image_digests: bool,
    #[arg(long, help = no_meaning::HELP)]
    no_consistency: bool,
    #[arg(long, help = no_meaning::HELP)]
    no_normalize: bool,
    #[arg(long, help = no_meaning::UNSUPPORTED_HELP)]
    no_interpolate: bool,
    #[arg(long, help = no_meaning::UNSUPPORTED_HELP)]
    no_env_resolution: bool,
    #[arg(long, help = no_meaning::UNSUPPORTED_HELP)]
    no_path_resolution: bool,
    #[arg(long, help = no_meaning::UNSUPPORTED_HELP)]
    variables: bool,
}

impl UnsupportedArgs {
    fn check(&self, global: &Global) -> Result<(), Failure> {
        for (is_given, flag, why) in [
            (self.hash.is_some(), "--hash", "the cluster compares jobs, as up --dry-run shows"),
            (self.models, "--models", "a stack has no models; run a model server as a service"),
            (
                self.resolve_image_digests,
                "--resolve-image-digests",
                "up pins every tag to a digest, which quorate job inspect shows",
            ),
        ] {
            no_meaning::refuse(is_given, flag, why)?;
        }
        for (is_given, flag) in [
            (self.no_interpolate, "--no-interpolate"),
            (self.no_env_resolution, "--no-env-resolution"),
            (self.no_path_resolution, "--no-path-resolution"),
            (self.variables, "--variables"),
        ] {
            no_meaning::unsupported(is_given, flag, "use docker compose config, which reads the same files")?;
        }
        let why = "the project is always checked, and printed in the long syntax";
        no_meaning::ignore(global, self.no_consistency, "--no-consistency", why);
        no_meaning::ignore(global, self.no_normalize, "--no-normalize", why);
        Ok(())
    }
}

/// `-o FILE`. The name of a format selects that format, as in every other command.
#[derive(Debug)]
struct Destination(Option<PathBuf>);

impl Args for Destination {
    fn augment_args(command: Command) -> Command {
        let parser = |text: &str| Ok::<_, String>(Output::parse(text).unwrap_or(Output::Table));
        let flag = Arg::new(OUTPUT_FLAG).short('o').long("output").value_name("FILE").value_parser(parser);
        let help = "Write to this file; the name of an output format, such as json, selects that format";
        command.arg(flag.value_hint(ValueHint::FilePath).help(help))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Destination {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = matches.get_raw(OUTPUT_FLAG).and_then(|mut values| values.next());
        let file = given.filter(|text| Output::parse(&text.to_string_lossy()).is_err());
        Ok(Self(file.map(PathBuf::from)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

pub(super) fn run(global: &Global, outer: ProjectArgs, args: ConfigArgs) -> Result<(), Failure> {
    args.unsupported.check(global)?;
    let namespace = global.namespace.as_deref().map(|text| name("--namespace", text)).transpose()?;
    let mut options = outer.merge(args.project).options(namespace)?;
    options = Options { services: args.names, allow_missing_files: true, ..options };
    if args.list.profile_names {
        options.profiles.push("*".to_owned());
    }
    let lines = if args.list.environment {
        variables(global, options)?.iter().map(|(name, value)| format!("{name}={value}")).collect()
    } else {
        let project = quorate_compose::load(&options)?;
        report(global, &project);
        for problem in project.watch_rules().err().into_iter().flat_map(|problems| problems.0) {
            warn(global, &format!("compose watch would refuse this: {problem}"));
        }
        match args.list.of(&project) {
            Some(names) => names.into_iter().collect(),
            None => vec![render(global, args.format, project.resolved())?],
        }
    };
    match args.destination.0 {
        _ if global.quiet => Ok(()),
        None => lines.iter().try_for_each(|line| print(line)),
        Some(path) => std::fs::write(&path, lines.join("\n") + "\n").map_err(|error| {
            Failure::new(exit::ERROR, format!("cannot write to {}: {error}", path.display()))
        }),
    }
}

/// The variables of interpolation, with a warning for each file that cannot be decrypted.
fn variables(global: &Global, options: Options) -> Result<BTreeMap<String, String>, Failure> {
    let strict = Options { allow_missing_files: false, ..options };
    let problems = match quorate_compose::variables(&strict) {
        Ok(values) => return Ok(values),
        Err(problems) => problems,
    };
    let values = quorate_compose::variables(&Options { allow_missing_files: true, ..strict })?;
    for problem in problems.0 {
        warn(global, &problem.to_string());
    }
    Ok(values)
}

impl ListArgs {
    /// The names that a flag asks for, if one does.
    fn of(&self, project: &Project) -> Option<BTreeSet<String>> {
        let resolved = project.resolved();
        let entries = |kind: &str| resolved[kind].as_object().into_iter().flatten();
        if self.profile_names {
            return Some(project.profiles());
        }
        if self.images {
            let named = entries("services").filter_map(|(_, service)| service["image"].as_str());
            let built = project.builds.iter().map(|build| build.image.as_str());
            return Some(named.chain(built).map(str::to_owned).collect());
        }
        let kinds = [(self.services, "services"), (self.volumes, "volumes"), (self.networks, "networks")];
        let (_, kind) = kinds.into_iter().find(|(is_wanted, _)| *is_wanted)?;
        Some(entries(kind).map(|(name, _)| name.clone()).collect())
    }
}

fn render(global: &Global, format: Option<Format>, mut resolved: Value) -> Result<String, Failure> {
    escape_dollars(&mut resolved);
    let output = match format {
        Some(Format::Json) => &Output::Json,
        None if global.output.is_document() => &global.output,
        Some(Format::Yaml) | None => &Output::Yaml,
    };
    let text = document(output, &resolved).map_err(|why| Failure::new(exit::ERROR, why))?;
    Ok(text.trim_start_matches("---\n").to_owned())
}
