//! `cluster init --ssh`

use quorate_daemon_shared::quoted;
use quorate_wire::api::merge_settings;
use serde_json::{Value, json};

use super::checkup::{self, Needs};
use super::machine::Machine;
use super::{kernel, route, unless_interrupted};
use crate::cli::contexts_file::{self, Contexts, Saved, numbered};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print};
use crate::commands::cluster::setup::{InitArgs, context_name, founded_as, parse_token, unlock_key_note};

pub(crate) async fn run(global: &Global, destination: &str, args: &InitArgs) -> Result<(), Failure> {
    unless_interrupted(Box::pin(set_up(global, destination, args))).await
}

async fn set_up(global: &Global, destination: &str, args: &InitArgs) -> Result<(), Failure> {
    let wanted = context_name(global)?;
    let mut network = args.network.change().unwrap_or_default();
    if network.mode.is_empty() {
        "overlay".clone_into(&mut network.mode);
    }
    let network = merge_settings(None, &network).ok();

    let mut machine = Machine::examine(global, destination, &args.ssh, &args.setup).await?;
    machine.install().await?;
    kernel::install_modules(&machine, &args.setup).await?;
    let needs = Needs::of(&args.setup, &args.ssh, network.as_ref(), true);
    checkup::before(&machine, &args.setup, &needs).await?;
    machine.announce("starting the node");
    let mut report = match machine.set_up(&["cluster", "init"], &args.ssh, "").await {
        Ok(report) => report,
        Err(failure) => return Err(checkup::explain(&machine, &args.setup, failure).await),
    };
    let is_new = report["unlockKey"].is_string();
    let context_there = format!("--context={}", report["context"].as_str().unwrap_or_default());
    let exported = machine.quorate(&[&context_there, "context", "export"], "").await?;
    let exported: Saved = contexts_file::parse(&exported).map_err(|why| machine.unexpected(&why))?;

    let known = Contexts::load()?.contexts.into_iter().find(|(name, saved)| {
        let has_suitable_name = global.context.is_none() || name.starts_with(wanted);
        has_suitable_name && saved.token == exported.token
    });
    // An earlier attempt may have lost its connection before it could show the key.
    if known.is_none() && !is_new {
        let key = machine.quorate(&[&context_there, "cluster", "unlock-key"], "").await?;
        let key: Value = serde_json::from_str(&key).map_err(|error| machine.unexpected(&error))?;
        report["unlockKey"] = key["unlockKey"].clone();
    }
    let reached = reach(&machine, known.as_ref().map(|(_, saved)| saved), &exported).await;
    let is_reached = reached.is_some();
    // Even if the cluster is out of reach, the credentials and the unlock key must not be lost.
    let saved = reached.or_else(|| known.clone().map(|(_, saved)| saved)).unwrap_or_else(|| exported.clone());
    let context = save(known.map(|(name, _)| name), wanted, saved)?;
    report["context"] = json!(context);
    if matches!(global.output(), Output::Table | Output::Wide) {
        show(args, &report, is_new)?;
        revoke_unseen_tokens(&machine, &context_there, &report).await?;
    } else {
        Printer::new(global).object(&report, report["name"].as_str().unwrap_or_default())?;
    }
    checkup::after(&machine, &args.setup).await?;
    if is_reached { Ok(()) } else { Err(out_of_reach(destination, &context, &exported)) }
}

/// A context that works from this computer: the `known` one if possible, which the user may have adjusted.
async fn reach(machine: &Machine<'_>, known: Option<&Saved>, exported: &Saved) -> Option<Saved> {
    let namespace = known.and_then(|known| known.namespace.clone());
    let direct = Saved { namespace, ..exported.clone() };
    for saved in known.into_iter().chain([&direct]) {
        if route::works(saved).await {
            return Some(saved.clone());
        }
    }
    let address = route::through_ssh_host(machine, &direct, direct.managers.first()?).await?;
    Some(Saved { managers: vec![address], refresh: false, balanced: true, ..direct })
}

/// Makes `saved` the current context. Never replaces one with other credentials.
fn save(known: Option<String>, wanted: &str, saved: Saved) -> Result<String, Failure> {
    Contexts::update(|contexts| {
        let free = || numbered(wanted).find(|name| !contexts.contexts.contains_key(name));
        let name = known.or_else(free).unwrap_or_default();
        contexts.contexts.insert(name.clone(), saved);
        Ok(contexts.current.insert(name).clone())
    })
}

/// The text output proposes `join --ssh`, which creates its own tokens.
async fn revoke_unseen_tokens(machine: &Machine<'_>, context: &str, report: &Value) -> Result<(), Failure> {
    let agents = parse_token(report["agentToken"].as_str().unwrap_or_default())?;
    let managers = parse_token(report["managerToken"].as_str().unwrap_or_default())?;
    machine.quorate(&[context, "cluster", "token", "revoke", agents.id(), managers.id()], "").await.map(drop)
}

fn show(args: &InitArgs, report: &Value, is_new: bool) -> Result<(), Failure> {
    let field = |name: &str| report[name].as_str().unwrap_or_default();
    let package =
        args.ssh.packages.iter().map(|path| format!(" --package {}", quoted(&path.to_string_lossy())));
    let options = args.ssh.ssh_options.iter().map(|option| format!(" --ssh-option {}", quoted(option)));
    let flags: String = package.chain(options).collect();
    print(&format!(
        "node {} is set up as {}\nThe current context is now {}, which has admin rights.\n\n\
         To add an agent:\n  quorate cluster join --ssh USER@HOST{flags}\n\n\
         To add a manager (three tolerate one failure):\n  quorate cluster join --ssh USER@HOST --manager{flags}{}",
        field("name"),
        founded_as(is_new),
        field("context"),
        report["unlockKey"].as_str().map(unlock_key_note).unwrap_or_default()
    ))
}

fn out_of_reach(destination: &str, context: &str, exported: &Saved) -> Failure {
    let address = exported.managers.first().map_or("", String::as_str);
    Failure::new(
        exit::UNAVAILABLE,
        format!("the cluster is running, but this computer cannot reach its API at {address}"),
    )
    .hint("allow that TCP port in the firewall, then repeat this command")
    .hint(format!(
        "or keep a tunnel open with ssh -N -L 7420:{address} {destination}, and run: \
             quorate context set {context} -m 127.0.0.1:7420"
    ))
}
