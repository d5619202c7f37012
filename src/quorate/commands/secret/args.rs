//! The arguments of `secret` and `config`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

use crate::cli::list::ListArgs;

macro_rules! example {
    ($comment:literal, $command:literal) => {
        concat!("Examples:\n  # ", $comment, "\n  quorate ", $command)
    };
}

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Create a secret from a file, standard input or a prompt
    #[command(after_help = example!("Store a private key", "secret create tls-key key.pem"))]
    Create(ValueArgs),
    /// List secrets
    #[command(after_help = example!("List the secrets in all namespaces", "secret ls"))]
    Ls(ListArgs),
    /// Show a secret's versions and the jobs that use them, but never its value
    #[command(after_help = example!("See which jobs still use an old version", "secret inspect tls-key"))]
    Inspect {
        /// NAME or NAMESPACE/NAME
        name: String,
    },
    /// Add a version and roll it out to the services that use the secret
    #[command(after_help = example!("Replace a private key", "secret rotate tls-key new-key.pem"))]
    Rotate(RotateArgs),
    /// Delete secrets that no job uses
    #[command(after_help = example!("Delete without a prompt", "secret rm tls-key --yes"))]
    Rm(RemoveArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Create a config from a file or standard input
    #[command(after_help = example!("Store a configuration file", "config create site nginx.conf"))]
    Create(ValueArgs),
    /// List configs
    #[command(after_help = example!("List the configs in all namespaces", "config ls"))]
    Ls(ListArgs),
    /// Show a config's versions and the jobs that use them, or its value
    #[command(after_help = example!("Print the value of version 2", "config inspect site@2 --value"))]
    Inspect {
        /// NAME or NAMESPACE/NAME, optionally with @VERSION
        name: String,
        /// Print only the value
        #[arg(long)]
        value: bool,
    },
    /// Add a version and roll it out to the services that use the config
    #[command(after_help = example!("Roll out an edited file", "config rotate site nginx.conf"))]
    Rotate(RotateArgs),
    /// Delete configs that no job uses
    #[command(after_help = example!("Delete without a prompt", "config rm site --yes"))]
    Rm(RemoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ValueArgs {
    /// NAME or NAMESPACE/NAME
    pub(super) name: String,
    /// File with the value, at most 500 KiB [default: standard input]
    #[arg(value_hint = ValueHint::FilePath)]
    pub(super) file: Option<PathBuf>,
    /// Set a label; repeatable
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    pub(super) labels: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    #[command(flatten)]
    pub(super) value: ValueArgs,
    /// Return without waiting for the deployments
    #[arg(short, long)]
    pub(super) detach: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// NAME or NAMESPACE/NAME
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
}
