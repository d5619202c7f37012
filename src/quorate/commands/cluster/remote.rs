//! `cluster init`, `join` and `upgrade` with `--ssh`: install Quorate on other machines and run commands there.
//!
//! Every step either changes nothing or is safe to repeat, so a failed command is simply run again.

mod args;
mod checkup;
mod facts;
mod init;
mod join;
mod machine;
mod package;
mod route;
mod ssh;
pub(super) mod upgrade;

pub(super) use self::args::SshArgs;
pub(super) use self::init::run as init;
pub(super) use self::join::run as join;
