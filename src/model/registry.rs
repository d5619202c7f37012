//! Images that come from a registry: their references, and the logins of a namespace.

use crate::{ContainerSpec, ImagePull, Invalid, RuntimeKind, image::PREFIX};

/// The registry of a reference that names none.
pub const DEFAULT: &str = "docker.io";
/// How the name of a secret that holds a namespace's login begins.
const LOGIN_PREFIX: &str = "registry-login.";
/// The user name that marks a password as an identity token, as in Docker's credential helpers.
pub const TOKEN_USER: &str = "<token>";
/// Leaves room for the prefix in the name of a secret.
const MAX_HOST_BYTES: usize = 230;

/// The host in the address of a registry, which may be a URL.
#[must_use]
pub fn host(address: &str) -> String {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = rest.split_once('/').map_or(rest, |(host, _)| host).to_ascii_lowercase();
    match host.as_str() {
        "index.docker.io" | "registry-1.docker.io" => DEFAULT.to_owned(),
        _ => host,
    }
}

/// Like [`host`], for what a user has typed.
///
/// # Errors
/// It is no host with an optional port.
pub fn parse_host(path: &str, address: &str) -> Result<String, Invalid> {
    let host = host(address.trim());
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    if host.len() <= MAX_HOST_BYTES
        && host.bytes().all(is_legal)
        && is_registry(&host)
        && !host.contains("..")
    {
        return Ok(host);
    }
    let reason = format!("invalid registry {address:?}: use a host, such as registry.example.com:5000");
    Err(Invalid::new(path, reason))
}

/// Whether an engine takes the first part of a reference for a registry.
fn is_registry(first: &str) -> bool {
    first.contains(['.', ':']) || first == "localhost"
}

/// The registry of a reference, and the rest of it.
fn split(reference: &str) -> (String, &str) {
    match reference.split_once('/') {
        Some((first, rest)) if is_registry(first) => (host(first), rest),
        _ => (DEFAULT.to_owned(), reference),
    }
}

/// The registry that a reference is pulled from.
#[must_use]
pub fn of(reference: &str) -> String {
    split(reference).0
}

/// A reference without a digest, with its defaults filled in, so that all spellings of a tag are equal.
#[must_use]
pub fn canonical_tag(reference: &str) -> String {
    let (registry, path) = split(reference);
    let library = if registry == DEFAULT && !path.contains('/') { "library/" } else { "" };
    let latest = if path.contains(':') { "" } else { ":latest" };
    format!("{registry}/{library}{path}{latest}")
}

/// The name of the secret with a namespace's login for the registry at `host`.
#[must_use]
pub fn login_secret(host: &str) -> String {
    format!("{LOGIN_PREFIX}{}", host.replace(':', "_").replace(['[', ']'], ".."))
}

/// The inverse of [`login_secret`]. `None` for any other secret.
#[must_use]
pub fn host_of_login(secret: &str) -> Option<String> {
    Some(secret.strip_prefix(LOGIN_PREFIX)?.replacen("..", "[", 1).replacen("..", "]", 1).replace('_', ":"))
}

/// What identifies the content of an image: the digest in its reference, or the reference of an upload.
#[must_use]
pub fn image_id(reference: &str) -> Option<&str> {
    match reference.split_once('@') {
        Some((_, digest)) => Some(digest),
        None => reference.starts_with(PREFIX).then_some(reference),
    }
}

/// See [`ContainerSpec::copy_id`].
#[must_use]
pub fn copy_id(reference: &str) -> &str {
    image_id(reference).unwrap_or(reference)
}

impl ContainerSpec {
    /// Its reference with the pinned digest, if any. An engine then ignores the tag.
    #[must_use]
    pub fn pinned_image(&self) -> String {
        let image = self.image.as_deref().unwrap_or_default();
        match &self.digest {
            Some(digest) => format!("{}@{digest}", image.split('@').next().unwrap_or(image)),
            None => image.to_owned(),
        }
    }

    /// See [`image_id`]. `None` if it may run other content on each node.
    #[must_use]
    pub fn image_id(&self) -> Option<&str> {
        let image = self.image.as_deref().filter(|_| self.runtime == RuntimeKind::Docker)?;
        self.digest.as_deref().or_else(|| image_id(image))
    }

    /// What the copies of its image are recorded under: [`Self::image_id`], or else its tag.
    #[must_use]
    pub fn copy_id(&self) -> Option<&str> {
        self.image_id().or(self.image.as_deref().filter(|_| self.runtime == RuntimeKind::Docker))
    }

    /// Its reference, if that is a mutable tag that Docker may pull.
    #[must_use]
    pub fn image_tag(&self) -> Option<&str> {
        let image = self.image.as_deref().filter(|image| image_id(image).is_none())?;
        let is_pulled = self.runtime == RuntimeKind::Docker && self.pull != ImagePull::Never;
        is_pulled.then_some(image)
    }

    /// The platform that it asks for. Empty for the node's own.
    #[must_use]
    pub fn platform(&self) -> &str {
        self.options.engine.as_ref().map_or("", |engine| &engine.platform)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_tag_are_equal() {
        for (spellings, canonical) in [
            (["redis", "library/redis:latest", "index.docker.io/redis"], "docker.io/library/redis:latest"),
            (["acme/web:1", "docker.io/acme/web:1", "Docker.IO/acme/web:1"], "docker.io/acme/web:1"),
            (["r.test:5000/web", "R.test:5000/web", "r.test:5000/web:latest"], "r.test:5000/web:latest"),
        ] {
            assert_eq!(spellings.map(canonical_tag), [canonical; 3]);
        }
    }

    #[test]
    fn a_login_is_found_by_the_registry_of_an_image() {
        for (typed, image) in [
            ("https://index.docker.io/v1/", "acme/web"),
            (" R.test:5000/ ", "r.test:5000/a/b@sha256:00"),
            ("localhost", "localhost/web"),
            ("[::1]:5000", "[::1]:5000/web"),
        ] {
            let secret = login_secret(&parse_host("registry", typed).unwrap());
            assert_eq!(secret, login_secret(&of(image)));
            assert_eq!(host_of_login(&secret), Some(of(image)));
            assert_eq!(crate::secret::check_name("name", &secret), Ok(()));
        }
        for typed in ["", "acme", "a b.test", "ann@r.test", "r_1.test"] {
            assert!(parse_host("registry", typed).is_err(), "{typed}");
        }
    }
}
