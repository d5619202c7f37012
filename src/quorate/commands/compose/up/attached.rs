//! `compose up --abort-on-container-exit` and its relatives: shows the logs until a container exits, then stops the stack.

use std::convert::Infallible;
use std::time::Duration;

use clap::Args;
use quorate_base::Mono;
use quorate_compose::Project;
use quorate_model::stack::guests;
use quorate_wire::api::Job;
use quorate_wire::api::lifecycle::{Exit, Since, is_one_shot};
use tokio::sync::Notify;

use super::UpArgs;
use super::survival::Ending;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::cli::wait::interruptible;
use crate::commands::compose::deployed::{Stack, services_of};
use crate::commands::compose::follow::{self, Follow};
use crate::commands::compose::lifecycle::exits::{self, Watched};
use crate::commands::compose::lifecycle::operation::{Action, Request};
use crate::commands::compose::progress::until;
use crate::commands::compose::{logs, no_meaning, plan, selection};
use crate::render::stack::service_name;
use crate::render::task;

/// How long the last lines of the logs may take to arrive after the stack has stopped.
const LOG_PATIENCE: Duration = Duration::from_secs(3);
const DETACHED_FLAGS: [&str; 5] = ["detach", "wait", "no_recreate", "no_start", "watch"];

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct AttachArgs {
    /// Show the logs until a container exits, then stop the services and exit with its code
    #[arg(long, conflicts_with_all = DETACHED_FLAGS)]
    abort_on_container_exit: bool,
    /// The same, but only for an exit code other than 0
    #[arg(long, conflicts_with_all = DETACHED_FLAGS, conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// Exit with the code of this service; implies --abort-on-container-exit
    #[arg(long, value_name = "SERVICE", conflicts_with_all = DETACHED_FLAGS)]
    exit_code_from: Option<String>,
    /// With those flags or --watch, show only the logs of this service; repeatable
    #[arg(long = "attach", value_name = "SERVICE", conflicts_with = "attach_dependencies")]
    shown: Vec<String>,
    /// With those flags or --watch, hide the logs of this service; repeatable
    #[arg(long = "no-attach", value_name = "SERVICE")]
    hidden: Vec<String>,
    /// With those flags or --watch, also show the logs of the named services' dependencies
    #[arg(long)]
    attach_dependencies: bool,
    /// With those flags or --watch, prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// With those flags or --watch, do not prefix lines with the service name
    #[arg(long)]
    no_log_prefix: bool,
}

impl AttachArgs {
    pub(crate) const fn is_attached(&self) -> bool {
        self.abort_on_container_exit || self.abort_on_container_failure || self.exit_code_from.is_some()
    }

    pub(crate) fn decides_exit_code(&self, service: &str) -> bool {
        self.exit_code_from.as_deref() == Some(service)
    }

    pub(super) fn check_meaning(&self, global: &Global) {
        let why = "up shows logs only with --watch or --abort-on-container-exit; use quorate compose logs -f";
        for (is_given, flag) in [
            (!self.shown.is_empty(), "--attach"),
            (!self.hidden.is_empty(), "--no-attach"),
            (self.attach_dependencies, "--attach-dependencies"),
            (self.timestamps, "--timestamps"),
            (self.no_log_prefix, "--no-log-prefix"),
        ] {
            no_meaning::ignore(global, is_given && !self.is_attached(), flag, why);
        }
    }

    pub(super) fn check_services(&self, project: &Project) -> Result<(), Failure> {
        let mut named = self.exit_code_from.iter().chain(&self.shown);
        match named.find(|name| project.services.iter().all(|service| service.name != **name)) {
            Some(name) => {
                Err(Failure::new(exit::INVALID, format!("{name:?} is not among the services that up starts")))
            }
            None => Ok(()),
        }
    }

    /// The exit that ends the run, if there is one yet.
    fn trigger<'a>(&self, all: &'a [Watched]) -> Option<&'a Exit> {
        all.iter().find_map(|Watched { job, exits, .. }| {
            // Others wait for a one-shot service, so its success is only the beginning.
            let is_awaited = is_one_shot(job) && all.iter().any(|other| depends_on(&other.job, job));
            let may_succeed = self.abort_on_container_failure || is_awaited;
            let ends_with_success = !may_succeed || self.decides_exit_code(service_name(job));
            exits.seen().find(|exit| exit.code != Some(0) || ends_with_success)
        })
    }
}

fn depends_on(job: &Job, other: &Job) -> bool {
    let options = job.spec.as_ref().and_then(|spec| spec.job_options.as_ref());
    options.is_some_and(|options| options.depends_on.iter().any(|one| one.job == other.name))
}

/// Follows a stack that has just been applied.
pub(super) async fn run(
    context: &Context,
    project: &Project,
    args: &UpArgs,
    start: Follow,
    ending: Ending,
    applying_since: Mono,
) -> Result<(), Failure> {
    let stack = Stack::of(project);
    let promise_settled = Notify::new();
    let mut logs = Box::pin(async {
        if ending.is_promise() {
            promise_settled.notified().await;
        }
        show_logs(context, project, args, context.clock.monotonic().since(applying_since)).await;
    });
    let survival = Box::pin(async {
        let outcome = ending.run(context, &stack, applying_since).await;
        promise_settled.notify_one();
        outcome
    });
    let mut work = Box::pin(supervise(context, project, &stack, args, start, survival));
    tokio::select! {
        outcome = &mut work => {
            // A container may have exited before the promise held.
            promise_settled.notify_one();
            let _late = tokio::time::timeout(LOG_PATIENCE, logs).await;
            outcome
        }
        () = &mut logs => work.await,
    }
}

async fn supervise(
    context: &Context,
    project: &Project,
    stack: &Stack,
    args: &UpArgs,
    mut start: Follow,
    once_started: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    if args.renew_anon_volumes {
        // The services are stopped until their volumes are renewed, and those exits do not count.
        let renewal = Follow { operation: start.operation.take(), is_quiet: true, ..Follow::default() };
        follow::run(context, stack, renewal).await?.operation.iter().try_for_each(follow::check_operation)?;
    }
    let mut jobs = selection::jobs(context, stack).await?;
    jobs.retain(|job| plan::service_of(project, &job.name).is_some());
    let is_renewed = |job: &Job| {
        args.renew_anon_volumes && plan::service_of(project, &job.name).is_some_and(|one| args.names(one))
    };
    let watch = |job: &Job| match start.versions.get(&job.name) {
        Some(version) => Watched::new(job.clone(), Since::Version(*version)),
        None if is_renewed(job) => Watched::new(job.clone(), Since::Version(job.version)),
        None => Watched::new(job.clone(), Since::Now),
    };
    let mut all: Vec<Watched> = jobs.iter().map(watch).collect();
    let first_exit = until(context, context.global.timeout, "a container to exit", async || {
        exits::refresh(context, stack, &mut all).await?;
        let trigger = args.attach.trigger(&all).cloned();
        Ok((trigger.is_some() || all.iter().all(Watched::is_complete)).then_some(trigger))
    });
    let cannot_start = async {
        follow::run(context, stack, Follow { is_quiet: true, ..start }).await?;
        once_started.await?;
        std::future::pending::<Result<Infallible, Failure>>().await
    };
    let ended = interruptible(async {
        tokio::select! {
            exit = Box::pin(first_exit) => exit,
            Err(failure) = cannot_start => Err(failure),
        }
    })
    .await;
    if let Ok(Some(Exit { task: one, code: Some(code) })) = &ended {
        say(&format!("{} exited with code {code}", task::name(one)));
    }

    // As under Docker Compose, Ctrl-C stops the services too. A second one ends the wait for that.
    let services = services_of(&jobs).into_iter().map(|service| service.name).collect();
    let stop =
        Request { stack, services, action: Action::Stop { grace: args.shutdown.grace }, dry_run: false };
    // `--request-id` belongs to the deployment.
    let mut stopping = context.in_namespace(context.namespace.clone());
    stopping.global.request_id = None;
    interruptible(Box::pin(stop.carry_out(&stopping))).await?;
    let trigger = ended?;
    let Some(service) = &args.attach.exit_code_from else { return exits::conclude(context, &trigger) };
    exits::refresh(context, stack, &mut all).await?;
    let own = all.iter().filter(|one| service_name(&one.job) == service).flat_map(|one| one.exits.seen());
    let own: Vec<&Exit> = own.collect();
    if own.is_empty() {
        return Err(Failure::new(
            exit::FAILED,
            format!("service {service} never started, so it has no exit code"),
        ));
    }
    exits::conclude(context, own)
}

/// The exit code does not depend on the logs, so a failure to read them is only reported.
pub(in crate::commands::compose) async fn show_logs(
    context: &Context,
    project: &Project,
    args: &UpArgs,
    since: Duration,
) {
    let AttachArgs { shown, hidden, attach_dependencies, timestamps, no_log_prefix, .. } = &args.attach;
    let all = project.services.iter().flat_map(|service| {
        guests(&service.spec).map(|(guest, _)| guest.to_owned()).chain([service.name.clone()])
    });
    let is_shown = |name: &String| match shown.as_slice() {
        _ if hidden.contains(name) => false,
        [] => *attach_dependencies || args.services.is_empty() || args.services.contains(name),
        shown => shown.contains(name),
    };
    let names: Vec<String> = all.filter(is_shown).collect();
    if names.is_empty() {
        return;
    }
    // Lines of an earlier run are left out.
    let since = Duration::from_secs(since.as_secs() + 1);
    let until = if args.watch { logs::Until::Cancelled } else { logs::Until::AllEnded };
    let followed =
        logs::follow(context, &Stack::of(project), &names, since, until, *timestamps, *no_log_prefix).await;
    if let Some(failure) = followed.err().filter(|failure| !failure.quiet && !failure.broken_pipe) {
        say(&format!("cannot show the logs: {}", failure.message()));
    }
}
