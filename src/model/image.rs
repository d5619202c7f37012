//! Images that users upload to the cluster instead of a registry.

use quorate_proto::common::ImageBlob;

use crate::{Invalid, Name};

/// The start of every reference to an uploaded image.
pub const PREFIX: &str = "quorate.internal/";
/// The tag, below [`PREFIX`], that keeps the layers of a source's last build on a node. No job can refer to it.
pub const BUILD_CACHE_TAG: &str = "build-cache";
/// The maximum amount of blob data in one message.
pub const CHUNK_BYTES: usize = 512 << 10;
/// The maximum size of an image.
pub const MAX_BYTES: u64 = 32 << 30;
/// A configuration and as many layers as the engine allows.
pub const MAX_BLOBS: usize = 128;

/// The namespace in `quorate.internal/NAMESPACE/NAME:TAG`. `None` for any other reference.
#[must_use]
pub fn namespace_of(reference: &str) -> Option<Name> {
    let (namespace, rest) = reference.strip_prefix(PREFIX)?.split_once('/')?;
    let (name, tag) = rest.split_once(':')?;
    name.parse::<Name>().ok().filter(|_| (1..=64).contains(&tag.len()) && is_hex(tag))?;
    namespace.parse().ok()
}

/// Whether `text` is a SHA-256 digest in lower-case hexadecimal.
#[must_use]
pub fn is_digest(text: &str) -> bool {
    text.len() == 64 && is_hex(text)
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The digests of the uncompressed layers that an image's configuration names, without their prefix. `None` if this is no
/// image configuration.
#[must_use]
pub fn layers_named_in(configuration: &[u8]) -> Option<Vec<String>> {
    let parsed: serde_json::Value = serde_json::from_slice(configuration).ok()?;
    let digest = |id: &serde_json::Value| Some(id.as_str()?.strip_prefix("sha256:")?.to_owned());
    match parsed.get("rootfs")?.as_object()?.get("diff_ids") {
        None | Some(serde_json::Value::Null) => Some(Vec::new()),
        Some(ids) => ids.as_array()?.iter().map(digest).collect(),
    }
}

/// The platform that an image's configuration names, as `OS/ARCH`.
#[must_use]
pub fn platform_named_in(configuration: &[u8]) -> Option<String> {
    let parsed: serde_json::Value = serde_json::from_slice(configuration).ok()?;
    let field = |name: &str| parsed.get(name)?.as_str().filter(|value| !value.is_empty());
    Some(format!("{}/{}", field("os")?, field("architecture")?))
}

/// Checks the blobs of one image.
///
/// # Errors
/// A digest is malformed, or the image exceeds a limit.
pub fn check_blobs(path: &str, blobs: &[ImageBlob]) -> Result<(), Invalid> {
    let reason = if !(1..=MAX_BLOBS).contains(&blobs.len()) {
        "an image has a configuration and at most 127 layers"
    } else if !blobs.iter().all(|blob| is_digest(&blob.digest) && blob.size_bytes > 0) {
        "a blob needs a size and a digest of 64 lower-case hexadecimal digits"
    } else if blobs.iter().map(|blob| blob.size_bytes).fold(0, u64::saturating_add) > MAX_BYTES {
        "the image is larger than 32 GiB: push it to a registry"
    } else {
        return Ok(());
    };
    Err(Invalid::new(path, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_names_its_layers() {
        let named = |text: &str| layers_named_in(text.as_bytes());
        assert_eq!(named(r#"{"rootfs": {"diff_ids": ["sha256:0a"]}}"#), Some(vec!["0a".to_owned()]));
        assert_eq!(named(r#"{"rootfs": {"diff_ids": null}}"#), Some(Vec::new()));
        for text in ["junk", "{}", r#"{"rootfs": 1}"#, r#"{"rootfs": {"diff_ids": ["md5:0a"]}}"#] {
            assert_eq!(named(text), None, "{text}");
        }
    }

    #[test]
    fn only_well_formed_references_have_a_namespace() {
        assert_eq!(namespace_of("quorate.internal/shop/web:0a1b").unwrap().as_str(), "shop");
        for rest in ["shop/web", "shop/web:latest", "../web:0a", "shop/a/b:0a", "web:0a", "shop/web:"] {
            assert_eq!(namespace_of(&format!("{PREFIX}{rest}")), None, "{rest}");
        }
        assert_eq!(namespace_of("shop/web:0a"), None);
    }
}
