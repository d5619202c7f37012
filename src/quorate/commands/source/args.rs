//! The flags of `source add` and `source update`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};
use quorate_wire::api::{SourceCredentials, SourceOptions, SourceSettings};
use quorate_wire::common::duration;

use super::{Followed, ssh};
use crate::cli::connection::read_secret;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::positive_duration;
use crate::commands::secret::input::read_text;

const ADD_EXAMPLES: &str = "\
Prints the source's age recipient and webhook secret, then follows the first deployment. Exits with 4 if the commit fails,
with 7 if it needs approval, and with 9 if the repository cannot be read. The source stays in each case.

Examples:
  # Follow the default branch of a public repository
  quorate source add shop https://git.example.com/acme/shop.git
  # Follow a directory of a private one, and build its images on a node
  quorate source add shop https://git.example.com/acme/ops.git --path shop --git-token-file token --allow-build
  # Use a deploy key, and the host key that this machine trusts
  quorate source add shop git@git.example.com:acme/shop.git --ssh-key deploy_key --known-hosts ~/.ssh/known_hosts
  # Deploy the same repository again with other variables, and with the first source's login, keys and webhook
  quorate source add staging --share-with shop --env-file staging.env";

const UPDATE_EXAMPLES: &str = "\
Changes only the given settings. A repeatable flag replaces the whole list, and an empty value clears a text or a list.
Credentials must be given again if the URL, the host keys or the roots change.

Examples:
  # Pin the stack to a tag
  quorate source update shop --ref v1.4.0
  # Replace the access token with one from standard input
  quorate source update shop --git-token-file -
  # Enable no profiles, and forbid builds
  quorate source update shop --profile '' --allow-build=false";

#[derive(Debug, Args)]
#[command(after_help = ADD_EXAMPLES)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    pub(super) followed: Followed,
    /// The repository's HTTPS or SSH URL, without a password
    #[arg(required_unless_present = "share_with")]
    pub(super) url: Option<String>,
    #[command(flatten)]
    pub(super) settings: SettingsArgs,
    #[command(flatten)]
    pub(super) credentials: CredentialArgs,
    #[command(flatten)]
    pub(super) inputs: InputArgs,
    /// Deploy nothing yet, so that files can be encrypted for the source's key first
    #[arg(long)]
    pub(super) paused: bool,
}

#[derive(Debug, Args)]
#[command(after_help = UPDATE_EXAMPLES)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    pub(super) followed: Followed,
    /// The repository's HTTPS or SSH URL, without a password
    #[arg(long)]
    pub(super) url: Option<String>,
    #[command(flatten)]
    pub(super) settings: SettingsArgs,
    #[command(flatten)]
    pub(super) credentials: CredentialArgs,
    #[command(flatten)]
    pub(super) inputs: InputArgs,
    /// Delete a variable; repeatable
    #[arg(long = "unset-var", value_name = "NAME")]
    pub(super) unset_variables: Vec<String>,
    /// Delete the age key that the source was given
    #[arg(long, conflicts_with = "age_key_file")]
    pub(super) no_age_key: bool,
    /// Delete the stored token or SSH key
    #[arg(long, conflicts_with_all = ["git_token_file", "ssh_key"])]
    pub(super) no_credentials: bool,
    /// Replace the webhook secret, and print the new one
    #[arg(long)]
    pub(super) rotate_webhook_secret: bool,
}

#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// Branch, tag or full commit ID [default: the default branch]
    #[arg(long = "ref", value_name = "REF")]
    git_ref: Option<String>,
    /// The project's directory in the repository [default: its root]
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// Compose file, relative to --path; repeat to merge files [default: compose.yaml]
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<String>,
    /// Enable a profile; repeatable
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Time between polls [default: 3m]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    interval: Option<Duration>,
    /// Time limit for building and deploying a commit [default: 30m]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    deploy_timeout: Option<Duration>,
    /// Policy that the repository gets in its namespace; repeatable [default: what an unprivileged stack needs]
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Let the repository build images on a node
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_build: Option<bool>,
    /// Public key of the SSH server, as 'TYPE BASE64'; repeatable
    #[arg(long = "host-key", value_name = "KEY")]
    host_keys: Vec<String>,
    /// Take the SSH server's keys from a known_hosts file, or the output of ssh-keyscan
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    known_hosts: Option<PathBuf>,
    /// PEM roots that verify the HTTPS server [default: the node's]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    git_ca: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct CredentialArgs {
    /// User name that goes with the token [default: git]
    #[arg(long, value_name = "NAME", requires = "git_token_file", conflicts_with = "ssh_key")]
    git_user: Option<String>,
    /// File with an access token for HTTPS, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    git_token_file: Option<PathBuf>,
    /// File with an SSH private key that has no passphrase, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "git_token_file")]
    ssh_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct InputArgs {
    /// File of the repository to read instead of .env, relative to --path; repeatable
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<String>,
    /// Set a variable for the Compose files, which overrides those of .env; repeatable
    #[arg(long = "var", value_name = "NAME=VALUE")]
    variables: Vec<String>,
    /// Set the variables of a file on this computer, such as a .env that Git ignores, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    var_file: Option<PathBuf>,
    /// File with a private age key for which the repository's files are encrypted, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    age_key_file: Option<PathBuf>,
    /// Use the repository, login, age keys and webhook of another source in the namespace
    #[arg(long, value_name = "SOURCE")]
    share_with: Option<String>,
}

impl InputArgs {
    /// Replaces the options whose flags were given. `None` if there were none.
    pub(super) fn options(&self, stored: SourceOptions) -> Option<SourceOptions> {
        (!self.env_files.is_empty() || self.share_with.is_some()).then(|| SourceOptions {
            env_files: list_or(&self.env_files, stored.env_files),
            shares_with: self.share_with.clone().unwrap_or(stored.shares_with),
        })
    }

    pub(super) fn variables(&self, context: &Context) -> Result<BTreeMap<String, String>, Failure> {
        let mut variables = BTreeMap::new();
        if let Some(file) = &self.var_file {
            let text = read_text(context, Some(file), "list of variables")?;
            variables = quorate_compose::read_variables(&file.display().to_string(), &text)?;
        }
        for assignment in &self.variables {
            // It is not quoted, because it may be a value.
            let malformed = || Failure::new(exit::USAGE, "--var takes NAME=VALUE");
            let (name, value) = assignment.split_once('=').ok_or_else(malformed)?;
            variables.insert(name.to_owned(), value.to_owned());
        }
        Ok(variables)
    }

    pub(super) fn age_key(&self, context: &Context) -> Result<Option<String>, Failure> {
        self.age_key_file.as_deref().map(|file| read_text(context, Some(file), "age key")).transpose()
    }
}

/// The values of a repeatable flag, or `stored` if it was not given. An empty value only counts as giving it.
fn list_or(given: &[String], stored: Vec<String>) -> Vec<String> {
    if given.is_empty() { stored } else { given.iter().filter(|value| !value.is_empty()).cloned().collect() }
}

impl SettingsArgs {
    /// Replaces the settings whose flags were given.
    pub(super) fn apply_to(&self, stored: SourceSettings) -> Result<SourceSettings, Failure> {
        let has_host_keys = !self.host_keys.is_empty() || self.known_hosts.is_some();
        Ok(SourceSettings {
            host_keys: if has_host_keys { self.read_host_keys(&stored.url)? } else { stored.host_keys },
            url: stored.url,
            git_ref: self.git_ref.clone().unwrap_or(stored.git_ref),
            path: self.path.clone().unwrap_or(stored.path),
            files: list_or(&self.files, stored.files),
            profiles: list_or(&self.profiles, stored.profiles),
            interval: self.interval.map(duration).or(stored.interval),
            timeout: self.deploy_timeout.map(duration).or(stored.timeout),
            policies: list_or(&self.policies, stored.policies),
            allow_build: self.allow_build.unwrap_or(stored.allow_build),
            ca_pem: match self.git_ca.as_deref() {
                None => stored.ca_pem,
                Some("") => String::new(),
                Some(file) => read_secret(file)? + "\n",
            },
        })
    }

    fn read_host_keys(&self, url: &str) -> Result<Vec<String>, Failure> {
        let mut keys = Vec::new();
        for text in self.host_keys.iter().filter(|text| !text.is_empty()) {
            keys.extend(ssh::given_host_keys(text)?);
        }
        if let Some(file) = &self.known_hosts {
            keys.extend(ssh::known_host_keys(&read_secret(file)?, url)?);
        }
        keys.sort();
        keys.dedup();
        Ok(keys)
    }
}

impl CredentialArgs {
    /// `None` if no flag was given.
    pub(super) fn read(&self, context: &Context) -> Result<Option<SourceCredentials>, Failure> {
        if let Some(file) = self.ssh_key.as_deref() {
            // OpenSSH rejects a key with carriage returns, or without a final newline.
            let ssh_key = read_text(context, Some(file), "SSH key")?.replace('\r', "") + "\n";
            return Ok(Some(SourceCredentials { ssh_key, ..SourceCredentials::default() }));
        }
        let Some(file) = self.git_token_file.as_deref() else { return Ok(None) };
        // Without a file, a terminal gets a prompt that hides the input.
        let file = Some(file).filter(|file| file.as_os_str() != "-");
        Ok(Some(SourceCredentials {
            username: self.git_user.clone().unwrap_or_default(),
            token: read_text(context, file, "access token")?,
            ssh_key: String::new(),
        }))
    }
}
