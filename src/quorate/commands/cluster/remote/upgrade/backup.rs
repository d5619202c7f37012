//! The backups from before an upgrade. Each has a name of its own, so a resumed upgrade overwrites none.

use std::fs;
use std::path::{Path, PathBuf};

use semver::Version;

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::snapshot;

pub(super) struct Backups {
    dir: PathBuf,
    prefix: String,
}

impl Backups {
    pub(super) fn open(dir: &Path, cluster_id: &str, target: &Version) -> Result<Self, Failure> {
        tempfile::tempfile_in(dir).map_err(|error| {
            Failure::new(exit::INVALID, format!("cannot write a backup to {}: {error}", dir.display()))
                .hint("name a writable directory with --backup-dir")
        })?;
        Ok(Self { dir: dir.to_owned(), prefix: format!("quorate-{cluster_id}-before-{target}-") })
    }

    pub(super) async fn save(&self, context: &Context) -> Result<PathBuf, Failure> {
        let path = self.dir.join(snapshot::timestamped(&self.prefix, context.now()));
        let saved = Box::pin(snapshot::download(context, &path)).await;
        saved.map_err(|failure| failure.without_hint("snapshot save"))?;
        Ok(path)
    }

    pub(super) fn newest(&self) -> Option<PathBuf> {
        let names =
            fs::read_dir(&self.dir).ok()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let newest =
            names.filter(|name| name.starts_with(&self.prefix) && name.ends_with(".backup")).max()?;
        Some(self.dir.join(newest))
    }
}
