//! Reads the entries of an upload back from the managers.

use std::collections::BTreeMap;

use prost::bytes::Bytes;
use quorate_client::Client;
use quorate_model::files::{FileEntry, FileKind};
use quorate_wire::api::CheckImageRequest;
use quorate_wire::common::FileOrigin;

use crate::cli::failure::Failure;

/// An upload without its contents.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) entries: BTreeMap<Bytes, FileEntry>,
    pub(crate) adds_only: bool,
    /// `None` if an earlier release has made it.
    pub(crate) origin: Option<FileOrigin>,
}

impl Listing {
    /// `None` if the leader lacks the upload.
    pub(crate) async fn fetch(
        client: &Client,
        namespace: &str,
        version: &str,
    ) -> Result<Option<Self>, Failure> {
        let mut whole = Self::default();
        let mut offset = 0;
        loop {
            let request = CheckImageRequest {
                namespace: namespace.to_owned(),
                reference: version.to_owned(),
                entries_offset: Some(offset),
                ..CheckImageRequest::default()
            };
            let response = client.check_image(request).await?;
            let Some(page) = response.listing else { return Ok(None) };
            for entry in page.packs.into_iter().flat_map(|pack| pack.entries) {
                offset += 1;
                whole.entries.insert(entry.path.clone(), entry);
            }
            if !response.has_more_entries {
                return Ok(Some(Self { adds_only: page.adds_only, origin: page.origin, ..whole }));
            }
        }
    }

    pub(crate) fn is_commit(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.is_commit)
    }

    /// Whether it has files of its own, all with the owner and the modes that a node gives a checkout.
    pub(crate) fn may_be_checkout(&self) -> bool {
        let is_normalized = |entry: &FileEntry| {
            (entry.uid, entry.gid) == (0, 0)
                && (entry.kind() == FileKind::Link || matches!(entry.mode, 0o644 | 0o755))
        };
        !self.adds_only && self.entries.values().all(is_normalized)
    }
}
