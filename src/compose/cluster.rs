//! What a conversion must know about the cluster that it is for.

use std::collections::BTreeSet;
use std::path::PathBuf;

/// How a project's files reach its tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// As uploads.
    #[default]
    Current,
    /// As configs, for agents that cannot write into volumes.
    FilesAsConfigs,
}

/// A cluster, and what it has of the stack. The default is a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The form of jobs that it can run.
    pub form: Form,
    /// Whether tasks are on an overlay, whose addresses the engines do not know. `None` if no cluster was asked.
    pub has_overlay: Option<bool>,
    /// The names of the stack's jobs.
    pub jobs: BTreeSet<String>,
    /// The names of the stack's volumes.
    pub volumes: BTreeSet<String>,
    /// The project's paths that these volumes hold, as far as [`crate::SOURCE_LABEL`] shows, and those that are to get a volume.
    pub volume_sources: BTreeSet<String>,
    /// The project's paths that deployed jobs mount writable from their nodes, because they could not travel as configs.
    pub node_paths: BTreeSet<PathBuf>,
    /// The project's paths that deployed jobs mount as single files. They stay files on a machine that lacks them.
    pub single_files: BTreeSet<String>,
    /// The project's paths whose deployed read-only copies may stay if this machine lacks them.
    pub kept_copies: BTreeSet<String>,
    /// Whether backups are to fill the stack's volumes, so that this machine need not have the paths that those hold.
    pub is_restoring: bool,
}
