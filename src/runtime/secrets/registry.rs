//! Registry credentials from a secret.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use quorate_model::registry::host;
use serde::Deserialize;

use crate::fault::Fault;

/// The value of an `imagePull.secret` or of a namespace's login: `USER:PASSWORD` or a Docker `config.json`.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistrySecret(Arc<[u8]>);

/// The credentials for one registry.
pub struct Login {
    /// The user.
    pub username: String,
    /// The password or access token.
    pub password: String,
}

/// Only the inline credentials. `docker_credential` would also run the helper programs that the file names, and a job's
/// author must not choose programs for the agent to run.
#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    username: String,
    password: String,
}

impl RegistrySecret {
    /// `None` for an empty value.
    #[must_use]
    pub fn new(value: &[u8]) -> Option<Self> {
        (!value.is_empty()).then(|| Self(value.into()))
    }

    /// The credentials for `registry`.
    ///
    /// # Errors
    /// A permanent fault, which never quotes the value.
    pub fn login(&self, registry: &str) -> Result<Login, Fault> {
        let malformed =
            || Fault::permanent("imagePull.secret must hold USER:PASSWORD or a Docker config.json");
        let text = std::str::from_utf8(&self.0)
            .map_err(|_| malformed())?
            .trim_start_matches('\u{feff}')
            .trim_start();
        if !text.starts_with('{') {
            return split(text).ok_or_else(malformed);
        }
        let config: DockerConfig = serde_json::from_str(text).map_err(|_| malformed())?;
        let mut entries = config.auths.into_iter().filter(|(key, _)| host(key) == host(registry));
        entries.find_map(|(_, entry)| entry.login()).ok_or_else(|| {
            Fault::permanent(format!(
                "the config.json in imagePull.secret has no user and password for {registry}"
            ))
        })
    }
}

impl fmt::Debug for RegistrySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistrySecret(..)")
    }
}

impl Entry {
    fn login(self) -> Option<Login> {
        let Self { auth, username, password } = self;
        if auth.is_empty() {
            return (!username.is_empty()).then_some(Login { username, password });
        }
        split(&String::from_utf8(STANDARD_NO_PAD.decode(auth.trim_end_matches('=')).ok()?).ok()?)
    }
}

fn split(text: &str) -> Option<Login> {
    let (username, password) = text.trim_end_matches(['\r', '\n']).split_once(':')?;
    Some(Login { username: username.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(value: &str) -> String {
        let found = RegistrySecret::new(value.as_bytes()).unwrap().login("registry.example:5000");
        found.map_or_else(|fault| fault.message, |login| format!("{} {}", login.username, login.password))
    }

    #[test]
    fn each_form_gives_the_same_login() {
        for value in [
            "u:p:q",
            "\u{feff}u:p:q\r\n",
            r#"{"credsStore": "x", "auths": {"https://registry.example:5000/v1/": {"auth": "dTpwOnE="}}}"#,
            r#" {"auths": {"registry.example:5000": {"username": "u", "password": "p:q"}}}"#,
        ] {
            assert_eq!(login(value), "u p:q", "{value}");
        }
    }

    #[test]
    fn an_error_does_not_quote_the_value() {
        let other = r#"{"auths": {"registry.example": {"username": "u", "password": "hunter2"}}}"#;
        for value in ["hunter2", r#"{"auths": "hunter2"}"#, other] {
            let error = login(value);
            assert!(error.contains("imagePull.secret") && !error.contains("hunter2"), "{error}");
        }
    }
}
