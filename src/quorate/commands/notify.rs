//! `notify`

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueHint};
use quorate_base::Timestamp;
use quorate_wire::api::{
    DeleteNotificationTargetRequest, GetNotificationsRequest, GetNotificationsResponse, Incident,
    ListIncidentsRequest, NotificationSettings, SetNotificationTargetRequest, TestNotificationTargetRequest,
};
use quorate_wire::common::{duration, timestamp};

use super::secret::input;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::say;
use crate::cli::time::time_arg;
use crate::render::words::printable;
use crate::render::{incident, notification};

const SET_EXAMPLES: &str = "\
Examples:
  # Post every alert to a Slack channel; the URL is read from a prompt
  quorate notify set ops --format slack
  # Send one team's alerts to its own service, as signed JSON
  quorate notify set shop https://alerts.example.com/quorate --namespaces shop";

const LS_EXAMPLES: &str = "\
Examples:
  # See whether the targets accept their messages
  quorate notify ls";

const ALERTS_EXAMPLES: &str = "\
Examples:
  # See what is wrong now
  quorate notify alerts";

const HISTORY_EXAMPLES: &str = "\
Examples:
  # See what happened during the night
  quorate notify history --since 12h";

const TEST_EXAMPLES: &str = "\
Examples:
  # Send a test message from the leader
  quorate notify test ops";

const RM_EXAMPLES: &str = "\
Examples:
  # Stop sending to a target
  quorate notify rm ops";

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Create or replace a webhook that is notified of failures and recoveries
    #[command(alias = "create", after_help = SET_EXAMPLES)]
    Set(Box<SetArgs>),
    /// List the targets, and whether they accept their messages
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// List the open alerts
    #[command(after_help = ALERTS_EXAMPLES)]
    Alerts,
    /// List past and open incidents, newest first
    #[command(alias = "incidents", after_help = HISTORY_EXAMPLES)]
    History {
        /// The earliest time: an age such as 2h, a date in UTC, or an RFC 3339 time
        #[arg(long, value_name = "TIME", value_parser = time_arg)]
        since: Option<Timestamp>,
        /// The latest time, in the same forms
        #[arg(long, value_name = "TIME", value_parser = time_arg)]
        until: Option<Timestamp>,
    },
    /// Send a test message, and fail unless the target accepts it
    #[command(after_help = TEST_EXAMPLES)]
    Test {
        /// Name of the target
        name: String,
    },
    /// Remove a target and its undelivered events
    #[command(after_help = RM_EXAMPLES)]
    Rm {
        /// Name of the target
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Name of the target
    name: String,
    /// Its URL. Leave it out, or give -, to keep it out of the shell's history [default: standard input or a prompt]
    url: Option<String>,
    /// Form of the messages
    #[arg(long, value_parser = ["json", "slack"], default_value = "json")]
    format: String,
    /// Send only the alerts of these namespaces, and none about the cluster
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Send only these kinds of alerts, such as node-lost,backup-failed
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    kinds: Vec<String>,
    /// How long an event waits for others to share its message [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = quorate_base::parse_duration)]
    group_wait: Option<Duration>,
    /// File with the signing secret, in base64 [default: the target's own, or a new one]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    secret_file: Option<PathBuf>,
    /// Roots that verify the target's server [default: the system's]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    target_ca: Option<PathBuf>,
}

pub(super) async fn run(context: &Context, command: NotifyCommand) -> Result<(), Failure> {
    let printer = &context.printer;
    let layout = printer.layout(&ListArgs::default());
    match command {
        NotifyCommand::Set(args) => set(context, *args).await,
        NotifyCommand::Ls => {
            let found = get(context).await?;
            let table = || notification::targets(&found.targets, &layout, printer.now());
            printer.list(&found, &found.targets, |target| target.name.clone(), table)
        }
        NotifyCommand::Alerts => {
            let found = get(context).await?;
            let table = || notification::alerts(&found, &layout, printer.now());
            printer.list(&found, &found.alerts, |alert| alert.subject.clone(), table)
        }
        NotifyCommand::History { since, until } => {
            let request = ListIncidentsRequest {
                read: context.read(),
                since: since.map(timestamp),
                until: until.map(timestamp),
            };
            let found = context.client.list_incidents(request).await?;
            let subject =
                |one: &Incident| one.alert.as_ref().map(|alert| alert.subject.clone()).unwrap_or_default();
            let table = || incident::table(&found.incidents, &layout, printer.now());
            printer.list(&found, &found.incidents, subject, table)
        }
        NotifyCommand::Test { name } => test(context, name).await,
        NotifyCommand::Rm { name } => {
            let request =
                DeleteNotificationTargetRequest { name: name.clone(), request_id: context.request_id(1)? };
            let response = context.client.delete_notification_target(request).await?;
            context.written(&response, &name, || format!("removed the notification target {name}"))
        }
    }
}

async fn get(context: &Context) -> Result<GetNotificationsResponse, Failure> {
    Ok(context.client.get_notifications(GetNotificationsRequest { read: context.read() }).await?)
}

async fn set(context: &Context, args: SetArgs) -> Result<(), Failure> {
    let SetArgs { name, url, format, namespaces, kinds, group_wait, secret_file, target_ca } = args;
    if name.contains("://") {
        return Err(Failure::new(exit::USAGE, "the target's name comes first: quorate notify set NAME URL"));
    }
    if let Some(namespace) = context.namespace.as_ref().filter(|_| namespaces.is_empty()) {
        say(&format!(
            "note: {name} gets the alerts of all namespaces and of the cluster; --namespaces {namespace} limits it"
        ));
    }
    input::require_private(context)?;
    let read_file = |file: &Option<PathBuf>, what| {
        file.as_deref().map(|file| input::read_text(context, Some(file), what)).transpose()
    };
    let url = url.filter(|url| url != "-").map_or_else(|| input::read_text(context, None, "URL"), Ok)?;
    let signing_secret = read_file(&secret_file, "signing secret")?.unwrap_or_default();
    let ca_pem = read_file(&target_ca, "root certificate")?.unwrap_or_default();
    // Slack ignores signatures, and a secret from a file is known already.
    let shows_secret = format == "json" && secret_file.is_none();
    let settings =
        NotificationSettings { format, namespaces, kinds, group_wait: group_wait.map(duration), ca_pem };
    let request = SetNotificationTargetRequest {
        name: name.clone(),
        url,
        signing_secret,
        settings: Some(settings),
        request_id: context.request_id(1)?,
    };
    let response = context.client.set_notification_target(request).await?;
    context.written(&response, &name, || {
        let origin = response.target.as_ref().map_or("", |target| &target.origin);
        let mut lines =
            vec![format!("alerts are sent to {origin} as {name}; try it with quorate notify test {name}")];
        if shows_secret {
            lines.push(format!("signing secret: {}", response.signing_secret));
        }
        lines.join("\n")
    })
}

async fn test(context: &Context, name: String) -> Result<(), Failure> {
    let request = TestNotificationTargetRequest { name: name.clone() };
    let response = context.client.test_notification_target(request).await?;
    let leader = response.meta.as_ref().map_or("", |meta| &meta.manager);
    if !response.delivered {
        let message = format!("manager {leader} cannot deliver to {name}: {}", printable(&response.error));
        return Err(
            Failure::new(exit::ERROR, message).hint(format!("quorate notify set {name}    correct the URL"))
        );
    }
    context.written(&response, &name, || format!("{name} accepted a test message from manager {leader}"))
}
