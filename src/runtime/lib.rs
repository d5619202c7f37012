//! The [`Runtime`] trait, which runs the containers of tasks, and its implementations: [`docker`], [`process`] and [`fake`].
//!
//! Every operation is idempotent, because the agent can crash between performing and recording it. Runtimes make no
//! decisions about a task's lifecycle; the agent does.

pub mod config;
pub mod devices;
pub mod docker;
pub mod emulators;
pub mod fake;
mod fault;
mod interface;
mod netns;
mod observed;
pub mod proc;
pub mod process;
mod sandbox;
pub mod secrets;
pub mod set;
mod shim;
pub mod streams;
pub mod systemd;
mod timeout;
mod unit;
mod work;

use std::ffi::OsString;
use std::process::ExitCode;

pub use fault::{Fault, FaultCause, FaultClass, innermost};
pub use interface::{Chunks, Runtime};
pub use observed::{Cause, Counters, Details, Exit, ImageCheck, Observed, PullProgress, Resolved};
pub use sandbox::{Holder, HolderState, Sandbox};
pub use timeout::within;
#[cfg(any(test, feature = "test-util"))]
pub use unit::testing;
pub use unit::{Owner, Unit};
pub use work::Work;

/// The entry point of the runtimes' child processes. `args` follow those of the [`config::ShimCommand`].
pub fn shim_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut args = args.into_iter().peekable();
    if args.next_if(|first| first == docker::reference::FLAG).is_some() {
        return docker::reference::main(&args.next().unwrap_or_default().to_string_lossy());
    }
    shim::shim_main(args)
}
