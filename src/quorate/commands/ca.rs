//! `ca`

mod authority;
mod certificates;
mod migrate;
pub(crate) mod role;

use std::time::Duration;

use clap::Subcommand;
use quorate_pki::PkiError;

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const INFO_EXAMPLES: &str = "\
Examples:
  # Check the progress of a rotation
  quorate ca info";

const ROOT_EXAMPLES: &str = "\
Examples:
  # Save the CA certificate for curl or a load balancer
  quorate ca root > ca.pem";

const LS_EXAMPLES: &str = "\
Examples:
  # List everyone who holds a certificate
  quorate ca ls";

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Show the root certificate and the progress of a rotation
    #[command(after_help = INFO_EXAMPLES)]
    Info,
    /// Print the trusted root certificates as PEM
    #[command(after_help = ROOT_EXAMPLES)]
    Root,
    /// Replace the CA key and all node certificates while the cluster runs
    Rotate(authority::RotateArgs),
    /// Issue a client certificate to a user
    Issue(certificates::IssueArgs),
    /// List the nodes and users that hold a certificate
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// Revoke a user's or an agent's certificate
    #[command(alias = "rm")]
    Revoke(certificates::RevokeArgs),
    /// Create a CA for an existing plaintext cluster
    Init(migrate::InitArgs),
    /// Get a certificate for a daemon that is configured by hand
    Enroll(migrate::EnrollArgs),
}

pub(crate) async fn run(context: &Context, command: CaCommand) -> Result<(), Failure> {
    match command {
        CaCommand::Info => authority::info(context).await,
        CaCommand::Root => authority::root(context).await,
        CaCommand::Rotate(args) => authority::rotate(context, args).await,
        CaCommand::Issue(args) => certificates::issue(context, args).await,
        CaCommand::Ls => certificates::list(context).await,
        CaCommand::Revoke(args) => certificates::revoke(context, args).await,
        CaCommand::Init(args) => migrate::init(context, &args),
        CaCommand::Enroll(args) => migrate::enroll(context, args).await,
    }
}

fn failure(error: PkiError) -> Failure {
    let exit = match error {
        PkiError::File { .. } => exit::ERROR,
        PkiError::Invalid(_) => exit::INVALID,
        PkiError::Refused(_) => exit::DENIED,
        PkiError::Unavailable(_) => exit::UNAVAILABLE,
    };
    Failure::new(exit, error.to_string())
}

/// Polls until `check` returns a value. `hint` says what to do after a timeout.
async fn wait<T>(
    context: &Context,
    hint: &str,
    check: impl AsyncFn() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let poll = async {
        loop {
            if let Some(done) = check().await? {
                return Ok(done);
            }
            context.clock.sleep(POLL_INTERVAL).await;
        }
    };
    let timed_out =
        |_| Failure::new(exit::UNAVAILABLE, "timed out; the change continues in the background").hint(hint);
    tokio::time::timeout(context.wait_timeout(), poll).await.map_err(timed_out)?
}
