//! Infrastructure shared by commands: global options, the client context, errors, output and waiting.

pub(crate) mod complete;
pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod contexts_file;
pub(crate) mod exit;
pub(crate) mod failure;
pub(crate) mod global;
pub(crate) mod help;
pub(crate) mod list;
#[cfg(feature = "server")]
pub(crate) mod local_node;
pub(crate) mod node_flags;
pub(crate) mod output;
pub(crate) mod pages;
pub(crate) mod print;
pub(crate) mod redact;
pub(crate) mod sites;
pub(crate) mod stacks;
pub(crate) mod suggest;
pub(crate) mod survival;
pub(crate) mod time;
mod trace;
pub(crate) mod wait;
pub(crate) mod watch;

use std::process::ExitCode;

use futures::future::LocalBoxFuture;
use quorate_telemetry::logging::{self, Format, Identity, LogConfig};

use self::context::Context;
use self::failure::Failure;
use self::global::{Consistency, Global};
use self::output::Output;

/// Prints the error, if any, and returns the exit code (see `quorate help exit-codes`).
pub(crate) fn exit_code(global: &Global, result: Result<(), Failure>) -> ExitCode {
    let is_stderr_read = quorate_telemetry::logging::drain();
    let output = global.output.clone();
    let style = global.style();
    let stale = global.consistency == Consistency::Stale;
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // A closed pipe, as in `quorate ps | head`, is not an error.
        Err(Failure { broken_pipe: true, .. }) => ExitCode::SUCCESS,
        Err(Failure { quiet: true, exit, .. }) => ExitCode::from(exit),
        // A daemon that has failed must exit, so that it is restarted.
        Err(Failure { exit, .. }) if !is_stderr_read => ExitCode::from(exit),
        Err(failure) => {
            let failure = if stale { failure.without_hint("--consistency stale") } else { failure };
            let text = match &output {
                // Templates apply only to results.
                form if form.is_document() && !matches!(form, Output::Template(_)) => {
                    print::document(form, &failure.to_json()).unwrap_or_else(|why| why)
                }
                _ => redact::text(&failure.to_text(style)).into_owned(),
            };
            print::say_unredacted(&quorate_telemetry::logging::as_error(text));
            ExitCode::from(failure.exit)
        }
    }
}

/// Prints help.
pub(crate) fn print_help(text: &str) -> ExitCode {
    match print::print(text) {
        Ok(()) | Err(Failure { broken_pipe: true, .. }) => ExitCode::SUCCESS,
        Err(failure) => ExitCode::from(failure.exit),
    }
}

/// One thread is enough for a client.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(exit::ERROR, format!("cannot start: {error}")))
}

fn log_verbosely(verbosity: u8) -> Result<(), Failure> {
    let filter = match verbosity {
        0 => return Ok(()),
        1 => "warn,quorate_client=debug",
        _ => "debug,quorate_client=trace",
    };
    let config = LogConfig { filter: filter.to_owned(), format: Format::Text, identity: Identity::Anonymous };
    logging::init(config).map(drop).map_err(|error| Failure::new(exit::ERROR, error.to_string()))
}

/// Runs a command that needs a connection to the cluster.
pub(crate) fn with_client<A: 'static>(
    global: Global,
    args: A,
    command: impl AsyncFnOnce(&Context, A) -> Result<(), Failure> + 'static,
) -> Result<(), Failure> {
    run_client(global, Box::new(move |context| Box::pin(async move { command(context, args).await })))
}

/// Boxed so that the runtime and tracing setup is compiled once, not once per command.
type ClientCommand = Box<dyn FnOnce(&Context) -> LocalBoxFuture<'_, Result<(), Failure>>>;

fn run_client(global: Global, command: ClientCommand) -> Result<(), Failure> {
    log_verbosely(global.verbose)?;
    let name = global.command_name.clone();
    // The client must be created inside the runtime.
    let work = async |trace| {
        let context = Context::new(global, trace)?;
        match command(&context).await {
            Ok(()) => {
                if let Some((name, saved)) = &context.refreshed {
                    Box::pin(connection::refresh(&context.client, name, saved)).await;
                }
                Ok(())
            }
            Err(failure) => Err(suggest::suggest(&context, failure).await),
        }
    };
    runtime()?.block_on(trace::command(name, work))
}
