//! `cluster init`, `join`, `upgrade` and `uninstall` with `--ssh`: install Quorate on other machines and run commands there.
//!
//! Every step either changes nothing or is safe to repeat, so a failed command is simply run again.

mod args;
mod checkup;
mod facts;
mod init;
mod join;
mod kernel;
mod machine;
mod package;
mod route;
mod ssh;
mod uninstall;
pub(super) mod upgrade;

pub(super) use self::args::{SshArgs, destination};
pub(super) use self::init::run as init;
pub(super) use self::join::run as join;
pub(super) use self::machine::announce;
pub(super) use self::uninstall::Remote;
use crate::cli::exit;
use crate::cli::failure::Failure;

/// Runs `work` until it ends or the user presses Ctrl-C.
pub(super) async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        // Ctrl-C also ends ssh, which must not be reported as a lost connection.
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new(exit::INTERRUPTED, "interrupted; repeat this command to continue"))
        }
        result = work => result,
    }
}
