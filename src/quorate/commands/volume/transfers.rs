//! `volume move`, `volume transfers` and `volume cancel`, and the wait for any transfer.

use std::time::Duration;

use clap::Args;
use quorate_client::ClientError;
use quorate_wire::api;
use quorate_wire::common::{VolumeTransfer, VolumeTransferPhase as Phase};
use serde::Serialize;

use super::{find, qualify};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::pages;
use crate::cli::wait::display::{Display, succeeded};
use crate::render::volume_transfer::{COLUMNS, first_volume, outcome, progress, step, title};
use crate::render::words::printable;
use crate::transfer::rate;

const MOVE_EXAMPLES: &str = "\
The data is copied while the tasks run. They stop only for the last changes. The other volumes of those tasks move too.

Examples:
  # Move a database
  quorate volume move pgdata n2
  # Leave bandwidth for others, and do not wait
  quorate volume move pgdata n2 --limit-rate 20MiB --detach";

const LIST_EXAMPLES: &str = "\
Examples:
  # Show what is in progress, and what has ended lately
  quorate volume transfers
  # Wait for the latest transfer of a volume, and fail if it does
  quorate volume transfers --wait pgdata";

const MIN_POLL: Duration = Duration::from_millis(40);
const MAX_POLL: Duration = Duration::from_millis(200);

/// The flags of every command that starts a transfer.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Maximum bytes per second, such as 10MiB [default: that of the policy, or unlimited]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    limit_rate: Option<u64>,
    /// Return without waiting
    #[arg(short, long)]
    pub(crate) detach: bool,
}

impl StartArgs {
    pub(crate) fn limit_rate(&self) -> u64 {
        self.limit_rate.unwrap_or(0)
    }
}

#[derive(Debug, Args)]
#[command(after_help = MOVE_EXAMPLES)]
pub(crate) struct MoveArgs {
    /// NAME or NAMESPACE/NAME
    name: String,
    /// The destination
    node: String,
    #[command(flatten)]
    start: StartArgs,
}

#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(crate) struct TransfersArgs {
    /// Wait for the latest transfer of this volume
    #[arg(long, value_name = "NAME")]
    wait: Option<String>,
}

pub(super) async fn start_move(context: &Context, args: MoveArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let limit_rate = args.start.limit_rate();
    let request_id = context.request_id(1)?;
    let request = api::MoveVolumeRequest { namespace, name, node: args.node, limit_rate, request_id };
    let mut response = context.client.move_volume(request).await?;
    context.observe(response.meta.as_ref());
    let transfer = settle(context, &args.start, response.transfer.take()).await?;
    response.transfer = Some(transfer.clone());
    report(context, &response, &transfer)
}

/// Waits for a transfer that has just started, unless `--detach` was given. Returns its last state.
pub(super) async fn settle(
    context: &Context,
    args: &StartArgs,
    started: Option<VolumeTransfer>,
) -> Result<VolumeTransfer, Failure> {
    let forgotten =
        || Failure::new(exit::ERROR, "this request was already served, and its transfer is no longer listed");
    let started = started.ok_or_else(forgotten)?;
    if args.detach { Ok(started) } else { wait(context, started).await }
}

/// Prints the result of a command that has started a transfer.
pub(super) fn report<T: Serialize>(
    context: &Context,
    response: &T,
    transfer: &VolumeTransfer,
) -> Result<(), Failure> {
    context.written(response, &transfer.id, || outcome(transfer))
}

/// Waits until a transfer has succeeded or failed.
pub(crate) async fn end_of(context: &Context, started: VolumeTransfer) -> Result<VolumeTransfer, Failure> {
    tokio::select! {
        ended = Box::pin(follow(context, started.clone())) => ended,
        Ok(()) = tokio::signal::ctrl_c() => Err(unfinished(exit::INTERRUPTED, &started)),
    }
}

async fn wait(context: &Context, started: VolumeTransfer) -> Result<VolumeTransfer, Failure> {
    let ended = end_of(context, started).await?;
    if ended.phase() == Phase::Failed {
        return Err(Failure::new(
            exit::ERROR,
            format!("the {} failed: {}", title(&ended), printable(&ended.message)),
        ));
    }
    Ok(ended)
}

/// Shows the progress until the transfer ends. Without `--timeout`, gives up only if no manager responds.
async fn follow(context: &Context, mut transfer: VolumeTransfer) -> Result<VolumeTransfer, Failure> {
    let start = context.clock.monotonic();
    let mut display = Display::new(context);
    let mut counted_from = start;
    while context.clock.monotonic().since(counted_from) < context.wait_timeout() {
        let elapsed = context.clock.monotonic().since(start);
        if transfer.phase() == Phase::Succeeded {
            display.frame(context, Vec::new());
            succeeded(context, &format!("{}: done after {:.1}s", title(&transfer), elapsed.as_secs_f64()));
        }
        if matches!(transfer.phase(), Phase::Succeeded | Phase::Failed) {
            return Ok(transfer);
        }
        display.line(context, format!("{}: {}", title(&transfer), progress(&transfer)));
        // The end of a short transfer is noticed at once, and a long one costs few requests.
        context.clock.sleep((elapsed / 50).clamp(MIN_POLL, MAX_POLL)).await;
        transfer = match read(context, &transfer).await {
            Ok(Some(current)) => current,
            Ok(None) => {
                return Err(Failure::new(
                    exit::ERROR,
                    format!("the {} is no longer listed", title(&transfer)),
                ));
            }
            Err(ClientError::Deadline { .. } | ClientError::Unreachable { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        if context.global.timeout.is_none() {
            counted_from = context.clock.monotonic();
        }
    }
    Err(unfinished(exit::UNAVAILABLE, &transfer).detail(step(&transfer)))
}

async fn read(context: &Context, transfer: &VolumeTransfer) -> Result<Option<VolumeTransfer>, ClientError> {
    let request = api::ListVolumeTransfersRequest {
        namespace: transfer.namespace.clone(),
        id: transfer.id.clone(),
        read: context.read(),
        ..Default::default()
    };
    Ok(context.client.list_volume_transfers(request).await?.transfers.pop())
}

fn unfinished(exit: u8, transfer: &VolumeTransfer) -> Failure {
    let volume = first_volume(transfer);
    Failure::new(exit, format!("stopped waiting; the {} continues", title(transfer)))
        .hint(format!("quorate volume transfers --wait {volume}    resume waiting"))
        .hint(format!("quorate volume cancel {volume}              cancel it"))
}

pub(super) async fn list(context: &Context, args: TransfersArgs) -> Result<(), Failure> {
    let awaited = args.wait.map(|text| qualify(context, &text));
    let namespace =
        awaited.as_ref().map_or_else(|| context.listed_namespace(), |(namespace, _)| namespace.clone());
    let request = api::ListVolumeTransfersRequest { namespace, read: context.read(), ..Default::default() };
    let mut all = pages::transfers(context, request).await?;
    all.transfers.sort_by_key(|transfer| transfer.start_time.map(|time| (time.seconds, time.nanos)));
    let Some((namespace, name)) = awaited else {
        let printer = &context.printer;
        let table = || printer.table_or("no transfers", COLUMNS, &all.transfers, &ListArgs::default());
        return printer.list(&all, &all.transfers, |transfer| transfer.id.clone(), table);
    };
    let name = if name.starts_with('/') {
        find(context, &namespace, &name).await?.map_or(name, |volume| volume.name)
    } else {
        name
    };
    let has_volume = |transfer: &VolumeTransfer| transfer.volumes.iter().any(|volume| volume.name == name);
    let none =
        || Failure::new(exit::NOT_FOUND, format!("no transfer of volume {namespace}/{name} is listed"));
    let latest = all.transfers.into_iter().rfind(has_volume).ok_or_else(none)?;
    let ended = wait(context, latest).await?;
    report(context, &ended, &ended)
}

pub(super) async fn cancel(context: &Context, text: &str) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, text);
    let request = api::CancelVolumeTransferRequest { namespace, name, request_id: context.request_id(1)? };
    let response = context.client.cancel_volume_transfer(request).await?;
    report(context, &response, &response.transfer.clone().unwrap_or_default())
}
