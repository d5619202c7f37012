//! Image references.
//!
//! `oci-spec` compiles a regular expression that keeps about 20 MB resident, several times the rest of the agent's heap.
//! The agent therefore parses in a short-lived child process.

use std::collections::BTreeMap;
use std::process::{ExitCode, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use oci_spec::distribution::Reference;
use quorate_base::sync::lock;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::config::ShimCommand;
use crate::fault::Fault;

/// The shim's argument for parsing a reference.
pub(crate) const FLAG: &str = "--parse-image";
/// How long the child may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The most references that are cached.
const MAX_CACHED: usize = 256;

/// A reference with the default registry, namespace and tag filled in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Image {
    pub(super) registry: String,
    /// For the default registry, its other host name.
    pub(super) alias: Option<String>,
    /// The registry and the path.
    pub(super) repository: String,
    /// The digest, or else the tag. Without either the engine would pull every tag.
    pub(super) version: String,
}

impl Image {
    /// Parses a reference in this process.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // Recent engines accept an IPv6 address as the registry, but the parser does not.
        let ipv6 = text.split_once('/').filter(|_| text.starts_with('['));
        let input = ipv6.map_or_else(|| text.to_owned(), |(_, path)| format!("localhost/{path}"));
        let parsed = Reference::try_from(input).map_err(|error| error.to_string())?;
        let registry = ipv6.map_or(parsed.registry(), |(host, _)| host);
        Ok(Self {
            registry: registry.to_owned(),
            alias: Some(parsed.resolve_registry().to_owned()).filter(|host| host != parsed.registry()),
            repository: format!("{registry}/{}", parsed.repository()),
            version: parsed.digest().or(parsed.tag()).unwrap_or_default().to_owned(),
        })
    }
}

/// The child's entry point. Prints the result as JSON.
pub(crate) fn main(text: &str) -> ExitCode {
    let written = serde_json::to_writer(std::io::stdout(), &Image::parse(text));
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Parses references in a child process, or in this one if there is no shim or it fails.
#[derive(Debug)]
pub(super) struct Parser {
    shim: Option<ShimCommand>,
    cache: Mutex<BTreeMap<String, Image>>,
    /// Allows one child at a time.
    turn: tokio::sync::Mutex<()>,
}

impl Parser {
    pub(super) fn new(shim: Option<ShimCommand>) -> Self {
        Self { shim, cache: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    pub(super) async fn parse(&self, text: &str) -> Result<Image, Fault> {
        if let Some(image) = lock(&self.cache).get(text) {
            return Ok(image.clone());
        }
        let parsed = self.parse_in_child(text).await.unwrap_or_else(|| Image::parse(text));
        let image =
            parsed.map_err(|why| Fault::permanent(format!("invalid image reference {text:?}: {why}")))?;
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(text.to_owned(), image.clone());
        Ok(image)
    }

    async fn parse_in_child(&self, text: &str) -> Option<Result<Image, String>> {
        let shim = self.shim.as_ref()?;
        let _turn = self.turn.lock().await;
        let mut child = Command::new(&shim.program);
        child.args(&shim.args).args([FLAG, text]).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, child.output()).await.ok()?.ok()?;
        serde_json::from_slice(&output.stdout).ok()
    }

    /// The digest among a local image's `digests` that belongs to the repository of `image`, or an empty string. An
    /// image can have a different digest in each repository.
    pub(super) async fn known_digest(&self, image: &str, digests: &[String]) -> String {
        for (name, digest) in digests.iter().filter_map(|text| text.split_once('@')) {
            if let (Ok(wanted), Ok(found)) = (self.parse(image).await, self.parse(name).await)
                && wanted.repository == found.repository
            {
                return digest.to_owned();
            }
        }
        String::new()
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::ContainerSpec;

    use super::*;

    fn digest(digit: &str) -> String {
        format!("sha256:{}", digit.repeat(64))
    }

    #[tokio::test]
    async fn equal_references_have_the_same_digest() {
        let Image { registry, alias, .. } = Image::parse("web").unwrap();
        let digests = [("acme/web", "1"), ("127.0.0.1:5000/web", "2"), ("web", "3"), ("[::1]:5000/web", "4")]
            .map(|(name, digit)| format!("{name}@{}", digest(digit)));
        for (image, digit) in [
            ("acme/web:1", "1"),
            (&format!("{registry}/acme/web:1"), "1"),
            (&format!("{}/acme/web", alias.unwrap()), "1"),
            ("127.0.0.1:5000/web", "2"),
            ("web:1", "3"),
            ("library/web", "3"),
            (&format!("{registry}/library/web:1"), "3"),
            ("[::1]:5000/web:1", "4"),
        ] {
            assert_eq!(Parser::new(None).known_digest(image, &digests).await, digest(digit), "{image}");
        }
        assert_eq!(Parser::new(None).known_digest("third/web:1", &digests).await, "");
    }

    #[test]
    fn a_pinned_digest_outweighs_the_reference() {
        for (image, pin, version) in [
            ("r.test:1/a".to_owned(), None, "latest".to_owned()),
            ("r.test:1/a:2".to_owned(), None, "2".to_owned()),
            (format!("r.test:1/a:2@{}", digest("1")), None, digest("1")),
            (format!("r.test:1/a:2@{}", digest("1")), Some(digest("0")), digest("0")),
        ] {
            let spec = ContainerSpec { image: Some(image), digest: pin, ..ContainerSpec::default() };
            let parsed = Image::parse(&spec.pinned_image()).unwrap();
            assert_eq!((parsed.repository.as_str(), parsed.version), ("r.test:1/a", version));
        }
    }
}
