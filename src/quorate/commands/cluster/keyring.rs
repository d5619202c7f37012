//! `cluster autolock`, `cluster unlock` and `cluster unlock-key`

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum, ValueHint};
use quorate_wire::api::{GetKeyringRequest, GetUnlockKeyRequest, UnlockKeyringRequest, UpdateKeyringRequest};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::cli::with_client;
use crate::commands::secret::input;

const AUTOLOCK_EXAMPLES: &str = "\
Examples:
  # Keep the data key off the managers' disks
  quorate cluster autolock on";

const UNLOCK_EXAMPLES: &str = "\
Examples:
  # Enter the key at a prompt
  quorate cluster unlock
  # Read it from a file
  quorate cluster unlock --unlock-key-file unlock.key";

const KEY_EXAMPLES: &str = "\
Examples:
  # Print the key
  quorate cluster unlock-key
  # Replace it; earlier snapshots still need the earlier key
  quorate cluster unlock-key --rotate";

#[derive(Debug, Subcommand)]
pub(crate) enum KeyringCommand {
    /// Show or change whether managers keep the data key off their disks
    #[command(after_help = AUTOLOCK_EXAMPLES)]
    Autolock {
        /// The new setting
        setting: Option<Switch>,
    },
    /// Unlock the managers after all of them restarted with autolock on
    #[command(after_help = UNLOCK_EXAMPLES)]
    Unlock {
        /// File with the unlock key [default: standard input]
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        unlock_key_file: Option<PathBuf>,
        /// Unlock this stopped manager for its next start, without the API
        #[cfg(feature = "server")]
        #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
        data_dir: Option<PathBuf>,
    },
    /// Print the key that unlocks managers and restores backups
    #[command(after_help = KEY_EXAMPLES)]
    UnlockKey {
        /// Replace the key first
        #[arg(long)]
        rotate: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

pub(crate) fn dispatch(global: Global, command: KeyringCommand) -> Result<(), Failure> {
    match command {
        KeyringCommand::Autolock { setting } => with_client(global, setting, autolock),
        #[cfg(feature = "server")]
        KeyringCommand::Unlock { unlock_key_file, data_dir: Some(dir) } => {
            super::offline_key::unlock(&global, unlock_key_file.as_deref(), &dir)
        }
        KeyringCommand::Unlock { unlock_key_file, .. } => with_client(global, unlock_key_file, unlock),
        KeyringCommand::UnlockKey { rotate } => with_client(global, rotate, unlock_key),
    }
}

async fn autolock(context: &Context, setting: Option<Switch>) -> Result<(), Failure> {
    let Some(setting) = setting else {
        let found = context.client.get_keyring(GetKeyringRequest { read: context.read() }).await?;
        let word = if found.autolock { "on" } else { "off" };
        let manager = found.meta.clone().unwrap_or_default().manager;
        let state = if found.locked { "locked: run quorate cluster unlock" } else { "unlocked" };
        return context.written(&found, word, || format!("autolock is {word}; manager {manager} is {state}"));
    };
    let autolock = Some(setting == Switch::On);
    let request_id = context.request_id(1)?;
    let request = UpdateKeyringRequest { autolock, request_id, rotate_unlock_key: false };
    let mut done = context.client.update_keyring(request).await?;
    if setting == Switch::Off {
        done.unlock_key.clear();
        return context.written(&done, "off", || "autolock is off".to_owned());
    }
    context.written(&done, &done.unlock_key, || {
        format!(
            "autolock is on. If all managers restart, quorate cluster unlock needs this key:\n\n  {}\n\n\
             Keep it outside the cluster. Without it, secrets and the CA key are then lost.",
            done.unlock_key
        )
    })
}

async fn unlock(context: &Context, file: Option<PathBuf>) -> Result<(), Failure> {
    input::require_private(context)?;
    let unlock_key = input::unlock_key(&context.global, file.as_deref())?.expose();
    let done = context.client.unlock_keyring(UnlockKeyringRequest { unlock_key }).await?;
    let manager = done.meta.clone().unwrap_or_default().manager;
    context.written(&done, &manager, || match done.was_locked {
        true => format!("manager {manager} is unlocked, and unlocks the others"),
        false => format!("the key is correct; manager {manager} was not locked"),
    })
}

async fn unlock_key(context: &Context, rotate: bool) -> Result<(), Failure> {
    if !rotate {
        let found = context.client.get_unlock_key(GetUnlockKeyRequest { read: context.read() }).await?;
        return context.written(&found, &found.unlock_key, || found.unlock_key.clone());
    }
    let request =
        UpdateKeyringRequest { autolock: None, request_id: context.request_id(1)?, rotate_unlock_key: true };
    let done = context.client.update_keyring(request).await?;
    context.written(&done, &done.unlock_key, || {
        say("the unlock key was replaced; earlier snapshots still need the earlier key");
        done.unlock_key.clone()
    })
}
