//! Moves a tar archive from a source to a sink, each of which is on this machine or in the cluster.

mod meter;
mod resumable;
mod sink;
mod source;
mod worker;

use clap::Args;
use quorate_model::protection::MIN_RATE;
use quorate_model::quantity::{memory, parse_memory};
use quorate_wire::common::TransferSummary;
use tokio::signal::unix::{SignalKind, signal};

use self::meter::Meter;
pub(crate) use self::resumable::fill_volume;
pub(crate) use self::sink::Sink;
pub(crate) use self::source::Source;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::render::style::Tint;
use crate::render::words::printable;

/// The flags of every command that transfers files.
#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// Maximum bytes per second, such as 10MiB [default: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    pub(crate) limit_rate: Option<u64>,
}

pub(crate) fn rate(text: &str) -> Result<u64, String> {
    let parsed = parse_memory("rate", text.strip_suffix("/s").unwrap_or(text)).ok();
    let expected = || format!("expected a size of at least {}, such as 10MiB", memory(MIN_RATE));
    parsed.filter(|rate| *rate >= MIN_RATE).ok_or_else(expected)
}

/// Runs a transfer to its end, and prints its warnings.
pub(crate) async fn run(
    context: &Context,
    args: &TransferArgs,
    mut source: Source,
    mut sink: Sink,
) -> Result<TransferSummary, Failure> {
    let mut meter = Meter::new(context, args.limit_rate);
    let mut stop = std::pin::pin!(stopped());
    let copied = tokio::select! {
        copied = context.within(copy(&mut source, &mut sink, &mut meter)) => copied,
        failure = &mut stop => Err(failure),
    };
    drop(meter);
    if let Err(failure) = copied {
        sink.abandon().await;
        return Err(failure.without_hint("narrow the query"));
    }
    // Only now is the source known to be complete, so only now may the sink keep what it has.
    let written = tokio::select! {
        written = sink.finish() => written?,
        failure = &mut stop => return Err(failure.detail("everything was sent, so the copy may still complete")),
    };
    let read = source.into_summary();
    // A plain archive at either end counts nothing.
    let summary = TransferSummary {
        entries: read.entries.max(written.entries),
        size_bytes: read.size_bytes.max(written.size_bytes),
        warnings: [read.warnings, written.warnings].concat(),
    };
    summary.warnings.iter().for_each(|warning| warn(context, warning));
    Ok(summary)
}

async fn copy(source: &mut Source, sink: &mut Sink, meter: &mut Meter) -> Result<(), Failure> {
    loop {
        let next = tokio::select! {
            next = source.next() => next?,
            failure = sink.failure() => return Err(failure),
        };
        let Some(chunk) = next else { return Ok(()) };
        meter.pass(chunk.len()).await;
        sink.send(chunk).await?;
    }
}

/// Waits for Ctrl-C or SIGTERM, which would otherwise leave temporary files behind.
async fn stopped() -> Failure {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return Failure::new(exit::ERROR, "cannot handle signals");
    };
    let exit = tokio::select! {
        _ = interrupt.recv() => exit::INTERRUPTED,
        _ = terminate.recv() => exit::TERMINATED,
    };
    Failure::new(exit, "the transfer was cancelled")
}

/// Prints even with `--quiet`, because the copy differs from what the user expects.
pub(crate) fn warn(context: &Context, warning: &str) {
    say(&format!("{} {}", context.global.style().tint(Tint::Warn, "warning:"), printable(warning)));
}

/// `3 entries, 1.5MiB`
pub(crate) fn describe(summary: &TransferSummary) -> String {
    let noun = if summary.entries == 1 { "entry" } else { "entries" };
    format!("{} {noun}, {}", summary.entries, memory(summary.size_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_size_with_a_minimum() {
        assert_eq!(rate("10MiB"), Ok(10 << 20));
        assert_eq!(rate("16K/s"), Ok(MIN_RATE));
        assert!(["0", "100", "fast", ""].iter().all(|text| rate(text).is_err()));
    }
}
