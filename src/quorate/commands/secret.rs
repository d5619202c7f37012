//! `secret` and `config`

mod args;
pub(crate) mod input;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use quorate_jobfile::sops;
use quorate_model::secret::{DataKind, check_name, check_object};
use quorate_wire::api::{self, DataObject};
use quorate_wire::status::Reason;
use serde_json::{Value, json};

pub(crate) use self::args::{ConfigCommand, SecretCommand};
use self::args::{RemoveArgs, RotateArgs, ValueArgs};
use super::job::warn;
use super::job::write::{Accepted, settle};
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::print::{confirm, print};
use crate::cli::wait::has_reason;
use crate::cli::watch::redraw::{Refresh, clear, redraw, redraws};
use crate::cli::{pages, watch, with_client};
use crate::render::secret::{COLUMNS, details};

pub(super) fn dispatch(global: Global, command: SecretCommand) -> Result<(), Failure> {
    let kind = DataKind::Secret;
    match command {
        SecretCommand::Create(args) => with_client(global, (kind, args), create),
        SecretCommand::Ls(args) => with_client(global, (kind, args), list),
        SecretCommand::Inspect { name } => with_client(global, name, inspect_secret),
        SecretCommand::Rotate(args) => with_client(global, (kind, args), rotate),
        SecretCommand::Rm(args) => with_client(global, (kind, args), remove),
    }
}

pub(super) fn dispatch_config(global: Global, command: ConfigCommand) -> Result<(), Failure> {
    let kind = DataKind::Config;
    match command {
        ConfigCommand::Create(args) => with_client(global, (kind, args), create),
        ConfigCommand::Ls(args) => with_client(global, (kind, args), list),
        ConfigCommand::Inspect { name, value } => with_client(global, (name, value), inspect_config),
        ConfigCommand::Rotate(args) => with_client(global, (kind, args), rotate),
        ConfigCommand::Rm(args) => with_client(global, (kind, args), remove),
    }
}

/// Parses `NAME` or `NAMESPACE/NAME`.
fn qualify(context: &Context, text: &str) -> Result<(String, String), Failure> {
    let default = context.namespace.as_ref().map_or("default", |namespace| namespace.as_str());
    let (namespace, name) = text.split_once('/').unwrap_or((default, text));
    check_name("name", name).map_err(|invalid| Failure::new(exit::INVALID, invalid.reason))?;
    let namespace = api::namespace(namespace).map_err(|error| Failure::of_api(&error))?;
    Ok((namespace.to_string(), name.to_owned()))
}

/// A value to write.
struct Input {
    namespace: String,
    name: String,
    value: Vec<u8>,
    labels: BTreeMap<String, String>,
}

fn load(context: &Context, kind: DataKind, args: &ValueArgs) -> Result<Input, Failure> {
    let (namespace, name) = qualify(context, &args.name)?;
    let labels = args.labels.iter().map(|label| label.split_once('=').unwrap_or((label, "")));
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let file = match kind {
        DataKind::Secret => input::require_private(context).map(|()| args.file.as_deref())?,
        DataKind::Config => args.file.as_deref().or(Some(Path::new("-"))),
    };
    let value = input::read(&context.global, file, "value")?;
    if kind == DataKind::Secret && std::str::from_utf8(&value).is_ok_and(sops::is_encrypted) {
        warn(&context.global, &sops::warning(&format!("secret {namespace}/{name}")));
    }
    check_object(kind, &name, &labels, value.len())
        .map_err(|list| Failure::new(exit::INVALID, format!("invalid {kind} {namespace}/{name}: {list}")))?;
    Ok(Input { namespace, name, value, labels })
}

async fn create(context: &Context, (kind, args): (DataKind, ValueArgs)) -> Result<(), Failure> {
    let Input { namespace, name, value, labels } = load(context, kind, &args)?;
    let full = format!("{namespace}/{name}");
    let value = value.into();
    let request_id = context.request_id(1)?;
    let text = || format!("{kind} {full}: created");
    match kind {
        DataKind::Secret => {
            let request = api::CreateSecretRequest { namespace, name, value, labels, request_id };
            context.written(&context.client.create_secret(request).await?, &full, text)
        }
        DataKind::Config => {
            let request = api::CreateConfigRequest { namespace, name, value, labels, request_id };
            context.written(&context.client.create_config(request).await?, &full, text)
        }
    }
}

async fn rotate(context: &Context, (kind, args): (DataKind, RotateArgs)) -> Result<(), Failure> {
    let Input { namespace, name, value, labels } = load(context, kind, &args.value)?;
    let full = format!("{namespace}/{name}");
    let value = value.into();
    let request_id = context.request_id(1)?;
    let start = context.clock.monotonic();
    let (document, object, revision, unchanged, jobs) = match kind {
        DataKind::Secret => {
            let request = api::RotateSecretRequest { namespace, name, value, labels, request_id };
            let done = context.client.rotate_secret(request).await?;
            (json!(done), done.secret, done.revision, done.unchanged, done.updated_jobs)
        }
        DataKind::Config => {
            let request = api::RotateConfigRequest { namespace, name, value, labels, request_id };
            let done = context.client.rotate_config(request).await?;
            (json!(done), done.config, done.revision, done.unchanged, done.updated_jobs)
        }
    };
    let DataObject { namespace, version, versions, .. } = object.unwrap_or_default();
    let routed = versions.last().is_some_and(|latest| !latest.jobs.is_empty());
    context.written(&document, &full, || match Vec::from_iter(jobs.keys().cloned()).join(", ").as_str() {
        _ if unchanged => format!("{kind} {full}: unchanged at version {version}"),
        "" if routed => format!("{kind} {full}: rotated to version {version}; the gateways serve it"),
        "" => format!("{kind} {full}: rotated to version {version}; no running service follows it"),
        names => format!("{kind} {full}: rotated to version {version}; updating {names}"),
    })?;
    if args.detach {
        return Ok(());
    }
    let deploying = |(name, version)| {
        Accepted::refreshing(JobKey { namespace: namespace.clone(), name }, revision, Some(version))
    };
    settle(context, jobs.into_iter().map(deploying).collect(), start).await
}

async fn remove(context: &Context, (kind, args): (DataKind, RemoveArgs)) -> Result<(), Failure> {
    let names = args.names.iter().map(|text| qualify(context, text)).collect::<Result<Vec<_>, _>>()?;
    let request_id = context.request_id(names.len())?;
    confirm(&context.global, &format!("Delete every version of {kind} {}?", args.names.join(", ")))?;
    let client = &context.client;
    let mut failures = Vec::new();
    for (namespace, name) in names {
        let full = format!("{namespace}/{name}");
        let request_id = request_id.clone();
        let deleted = match kind {
            DataKind::Secret => {
                let request = api::DeleteSecretRequest { namespace, name, request_id };
                client.delete_secret(request).await.map(|done| json!(done))
            }
            DataKind::Config => {
                let request = api::DeleteConfigRequest { namespace, name, request_id };
                client.delete_config(request).await.map(|done| json!(done))
            }
        };
        match deleted {
            Ok(document) => context.written(&document, &full, || format!("{kind} {full}: deleted"))?,
            Err(error) => failures.push(error.into()),
        }
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

async fn list(context: &Context, (kind, args): (DataKind, ListArgs)) -> Result<(), Failure> {
    if !args.watch {
        return show_list(context, kind, &args).await;
    }
    if !redraws(context) {
        return Err(Failure::new(
            exit::USAGE,
            format!("{kind}s have no change events: --watch needs a table on a terminal"),
        ));
    }
    redraw(context, Refresh { watch: None, tick: watch::TICK }, async || {
        show_list(context, kind, &args).await
    })
    .await
}

async fn show_list(context: &Context, kind: DataKind, args: &ListArgs) -> Result<(), Failure> {
    let namespace = context.listed_namespace();
    let selector = args.selector.clone().unwrap_or_default();
    let printer = &context.printer;
    let read = context.read();
    let (document, rows) = match kind {
        DataKind::Secret => {
            let request = api::ListSecretsRequest { namespace, selector, read, ..Default::default() };
            let mut all = pages::secrets(context, request).await?;
            printer.choose(COLUMNS, &mut all.secrets, args)?;
            (json!(all), all.secrets)
        }
        DataKind::Config => {
            let request = api::ListConfigsRequest { namespace, selector, read, ..Default::default() };
            let mut all = pages::configs(context, request).await?;
            printer.choose(COLUMNS, &mut all.configs, args)?;
            (json!(all), all.configs)
        }
    };
    if args.watch {
        clear()?;
    }
    printer
        .list(&document, &rows, full_name, || printer.table_or(&format!("no {kind}s"), COLUMNS, &rows, args))
}

async fn inspect_secret(context: &Context, text: String) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &text)?;
    let found =
        context.client.get_secret(api::GetSecretRequest { namespace, name, read: context.read() }).await?;
    show(context, DataKind::Secret, &json!(found), &found.secret.unwrap_or_default())
}

async fn inspect_config(context: &Context, (text, value): (String, bool)) -> Result<(), Failure> {
    let (text, version) = text.split_once('@').unwrap_or((&text, "0"));
    let version = version.parse().map_err(|_| {
        Failure::new(exit::INVALID, format!("invalid version {version:?}: expected a number"))
    })?;
    let (namespace, name) = qualify(context, text)?;
    let request = api::GetConfigRequest {
        namespace: namespace.clone(),
        name: name.clone(),
        version,
        read: context.read(),
    };
    let found = match context.client.get_config(request).await {
        Err(error) if !value && has_reason(&error, Reason::PermissionDenied) => {
            config_without_value(context, namespace, &name).await.ok_or(error)?
        }
        found => found?,
    };
    if !value {
        return show(context, DataKind::Config, &json!(found), &found.config.unwrap_or_default());
    }
    let mut out = io::stdout();
    if out.is_terminal() {
        return String::from_utf8_lossy(&found.value).lines().try_for_each(print);
    }
    out.write_all(&found.value).and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
}

/// Finds a config in the listing, for a caller who may not read its value.
async fn config_without_value(
    context: &Context,
    namespace: String,
    name: &str,
) -> Option<api::GetConfigResponse> {
    let request = api::ListConfigsRequest { namespace, read: context.read(), ..Default::default() };
    let all = pages::configs(context, request).await.ok()?;
    let config = all.configs.into_iter().find(|config| config.name == name)?;
    Some(api::GetConfigResponse { meta: all.meta, config: Some(config), ..Default::default() })
}

fn show(context: &Context, kind: DataKind, document: &Value, object: &DataObject) -> Result<(), Failure> {
    let full = full_name(object);
    let layout = context.printer.layout(&ListArgs::default());
    let details = details(object, &layout, context.now()).map_err(|why| Failure::new(exit::ERROR, why))?;
    context.written(document, &full, || format!("{kind} {full}: version {}\n{details}", object.version))
}

fn full_name(object: &DataObject) -> String {
    format!("{}/{}", object.namespace, object.name)
}
