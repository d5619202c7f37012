//! How the sandboxes of a root agent become an unprivileged user's. No single way works on every distribution.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::failure::Failure;
use super::run_dir::RunDir;
use super::sandbox::require;

/// Where bubblewrap finds the staged paths. Every user can reach it, and bubblewrap needs it to exist anyway.
const STAGE: &str = "/tmp";
/// Runs in a mount namespace of its own. Its arguments are an empty directory, the paths to stage, `--` and a command.
const STAGING: &str = r#"stage=$1 number=0
shift
mount -n -t tmpfs -o mode=755 stage "$stage"
while [ "$1" != -- ]; do
    if [ -d "$1" ]; then mkdir "$stage/$number"; else : >"$stage/$number"; fi
    mount -n --rbind "$1" "$stage/$number"
    number=$((number + 1))
    shift
done
shift
mount -n --move "$stage" /tmp
exec "$@""#;

/// When the user changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Switch {
    /// Inside the sandbox, which needs no user namespace. Ubuntu 24.04 allows other users than root none.
    #[default]
    Inside,
    /// Before bubblewrap, which then creates a user namespace. AppArmor's profile `bwrap-userns-restrict` allows that, but
    /// denies the programs inside the capability to change their user.
    Before,
}

impl Switch {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Inside => Self::Before,
            Self::Before => Self::Inside,
        }
    }
}

/// The arguments of `setpriv` that give up root for good.
pub(super) fn setpriv_arguments(user: u32, group: Option<u32>) -> [String; 5] {
    [
        "--inh-caps=-all".to_owned(),
        "--bounding-set=-all".to_owned(),
        format!("--reuid={user}"),
        format!("--regid={user}"),
        format!("--groups={}", group.unwrap_or(user)),
    ]
}

/// The paths that a sandbox mounts, but that bubblewrap cannot reach once it has given up root. Opening their parents would
/// expose the agent's data, so root mounts them elsewhere first.
#[derive(Default)]
pub(super) struct Staged(Vec<PathBuf>);

impl Staged {
    /// The path under which an unprivileged bubblewrap finds `source`.
    pub(super) fn reach(&mut self, source: &Path) -> PathBuf {
        let real = source.canonicalize().unwrap_or_else(|_| source.to_owned());
        let is_open = |dir: &Path| dir.metadata().is_ok_and(|dir| dir.mode() & 0o001 != 0);
        if real.ancestors().skip(1).all(is_open) && !real.starts_with(STAGE) {
            return real;
        }
        let staged = Path::new(STAGE).join(self.0.len().to_string());
        self.0.push(real);
        staged
    }

    /// The start of a command line that stages the paths, and runs the rest.
    pub(super) fn command_line(self, dir: &RunDir) -> Result<Vec<OsString>, Failure> {
        let mut words = vec![require("unshare", "util-linux")?.into_os_string()];
        // As a slave, the namespace does not keep the node's mounts busy.
        let options = ["--mount", "--propagation", "slave", "/bin/sh", "-ec", STAGING, "sandbox"];
        words.extend(options.map(OsString::from));
        words.push(dir.directory("stage")?.into_os_string());
        words.extend(self.0.into_iter().map(PathBuf::into_os_string));
        words.push("--".into());
        Ok(words)
    }
}
