//! `compose run`

mod copies;
mod streams;
mod submit;
mod waiting;

use std::time::Duration;

use clap::{ArgAction, Args, ValueHint};
use quorate_base::Rng;
use quorate_compose::{OneOff, Options, Overrides, Project};
use quorate_wire::api::{DeleteJobRequest, GetJobRequest};
use quorate_wire::status::Reason;
use serde_json::json;

use self::streams::Signals;
use self::submit::Submitted;
use super::exec::ProcessArgs;
use super::no_meaning;
use super::project::{ProjectArgs, report_warnings};
use super::up::{Pull, UpArgs};
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::commands::task::exec::terminal;

const EXAMPLES: &str = "\
Starts the service's dependencies, then runs the command in a new task with the service's image, volumes, networks, secrets
and configs. The task gets none of the service's traffic. Exits with the command's exit code.

Examples:
  # Migrate the database
  quorate compose run --rm web ./manage.py migrate
  # Open a shell in a service's image, without its entry point or dependencies
  quorate compose run --rm --no-deps --entrypoint sh web";

/// How long the removal of a finished job is awaited.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
const REMOVAL_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub(crate) struct RunArgs {
    /// The service, and then a command that replaces its own
    #[arg(required = true, trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"], num_args = 1..)]
    words: Vec<String>,
    /// Only before the subcommand, because -p publishes a port here.
    #[arg(skip)]
    pub(super) project: ProjectArgs,
    #[command(flatten)]
    process: ProcessArgs,
    /// Remove the task when it exits, or 30 seconds after this client has disappeared
    #[arg(long)]
    rm: bool,
    /// Name of the task's job [default: STACK-SERVICE-run-ID]
    #[arg(long)]
    name: Option<String>,
    /// Replace the entry point
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set the environment variables of this file; repeatable
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    env_from_file: Vec<String>,
    /// Set a container label; repeatable
    #[arg(short, long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Add a mount, as in a Compose file; repeatable
    #[arg(short, long, value_name = "SOURCE:TARGET")]
    volume: Vec<String>,
    /// Publish a port; repeatable
    #[arg(short, long, value_name = "PORT:TARGET")]
    publish: Vec<String>,
    /// Publish the service's ports
    #[arg(short = 'P', long, conflicts_with = "publish")]
    service_ports: bool,
    /// Let the service's names lead to this task too
    #[arg(long)]
    use_aliases: bool,
    /// Add a capability; repeatable
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a capability; repeatable
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Neither start nor wait for the service's dependencies
    #[arg(long)]
    no_deps: bool,
    /// Build images, using the engine's cache (the default)
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Use the images of an earlier build, or else those in the registry
    #[arg(long)]
    no_build: bool,
    /// With always, look up the image's tag again instead of using the service's image
    #[arg(long, value_enum, value_name = "WHEN")]
    pull: Option<Pull>,
    #[arg(long, help = no_meaning::HELP)]
    quiet_pull: bool,
    #[arg(long, help = no_meaning::HELP)]
    quiet_build: bool,
    #[arg(long, help = no_meaning::HELP)]
    remove_orphans: bool,
    /// Log client activity to standard error
    // Replaces the global flag, so that -v means --volume as in Docker Compose.
    #[arg(long, action = ArgAction::Count)]
    verbose: u8,
}

impl RunArgs {
    fn service(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    fn overrides(&self, from_files: Vec<String>) -> Overrides {
        Overrides {
            command: self.words.iter().skip(1).cloned().collect(),
            entrypoint: self.entrypoint.clone(),
            environment: [from_files, self.process.env.clone()].concat(),
            labels: self.label.clone(),
            user: self.process.user.clone(),
            working_dir: self.process.workdir.clone(),
            volumes: self.volume.clone(),
            ports: self.publish.clone(),
            cap_add: self.cap_add.clone(),
            cap_drop: self.cap_drop.clone(),
        }
    }

    fn one_off(&self) -> OneOff {
        OneOff {
            name: self.name.clone(),
            suffix: format!("{:08x}", Rng::from_entropy().below(1 << 32)),
            detach: self.process.detach,
            remove: self.rm,
            tty: self.process.has_tty(),
            stdin: self.process.has_stdin(),
            keeps_ports: self.service_ports || !self.publish.is_empty(),
            keeps_aliases: self.use_aliases,
        }
    }

    /// How `up` would deploy the service.
    fn as_up(&self) -> UpArgs {
        let services = vec![self.service().to_owned()];
        UpArgs {
            services,
            no_deps: self.no_deps,
            no_build: self.no_build,
            pull: self.pull,
            is_for_run: true,
            ..UpArgs::default()
        }
    }
}

pub(super) async fn run(context: &Context, args: RunArgs) -> Result<(), Failure> {
    let global = &context.global;
    let quiet = "--quiet hides all progress";
    no_meaning::ignore(global, args.quiet_pull, "--quiet-pull", quiet);
    no_meaning::ignore(global, args.quiet_build, "--quiet-build", quiet);
    no_meaning::ignore(global, args.remove_orphans, "--remove-orphans", "only up and down remove services");
    let project = load(context, &args)?;
    let one_off = args.one_off();
    let submitted = Box::pin(submit::submit(context, &project, &args.as_up(), &one_off)).await?;
    let Submitted { job, .. } = &submitted;
    if one_off.detach {
        let started = waiting::until_started(context, &submitted).await;
        if started.is_err() {
            remove(context, job).await;
        }
        started?;
        return context
            .written(&json!({"namespace": job.namespace, "name": job.name}), &job.name, || job.name.clone());
    }
    let mut signals = Signals::listen()?;
    let (has_started, mut ended) =
        Box::pin(streams::connect(context, &submitted, &one_off, &mut signals)).await;
    if ended.is_ok() {
        ended = tokio::select! {
            copied = Box::pin(copies::until_copied(context, &submitted)) => copied,
            (_, interrupted) = signals.next() => Err(interrupted),
        };
    }
    if one_off.remove || !has_started {
        tokio::select! {
            () = remove(context, job) => {}
            // The leader removes the job without this client too.
            _ = signals.next() => {}
        }
    }
    ended.map_err(terminal::fail_on_closed_pipe)
}

/// Loads the service and its dependencies, with the flags applied.
fn load(context: &Context, args: &RunArgs) -> Result<Project, Failure> {
    let service = args.service();
    let plain =
        Options { services: vec![service.to_owned()], ..args.project.options(context.namespace.clone())? };
    let overrides = args.overrides(read_env_files(&args.env_from_file, &plain)?);
    let options = Options { overlay: Some(overrides.to_source(service)), ..plain.clone() };
    let project = quorate_compose::load(&options).map_err(|with_flags| {
        // The flags define the service even if the file does not, which would hide that mistake behind another one.
        let can_read_again = !plain.files.iter().any(|file| file == "-");
        can_read_again.then(|| quorate_compose::load(&plain).err()).flatten().unwrap_or(with_flags)
    })?;
    if !project.services.iter().any(|one| one.name == service) {
        let message =
            format!("service {service:?} shares the network of another service, so it cannot run on its own");
        return Err(
            Failure::new(exit::INVALID, message).hint(format!("quorate compose exec {service} COMMAND"))
        );
    }
    report_warnings(&context.global, &project);
    for mount in args.volume.iter().filter(|mount| mount.contains(':') && mount.starts_with(['.', '/', '~']))
    {
        if !mount.starts_with('.') {
            warn(
                &context.global,
                &format!("--volume {mount} mounts a path of the task's node, not of this machine"),
            );
        } else if !mount.ends_with(":ro") {
            warn(
                &context.global,
                &format!("--volume {mount} mounts a copy: what the task writes stays on its node"),
            );
        }
    }
    Ok(project)
}

/// The variables of these files as `NAME=VALUE`, read as Compose reads an `env_file`.
fn read_env_files(files: &[String], options: &Options) -> Result<Vec<String>, Failure> {
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let paths: Vec<String> = files.iter().map(|file| file.replace('$', "$$")).collect();
    let text =
        json!({"name": "flags", "services": {"run": {"image": "none", "env_file": paths}}}).to_string();
    let options = Options { services: Vec::new(), project_directory: None, ..options.clone() };
    let project = quorate_compose::load_text("--env-from-file", &text, &options)?;
    // Decrypted variables have become secrets, which flags cannot carry.
    if let Some(secret) = project.data.first() {
        let why = "--env-from-file cannot pass encrypted values: add the file to the service's env_file";
        return Err(Failure::new(exit::INVALID, secret.origin.problem(why).to_string()));
    }
    let containers = project.services.iter().filter_map(|service| service.spec.main_container());
    Ok(containers
        .flat_map(|container| &container.env)
        .map(|(name, value)| format!("{name}={value}"))
        .collect())
}

/// Purges the job and waits until it is gone. A failure does not change the command's result.
async fn remove(context: &Context, job: &JobKey) {
    if let Err(why) = purge(context, job).await {
        warn(&context.global, &format!("job {}/{} was not removed yet: {why}", job.namespace, job.name));
    }
}

async fn purge(context: &Context, job: &JobKey) -> Result<(), String> {
    let JobKey { namespace, name } = job.clone();
    let read = GetJobRequest { namespace: namespace.clone(), name: name.clone(), ..Default::default() };
    let purge = DeleteJobRequest { namespace, name, purge: true, ..Default::default() };
    let mut response = context.client.delete_job(purge).await.map(drop);
    let until_error = async {
        loop {
            if let Err(error) = response {
                return error;
            }
            context.clock.sleep(REMOVAL_POLL).await;
            response = context.client.get_job(read.clone()).await.map(drop);
        }
    };
    match tokio::time::timeout(REMOVAL_TIMEOUT, until_error).await {
        Ok(error) if has_reason(&error, Reason::JobNotFound) => Ok(()),
        Ok(error) => Err(error.to_string()),
        Err(_) => Err("the cluster removes it once its node has stopped the task".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RunArgs,
    }

    #[test]
    fn everything_after_the_service_belongs_to_the_command() {
        let line = "run --rm -it -v data:/data -p 80 -e A --interactive=false web --rm -v -- x";
        let args = Line::try_parse_from(line.split(' ')).unwrap().args;
        let overrides = args.overrides(Vec::new());
        assert_eq!((args.service(), overrides.command.join(" ").as_str()), ("web", "--rm -v -- x"));
        assert_eq!(
            [overrides.volumes, overrides.ports, overrides.environment],
            [["data:/data"], ["80"], ["A"]]
        );
        assert!(args.rm && !args.process.has_stdin());
    }
}
