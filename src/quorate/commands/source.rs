//! `source`

mod approve;
mod args;
mod follow;
mod ssh;

use clap::{Args, Subcommand};
use quorate_pki::Security;
use quorate_wire::api::{
    CreateSourceRequest, DeleteSourceRequest, GetSourceRequest, ListSourcesRequest, PauseSourceRequest,
    ResumeSourceRequest, Source, SourceOptions, SourceSettings, SourceState, SyncSourceRequest,
    UpdateSourceRequest,
};

use self::approve::ApproveArgs;
use self::args::{AddArgs, UpdateArgs};
use super::job::full_name;
use super::secret::input::require_private;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::{confirm, print, say};
use crate::render::source as render;

const LS_EXAMPLES: &str = "\
Examples:
  # See which commit each stack runs
  quorate source ls";

const INSPECT_EXAMPLES: &str = "\
Examples:
  # Show the state, the drift and the recent runs
  quorate source inspect shop
  # Print the public key for SOPS files
  quorate source inspect shop -o 'template={{ageRecipient}}'";

const LOGS_EXAMPLES: &str = "\
Examples:
  # Show the output of the newest run
  quorate source logs shop
  # Show that of an earlier one
  quorate source logs shop --run 7";

const SYNC_EXAMPLES: &str = "\
Exits with 4 if the commit fails, with 7 if it needs approval, and with 9 if the repository cannot be read.

Examples:
  # Retry a failed commit, or undo changes made by hand
  quorate source sync shop";

const PAUSE_EXAMPLES: &str = "\
Examples:
  # Deploy no commits during an incident
  quorate source pause shop";

const RESUME_EXAMPLES: &str = "\
Examples:
  # Follow the repository again after a rollback
  quorate source resume shop";

const RM_EXAMPLES: &str = "\
Examples:
  # Stop following the repository, and keep the stack running
  quorate source rm shop";

#[derive(Debug, Subcommand)]
pub(crate) enum SourceCommand {
    /// Deploy a stack from a Git repository, now and after every push
    Add(Box<AddArgs>),
    /// Change the settings or credentials of a source, and deploy what that changes
    Update(Box<UpdateArgs>),
    /// List sources
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// Show the settings, state and recent runs of a source
    #[command(alias = "get", after_help = INSPECT_EXAMPLES)]
    Inspect(Target),
    /// Show the output of a run
    #[command(after_help = LOGS_EXAMPLES)]
    Logs {
        #[command(flatten)]
        target: Target,
        /// Number of the run [default: the newest]
        #[arg(long, value_name = "N")]
        run: Option<u64>,
    },
    /// Deploy the newest commit, even if it was deployed or has failed before
    #[command(after_help = SYNC_EXAMPLES)]
    Sync(Followed),
    /// Deploy a commit that waits because it would empty a variable, or remove files or data
    Approve(ApproveArgs),
    /// Stop deploying commits, and cancel the run in progress
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause(Target),
    /// Deploy commits again, starting with the newest
    #[command(after_help = RESUME_EXAMPLES)]
    Resume(Followed),
    /// Remove a source and its keys, but keep its stack
    #[command(after_help = RM_EXAMPLES)]
    Rm(Target),
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The source and its stack, as NAME or NAMESPACE/NAME
    name: String,
}

// The arguments of a command that starts a run.
#[derive(Debug, Args)]
pub(crate) struct Followed {
    #[command(flatten)]
    target: Target,
    /// Return without waiting for the deployment
    #[arg(short, long)]
    detach: bool,
}

impl Target {
    fn key(&self, context: &Context) -> Result<JobKey, Failure> {
        // A URL is not quoted, because it may contain a token.
        if self.name.contains(':') {
            return Err(Failure::new(exit::USAGE, "expected the name of a source, but found a URL"));
        }
        crate::cli::context::name("source", self.name.rsplit('/').next().unwrap_or_default())?;
        context.job(&self.name)
    }
}

impl Followed {
    /// Follows the run that a write has requested. `source` is from its response.
    async fn wait(&self, context: &Context, source: &Source) -> Result<(), Failure> {
        if source.state() == SourceState::Paused {
            say(&format!("note: it is paused; quorate source resume {} deploys it", render::name(source)));
            return Ok(());
        }
        if self.detach { Ok(()) } else { Box::pin(follow::run(context, source)).await }
    }
}

pub(super) async fn run(context: &Context, command: SourceCommand) -> Result<(), Failure> {
    match command {
        SourceCommand::Add(args) => Box::pin(add(context, &args)).await,
        SourceCommand::Update(args) => Box::pin(update(context, &args)).await,
        SourceCommand::Ls => list(context).await,
        SourceCommand::Inspect(target) => inspect(context, &target.key(context)?).await,
        SourceCommand::Logs { target, run } => logs(context, &target.key(context)?, run).await,
        SourceCommand::Sync(args) => sync(context, &args).await,
        SourceCommand::Approve(args) => Box::pin(approve::run(context, &args)).await,
        SourceCommand::Pause(target) => pause(context, target.key(context)?).await,
        SourceCommand::Resume(args) => resume(context, &args).await,
        SourceCommand::Rm(target) => remove(context, target.key(context)?).await,
    }
}

/// A linearizable read, without logs.
fn read_request(key: &JobKey) -> GetSourceRequest {
    GetSourceRequest { namespace: key.namespace.clone(), name: key.name.clone(), ..Default::default() }
}

async fn get(context: &Context, request: GetSourceRequest) -> Result<Source, Failure> {
    Ok(Box::pin(context.client.get_source(request)).await?.source.unwrap_or_default())
}

/// Every manager takes webhooks, so this uses the first address that the client knows.
fn webhook_url(context: &Context, source: &Source) -> String {
    let scheme = if matches!(context.security, Security::Tls(_)) { "https" } else { "http" };
    let managers = context.client.managers();
    let address = managers.first().and_then(|address| address.rsplit("://").next()).unwrap_or_default();
    format!("{scheme}://{}{}", address.trim_end_matches('/'), source.webhook_path)
}

async fn add(context: &Context, args: &AddArgs) -> Result<(), Failure> {
    let JobKey { namespace, name } = args.followed.target.key(context)?;
    // The response has the webhook secret.
    require_private(context)?;
    let defaults = SourceSettings { url: args.url.clone().unwrap_or_default(), ..SourceSettings::default() };
    let request = CreateSourceRequest {
        namespace,
        name,
        settings: Some(args.settings.apply_to(defaults)?),
        credentials: args.credentials.read(context)?,
        paused: args.paused,
        request_id: context.request_id(1)?,
        options: args.inputs.options(SourceOptions::default()),
        variables: args.inputs.variables(context)?,
        age_key: args.inputs.age_key(context)?.unwrap_or_default(),
    };
    let response = context.client.create_source(request).await?;
    let source = response.source.clone().unwrap_or_default();
    let name = render::name(&source);
    context.written(&response, &name, || {
        let keys = render::keys(&source, &webhook_url(context, &source), &response.webhook_secret);
        format!("added source {name}\n{keys}")
    })?;
    args.followed.wait(context, &source).await.map_err(|failure| {
        failure.detail(format!("the source was added; quorate source update {name} changes its settings"))
    })
}

async fn update(context: &Context, args: &UpdateArgs) -> Result<(), Failure> {
    let key = args.followed.target.key(context)?;
    let credentials = args.credentials.read(context)?.or_else(|| args.no_credentials.then(Default::default));
    let set_variables = args.inputs.variables(context)?;
    if let Some(both) = args.unset_variables.iter().find(|name| set_variables.contains_key(*name)) {
        return Err(Failure::new(
            exit::USAGE,
            format!("variable {both:?} is both set and unset: give only one of them"),
        ));
    }
    let age_key = args.inputs.age_key(context)?.or_else(|| args.no_age_key.then(String::new));
    let has_values = !set_variables.is_empty() || age_key.is_some();
    if credentials.is_some() || args.rotate_webhook_secret || has_values {
        require_private(context)?;
    }
    let current = get(context, read_request(&key)).await?;
    if let Some(unknown) = args.unset_variables.iter().find(|name| !current.variable_names.contains(name)) {
        let message = format!("source {} has no variable {unknown:?}; nothing was changed", full_name(&key));
        return Err(Failure::new(exit::NOT_FOUND, message));
    }
    let options = args.inputs.options(current.options.unwrap_or_default());
    let mut stored = current.settings.unwrap_or_default();
    stored.url = args.url.clone().unwrap_or(stored.url);
    let name = full_name(&key);
    let request = UpdateSourceRequest {
        namespace: key.namespace,
        name: key.name,
        settings: Some(args.settings.apply_to(stored)?),
        credentials,
        rotate_webhook_secret: args.rotate_webhook_secret,
        request_id: context.request_id(1)?,
        options,
        set_variables,
        unset_variables: args.unset_variables.clone(),
        age_key,
        // A repeated request must be the same, and the first one has changed the etag.
        etag: if context.global.request_id.is_some() { String::new() } else { current.etag },
    };
    let response = context.client.update_source(request).await?;
    let source = response.source.clone().unwrap_or_default();
    context.written(&response, &name, || match response.webhook_secret.as_str() {
        "" => format!("updated source {name}"),
        secret => format!(
            "updated source {name}\n{}",
            render::keys(&source, &webhook_url(context, &source), secret)
        ),
    })?;
    args.followed.wait(context, &source).await
}

async fn list(context: &Context) -> Result<(), Failure> {
    let request = ListSourcesRequest { namespace: context.listed_namespace(), read: context.read() };
    let response = context.client.list_sources(request).await?;
    let empty = "no sources; add one with quorate source add NAME URL";
    let table = || context.printer.table_or(empty, render::SOURCES, &response.sources, &ListArgs::default());
    context.printer.list(&response, &response.sources, render::name, table)
}

async fn inspect(context: &Context, key: &JobKey) -> Result<(), Failure> {
    let source = get(context, GetSourceRequest { read: context.read(), ..read_request(key) }).await?;
    let text = || {
        let runs =
            context.printer.table_or("no runs yet", render::RUNS, &source.runs, &ListArgs::default())?;
        Ok(format!("{}\n\n{runs}", render::details(&source, &webhook_url(context, &source))))
    };
    context.printer.list(&source, std::slice::from_ref(&source), render::name, text)
}

async fn logs(context: &Context, key: &JobKey, number: Option<u64>) -> Result<(), Failure> {
    let request = GetSourceRequest { include_logs: true, read: context.read(), ..read_request(key) };
    let source = get(context, request).await?;
    let Some(run) = source.runs.iter().find(|run| number.is_none_or(|number| run.number == number)) else {
        let name = full_name(key);
        let which = number.map_or_else(|| "runs yet".to_owned(), |number| format!("run {number}"));
        return Err(Failure::new(exit::NOT_FOUND, format!("source {name} has no {which}"))
            .hint(format!("quorate source inspect {name}    show its state and the runs that are kept")));
    };
    if context.json() || context.names_only() {
        return context.printer.object(run, &run.number.to_string());
    }
    say(&render::heading(run));
    render::log_from(run, 0).iter().try_for_each(|line| print(line))?;
    say(&render::ending(run));
    Ok(())
}

async fn sync(context: &Context, args: &Followed) -> Result<(), Failure> {
    let key = args.target.key(context)?;
    let name = full_name(&key);
    let request =
        SyncSourceRequest { namespace: key.namespace, name: key.name, request_id: context.request_id(1)? };
    let response = context.client.sync_source(request).await?;
    context.written(&response, &name, || format!("requested a sync of source {name}"))?;
    args.wait(context, &response.source.unwrap_or_default()).await
}

async fn pause(context: &Context, key: JobKey) -> Result<(), Failure> {
    let name = full_name(&key);
    let request =
        PauseSourceRequest { namespace: key.namespace, name: key.name, request_id: context.request_id(1)? };
    let response = context.client.pause_source(request).await?;
    context.written(&response, &name, || format!("paused source {name}; its stack stays as it is"))
}

async fn resume(context: &Context, args: &Followed) -> Result<(), Failure> {
    let key = args.target.key(context)?;
    let name = full_name(&key);
    let request =
        ResumeSourceRequest { namespace: key.namespace, name: key.name, request_id: context.request_id(1)? };
    let response = context.client.resume_source(request).await?;
    context.written(&response, &name, || format!("resumed source {name}"))?;
    args.wait(context, &response.source.unwrap_or_default()).await
}

async fn remove(context: &Context, key: JobKey) -> Result<(), Failure> {
    let name = full_name(&key);
    let question = format!(
        "Remove source {name}? Its stack stays, but its age key is lost, and files encrypted only for that key \
         can never be decrypted."
    );
    confirm(&context.global, &question)?;
    let down = format!("quorate compose -n {} -p {} down", key.namespace, key.name);
    let request =
        DeleteSourceRequest { namespace: key.namespace, name: key.name, request_id: context.request_id(1)? };
    let response = context.client.delete_source(request).await?;
    context.written(&response, &name, || {
        format!("removed source {name}; its stack and data stay, and {down} removes the stack")
    })
}
