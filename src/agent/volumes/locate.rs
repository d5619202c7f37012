//! Looks for data that a stack expects, before the leader chooses a node for it.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_runtime::Fault;
use quorate_wire::agent::{LocateOrder, LocatedData};

use super::Volumes;
use super::sole_writer::Data;

impl Volumes {
    /// What the node has of an order's locations, and of its stack's Compose project.
    pub(crate) async fn locate(&self, order: LocateOrder) -> Result<LocatedData, Fault> {
        let found = self.find(order.locations).await?;
        let data = |location: &String| Data {
            ignores_outer_mounts: order.direct_writers_only,
            ..Data::at(location)
        };
        let outside_writers = Box::pin(self.outside_writers(found.keys().map(data).collect())).await?;
        let (project, takeover) = Box::pin(self.find_project(&order.namespace, &order.stack)).await?;
        Ok(LocatedData { found, outside_writers, project, takeover, free_bytes: None })
    }

    /// Those of the absolute paths and engine volumes that exist, each with whether it has content.
    async fn find(&self, locations: Vec<String>) -> Result<BTreeMap<String, bool>, Fault> {
        let mut found = BTreeMap::new();
        for location in locations {
            let is_path = location.starts_with('/');
            let path = if is_path {
                Some(location.clone())
            } else if let Some(data) =
                self.get(&location).and_then(|held| held.disk()).map(|disk| disk.data())
            {
                // Its mount point in the engine is empty while no container runs.
                Some(data.to_string_lossy().into_owned())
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
