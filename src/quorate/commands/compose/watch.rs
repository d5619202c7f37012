//! `compose watch`, and `compose up --watch`

mod journal;
pub(super) mod patterns;
mod replica;
mod service;
mod tree;

use std::time::Duration;

use clap::{ArgAction, Args};
use futures::future::join_all;
use quorate_compose::Options;
use tokio::signal::unix::SignalKind;
use tokio::sync::Mutex;

use self::service::WatchedService;
use super::deployed::Stack;
use super::general::ChangeArgs;
use super::no_meaning;
use super::up::UpArgs;
use super::up::attached::show_logs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::watch::redraw::note;
use crate::commands::task::exec::terminal::signals;
use crate::render::words::printable;

const EXAMPLES: &str = "\
Follows the rules under develop.watch in the Compose file. Ctrl-C ends it, and leaves the services running.

Examples:
  # Deploy the stack, and keep it up to date while you edit
  quorate compose watch
  # Watch one service that is deployed already
  quorate compose watch --no-up web";

/// The shortest time between two scans.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a slow scan is this many times as long, which limits the share of a core.
const PAUSE_PER_SCAN: u32 = 8;
/// How often replicas are brought up to date while no file changes, or while the changes do not pause.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct WatchArgs {
    /// Watch only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Do not deploy the services first
    #[arg(long)]
    no_up: bool,
    /// Remove the image that a rebuild replaces from this machine, unless it has another tag
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    prune: bool,
}

/// How the two commands differ.
struct Mode {
    deploys: bool,
    prunes: bool,
}

pub(super) async fn run(context: &Context, args: WatchArgs) -> Result<(), Failure> {
    let ChangeArgs { project, dry_run } = args.change;
    let up = UpArgs { services: args.services, project, dry_run, ..UpArgs::default() };
    until_signal(context, up, Mode { deploys: !args.no_up, prunes: args.prune }).await
}

/// `up --watch`
pub(super) async fn up(context: &Context, args: UpArgs) -> Result<(), Failure> {
    until_signal(context, args, Mode { deploys: true, prunes: true }).await
}

async fn until_signal(context: &Context, up: UpArgs, mode: Mode) -> Result<(), Failure> {
    let mut interrupt = signals(SignalKind::interrupt())?;
    let mut terminate = signals(SignalKind::terminate())?;
    tokio::select! {
        // The steps listen for these signals too, and would only report a failure and go on.
        biased;
        _ = interrupt.recv() => Err(Failure::silent(exit::INTERRUPTED)),
        _ = terminate.recv() => Err(Failure::silent(exit::TERMINATED)),
        outcome = Box::pin(watch(context, UpArgs { detach: true, ..up }, mode)) => outcome,
    }
}

async fn watch(context: &Context, up: UpArgs, mode: Mode) -> Result<(), Failure> {
    no_meaning::refuse(
        context.global.request_id.is_some(),
        "--request-id",
        "watch writes many times, so omit it",
    )?;
    let reads_stdin = up.project.files.iter().any(|file| file == "-");
    no_meaning::unsupported(reads_stdin, "--file -", "watch reads the project again, so save it to a file")?;
    let options = Options { services: up.services.clone(), ..up.project.options(context.namespace.clone())? };
    let project = quorate_compose::load(&options)?;
    let stack = Stack::of(&project);
    let mut rules = project.watch_rules()?;
    rules.retain(|rule| !up.no_deps || up.services.is_empty() || up.services.contains(&rule.service));
    if rules.is_empty() {
        return Err(Failure::new(exit::INVALID, "no selected service has a rule under develop.watch")
            .hint("add one, as in develop: {watch: [{path: ./src, action: sync, target: /app/src}]}"));
    }
    // The files are listed before the build, so that an edit during it is not missed.
    let mut services = Vec::new();
    let mut names = Vec::new();
    for own in rules.chunk_by(|a, b| a.service == b.service) {
        let name = &own[0].service;
        let build = project.builds.iter().find(|build| mode.prunes && build.service == *name);
        services.push(WatchedService::new(
            context,
            &stack,
            name,
            own,
            &up,
            build.map(|build| build.image.clone()),
        )?);
        names.push(name.clone());
    }
    let began = context.clock.monotonic();
    if mode.deploys {
        Box::pin(super::up::run(context, up.clone())).await?;
    }
    if up.dry_run {
        for rule in &rules {
            say(&printable(&format!("would watch {} for {}", rule.path.display(), rule.service)));
        }
        return Ok(());
    }
    // Fails for a service that is not deployed.
    stack.services(context, &names).await?;
    note(context, &format!("watching {}; Ctrl-C leaves the services running", names.join(", ")));
    let deploying = Mutex::new(());
    let logs = async {
        if up.watch {
            Box::pin(show_logs(context, &project, &up, context.clock.monotonic().since(began))).await;
        }
    };
    tokio::join!(
        logs,
        join_all(services.into_iter().map(|service| keep_current(context, service, &deploying)))
    );
    Ok(())
}

/// Never returns.
async fn keep_current(context: &Context, mut service: WatchedService<'_>, deploying: &Mutex<()>) {
    let clock = &context.clock;
    let mut deadline = clock.monotonic();
    let mut is_waiting_for_pause = false;
    loop {
        let began = clock.monotonic();
        let has_changed = service.scan();
        let pause = (clock.monotonic().since(began) * PAUSE_PER_SCAN).max(MIN_SCAN_INTERVAL);
        // An editor or a checkout writes many files, which should cause one action.
        if has_changed && !is_waiting_for_pause {
            is_waiting_for_pause = true;
            deadline = began.saturating_add(RECONCILE_INTERVAL);
        } else if (is_waiting_for_pause && !has_changed) || began >= deadline {
            Box::pin(service.reconcile(deploying)).await;
            is_waiting_for_pause = false;
            deadline = clock.monotonic().saturating_add(RECONCILE_INTERVAL);
        }
        clock.sleep(pause).await;
    }
}
