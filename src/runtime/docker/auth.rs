//! Registry credentials: a job's secret, or a Docker `config.json` and its credential helpers.
//!
//! The file is read for each pull, so changes apply immediately. Neither its contents nor a helper's output is logged.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::auth::DockerCredentials;
use docker_credential::{CredentialRetrievalError as Error, DockerCredential, get_credential_from_reader};
use quorate_base::durable;
use serde_json::Value;
use tokio::sync::{Semaphore, oneshot};

use super::DockerRuntime;
use super::fault::needs_login;
use super::reference::Image;
use crate::fault::Fault;
use crate::secrets::RegistrySecret;

/// How long a credential helper may take.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds the threads and processes that hung helpers occupy.
static HELPERS: Semaphore = Semaphore::const_new(8);

/// How to log in.
#[derive(Default)]
pub(super) struct Login {
    pub(super) credentials: Option<DockerCredentials>,
    /// Why a helper gave no credentials. The pull goes ahead, because the image may be public.
    helper_error: Option<String>,
}

impl Login {
    fn new(credential: DockerCredential, server: String) -> Self {
        let mut credentials =
            DockerCredentials { serveraddress: Some(server), ..DockerCredentials::default() };
        match credential {
            DockerCredential::IdentityToken(token) => credentials.identitytoken = Some(token),
            DockerCredential::UsernamePassword(name, password) => {
                credentials.username = Some(name);
                credentials.password = Some(password.trim_end_matches('\0').to_owned());
            }
        }
        Self { credentials: Some(credentials), helper_error: None }
    }

    /// Adds the helper's failure to a refused pull.
    pub(super) fn explain(&self, fault: Fault) -> Fault {
        match &self.helper_error {
            Some(error) if needs_login(&fault) => Fault::transient(format!("{error}; {fault}")),
            _ => fault,
        }
    }
}

impl DockerRuntime {
    /// Finds the credentials for the registry of `image`.
    pub(super) async fn login(&self, image: &Image, secret: Option<&RegistrySecret>) -> Result<Login, Fault> {
        // The default registry's credentials are stored under a URL that the engine reports.
        let index = Some(self.host().index).filter(|index| image.alias.is_some() && !index.is_empty());
        let server = index.unwrap_or_else(|| image.registry.clone());
        if let Some(secret) = secret {
            let login = secret.login(&image.registry)?;
            let credential = DockerCredential::UsernamePassword(login.username, login.password);
            return Ok(Login::new(credential, server));
        }
        match self.config.auth_file.clone().or_else(user_file) {
            Some(file) => read(&file, image, &server).await,
            None => Ok(Login::default()),
        }
    }
}

/// The Docker client's own configuration, if there is one.
fn user_file() -> Option<PathBuf> {
    let configured = std::env::var_os("DOCKER_CONFIG").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let dirs = [configured, std::env::home_dir().map(|home| home.join(".docker"))];
    dirs.into_iter().flatten().map(|dir| dir.join("config.json")).find(|file| file.exists())
}

/// An unreadable file is a transient fault, since it may be in the middle of an update.
async fn read(path: &Path, image: &Image, server: &str) -> Result<Login, Fault> {
    let cannot = |why: String| {
        Fault::transient(format!("cannot read registry credentials from {}: {why}", path.display()))
    };
    let text = std::fs::read_to_string(path).map_err(|error| cannot(durable::error_text(&error)))?;
    // The parser's message could quote a secret, so report only the line.
    let mut config: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| cannot(format!("invalid Docker configuration at line {}", error.line())))?;
    tidy(&mut config);
    let hosts = [Some(host(server)), Some(image.registry.as_str()), image.alias.as_deref()];
    let key_in =
        |section: &str| config[section].as_object()?.keys().find(|key| hosts.contains(&Some(host(key))));
    let key = key_in("credHelpers").or_else(|| key_in("auths")).map_or(server, String::as_str).to_owned();
    let helper = config["credHelpers"][&key].as_str().or(config["credsStore"].as_str());
    let found = match helper {
        Some(_) => run_helper(config.to_string(), key.clone()).await,
        None => Some(get_credential_from_reader(config.to_string().as_bytes(), &key)),
    };
    let failure = match found {
        Some(Ok(credential)) => return Ok(Login::new(credential, key)),
        Some(Err(Error::NoCredentialConfigured)) => return Ok(Login::default()),
        Some(Err(Error::CredentialDecodingError | Error::CredentialMismatchError)) => {
            return Err(cannot(format!("auths.{key}: auth is not NAME:PASSWORD in base64")));
        }
        Some(Err(Error::ConfigNotFound | Error::ConfigReadError)) => {
            return Err(cannot("auths, credHelpers or credsStore has the wrong type".to_owned()));
        }
        Some(Err(Error::HelperCommunicationError)) => "cannot be run: install it on the agent's PATH",
        Some(Err(Error::HelperFailure { .. } | Error::MalformedHelperResponse)) => "returned no login",
        None => "did not respond",
    };
    let helper_error = Some(format!("docker-credential-{} {failure}", helper.unwrap_or_default()));
    Ok(Login { credentials: None, helper_error })
}

/// Runs the lookup on its own thread, so that a hung helper cannot block the agent's exit. `None` on a timeout.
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

/// Re-encodes the credentials of a request. bollard sends standard base64, but the engine reads base64url and ignores
/// what it cannot decode.
pub(super) fn url_safe<B>(mut request: hyper::Request<B>) -> hyper::Request<B> {
    if let Some(header) = request.headers_mut().get_mut("x-registry-auth")
        && let Ok(encoded) = header.to_str().unwrap_or_default().replace('+', "-").replace('/', "_").parse()
    {
        *header = encoded;
        header.set_sensitive(true);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    const INDEX: &str = "https://index.test/v1/";

    /// The login as `USER PASSWORD`, `TOKEN` or an empty string.
    async fn login(text: &str, image: &str) -> Result<String, Fault> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let image = Image::parse(image).unwrap();
        let server = if image.alias.is_some() { INDEX } else { &image.registry };
        let found = read(file.path(), &image, server).await?.credentials.unwrap_or_default();
        Ok([found.username, found.password, found.identitytoken]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" "))
    }

    #[tokio::test]
    async fn each_form_of_a_login_is_read() {
        let default = Image::parse("a").unwrap().registry;
        let auth = r#""auth":"YW5uOnM6ZQ==""#;
        for (key, entry, image, expected) in [
            ("r.test:5000", auth, "r.test:5000/a/b:1", "ann s:e"),
            ("https://r.test/v2/", r#""auth":"","username":"ann","password":"s:e""#, "r.test/a", "ann s:e"),
            ("r.test/v2/", r#""auth":"YW5uOnM6ZQ==\n","identitytoken":"""#, "r.test/a", "ann s:e"),
            ("r.test", r#""auth":"YW5uOg==","identitytoken":"t""#, "r.test/a", "t"),
            (INDEX, auth, "acme/app:1", "ann s:e"),
            (INDEX, auth, &format!("{default}/acme/app:1"), "ann s:e"),
            (&default, auth, "acme/app:1", "ann s:e"),
            (INDEX, auth, "r.test/a", ""),
            ("r.test", auth, "busybox", ""),
            ("r.test", auth, "localhost/a", ""),
            ("r.test", auth, "r.test:1/a", ""),
        ] {
            let text =
                format!(r#"{}{{"auths":{{"{key}":{{{entry}}}}},"credsStore":"","other":1}}"#, '\u{feff}');
            assert_eq!(login(&text, image).await.unwrap(), expected, "{text} {image}");
        }
    }

    #[tokio::test]
    async fn errors_do_not_quote_the_file() {
        for (text, why) in [
            ("{\n \"auths\": s3cret}", "invalid Docker configuration at line 2"),
            (r#"{"auths":"s3cret"}"#, "has the wrong type"),
            (
                r#"{"auths":{"r.test":{"auth":"s3cret!"}}}"#,
                "auths.r.test: auth is not NAME:PASSWORD in base64",
            ),
            (
                r#"{"auths":{"r.test":{"auth":"czNjcmV0"}}}"#,
                "auths.r.test: auth is not NAME:PASSWORD in base64",
            ),
        ] {
            let message = login(text, "r.test/a").await.unwrap_err().message;
            assert!(message.ends_with(why) && !message.contains("s3cret"), "{message}");
        }
        let image = Image::parse("r.test/a").unwrap();
        let missing = read(Path::new("/nowhere/config.json"), &image, "r.test").await.err().unwrap();
        assert!(missing.message.ends_with("/nowhere/config.json: No such file or directory"), "{missing}");
    }
}
