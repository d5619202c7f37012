//! Validates the settings of a source. They become arguments of `git` and `ssh`, and lines of their files.

#[cfg(test)]
mod tests;
mod url;

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use quorate_base::time::format_duration;
use quorate_proto::api::{SourceCredentials, SourceOptions, SourceSettings};

pub use self::url::{Transport, host, transport};
use crate::{InvalidList, Name, proto};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(180);
const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(24 * 3600);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(6 * 3600);
/// Of files, env files, profiles, policies and host keys, each.
const MAX_ITEMS: usize = 16;
/// Of a ref, a path, a profile or a user name.
const MAX_TEXT_BYTES: usize = 255;
const MAX_HOST_KEY_BYTES: usize = 3 << 10;
const MAX_CA_BYTES: usize = 32 << 10;
const MAX_CREDENTIAL_BYTES: usize = 16 << 10;
const MAX_VARIABLES: usize = 200;
const MAX_VARIABLE_BYTES: usize = 32 << 10;
const HOST_KEY_TYPES: [&str; 5] =
    ["ssh-ed25519", "ssh-rsa", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521"];

/// The time between polls.
#[must_use]
pub fn interval(settings: &SourceSettings) -> Duration {
    proto::span("interval", settings.interval, DEFAULT_INTERVAL, &mut InvalidList::default())
}

/// How long a run may take to deploy.
#[must_use]
pub fn timeout(settings: &SourceSettings) -> Duration {
    proto::span("timeout", settings.timeout, DEFAULT_TIMEOUT, &mut InvalidList::default())
}

/// Whether it is a full SHA-1 or SHA-256 commit ID.
#[must_use]
pub fn is_commit_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A commit ID as messages show it.
#[must_use]
pub fn short_commit(commit: &str) -> &str {
    commit.get(..12).unwrap_or(commit)
}

/// Validates settings, and returns them in canonical form with the durations filled in.
///
/// # Errors
/// Every invalid field. No error quotes the URL, which may hold a password.
pub fn accept(mut settings: SourceSettings) -> Result<SourceSettings, InvalidList> {
    let mut errors = InvalidList::default();
    settings.url = settings.url.trim().to_owned();
    match transport(&settings.url) {
        Ok(transport) => check_trust(&settings, transport, &mut errors),
        Err(reason) => errors.push("url", reason),
    }
    if is_commit_id(&settings.git_ref) {
        settings.git_ref.make_ascii_lowercase();
    } else if !settings.git_ref.is_empty() && !is_ref_name(&settings.git_ref) {
        errors.push("git_ref", "must be the name of a branch or tag, or a full commit ID");
    }
    match resolve("", &settings.path) {
        Ok(path) => settings.path = path,
        Err(reason) => errors.push("path", reason),
    }
    accept_list("files", &mut settings.files, &mut errors, |file| compose_file(&settings.path, file));
    accept_list("profiles", &mut settings.profiles, &mut errors, profile);
    accept_list("policies", &mut settings.policies, &mut errors, policy);
    accept_list("host_keys", &mut settings.host_keys, &mut errors, host_key);
    settings.host_keys.sort();
    settings.host_keys.dedup();
    for (field, value, default, allowed) in [
        ("interval", &mut settings.interval, DEFAULT_INTERVAL, INTERVALS),
        ("timeout", &mut settings.timeout, DEFAULT_TIMEOUT, TIMEOUTS),
    ] {
        let span = proto::span(field, *value, default, &mut errors);
        if !allowed.contains(&span) {
            let shortest = format_duration(*allowed.start());
            errors.push(field, format!("must be from {shortest} to {}", format_duration(*allowed.end())));
        }
        *value = Some(proto::duration(span));
    }
    errors.into_result().map(|()| settings)
}

/// Validates the options that go with accepted settings.
///
/// # Errors
/// Every invalid field.
pub fn accept_options(
    settings: &SourceSettings,
    mut options: SourceOptions,
) -> Result<SourceOptions, InvalidList> {
    let mut errors = InvalidList::default();
    accept_list("options.env_files", &mut options.env_files, &mut errors, |file| {
        compose_file(&settings.path, file)
    });
    if !options.shares_with.is_empty()
        && let Err(invalid) = Name::parse("", &options.shares_with)
    {
        errors.push("options.shares_with", invalid.reason);
    }
    errors.into_result().map(|()| options)
}

/// Checks the variables of a source.
///
/// # Errors
/// The limits that they exceed. No error quotes a value, or a name that is invalid: it may be a misplaced value.
pub fn check_variables(variables: &BTreeMap<String, String>) -> Result<(), InvalidList> {
    let mut errors = InvalidList::default();
    let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.len()).sum();
    if variables.len() > MAX_VARIABLES || bytes > MAX_VARIABLE_BYTES {
        let reason = format!(
            "at most {MAX_VARIABLES} are allowed, with {} KiB in all: put the others in an env file of the repository",
            MAX_VARIABLE_BYTES >> 10
        );
        errors.push("variables", reason);
    }
    let is_name = |name: &String| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        !name.is_empty() && name.len() <= MAX_TEXT_BYTES && name.chars().all(is_allowed)
    };
    if !variables.keys().all(is_name) {
        errors.push("variables", "a name must consist of letters, digits, '_', '.' and '-'");
    } else if variables.contains_key("PATH") {
        errors.push("variables.PATH", "would choose the programs of the node: use another name");
    } else if let Some((name, _)) = variables.iter().find(|(_, value)| value.contains('\0')) {
        errors.push(format!("variables.{name}"), "must not contain NUL");
    }
    errors.into_result()
}

/// Checks that credentials suit accepted settings, and returns their kind: `token`, `ssh-key`, or empty for none.
///
/// # Errors
/// Every invalid field, without its value.
pub fn check_credentials(
    settings: &SourceSettings,
    credentials: &SourceCredentials,
) -> Result<&'static str, InvalidList> {
    let SourceCredentials { username, token, ssh_key } = credentials;
    let mut errors = InvalidList::default();
    if transport(&settings.url) == Ok(Transport::Ssh) {
        if !token.is_empty() || !username.is_empty() {
            errors.push("credentials.token", "an SSH URL takes an SSH key, not a token or user name");
        }
        if ssh_key.len() > MAX_CREDENTIAL_BYTES || !ssh_key.contains("PRIVATE KEY-----") {
            errors.push(
                "credentials.ssh_key",
                "an SSH URL needs a private key of at most 16 KiB, not its .pub file",
            );
        }
        return errors.into_result().map(|()| "ssh-key");
    }
    if !ssh_key.is_empty() {
        errors.push("credentials.ssh_key", "an HTTP URL takes a token: use the repository's SSH URL");
    }
    if token.len() > MAX_CREDENTIAL_BYTES || token.contains(char::is_control) {
        errors.push("credentials.token", "must be one line of at most 16 KiB");
    }
    if !is_short_line(username) || username.contains(':') {
        errors.push("credentials.username", "must be one line of at most 255 bytes, without ':'");
    } else if token.is_empty() && !username.is_empty() {
        errors.push("credentials.username", "needs a token");
    }
    errors.into_result().map(|()| if token.is_empty() { "" } else { "token" })
}

fn check_trust(settings: &SourceSettings, transport: Transport, errors: &mut InvalidList) {
    match (transport == Transport::Ssh, settings.host_keys.is_empty()) {
        (true, true) => errors.push(
            "host_keys",
            "an SSH URL needs the server's host key: get it with ssh-keyscan, and compare it with the one that the forge publishes",
        ),
        (false, false) => errors.push("host_keys", "only an SSH URL takes host keys"),
        _ => {}
    }
    let roots = &settings.ca_pem;
    // The settings are stored in the clear, and returned to readers.
    let is_only_certificates =
        roots.contains("-----BEGIN CERTIFICATE-----") && !roots.contains("PRIVATE KEY");
    if !roots.is_empty() && (!is_only_certificates || roots.len() > MAX_CA_BYTES) {
        errors.push("ca_pem", "must be PEM certificates of at most 32 KiB, without a private key");
    }
}

fn accept_list(
    field: &str,
    items: &mut [String],
    errors: &mut InvalidList,
    canonical: impl Fn(&str) -> Result<String, String>,
) {
    if items.len() > MAX_ITEMS {
        errors.push(field, format!("at most {MAX_ITEMS} are allowed"));
        return;
    }
    for (index, item) in items.iter_mut().enumerate() {
        match canonical(item) {
            Ok(accepted) => *item = accepted,
            Err(reason) => errors.push(format!("{field}[{index}]"), reason),
        }
    }
}

fn is_short_line(text: &str) -> bool {
    text.len() <= MAX_TEXT_BYTES && !text.contains(char::is_control)
}

/// The rules of `git check-ref-format`. A leading `-` would be an option, and a leading `+` part of a refspec.
fn is_ref_name(name: &str) -> bool {
    let is_component = |part: &str| !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock");
    is_short_line(name)
        && name != "@"
        && !name.starts_with(['-', '+'])
        && !name.ends_with('.')
        && !name.contains([' ', '~', '^', ':', '?', '*', '[', '\\'])
        && !name.contains("..")
        && !name.contains("@{")
        && name.split('/').all(is_component)
}

/// Where `path` leads from the directory `base`, relative to the repository's root.
fn resolve(base: &str, path: &str) -> Result<String, &'static str> {
    if !is_short_line(path) {
        return Err("must be one line of at most 255 bytes");
    }
    if path.starts_with('/') {
        return Err("must be a relative path within the repository");
    }
    let mut parts = Vec::new();
    for part in base.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop().ok_or("must stay within the repository")?;
            }
            name => parts.push(name),
        }
    }
    Ok(parts.join("/"))
}

fn compose_file(project: &str, file: &str) -> Result<String, String> {
    let is_project = resolve(project, file)? == project;
    if is_project || file == "-" {
        return Err("must name a file of the repository".to_owned());
    }
    Ok(file.to_owned())
}

fn profile(name: &str) -> Result<String, String> {
    if name.is_empty() || name.starts_with('-') || !is_short_line(name) {
        return Err("must be the name of a Compose profile".to_owned());
    }
    Ok(name.to_owned())
}

fn policy(name: &str) -> Result<String, String> {
    if name.contains(':') {
        return Err("must not name a namespace: a source is confined to its own".to_owned());
    }
    Name::parse("policy", name).map(|name| name.to_string()).map_err(|invalid| invalid.reason)
}

/// Drops the comment that a `.pub` file has.
fn host_key(line: &str) -> Result<String, String> {
    let mut words = line.split_whitespace();
    let kind = words.next().unwrap_or_default();
    let key = words.next().unwrap_or_default();
    let is_base64 = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    // A key begins with the length of its type's name, in four bytes.
    let is_key = is_base64 && key.starts_with("AAAA") && key.len() <= MAX_HOST_KEY_BYTES;
    if !is_key || !HOST_KEY_TYPES.contains(&kind) || line.trim().contains('\n') {
        return Err(format!(
            "must be one public key as TYPE BASE64, with a type of {}",
            HOST_KEY_TYPES.join(", ")
        ));
    }
    Ok(format!("{kind} {key}"))
}
