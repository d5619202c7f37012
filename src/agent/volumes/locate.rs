//! Looks for data that a stack expects, before the leader chooses a node for it.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_runtime::Fault;

use super::Volumes;

impl Volumes {
    /// Those of the absolute paths and engine volumes that exist, each with whether it has content.
    pub(crate) async fn locate(&self, locations: Vec<String>) -> Result<BTreeMap<String, bool>, Fault> {
        let mut found = BTreeMap::new();
        for location in locations {
            let is_path = location.starts_with('/');
            let path = if is_path {
                Some(location.clone())
            } else {
                self.ask(Box::pin(self.engine.find_volume(&location))).await?
            };
            let Some(path) = path else { continue };
            // A network file system may hang.
            let content =
                tokio::task::spawn_blocking(move || has_content(Path::new(&path))).await.ok().flatten();
            // An agent without root cannot look into a volume.
            found.extend(
                if is_path { content } else { content.or(Some(true)) }.map(|content| (location, content)),
            );
        }
        Ok(found)
    }
}

/// `None` if the path does not exist.
fn has_content(path: &Path) -> Option<bool> {
    let is_empty_directory = || path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    path.exists().then(|| !is_empty_directory())
}
