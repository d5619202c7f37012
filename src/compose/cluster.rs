//! What a conversion must know about the cluster that it is for.

use std::collections::BTreeSet;
use std::path::PathBuf;

/// Which jobs a project becomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// Those of this release.
    #[default]
    Current,
    /// The same, but the project's files travel as configs, for agents that cannot write into volumes.
    FilesAsConfigs,
    /// Exactly those that release 0.2.0 made.
    Released,
}

/// A cluster, and what it has of the stack. The default is a new cluster of this release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The form of jobs that it can run.
    pub form: Form,
    /// The names of the stack's volumes.
    pub volumes: BTreeSet<String>,
    /// The project's paths that these volumes hold, as far as [`crate::SOURCE_LABEL`] tells.
    pub volume_sources: BTreeSet<String>,
    /// The project's paths that deployed jobs mount writable from their nodes, as release 0.2.0 did with large directories.
    pub node_paths: BTreeSet<PathBuf>,
}
