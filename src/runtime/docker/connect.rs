//! Connects to the engine and agrees on an API version.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::SystemVersion;
use bollard::{API_DEFAULT_VERSION, ClientVersion, Docker};
use futures::future::BoxFuture;

use super::fault::Operation;
use super::host::Host;
use crate::fault::Fault;

const STANDARD_SOCKET: &str = "/var/run/docker.sock";
/// Timeout of an engine call, in seconds.
const CALL_SECONDS: u64 = 60;
/// The API of Docker Engine 20.10. Older engines ignore settings that they do not know.
const MIN_API: ClientVersion = ClientVersion { major_version: 1, minor_version: 41 };

/// A client, and what its engine has reported.
pub(super) struct Connected {
    pub(super) client: Docker,
    pub(super) host: Host,
    pub(super) version: String,
}

/// The attempt to connect that is in progress, if any.
///
/// The engine forks several programs to respond, and goes on when its caller gives up. A caller that is cancelled therefore
/// leaves the attempt to the next one. Starting over would never finish on a slow engine, and would slow it further.
#[derive(Default)]
pub(super) struct Attempt(Option<BoxFuture<'static, Result<Connected, Fault>>>);

impl std::fmt::Debug for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attempt").field("in_progress", &self.0.is_some()).finish()
    }
}

impl Attempt {
    /// Resumes the attempt, or begins one. Cancel safe.
    pub(super) async fn finish(&mut self, socket: Option<&Path>) -> Result<Connected, Fault> {
        let pending =
            self.0.get_or_insert_with(|| Box::pin(connect_and_describe(socket.map(Path::to_owned))));
        let result = pending.await;
        self.0 = None;
        result
    }
}

async fn connect_and_describe(socket: Option<PathBuf>) -> Result<Connected, Fault> {
    let (client, version) = Box::pin(connect(socket.as_deref())).await?;
    let info = client.info().await.map_err(|error| Operation::Connect.fault(&error))?;
    let host = Host::new(info, version.arch.unwrap_or_default());
    Ok(Connected { client, host, version: version.version.unwrap_or_default() })
}

/// The value of `DOCKER_HOST`. As for the Docker client, an empty one is unset.
pub(super) fn host_variable() -> Option<String> {
    std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty())
}

/// The engine's socket, unless it is reached over the network.
#[must_use]
pub fn local_socket(config: &crate::config::DockerConfig) -> Option<PathBuf> {
    match (&config.socket, host_variable()) {
        (Some(path), _) => std::path::absolute(path).ok(),
        (None, Some(host)) => host.strip_prefix("unix://").map(PathBuf::from),
        (None, None) => Some(PathBuf::from(STANDARD_SOCKET)),
    }
}

/// Connects to `socket`, or else to `DOCKER_HOST` or the standard socket.
///
/// # Errors
/// The engine is unreachable or unsupported.
pub(super) async fn connect(socket: Option<&Path>) -> Result<(Docker, SystemVersion), Fault> {
    let failed = |error| Operation::Connect.fault(&error);
    // The other ways to connect name a version before the engine is known, or follow the user's Docker context.
    let client = Docker::connect_with_host(&address(socket, host_variable())?).map_err(failed)?;
    let client = client.with_timeout(Duration::from_secs(CALL_SECONDS));
    // These two requests name no version, so every engine accepts them.
    let version = client.version().await.map_err(failed)?;
    check_supported(&version)?;
    let client = client.negotiate_version().await.map_err(failed)?;
    Ok((client, version))
}

fn address(socket: Option<&Path>, host_variable: Option<String>) -> Result<String, Fault> {
    match (socket, host_variable) {
        // Configured paths are always UTF-8.
        (Some(path), _) => Ok(format!("unix://{}", path.display())),
        (None, Some(host)) if host.starts_with("ssh://") => {
            Err(Fault::unavailable("DOCKER_HOST is an SSH address: unset it, or name a local socket"))
        }
        (None, Some(host)) => Ok(host),
        (None, None) => Ok(format!("unix://{STANDARD_SOCKET}")),
    }
}

fn parse_version(text: Option<&str>) -> Option<ClientVersion> {
    let (major, minor) = text?.split_once('.')?;
    Some(ClientVersion { major_version: major.parse().ok()?, minor_version: minor.parse().ok()? })
}

fn check_supported(engine: &SystemVersion) -> Result<(), Fault> {
    let release = engine.version.as_deref().unwrap_or_default();
    if let Some(newest) = parse_version(engine.api_version.as_deref())
        && newest < MIN_API
    {
        return Err(Fault::unavailable(format!(
            "Docker Engine {release} (API {newest}) is too old: upgrade it to 20.10 or later"
        )));
    }
    if let Some(oldest) = parse_version(engine.min_api_version.as_deref())
        && oldest > *API_DEFAULT_VERSION
    {
        return Err(Fault::unavailable(format!(
            "Docker Engine {release} needs API {oldest} or later, and Quorate supports up to {API_DEFAULT_VERSION}: \
             upgrade Quorate, or install an older engine"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_goes_before_the_variable_and_the_standard_socket() {
        let variable = || Some("tcp://engine.test:2375".to_owned());
        assert_eq!(address(Some(Path::new("/run/own.sock")), variable()).unwrap(), "unix:///run/own.sock");
        assert_eq!(address(None, variable()).unwrap(), "tcp://engine.test:2375");
        assert_eq!(address(None, None).unwrap(), "unix:///var/run/docker.sock");
    }

    #[test]
    fn an_unsupported_engine_is_refused_with_the_remedy() {
        let check = |oldest: &str, newest: &str| {
            check_supported(&SystemVersion {
                min_api_version: Some(oldest.to_owned()),
                api_version: Some(newest.to_owned()),
                ..SystemVersion::default()
            })
        };
        assert_eq!([check("1.12", "1.41"), check("1.44", "1.100"), check("", "")], [Ok(()), Ok(()), Ok(())]);
        assert!(check("1.12", "1.40").unwrap_err().message.ends_with("upgrade it to 20.10 or later"));
        assert!(check("1.100", "1.101").unwrap_err().message.contains("upgrade Quorate"));
    }
}
