//! References to secrets and configs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    ContainerSpec, Invalid, InvalidList, JobSpec, RuntimeKind, node::check_labels, options::DataReference,
};

/// The maximum size of a value.
pub const MAX_VALUE_BYTES: usize = 500 << 10;
/// The maximum size of a value in the environment. Linux allows 128 KiB per variable.
pub const MAX_ENV_BYTES: usize = 64 << 10;
/// The maximum number of secrets and configs of one container.
pub const MAX_REFERENCES: usize = 100;
const MAX_NAME_BYTES: usize = 253;
const MAX_TARGET_BYTES: usize = 1024;

/// Whether a value is confidential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataKind {
    /// Stored encrypted and never returned by the API.
    Secret,
    /// Stored as it is.
    Config,
}

impl DataKind {
    /// The key of `name` in [`crate::ContainerOptions::pinned_versions`].
    #[must_use]
    pub fn pin_key(self, name: &str) -> String {
        format!("{self}/{name}")
    }
}

impl fmt::Display for DataKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Secret => "secret",
            Self::Config => "config",
        })
    }
}

/// One use of a secret or config by a container.
#[derive(Debug, Clone, Copy)]
pub struct Reference<'a> {
    /// Secret or config.
    pub kind: DataKind,
    /// `NAME` or `NAME@VERSION`.
    pub source: &'a str,
    /// How the container gets it; `None` for registry credentials.
    pub options: Option<&'a DataReference>,
    index: usize,
}

impl<'a> Reference<'a> {
    /// The name without a version.
    #[must_use]
    pub fn name(&self) -> &'a str {
        self.source.split_once('@').map_or(self.source, |(name, _)| name)
    }

    /// The version, unless the reference follows rotations.
    #[must_use]
    pub fn fixed_version(&self) -> Option<u32> {
        self.source.split_once('@')?.1.parse().ok().filter(|version| *version > 0)
    }

    /// Its key in [`crate::ContainerOptions::pinned_versions`].
    #[must_use]
    pub fn key(&self) -> String {
        self.kind.pin_key(self.source)
    }

    /// Its path within the container in a job file.
    #[must_use]
    pub fn field(&self) -> String {
        match self.options {
            Some(_) => format!("{}s[{}]", self.kind, self.index),
            None => "imagePull.secret".to_owned(),
        }
    }

    /// The environment variable that it sets.
    #[must_use]
    pub fn env(&self) -> Option<&'a str> {
        self.options.map(|options| options.env.as_str()).filter(|env| !env.is_empty())
    }

    /// The file that it creates, which may be a relative path.
    #[must_use]
    pub fn target(&self) -> Option<&'a str> {
        match self.options?.target.as_str() {
            "" => self.env().is_none().then(|| self.name()),
            target => Some(target.trim_start_matches("./")),
        }
    }

    /// The absolute path of its file in a container.
    #[must_use]
    pub fn mount_point(&self) -> Option<String> {
        Some(match (self.target()?, self.kind) {
            (target, _) if target.starts_with('/') => target.to_owned(),
            (target, DataKind::Secret) => format!("/run/secrets/{target}"),
            (target, DataKind::Config) => format!("/{target}"),
        })
    }
}

impl ContainerSpec {
    /// Its secrets, configs and registry credentials. Does not allocate.
    pub fn references(&self) -> impl Iterator<Item = Reference<'_>> {
        let lists = [(DataKind::Secret, &self.options.secrets), (DataKind::Config, &self.options.configs)];
        let listed = lists.into_iter().flat_map(|(kind, list)| {
            list.iter().enumerate().map(move |(index, one)| Reference {
                kind,
                source: &one.name,
                options: Some(one),
                index,
            })
        });
        listed.chain(self.registry_secret())
    }

    /// The secret with its registry credentials.
    #[must_use]
    pub fn registry_secret(&self) -> Option<Reference<'_>> {
        let source = self.options.image_pull.as_ref()?.secret.as_str();
        (!source.is_empty()).then_some(Reference { kind: DataKind::Secret, source, options: None, index: 0 })
    }

    /// Whether it uses the secret or config with this key only as registry credentials, and follows their rotations. Each pull
    /// then takes the latest version, whichever is pinned.
    #[must_use]
    pub fn only_pulls_with(&self, key: &str) -> bool {
        let mut uses = self.references().filter(|reference| reference.key() == key).peekable();
        uses.peek().is_some() && uses.all(|one| one.options.is_none() && one.fixed_version().is_none())
    }

    /// The version that the managers pinned for one of its references.
    #[must_use]
    pub fn pinned_version(&self, reference: &Reference<'_>) -> Option<u32> {
        self.options.pinned_versions.get(&reference.key())?.parse().ok()
    }
}

impl JobSpec {
    /// Whether a container uses a secret, including registry credentials.
    #[must_use]
    pub fn uses_secrets(&self) -> bool {
        self.containers.values().flat_map(|one| one.references()).any(|one| one.kind == DataKind::Secret)
    }
}

/// Checks the name of a secret or config.
///
/// # Errors
/// The rule, without the text: it may be a value in the wrong place.
pub fn check_name(path: &str, name: &str) -> Result<(), Invalid> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    if name.len() <= MAX_NAME_BYTES && name.bytes().all(legal) && name.bytes().any(|byte| byte != b'.') {
        return Ok(());
    }
    Err(Invalid::new(path, format!("invalid name: use 1 to {MAX_NAME_BYTES} letters, digits and _.-")))
}

/// Checks a secret or config with a value of `size` bytes.
///
/// # Errors
/// All violations.
pub fn check_object(
    kind: DataKind,
    name: &str,
    labels: &BTreeMap<String, String>,
    size: usize,
) -> Result<(), InvalidList> {
    let mut out = InvalidList(check_name("name", name).err().into_iter().collect());
    check_labels("labels", labels, &mut out);
    if size > MAX_VALUE_BYTES {
        out.push("value", format!("too large: a {kind} holds at most {} KiB", MAX_VALUE_BYTES >> 10));
    }
    if size == 0 && kind == DataKind::Secret {
        out.push("value", "a secret must not be empty");
    }
    out.into_result()
}

/// A value as an environment variable, without the final line ending that editors and `echo` add. `None` if it is not
/// text or too long.
#[must_use]
pub fn env_value(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?;
    let text = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
    (text.len() <= MAX_ENV_BYTES && !text.contains('\0')).then_some(text)
}

/// Whether a target names a file without leaving the directory that it starts in.
#[must_use]
pub fn is_valid_target(target: &str) -> bool {
    let mut parts = target.strip_prefix('/').unwrap_or(target).split('/');
    target.len() <= MAX_TARGET_BYTES
        && !target.contains(char::is_control)
        && parts.all(|part| !matches!(part, "" | "." | "..") && part.len() <= 255)
}

pub(crate) fn check(path: &str, container: &ContainerSpec, out: &mut InvalidList) {
    let count = container.references().count();
    if count > MAX_REFERENCES {
        let reason = format!("too many secrets and configs: {count}, at most {MAX_REFERENCES}");
        return out.push(format!("{path}.secrets"), reason);
    }
    let mut variables = BTreeSet::new();
    let mut files = Vec::<String>::new();
    // The field rules report a missing name.
    for reference in container.references().filter(|reference| !reference.source.is_empty()) {
        let at = format!("{path}.{}", reference.field());
        if let Err(invalid) = check_name(&at, reference.name()) {
            out.0.push(invalid);
            continue;
        }
        if reference.source.contains('@') && reference.fixed_version().is_none() {
            out.push(&at, format!("invalid version: expected a number, as in {}@2", reference.name()));
        }
        if let Some(env) = reference.env() {
            if env.contains(['=', '\0']) {
                out.push(format!("{at}.env"), format!("invalid variable name {env:?}"));
            } else if container.env.contains_key(env) || !variables.insert(env) {
                out.push(format!("{at}.env"), format!("the variable {env:?} is set twice"));
            }
        }
        let (Some(target), Some(file)) = (reference.target(), reference.mount_point()) else { continue };
        let at = format!("{at}.target");
        if !is_valid_target(target) {
            out.push(at, format!("invalid path {target:?}: expected a file, without . or .. components"));
        } else if container.runtime == RuntimeKind::Process && target.starts_with('/') {
            let variable = directory_variable(reference.kind);
            out.push(at, format!("a process task cannot mount files: use a path relative to ${variable}"));
        } else if files.iter().any(|other| within(other, &file) || within(&file, other))
            || container.mounts.iter().any(|mount| within(&mount.target, &file))
        {
            out.push(at, format!("{file:?} conflicts with another file or mount: choose another target"));
        }
        files.push(file);
    }
}

/// The variable that gives a process task the directory of its files.
#[must_use]
pub fn directory_variable(kind: DataKind) -> &'static str {
    match kind {
        DataKind::Secret => "QUORATE_SECRETS_DIR",
        DataKind::Config => "QUORATE_CONFIGS_DIR",
    }
}

/// Whether `path` is `base` or lies below it.
fn within(path: &str, base: &str) -> bool {
    path.strip_prefix(base).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(runtime: RuntimeKind, secrets: &[[&str; 3]]) -> String {
        let mut container = ContainerSpec { runtime, ..ContainerSpec::default() };
        for [name, target, env] in secrets.iter().map(|row| row.map(str::to_owned)) {
            container.options.secrets.push(DataReference { name, target, env, ..DataReference::default() });
        }
        let mut out = InvalidList::default();
        check("app", &container, &mut out);
        out.to_string()
    }

    #[test]
    fn references_are_validated() {
        let good = [["DB_pass.v1", "", ""], ["DB_pass.v1@2", "./tls/old", "OLD"], ["DB_pass.v1", "", "NEW"]];
        assert_eq!(errors(RuntimeKind::Process, &good), "");
        assert!(errors(RuntimeKind::Process, &[["a", "/etc/a", ""]]).contains("$QUORATE_SECRETS_DIR"));
        for (second, expected) in [
            (["..", "", ""], "secrets[1]: invalid name"),
            (["x/y", "", ""], "secrets[1]: invalid name"),
            (["b@0", "", ""], "secrets[1]: invalid version"),
            (["b", "../b", ""], "secrets[1].target: invalid path"),
            (["b", "/", ""], "secrets[1].target: invalid path"),
            (["b", "/run/secrets/a", ""], "conflicts"),
            (["b", "a/b", ""], "conflicts"),
            (["b", "", "A"], "set twice"),
        ] {
            let found = errors(RuntimeKind::Docker, &[["a", "a", "A"], second]);
            assert!(found.contains(expected), "{second:?}: {found}");
        }
    }

    #[test]
    fn a_variable_is_text_without_its_final_line_ending() {
        for typed in ["a\nb", "a\nb\n", "a\nb\r\n"] {
            assert_eq!(env_value(typed.as_bytes()), Some("a\nb"));
        }
        for unfit in [vec![0], vec![0xff], vec![b'a'; MAX_ENV_BYTES + 1]] {
            assert_eq!(env_value(&unfit), None);
        }
    }
}
