//! `volume policy`

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use quorate_model::protection::scope;
use quorate_wire::api;
use quorate_wire::common::{BackupOptions, RetentionOptions, StandbyOptions, VolumePolicy};

use super::{find, qualify};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::pages;
use crate::render::volume_policy::COLUMNS;
use crate::transfer::{rate, warn};

const SET_EXAMPLES: &str = "\
Only the given settings change, and an empty value removes one. A volume's policy overrides its job, which overrides its
stack's policy, which overrides its namespace's.

Examples:
  # Back up every volume of the namespace, and the cluster state, each night
  quorate volume policy set --target s3:https://s3.example.com/backups --password-secret restic --credentials-secret s3 --schedule @daily --keep-daily 7 --cluster-state
  # Back up one stack more often
  quorate volume policy set --stack shop --schedule @hourly --keep-hourly 24
  # Keep a standby copy of one volume
  quorate volume policy set --volume pgdata --standby-every 30s
  # Keep one that has every synced write
  quorate volume policy set --volume pgdata --sync";

const RM_EXAMPLES: &str = "\
Backups stay in their target. Standby copies that nothing else asks for are deleted.

Examples:
  # Delete the policy of a stack
  quorate volume policy rm --stack shop";

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Create or change the policy of a namespace, a stack or a volume
    #[command(alias = "create", after_help = SET_EXAMPLES)]
    Set(Box<SetArgs>),
    /// List policies
    #[command(after_help = "Examples:\n  # Show all settings\n  quorate volume policy ls -o yaml")]
    Ls,
    /// Delete a policy
    #[command(after_help = RM_EXAMPLES)]
    Rm(ScopeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ScopeArgs {
    /// The policy of this stack [default: that of the namespace]
    #[arg(long, value_name = "NAME", conflicts_with = "volume", value_parser = NonEmptyStringValueParser::new())]
    stack: Option<String>,
    /// The policy of this volume
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    volume: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    backup: BackupFlags,
    #[command(flatten)]
    keep: KeepFlags,
    #[command(flatten)]
    standby: StandbyFlags,
    /// Back up the cluster state too; only for a namespace
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    cluster_state: Option<bool>,
}

#[derive(Debug, Args)]
struct BackupFlags {
    /// The restic repository: s3:https://HOST/BUCKET/PREFIX, or an absolute path on the nodes
    #[arg(long, value_name = "TARGET")]
    target: Option<String>,
    /// The secret with the repository's password
    #[arg(long, value_name = "NAME")]
    password_secret: Option<String>,
    /// The secret with the S3 access key
    #[arg(long, value_name = "NAME")]
    credentials_secret: Option<String>,
    /// The S3 region
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// When to back up, as a cron expression [default: only on request]
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// The time zone of the schedule [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Fail a backup rather than pause a task for longer [default: 10s]
    #[arg(long, value_name = "TIME")]
    max_pause: Option<String>,
    /// Read a new backup back in full unless one was within this time [default: read a 31st of the repository each day]
    #[arg(long, value_name = "TIME")]
    verify_every: Option<String>,
    /// Maximum bytes per second to and from the target, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = rate_or_none)]
    limit_rate: Option<u64>,
    /// Make no scheduled backups, whatever a wider policy says
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    no_backups: Option<bool>,
}

#[derive(Debug, Args)]
struct KeepFlags {
    /// Keep this many of the newest backups [default: all, unless another --keep flag is set]
    #[arg(long = "keep-last", value_name = "COUNT")]
    last: Option<u32>,
    /// Keep the last backup of this many hours
    #[arg(long = "keep-hourly", value_name = "COUNT")]
    hourly: Option<u32>,
    /// Keep the last backup of this many days
    #[arg(long = "keep-daily", value_name = "COUNT")]
    daily: Option<u32>,
    /// Keep the last backup of this many weeks
    #[arg(long = "keep-weekly", value_name = "COUNT")]
    weekly: Option<u32>,
    /// Keep the last backup of this many months
    #[arg(long = "keep-monthly", value_name = "COUNT")]
    monthly: Option<u32>,
    /// Keep the last backup of this many years
    #[arg(long = "keep-yearly", value_name = "COUNT")]
    yearly: Option<u32>,
}

#[derive(Debug, Args)]
struct StandbyFlags {
    /// Keep a standby copy on another node, and update it this often
    #[arg(long, value_name = "TIME")]
    standby_every: Option<String>,
    /// Keep a standby copy that has every synced write; needs DRBD, and a change restarts the tasks once
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    sync: Option<bool>,
    /// The node for the standby copy [default: one that can run the tasks]
    #[arg(long, value_name = "NAME")]
    standby_node: Option<String>,
    /// Fail an update rather than pause a task for longer [default: 10s]
    #[arg(long, value_name = "TIME")]
    standby_max_pause: Option<String>,
    /// Maximum bytes per second between the nodes, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = rate_or_none)]
    standby_limit_rate: Option<u64>,
    /// Promote the copy when the volume's node is down; needs --max-age or --sync, and singleInstance in the job
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    auto_promote: Option<bool>,
    /// The most writes, as a time, that an automatic promotion may lose
    #[arg(long, value_name = "TIME")]
    max_age: Option<String>,
    /// Keep no standby copy, whatever a wider policy says
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    no_standby: Option<bool>,
}

fn rate_or_none(text: &str) -> Result<u64, String> {
    if matches!(text, "" | "0") { Ok(0) } else { rate(text) }
}

fn set<T>(setting: &mut T, flag: Option<T>) {
    if let Some(value) = flag {
        *setting = value;
    }
}

impl BackupFlags {
    fn apply(self, options: &mut BackupOptions) {
        set(&mut options.target, self.target);
        set(&mut options.password_secret, self.password_secret);
        set(&mut options.credentials_secret, self.credentials_secret);
        set(&mut options.region, self.region);
        set(&mut options.schedule, self.schedule);
        set(&mut options.time_zone, self.time_zone);
        set(&mut options.max_pause, self.max_pause);
        set(&mut options.verify_every, self.verify_every);
        set(&mut options.limit_rate, self.limit_rate);
        set(&mut options.disabled, self.no_backups);
    }
}

impl KeepFlags {
    fn apply(self, options: &mut RetentionOptions) {
        set(&mut options.last, self.last);
        set(&mut options.hourly, self.hourly);
        set(&mut options.daily, self.daily);
        set(&mut options.weekly, self.weekly);
        set(&mut options.monthly, self.monthly);
        set(&mut options.yearly, self.yearly);
    }
}

impl StandbyFlags {
    fn apply(self, options: &mut StandbyOptions) {
        set(&mut options.every, self.standby_every);
        set(&mut options.sync, self.sync);
        set(&mut options.node, self.standby_node);
        set(&mut options.max_pause, self.standby_max_pause);
        set(&mut options.limit_rate, self.standby_limit_rate);
        set(&mut options.auto_promote, self.auto_promote);
        set(&mut options.max_age, self.max_age);
        set(&mut options.disabled, self.no_standby);
    }
}

impl ScopeArgs {
    /// A policy without settings.
    fn policy(self, context: &Context) -> VolumePolicy {
        let (namespace, volume) = qualify(context, &self.volume.unwrap_or_default());
        VolumePolicy { namespace, stack: self.stack.unwrap_or_default(), volume, ..VolumePolicy::default() }
    }
}

pub(super) async fn run(context: &Context, command: PolicyCommand) -> Result<(), Failure> {
    match command {
        PolicyCommand::Set(args) => Box::pin(change(context, *args)).await,
        PolicyCommand::Ls => Box::pin(list(context)).await,
        PolicyCommand::Rm(args) => Box::pin(remove(context, args)).await,
    }
}

async fn read(context: &Context, namespace: String) -> Result<api::ListVolumePoliciesResponse, Failure> {
    let request = api::ListVolumePoliciesRequest { namespace, read: context.read(), ..Default::default() };
    pages::volume_policies(context, request).await
}

async fn change(context: &Context, args: SetArgs) -> Result<(), Failure> {
    let mut blank = args.scope.policy(context);
    if !blank.volume.is_empty() {
        match find(context, &blank.namespace, &blank.volume).await {
            // The policy of a path is stored under the name of its volume.
            Ok(Some(volume)) => blank.volume = volume.name,
            // A policy may come before its volume, but the name is more likely mistyped.
            Ok(None) => warn(context, &format!("there is no {} at present", scope(&blank))),
            Err(_) => {}
        }
    }
    let name = scope(&blank);
    let all = read(context, blank.namespace.clone()).await?.policies;
    let mut policy = all.into_iter().find(|policy| scope(policy) == name).unwrap_or(blank);
    let backup = policy.backup.get_or_insert_default();
    args.backup.apply(backup);
    args.keep.apply(backup.keep.get_or_insert_default());
    args.standby.apply(policy.standby.get_or_insert_default());
    set(&mut policy.cluster_state, args.cluster_state);
    let request = api::SetVolumePolicyRequest { policy: Some(policy), request_id: context.request_id(1)? };
    let response = context.client.set_volume_policy(request).await?;
    response.warnings.iter().for_each(|warning| warn(context, warning));
    context.written(&response, &name, || format!("policy of {name}: set"))
}

async fn list(context: &Context) -> Result<(), Failure> {
    let all = read(context, context.listed_namespace()).await?;
    let printer = &context.printer;
    let table = || printer.table_or("no policies", COLUMNS, &all.policies, &ListArgs::default());
    printer.list(&all, &all.policies, scope, table)
}

async fn remove(context: &Context, args: ScopeArgs) -> Result<(), Failure> {
    let policy = args.policy(context);
    let name = scope(&policy);
    let VolumePolicy { namespace, stack, volume, .. } = policy;
    let request =
        api::DeleteVolumePolicyRequest { namespace, stack, volume, request_id: context.request_id(1)? };
    let response = context.client.delete_volume_policy(request).await?;
    context.written(&response, &name, || format!("policy of {name}: deleted"))
}
