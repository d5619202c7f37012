//! Reads a registry login from a Docker `config.json` and its credential helpers.
//!
//! Neither the file's contents nor a helper's output appears in any message.

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use docker_credential::DockerCredential;
use docker_credential::{CredentialRetrievalError as Error, get_credential_from_reader};
use quorate_base::durable;
use serde_json::Value;
use tokio::sync::{Semaphore, oneshot};

/// How long a credential helper may take.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds the threads and processes that hung helpers occupy.
static HELPERS: Semaphore = Semaphore::const_new(8);

/// What a configuration has for one registry.
pub enum Lookup {
    /// A login.
    Found {
        /// The user and password, or a token.
        credential: DockerCredential,
        /// The address under which it is stored.
        server: String,
    },
    /// No login.
    Missing,
    /// Why its credential helper gave none.
    HelperFailed(String),
}

/// The Docker client's own configuration, if there is one.
#[must_use]
pub fn user_file() -> Option<PathBuf> {
    let configured = std::env::var_os("DOCKER_CONFIG").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let dirs = [configured, std::env::home_dir().map(|home| home.join(".docker"))];
    dirs.into_iter().flatten().map(|dir| dir.join("config.json")).find(|file| file.exists())
}

/// Looks up the login for the registry at `server`, which the file may also list under one of its `aliases`.
///
/// # Errors
/// The file is unreadable or malformed. The message never quotes it.
pub async fn read(path: &Path, server: &str, aliases: &[&str]) -> Result<Lookup, String> {
    let cannot = |why: String| format!("cannot read registry credentials from {}: {why}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| cannot(durable::error_text(&error)))?;
    // The parser's message could quote a secret, so report only the line.
    let mut config: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| cannot(format!("invalid Docker configuration at line {}", error.line())))?;
    tidy(&mut config);
    let is_wanted = |key: &&String| host(key) == host(server) || aliases.contains(&host(key));
    let key_in = |section: &str| config[section].as_object()?.keys().find(is_wanted);
    let key = key_in("credHelpers").or_else(|| key_in("auths")).map_or(server, String::as_str).to_owned();
    let helper = config["credHelpers"][&key].as_str().or(config["credsStore"].as_str());
    let found = match helper {
        Some(_) => run_helper(config.to_string(), key.clone()).await,
        None => Some(get_credential_from_reader(config.to_string().as_bytes(), &key)),
    };
    let failure = match found {
        Some(Ok(credential)) => return Ok(Lookup::Found { credential, server: key }),
        Some(Err(Error::NoCredentialConfigured)) => return Ok(Lookup::Missing),
        Some(Err(Error::CredentialDecodingError | Error::CredentialMismatchError)) => {
            return Err(cannot(format!("auths.{key}: auth is not NAME:PASSWORD in base64")));
        }
        Some(Err(Error::ConfigNotFound | Error::ConfigReadError)) => {
            return Err(cannot("auths, credHelpers or credsStore has the wrong type".to_owned()));
        }
        Some(Err(Error::HelperCommunicationError)) => "cannot be run: install it on the PATH",
        Some(Err(Error::HelperFailure { .. } | Error::MalformedHelperResponse)) => "returned no login",
        None => "did not respond",
    };
    Ok(Lookup::HelperFailed(format!("docker-credential-{} {failure}", helper.unwrap_or_default())))
}

/// Runs the lookup on its own thread, so that a hung helper cannot block the program's exit. `None` on a timeout.
async fn run_helper(config: String, key: String) -> Option<Result<DockerCredential, Error>> {
    let lookup = async {
        let permit = HELPERS.acquire().await.ok()?;
        let (sender, result) = oneshot::channel();
        let run = move || {
            let _late = sender.send(get_credential_from_reader(config.as_bytes(), &key));
            drop(permit);
        };
        std::thread::Builder::new().spawn(run).ok()?;
        result.await.ok()
    };
    tokio::time::timeout(HELPER_TIMEOUT, lookup).await.ok().flatten()
}

/// Applies two rules of the Docker client that the lookup lacks: an empty string is unset, and `auth` outweighs
/// `username`.
fn tidy(value: &mut Value) {
    let Value::Object(fields) = value else { return };
    fields.retain(|_, value| value != "");
    if let Some(Value::String(auth)) = fields.get_mut("auth") {
        auth.retain(|c| !c.is_whitespace());
        fields.remove("username");
    }
    fields.values_mut().for_each(tidy);
}

/// Strips the scheme and path, which credential keys may include.
fn host(registry: &str) -> &str {
    let bare = registry.split_once("://").map_or(registry, |(_, rest)| rest);
    bare.split('/').next().unwrap_or(bare)
}
