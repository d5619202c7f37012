//! Backup summaries.

use std::path::Path;

use quorate_model::quantity;
use quorate_snapshot::BackupFile;
use quorate_wire::store::digest;
use serde::Serialize;

use super::words::NONE;

/// Summary of a backup. 64-bit numbers are strings, as in the API's JSON.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Contents {
    /// The file.
    pub(crate) file: String,
    bytes: u64,
    cluster_id: String,
    epoch: String,
    term: String,
    revision: String,
    digest: String,
    /// Empty for an automatic Raft snapshot.
    saved_at: String,
    saved_by: String,
    version: String,
    jobs: usize,
    tasks: usize,
    nodes: usize,
    requests: usize,
    /// Whether it holds encrypted secrets or a CA key.
    needs_unlock_key: bool,
    managers: Vec<Manager>,
}

/// A member at the time of the backup.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Manager {
    name: String,
    raft_address: String,
}

impl Contents {
    /// Summarizes a backup read from `file`.
    pub(crate) fn of(backup: &BackupFile, file: &Path, bytes: u64) -> Self {
        let state = &backup.state;
        let origin = backup.head.origin.clone().unwrap_or_default();
        let manager =
            |(name, addr): (&str, &str)| Manager { name: name.to_owned(), raft_address: addr.to_owned() };
        let mut managers: Vec<Manager> = backup.managers().map(manager).collect();
        managers.sort_by(|a, b| a.name.cmp(&b.name));
        Self {
            file: file.display().to_string(),
            bytes,
            cluster_id: state.cluster().map(|id| id.to_string()).unwrap_or_default(),
            epoch: state.epoch().to_string(),
            term: state.applied().term.to_string(),
            revision: state.applied().index.to_string(),
            digest: format!("{:016x}", digest(state)),
            saved_at: backup.taken_at().map(|at| at.to_string()).unwrap_or_default(),
            saved_by: origin.manager,
            version: origin.version,
            jobs: state.jobs().count(),
            tasks: state.task_count(),
            nodes: state.nodes().count(),
            requests: state.request_count(),
            needs_unlock_key: state.keyring_in_use(),
            managers,
        }
    }

    pub(crate) fn to_text(&self) -> String {
        let cluster = if self.cluster_id.is_empty() { NONE } else { &self.cluster_id };
        let saved = match self.saved_at.as_str() {
            "" => "automatically, as a Raft snapshot".to_owned(),
            at => format!("{at} by {} ({})", self.saved_by, self.version),
        };
        let managers: Vec<String> =
            self.managers.iter().map(|one| format!("{} {}", one.name, one.raft_address)).collect();
        let key = if self.needs_unlock_key {
            "\nneeds     the unlock key (quorate cluster unlock-key)"
        } else {
            ""
        };
        format!(
            "cluster   {cluster}, epoch {}\nrevision  {} (term {})\nsaved     {saved}\nsize      {}\ndigest    {}\n\
             managers  {}\nholds     jobs {}, tasks {}, nodes {}, request IDs {}{key}",
            self.epoch,
            self.revision,
            self.term,
            quantity::memory(self.bytes),
            self.digest,
            managers.join(", "),
            self.jobs,
            self.tasks,
            self.nodes,
            self.requests
        )
    }
}
