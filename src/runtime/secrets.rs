//! The secrets and configs that the agent hands to a runtime.

mod registry;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

pub use registry::{Login, RegistrySecret};

/// What a runtime must give a container.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Delivered {
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// A file on the tmpfs with the same variables, for [`read_env`].
    pub env_file: Option<PathBuf>,
    /// Files on the tmpfs, each with its path in the container.
    pub mounts: Vec<(PathBuf, String)>,
    /// Credentials for pulling the image.
    pub registry: Option<RegistrySecret>,
}

impl fmt::Debug for Delivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivered")
            .field("env", &self.env.keys())
            .field("mounts", &self.mounts)
            .finish_non_exhaustive()
    }
}

/// Reads the variables in [`Delivered::env_file`].
///
/// # Errors
/// The file is missing or damaged. The error never quotes it.
pub fn read_env(path: &Path) -> io::Result<BTreeMap<String, String>> {
    serde_json::from_slice(&fs::read(path)?).map_err(|_| io::ErrorKind::InvalidData.into())
}
