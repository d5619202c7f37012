//! Registry credentials: a job's secret, or a Docker `config.json` and its credential helpers.
//!
//! The file is read for each pull, so changes apply immediately. Neither its contents nor a helper's output is logged.

use std::path::Path;

use bollard::auth::DockerCredentials;
use quorate_docker_login::{DockerCredential, Lookup, user_file};
use quorate_model::registry::TOKEN_USER;

use super::DockerRuntime;
use super::fault::needs_login;
use super::reference::Image;
use crate::fault::{Fault, FaultClass};
use crate::secrets::RegistrySecret;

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
            Some(error) if needs_login(&fault) => {
                Fault { class: FaultClass::Transient, message: format!("{error}; {fault}"), ..fault }
            }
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
            let credential = match login.username.as_str() {
                TOKEN_USER => DockerCredential::IdentityToken(login.password),
                _ => DockerCredential::UsernamePassword(login.username, login.password),
            };
            return Ok(Login::new(credential, server));
        }
        match self.config.auth_file.clone().or_else(user_file) {
            Some(file) => read(&file, image, &server).await,
            None => Ok(Login::default()),
        }
    }
}

/// An unreadable file is a transient fault, since it may be in the middle of an update.
async fn read(path: &Path, image: &Image, server: &str) -> Result<Login, Fault> {
    let aliases: Vec<&str> = [image.registry.as_str()].into_iter().chain(image.alias.as_deref()).collect();
    Ok(match quorate_docker_login::read(path, server, &aliases).await.map_err(Fault::transient)? {
        Lookup::Found { credential, server } => Login::new(credential, server),
        Lookup::Missing => Login::default(),
        Lookup::HelperFailed(why) => Login { credentials: None, helper_error: Some(why) },
    })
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
