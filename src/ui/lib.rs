//! The files of the web UI, embedded as they are in `assets/`. See this crate's README.

pub mod socket;

/// Path, content type and content.
static FILES: &[(&str, &str, &str)] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// An embedded file.
#[derive(Clone, Debug)]
pub struct Asset {
    /// The value of its `Content-Type` header.
    pub content_type: &'static str,
    /// The value of its `ETag` header.
    pub etag: String,
    /// Its text.
    pub content: &'static str,
}

/// The file at `path` below `/ui/`. The empty path is the page itself.
pub fn asset(path: &str) -> Option<Asset> {
    let path = if path.is_empty() { "index.html" } else { path };
    let &(_, content_type, content) = FILES.iter().find(|(name, ..)| *name == path)?;
    let etag = format!("\"{:016x}\"", xxhash_rust::xxh3::xxh3_64(content.as_bytes()));
    Some(Asset { content_type, etag, content })
}
