//! Docker Compose's flags that have no meaning on a cluster. Each is accepted, and says so with its reason.

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::render::style::Tint;

/// The help of a flag for [`ignore`] or [`refuse`].
pub(super) const HELP: &str = "Has no meaning here";
/// The help of a flag for [`unsupported`].
pub(super) const UNSUPPORTED_HELP: &str = "Not supported";

/// Warns of a flag that the command can do without. `why` continues "FLAG has no meaning here: ".
pub(super) fn ignore(global: &Global, is_given: bool, flag: &str, why: &str) {
    if is_given {
        let level = global.style().tint(Tint::Warn, "warning:");
        say(&format!("{level} {}", message(flag, why)));
    }
}

/// Fails for a flag without which the command would do something that the user did not ask for.
pub(super) fn refuse(is_given: bool, flag: &str, why: &str) -> Result<(), Failure> {
    if is_given { Err(Failure::new(exit::USAGE, message(flag, why))) } else { Ok(()) }
}

/// Fails for a flag that could have a meaning here, but is not implemented. `instead` says what to do.
pub(super) fn unsupported(is_given: bool, flag: &str, instead: &str) -> Result<(), Failure> {
    if is_given {
        Err(Failure::new(exit::USAGE, format!("{flag} is not supported: {instead}")))
    } else {
        Ok(())
    }
}

fn message(flag: &str, why: &str) -> String {
    format!("{flag} has no meaning here: {why}")
}
