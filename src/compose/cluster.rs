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

/// Whether the jobs of the current form have what cluster version 4 has added. No later change of the conversion needs an
/// edition, because fingerprints keep the jobs that are deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Edition {
    /// They do.
    #[default]
    Latest,
    /// They are exactly those that the release with cluster version 3 made.
    Previous,
}

impl Edition {
    /// The value of [`crate::FORM_LABEL`].
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Latest => "3",
            Self::Previous => "2",
        }
    }
}

/// A cluster, and what it has of the stack. The default is a new cluster of this release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The form of jobs that it can run.
    pub form: Form,
    /// The edition of that form.
    pub edition: Edition,
    /// Whether tasks are on an overlay, whose addresses the engines do not know. `None` if no cluster was asked.
    pub has_overlay: Option<bool>,
    /// The names of the stack's jobs.
    pub jobs: BTreeSet<String>,
    /// The names of the stack's volumes.
    pub volumes: BTreeSet<String>,
    /// The project's paths that these volumes hold, as far as [`crate::SOURCE_LABEL`] shows, and those that are to get a volume.
    pub volume_sources: BTreeSet<String>,
    /// The project's paths that deployed jobs mount writable from their nodes, as release 0.2.0 did with large directories.
    pub node_paths: BTreeSet<PathBuf>,
    /// The project's paths that deployed jobs mount as single files. They stay files on a machine that lacks them.
    pub single_files: BTreeSet<String>,
    /// The project's paths whose deployed read-only copies may stay if this machine lacks them.
    pub kept_copies: BTreeSet<String>,
    /// Whether backups are to fill the stack's volumes, so that this machine need not have the paths that those hold.
    pub is_restoring: bool,
}
