//! The flags of `compose up`.

use clap::{Args, ValueEnum};
use quorate_compose::{Data, Project, Service};
use quorate_model::stack::guests;
use quorate_model::{ImagePull, JobKind, RestartCondition};
use quorate_wire::api::StackOrigin;

use super::attached::AttachArgs;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::commands::compose::follow::Goal;
use crate::commands::compose::lifecycle::scale::scale_arg;
use crate::commands::compose::project::ProjectArgs;
use crate::commands::compose::shutdown::ShutdownArgs;
use crate::commands::compose::{build, no_meaning};

const EXAMPLES: &str = "\
Validates the whole stack before it writes, and changes only what differs. Exits with 4 if a service fails or is rolled back.
With survive: node-loss, it waits until the stack would survive the loss of a machine, even with --detach.
If a node has a Docker Compose project of this name, it offers to take that over with its data; --yes agrees.

Examples:
  # Deploy the compose.yaml of this directory
  quorate compose up
  # Preview the production stack
  quorate compose -f compose.yaml -f prod.yaml --env-file prod.env up --dry-run
  # Also remove what is no longer in the file
  quorate compose up --remove-orphans
  # Run the tests against the stack, stop it, and exit with their code
  quorate compose up --exit-code-from tests";

#[derive(Clone, Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpArgs {
    /// Deploy only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectArgs,
    /// Return once the containers have started, healthy or not
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Wait until the services are healthy, even with --detach (the default)
    #[arg(long)]
    pub(crate) wait: bool,
    /// Store new and changed services as stopped, and start nothing
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_start: bool,
    /// Then follow the logs, and update the services when their files change
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start", "no_build", "dry_run"])]
    pub(crate) watch: bool,
    /// Time limit for the command, in seconds
    #[arg(long, value_name = "SECONDS")]
    pub(crate) wait_timeout: Option<u32>,
    /// Validate the stack on the cluster and show the plan without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Ask for confirmation after showing the plan
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) plan_first: bool,
    /// Remove the services, networks, secrets and configs that are no longer in the file
    #[arg(long, alias = "prune")]
    pub(crate) remove_orphans: bool,
    /// Start beside a Docker Compose project of the same name on a node, instead of taking it over
    #[arg(long)]
    pub(crate) no_take_over: bool,
    /// Replace tasks and rerun one-shot services even if nothing has changed
    #[arg(long)]
    pub(crate) force_recreate: bool,
    /// Replace the tasks of the named services' dependencies even if nothing has changed
    #[arg(long)]
    pub(crate) always_recreate_deps: bool,
    /// Only start the services that are deployed, even if the file has changed
    #[arg(long, conflicts_with_all = ["force_recreate", "always_recreate_deps", "renew_anon_volumes", "plan_first"])]
    pub(crate) no_recreate: bool,
    /// Recreate the services, and delete their anonymous volumes first
    #[arg(short = 'V', long, conflicts_with = "plan_first")]
    pub(crate) renew_anon_volumes: bool,
    /// Neither change nor wait for the dependencies of the named services
    #[arg(long)]
    pub(crate) no_deps: bool,
    /// Build images, using the engine's cache (the default)
    #[arg(long, conflicts_with = "no_build")]
    pub(crate) build: bool,
    /// Use the images of an earlier build, or else those in the registry
    #[arg(long)]
    pub(crate) no_build: bool,
    /// With always, update the services whose image tags have moved
    #[arg(long, value_enum, value_name = "WHEN")]
    pub(crate) pull: Option<Pull>,
    /// Store this machine's Docker logins for the images' registries in the namespace
    #[arg(long)]
    pub(crate) with_registry_auth: bool,
    /// Override the replicas of a service; repeatable
    #[arg(long, value_name = "SERVICE=N", value_parser = scale_arg)]
    pub(crate) scale: Vec<(String, u32)>,
    /// Same as --color never
    #[arg(long)]
    pub(crate) no_color: bool,
    #[command(flatten)]
    pub(crate) attach: AttachArgs,
    #[command(flatten)]
    pub(crate) shutdown: ShutdownArgs,
    #[command(flatten)]
    pub(crate) inert: InertArgs,
    /// Whether the user ran `up` or `create`. Only those act on the variables for orphans.
    #[arg(skip)]
    pub(crate) is_direct: bool,
    /// Whether the user has asked for the whole file to run, with `up`, `run` or `plan`.
    #[arg(skip)]
    pub(crate) is_whole_file: bool,
    /// Whether the plan leaves out the orphans that stay.
    #[arg(skip)]
    pub(crate) ignores_orphans: bool,
    /// Whether deployed dependencies are left as they are, so that their tags need no lookup.
    #[arg(skip)]
    pub(crate) is_for_run: bool,
    /// Whether the data of the stack is about to be restored, and so need not exist.
    #[arg(skip)]
    pub(crate) is_for_restore: bool,
    /// Whether the deployment is a step of another command, which neither reports nor awaits the stack's survival.
    #[arg(skip)]
    pub(crate) skips_survival: bool,
    /// Set if a source deploys, and not a user.
    #[arg(skip)]
    pub(crate) source_run: Option<SourceRun>,
}

/// The run of a source that a deployment belongs to.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the source worker makes one"))]
pub(crate) struct SourceRun {
    pub(crate) origin: StackOrigin,
    pub(crate) allows_build: bool,
    /// Known only to the source's runs, so that a job's labels do not help to guess a decrypted build argument.
    pub(crate) salt: String,
    pub(crate) basis: quorate_wire::agent::SourceBasis,
    /// Whether the source has never changed the stack.
    pub(crate) is_first: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pull {
    Always,
    #[value(alias = "policy", alias = "build")]
    Missing,
    Never,
}

// Docker Compose's flags that only say that they have no meaning.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct InertArgs {
    #[arg(long, help = no_meaning::HELP, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    menu: Option<bool>,
    #[arg(long, help = no_meaning::HELP)]
    pub(crate) quiet_pull: bool,
    #[arg(long, help = no_meaning::HELP)]
    quiet_build: bool,
}

impl UpArgs {
    /// Says which of the given flags have no meaning.
    pub(super) fn check_meaning(&self, global: &Global) -> Result<(), Failure> {
        let InertArgs { menu, quiet_pull, quiet_build } = self.inert;
        let repeats_deletion = self.renew_anon_volumes && global.request_id.is_some();
        let why = "it identifies one write, and a repeated --renew-anon-volumes would delete data again";
        no_meaning::refuse(repeats_deletion, "--request-id", why)?;
        let has_timeout = self.shutdown.grace.is_some() && !self.attach.is_attached();
        for (is_given, flag, why) in [
            (menu == Some(true), "--menu", "up reads no keys"),
            (quiet_pull, "--quiet-pull", "the nodes pull, and --quiet hides all progress"),
            (quiet_build, "--quiet-build", "a build's output is kept only if it fails"),
            (has_timeout, "a shutdown timeout", "a deployment gives each task its stop_grace_period"),
        ] {
            no_meaning::ignore(global, is_given, flag, why);
        }
        if !self.watch {
            self.attach.check_meaning(global);
        }
        Ok(())
    }

    /// Applies the variables that stand for flags. They may come from `.env`.
    pub(super) fn read_variables(&mut self, project: &Project) -> Result<(), Failure> {
        let is_set = |name| {
            let value = project.variable(name).unwrap_or_default().trim().to_ascii_lowercase();
            matches!(value.as_str(), "1" | "t" | "true" | "y")
        };
        self.remove_orphans |= is_set("COMPOSE_REMOVE_ORPHANS");
        self.ignores_orphans = is_set("COMPOSE_IGNORE_ORPHANS");
        if self.remove_orphans && self.ignores_orphans {
            let message = "COMPOSE_IGNORE_ORPHANS contradicts --remove-orphans and COMPOSE_REMOVE_ORPHANS: use only one";
            return Err(Failure::new(exit::USAGE, message));
        }
        Ok(())
    }

    /// Whether the command looks for a project of Docker Compose, and fills the volumes of large directories.
    pub(crate) const fn takes_over(&self) -> bool {
        self.is_whole_file && !self.no_start
    }

    /// Whether the command is about this service, or about one that runs in its job.
    pub(crate) fn names(&self, service: &Service) -> bool {
        let is_own =
            |name: &String| *name == service.name || guests(&service.spec).any(|(guest, _)| guest == name);
        self.services.is_empty() || self.services.iter().any(is_own)
    }

    /// Whether the service gets new tasks even if it has not changed.
    pub(crate) fn recreates(&self, service: &Service) -> bool {
        let is_requested = if self.names(service) {
            self.force_recreate || self.renew_anon_volumes
        } else {
            self.always_recreate_deps
        };
        // The code of an earlier run would say nothing about this one.
        is_requested || self.attach.decides_exit_code(&service.name)
    }

    /// The last count that `--scale` gives the service.
    pub(crate) fn replicas_of(&self, service: &Service) -> Option<u32> {
        self.scale.iter().rfind(|(name, _)| *name == service.name).map(|(_, count)| *count)
    }

    pub(crate) const fn goal(&self) -> Goal {
        if self.no_start {
            Goal::Operation
        } else if self.detach && !self.wait {
            Goal::Started
        } else {
            Goal::Healthy
        }
    }

    pub(crate) const fn image_source(&self) -> build::Source {
        if self.no_build {
            build::Source::Existing
        } else if self.dry_run {
            build::Source::Trial
        } else {
            build::Source::Build
        }
    }

    pub(crate) fn adjust(&self, project: &mut Project) -> Result<(), Failure> {
        if self.no_deps {
            leave_out(project, |service| !self.names(service));
        }
        for (name, count) in &self.scale {
            let service = project.services.iter_mut().find(|service| service.name == *name);
            let Some(JobKind::Service { replicas }) = service.map(|service| &mut service.spec.kind) else {
                return Err(Failure::new(
                    exit::INVALID,
                    format!("--scale: {name:?} is not a replicated service of this project"),
                ));
            };
            *replicas = *count;
        }
        self.attach.check_services(project)?;
        // The stack stops with its first exit, so a restart could only run the program a second time.
        for service in project.services.iter_mut().filter(|one| self.attach.decides_exit_code(&one.name)) {
            service.spec.restart.condition = RestartCondition::Never;
        }
        if self.pull == Some(Pull::Never) {
            let containers =
                project.services.iter_mut().flat_map(|service| service.spec.containers.values_mut());
            containers.for_each(|container| container.pull = ImagePull::Never);
        }
        Ok(())
    }
}

/// Takes services out of the project without making them orphans, and returns them.
pub(crate) fn leave_out(project: &mut Project, is_left_out: impl Fn(&Service) -> bool) -> Vec<Service> {
    let others: Vec<Service> = project.services.extract_if(.., |service| is_left_out(service)).collect();
    project.inactive.extend(others.iter().map(|service| service.spec.name.clone()));
    project.builds.retain(|build| !project.inactive.contains(&build.job));
    // Rotating their secrets and configs would change them after all.
    project.data.retain(|data| refers_to(&project.services, data) || !refers_to(&others, data));
    others
}

fn refers_to(services: &[Service], data: &Data) -> bool {
    let mut containers = services.iter().flat_map(|service| service.spec.containers.values());
    containers
        .any(|container| container.references().any(|one| one.kind == data.kind && one.source == data.name))
}
