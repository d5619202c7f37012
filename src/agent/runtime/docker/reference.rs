//! Image references.

use oci_spec::distribution::Reference;
use quorate_model::ContainerSpec;

use crate::step::Fault;

/// A reference with the default registry, namespace and tag filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// Parses a reference. The first call compiles a large regular expression, so it runs on a blocking thread.
    pub(super) async fn parse(text: &str) -> Result<Self, Fault> {
        let invalid = |why: String| Fault::permanent(format!("invalid image reference {text:?}: {why}"));
        // Recent engines accept an IPv6 address as the registry, but the parser does not.
        let ipv6 = text.split_once('/').filter(|_| text.starts_with('['));
        let input = ipv6.map_or_else(|| text.to_owned(), |(_, path)| format!("localhost/{path}"));
        let parsed = tokio::task::spawn_blocking(move || Reference::try_from(input)).await;
        let parsed = parsed
            .map_err(|error| invalid(error.to_string()))?
            .map_err(|error| invalid(error.to_string()))?;
        let registry = ipv6.map_or(parsed.registry(), |(host, _)| host);
        Ok(Self {
            registry: registry.to_owned(),
            alias: Some(parsed.resolve_registry().to_owned()).filter(|host| host != parsed.registry()),
            repository: format!("{registry}/{}", parsed.repository()),
            version: parsed.digest().or(parsed.tag()).unwrap_or_default().to_owned(),
        })
    }
}

/// The reference of `spec` with its pinned digest, if any. The engine then ignores the tag.
pub(super) fn pinned(spec: &ContainerSpec) -> String {
    let image = spec.image.as_deref().unwrap_or_default();
    match &spec.digest {
        Some(digest) => format!("{}@{digest}", image.split('@').next().unwrap_or(image)),
        None => image.to_owned(),
    }
}

/// The digest among a local image's `digests` that belongs to the repository of `image`, or an empty string. An image
/// can have a different digest in each repository.
pub(super) async fn known_digest(image: &str, digests: &[String]) -> String {
    for name in digests {
        if let (Ok(wanted), Ok(found)) = (Image::parse(image).await, Image::parse(name).await)
            && wanted.repository == found.repository
        {
            return found.version;
        }
    }
    String::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(digit: &str) -> String {
        format!("sha256:{}", digit.repeat(64))
    }

    #[tokio::test]
    async fn equal_references_have_the_same_digest() {
        let Image { registry, alias, .. } = Image::parse("web").await.unwrap();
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
            assert_eq!(known_digest(image, &digests).await, digest(digit), "{image}");
        }
        assert_eq!(known_digest("third/web:1", &digests).await, "");
    }

    #[tokio::test]
    async fn a_pinned_digest_outweighs_the_reference() {
        for (image, pin, version) in [
            ("r.test:1/a".to_owned(), None, "latest".to_owned()),
            ("r.test:1/a:2".to_owned(), None, "2".to_owned()),
            (format!("r.test:1/a:2@{}", digest("1")), None, digest("1")),
            (format!("r.test:1/a:2@{}", digest("1")), Some(digest("0")), digest("0")),
        ] {
            let spec = ContainerSpec { image: Some(image), digest: pin, ..ContainerSpec::default() };
            let parsed = Image::parse(&pinned(&spec)).await.unwrap();
            assert_eq!((parsed.repository.as_str(), parsed.version), ("r.test:1/a", version));
        }
    }
}
