//! Containers, mounts and volumes.

use std::{collections::BTreeMap, time::Duration};

pub use crate::port::Port;
use crate::{ContainerOptions, InvalidList, JobSpec, Limits, Name, Resources, VolumeOptions, quantity};

/// The runtime that executes a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum RuntimeKind {
    /// The node's Docker engine.
    #[default]
    Docker,
    /// A plain process group of the agent's host.
    Process,
    /// Simulated by the agent; for tests and load experiments, offered only by agents that ask for it.
    Fake,
}

impl RuntimeKind {
    /// All runtimes, in order.
    pub const ALL: [Self; 3] = [Self::Docker, Self::Process, Self::Fake];

    /// The spelling used in job files.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Process => "process",
            Self::Fake => "fake",
        }
    }

    /// Parses the spelling used in job files.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }
}

/// When an image is pulled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum ImagePull {
    /// Only when the node does not have it.
    #[default]
    IfMissing,
    /// Before every start of a task.
    Always,
    /// Never: the image must be there.
    Never,
}

/// How a container is stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StopPolicy {
    /// Signal name, e.g. `SIGTERM`. If empty, the image decides.
    pub signal: String,
    /// Time between the signal and SIGKILL.
    pub grace: Duration,
}

impl Default for StopPolicy {
    fn default() -> Self {
        Self { signal: "SIGTERM".to_owned(), grace: Duration::from_secs(10) }
    }
}

impl StopPolicy {
    /// The signal of a container whose job sets none: empty if there is an image to decide.
    #[must_use]
    pub fn default_signal(runtime: RuntimeKind) -> String {
        if runtime == RuntimeKind::Docker { String::new() } else { Self::default().signal }
    }
}

impl JobSpec {
    /// Replaces unset stop signals with SIGTERM if that keeps the tasks of the `stored` spec. Release 0.1.0 stored
    /// SIGTERM for an unset signal, and an unchanged job must restart nothing.
    pub fn settle_stop_signals(&mut self, stored: Option<&Self>) {
        if self.containers.values().all(|container| !container.stop.signal.is_empty()) {
            return;
        }
        let mut filled = self.clone();
        for container in filled.containers.values_mut().filter(|container| container.stop.signal.is_empty()) {
            container.stop.signal = StopPolicy::default().signal;
        }
        if stored.is_some_and(|stored| filled.runs_like(stored) || filled.written_like(stored)) {
            *self = filled;
        }
    }
}

/// Signals that a container may be stopped with.
pub const STOP_SIGNALS: [&str; 8] =
    ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGKILL", "SIGUSR1", "SIGUSR2", "SIGWINCH"];

/// A volume of the job, shared by its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Volume {
    /// A directory on the node.
    Bind {
        /// Absolute path on the node; must exist there.
        source: String,
    },
    /// A volume managed by the runtime, kept between tasks of a node.
    Named {
        /// Name in the runtime.
        source: String,
        /// The fields defined in `options.proto`.
        options: VolumeOptions,
    },
    /// An in-memory file system, removed with the container.
    Tmpfs {
        /// The maximum size; 0 uses the runtime's default.
        size_bytes: u64,
    },
}

/// The kind of a volume, for messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountKind {
    /// See [`Volume::Bind`].
    Bind,
    /// See [`Volume::Named`].
    Named,
    /// See [`Volume::Tmpfs`].
    Tmpfs,
}

impl Volume {
    /// Which kind it is.
    #[must_use]
    pub fn kind(&self) -> MountKind {
        match self {
            Self::Bind { .. } => MountKind::Bind,
            Self::Named { .. } => MountKind::Named,
            Self::Tmpfs { .. } => MountKind::Tmpfs,
        }
    }
}

/// Where a volume appears in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// Name of a volume of the job.
    pub volume: Name,
    /// Absolute path in the container.
    pub target: String,
    /// Whether the container may only read.
    pub read_only: bool,
}

/// One container of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerSpec {
    /// The runtime.
    pub runtime: RuntimeKind,
    /// Image reference; required for docker, refused for process.
    pub image: Option<String>,
    /// The digest that the reference resolved to at submission (`sha256:` and 64 hexadecimal digits), so that every
    /// task runs the same image; `None` if not pinned.
    pub digest: Option<String>,
    /// When the image is pulled.
    pub pull: ImagePull,
    /// The program (entry point); empty = the image's own. Required for process.
    pub command: Vec<String>,
    /// Its arguments; empty = the image's own.
    pub args: Vec<String>,
    /// Environment.
    pub env: BTreeMap<String, String>,
    /// `user`, `uid`, `user:group` or `uid:gid`; `None` = the image's or the agent's own.
    pub user: Option<String>,
    /// Absolute working directory.
    pub workdir: Option<String>,
    /// Volume mounts.
    pub mounts: Vec<Mount>,
    /// What it reserves on its node.
    pub reserve: Resources,
    /// Resource limits.
    pub limit: Limits,
    /// How it is stopped.
    pub stop: StopPolicy,
    /// The fields defined in `options.proto`.
    pub options: ContainerOptions,
}

impl ContainerSpec {
    /// Checks everything that needs no other part of the job.
    pub(crate) fn check(&self, path: &str, volumes: &BTreeMap<Name, Volume>, out: &mut InvalidList) {
        self.check_program(path, out);
        for (i, text) in self.command.iter().chain(&self.args).enumerate() {
            check_text(&format!("{path}.command/args[{i}]"), text, out);
        }
        for (key, value) in &self.env {
            if key.is_empty() || key.contains('=') || key.contains('\0') {
                out.push(format!("{path}.env"), format!("invalid variable name {key:?}"));
            }
            check_text(&format!("{path}.env.{key}"), value, out);
        }
        if let Some(user) = &self.user
            && (user.is_empty() || user.matches(':').count() > 1 || user.chars().any(char::is_whitespace))
        {
            out.push(
                format!("{path}.user"),
                format!("invalid user {user:?}: use user, uid, user:group or uid:gid"),
            );
        }
        if let Some(dir) = &self.workdir
            && !dir.starts_with('/')
        {
            out.push(format!("{path}.workdir"), format!("{dir:?} must be an absolute path"));
        }
        self.check_mounts(path, volumes, out);
        quantity::check(&format!("{path}.resources"), self.reserve, self.limit, out);
        if !self.stop.signal.is_empty() && !STOP_SIGNALS.contains(&self.stop.signal.as_str()) {
            out.push(
                format!("{path}.stop.signal"),
                format!("unknown signal {:?}: expected one of {}", self.stop.signal, STOP_SIGNALS.join(", ")),
            );
        }
        if self.stop.grace > Duration::from_secs(3600) {
            out.push(format!("{path}.stop.grace"), "longer than an hour");
        }
    }

    fn check_program(&self, path: &str, out: &mut InvalidList) {
        match (self.runtime, &self.image) {
            (RuntimeKind::Docker, None) => {
                out.push(format!("{path}.image"), "required: the docker runtime needs an image");
            }
            (RuntimeKind::Docker, Some(image)) => {
                if image.is_empty()
                    || image.len() > 512
                    || image.chars().any(|c| c.is_whitespace() || c.is_control())
                {
                    out.push(format!("{path}.image"), format!("invalid image reference {image:?}"));
                }
            }
            (RuntimeKind::Process, Some(_)) => {
                out.push(
                    format!("{path}.image"),
                    "the process runtime has no images: remove it or use docker",
                );
            }
            (RuntimeKind::Process, None) | (RuntimeKind::Fake, _) => {}
        }
        if let Some(digest) = &self.digest
            && !is_digest(digest)
        {
            out.push(
                format!("{path}.digest"),
                format!("invalid digest {digest:?}: expected sha256: and 64 hexadecimal digits"),
            );
        }
        if self.runtime == RuntimeKind::Process {
            if self.command.is_empty() {
                out.push(format!("{path}.command"), "required: the process runtime needs a program");
            }
            if !self.mounts.is_empty() {
                out.push(
                    format!("{path}.mounts"),
                    "the process runtime cannot enforce this: remove it or use docker",
                );
            }
        }
        if self.command.first().is_some_and(String::is_empty) {
            out.push(format!("{path}.command[0]"), "the program must not be empty");
        }
    }

    fn check_mounts(&self, path: &str, volumes: &BTreeMap<Name, Volume>, out: &mut InvalidList) {
        let mut targets = std::collections::BTreeSet::new();
        for (i, mount) in self.mounts.iter().enumerate() {
            let at = format!("{path}.mounts[{i}]");
            if !volumes.contains_key(&mount.volume) {
                out.push(
                    format!("{at}.volume"),
                    format!("no volume {:?} in this job: add it under volumes", mount.volume),
                );
            }
            if !mount.target.starts_with('/') || mount.target == "/" {
                out.push(
                    format!("{at}.target"),
                    format!("{:?} must be an absolute path below /", mount.target),
                );
            }
            if !targets.insert(&mount.target) {
                out.push(format!("{at}.target"), format!("{:?} is mounted twice", mount.target));
            }
        }
    }
}

fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|hex| {
        hex.len() == 64 && hex.bytes().all(|c| c.is_ascii_digit() || (b'a'..=b'f').contains(&c))
    })
}

fn check_text(path: &str, text: &str, out: &mut InvalidList) {
    if text.contains('\0') {
        out.push(path, "must not contain a NUL byte");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::tests::service;

    #[test]
    fn an_unset_signal_stays_unset_unless_that_would_replace_tasks() {
        let signal = |replicas, image: &str, stored: Option<&JobSpec>| {
            let mut spec = service(replicas);
            let app = spec.containers.values_mut().next().unwrap();
            app.stop.signal = String::new();
            app.image = Some(image.to_owned());
            spec.settle_stop_signals(stored);
            assert_eq!(spec.validate(), Ok(()));
            spec.containers.pop_first().unwrap().1.stop.signal
        };
        let stored = service(1);
        assert_eq!(signal(1, "web:1", None), "");
        assert_eq!(signal(1, "web:1", Some(&stored)), "SIGTERM");
        assert_eq!(signal(5, "web:1", Some(&stored)), "SIGTERM");
        assert_eq!(signal(1, "web:2", Some(&stored)), "");
    }
}
