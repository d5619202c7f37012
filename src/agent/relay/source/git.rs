//! Configures git and its sandbox.

use std::sync::Mutex;

use base64::Engine as _;
use quorate_base::sync::lock;
use quorate_model::source::{Transport, transport};
use quorate_wire::agent::GitRemote;

use super::failure::Failure;
use super::process::{self, Output};
use super::run_dir::RunDir;
use super::sandbox::{Sandbox, require};
use super::{address, diagnosis};
use crate::config::SourcesConfig;
use crate::relay::destination::Destination;

const SETTINGS: [(&str, &str); 12] = [
    ("core.hooksPath", "/dev/null"),
    ("core.fsync", "none"),
    ("gc.auto", "0"),
    ("maintenance.auto", "false"),
    ("protocol.version", "2"),
    ("pack.threads", "1"),
    // Whatever is fetched stays in one file, so the limit on a file's size bounds the fetch.
    ("fetch.unpackLimit", "1"),
    ("fetch.recurseSubmodules", "false"),
    // Git would send the credentials to any new address. `Git::request` follows the safe redirects.
    ("http.followRedirects", "false"),
    ("http.lowSpeedLimit", "1"),
    ("http.lowSpeedTime", "30"),
    ("remote.origin.tagOpt", "--no-tags"),
];

/// ssh reads a key only from a file. This `/tmp` is in memory, and ends with the sandbox.
const SSH_COMMAND: &str = "umask 077; printf '%s\\n' \"$SSH_KEY\" >/tmp/key; exec ssh -F /dev/null -i /tmp/key \
    -o BatchMode=yes -o IdentitiesOnly=yes -o PreferredAuthentications=publickey -o StrictHostKeyChecking=yes \
    -o HostKeyAlias=forge -o UserKnownHostsFile=/run/known_hosts -o GlobalKnownHostsFile=/dev/null \
    -o CheckHostIP=no -o UpdateHostKeys=no -o ConnectTimeout=30 -o ServerAliveInterval=10 -o LogLevel=INFO";
/// The post-quantum default takes several times the CPU of the rest of a poll, which transfers only the names of refs.
const CHEAP_KEY_EXCHANGE: &str = "-o KexAlgorithms=^curve25519-sha256";
const ROOT_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
const MAX_REDIRECTS: usize = 3;
/// Only a trace shows where a redirect leads. Git leaves the credentials out of it.
const TRACE_COMMAND: &str =
    "GIT_TRACE_CURL=1 GIT_TRACE_CURL_NO_DATA=1 GIT_TRACE_BARE=1 exec git ls-remote origin HEAD 2>&1";

pub(super) struct Git<'a> {
    pub(super) dir: &'a RunDir,
    pub(super) remote: GitRemote,
    config: &'a SourcesConfig,
    /// The remote's URL, or where that redirects to.
    url: Mutex<String>,
    program: std::path::PathBuf,
}

impl<'a> Git<'a> {
    /// Fails if the remote is closed to whoever has chosen it.
    pub(super) async fn new(
        dir: &'a RunDir,
        remote: GitRemote,
        config: &'a SourcesConfig,
    ) -> Result<Self, Failure> {
        admit(&remote).await?;
        let url = Mutex::new(remote.url.clone());
        Ok(Self { dir, remote, config, url, program: require("git", "git")? })
    }

    /// Runs a command that contacts the forge, and may write files of `max_bytes`. A poll has no repository.
    pub(super) async fn request(
        &self,
        repository: Option<(&str, u64)>,
        args: &[&str],
    ) -> Result<Output, Failure> {
        let mut redirects = 0;
        loop {
            let mut sandbox = self.connected(repository.map(|(name, _)| name))?;
            if let Some((_, max_bytes)) = repository {
                sandbox.limit_files(max_bytes);
            }
            let output = run(sandbox, args).await?;
            let may_follow = redirects < MAX_REDIRECTS && diagnosis::is_redirect(&output);
            if !may_follow || !self.follow_redirect().await? {
                return Ok(output);
            }
            redirects += 1;
        }
    }

    /// Returns false if the redirect leads to another server, or to no repository.
    async fn follow_redirect(&self) -> Result<bool, Failure> {
        let mut command = self.connected(None)?.command("/bin/sh")?;
        command.args(["-c", TRACE_COMMAND]);
        let trace = Box::pin(process::capture(command)).await?.text();
        let headers = trace.lines().filter_map(|line| line.strip_prefix("<= Recv header: ")?.split_once(':'));
        let mut locations = headers.filter(|(name, _)| name.eq_ignore_ascii_case("location"));
        let mut url = lock(&self.url);
        let target = locations.next_back().and_then(|(_, value)| address::redirected(&url, value.trim()));
        Ok(target.map(|target| *url = target).is_some())
    }

    /// A sandbox that knows nothing of the forge. `repository` names a directory of the run.
    pub(super) fn local(&self, repository: &str) -> Result<Sandbox<'a>, Failure> {
        self.sandbox(Some(repository), &[])
    }

    /// A sandbox in which the forge is the remote `origin`. A poll has no repository.
    fn connected(&self, repository: Option<&str>) -> Result<Sandbox<'a>, Failure> {
        let GitRemote { ssh_key, host_keys, ca_pem, .. } = &self.remote;
        let url = lock(&self.url).clone();
        let header = basic_credentials(&self.remote).map(|encoded| format!("Authorization: Basic {encoded}"));
        let mut settings = vec![("remote.origin.url", url.as_str())];
        settings.extend(header.as_deref().map(|header| ("http.extraHeader", header)));
        settings.extend(self.config.proxy.as_ref().map(|proxy| ("http.proxy", proxy.url())));
        let mut sandbox = self.sandbox(repository, &settings)?;
        sandbox.env("no_proxy", &self.config.no_proxy.join(","));
        if !ca_pem.is_empty() {
            sandbox.read_only(&self.dir.file("ca.pem", ca_pem)?, "/run/roots/ca.pem");
            sandbox.env("GIT_SSL_CAINFO", "/run/roots/ca.pem");
            // Otherwise the node's roots would be trusted too.
            sandbox.env("GIT_SSL_CAPATH", "/run/roots");
        } else if std::path::Path::new(ROOT_BUNDLE).exists() {
            sandbox.env("GIT_SSL_CAINFO", ROOT_BUNDLE);
            // An empty directory. By default every root is parsed again from files of its own.
            sandbox.env("GIT_SSL_CAPATH", "/tmp");
        }
        if matches!(transport(&url), Ok(Transport::Ssh)) {
            let known: Vec<String> = host_keys.iter().map(|key| format!("forge {key}\n")).collect();
            sandbox.read_only(&self.dir.file("known_hosts", &known.concat())?, "/run/known_hosts");
            sandbox.program(&require("ssh", "openssh-client")?)?;
            sandbox.env("SSH_KEY", &ssh_key.trim().replace('\r', ""));
            let options = if repository.is_none() { CHEAP_KEY_EXCHANGE } else { "" };
            sandbox.env("GIT_SSH_COMMAND", &format!("{SSH_COMMAND} {options}"));
            sandbox.env("GIT_SSH_VARIANT", "ssh");
        }
        Ok(sandbox)
    }

    fn sandbox(&self, repository: Option<&str>, settings: &[(&str, &str)]) -> Result<Sandbox<'a>, Failure> {
        let mut sandbox = Sandbox::new(self.dir)?;
        sandbox.program(&self.program)?;
        if let Some(name) = repository {
            sandbox.writable(&self.dir.directory(name)?, "/repository");
            sandbox.env("GIT_DIR", "/repository");
        }
        sandbox.env("GIT_ALLOW_PROTOCOL", "http:https:ssh");
        sandbox.env("GIT_CONFIG_NOSYSTEM", "1");
        sandbox.env("GIT_TERMINAL_PROMPT", "0");
        sandbox.env("GIT_CONFIG_COUNT", &(SETTINGS.len() + settings.len()).to_string());
        for (index, (key, value)) in SETTINGS.iter().chain(settings).enumerate() {
            sandbox.env(&format!("GIT_CONFIG_KEY_{index}"), key);
            sandbox.env(&format!("GIT_CONFIG_VALUE_{index}"), value);
        }
        Ok(sandbox)
    }
}

/// Git runs in the node's network, which a confined caller must not reach through a name that resolves to it.
async fn admit(remote: &GitRemote) -> Result<(), Failure> {
    if !remote.confined {
        return Ok(());
    }
    let host = quorate_model::source::host(&remote.url).unwrap_or_default();
    if Destination::resolve(host).await.map_err(Failure::node)?.is_node_local() {
        return Err(Failure::forge(format!(
            "{host} leads to the node itself or to a link-local address: use another URL, or let an admin update the source"
        )));
    }
    Ok(())
}

/// Fails only if the node is at fault.
pub(super) async fn run(sandbox: Sandbox<'_>, args: &[&str]) -> Result<Output, Failure> {
    let mut command = sandbox.command("git")?;
    command.args(args);
    let output = Box::pin(process::capture(command)).await?;
    match diagnosis::of_node(&output) {
        Some(failure) => Err(failure),
        None => Ok(output),
    }
}

/// The user name and token, as HTTP sends them.
pub(super) fn basic_credentials(remote: &GitRemote) -> Option<String> {
    let user = if remote.username.is_empty() { "git" } else { remote.username.as_str() };
    let encode = || base64::engine::general_purpose::STANDARD.encode(format!("{user}:{}", remote.token));
    (!remote.token.is_empty()).then(encode)
}
