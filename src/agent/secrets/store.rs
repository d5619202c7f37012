//! One directory per container on a tmpfs, written once and then renamed into place.
//!
//! ```text
//! ROOT/CLUSTER+NODE+EPOCH+TASK+CONTAINER/
//!   env.json, registry    readable only by the agent
//!   secrets/, configs/    open only to the agent and the user of a process task
//! ```

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown, fchown,
};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::geteuid;
use quorate_model::batch::{PAYLOAD_SOURCE, PAYLOAD_VARIABLE};
use quorate_model::options::format::file_mode;
use quorate_model::redactor::Redactor;
use quorate_model::secret::{DataKind, Reference, directory_variable, env_value, is_valid_target};
use quorate_model::{ContainerSpec, RuntimeKind};
use quorate_runtime::process::user;
use quorate_runtime::secrets::{Delivered, RegistrySecret, read_env};
use quorate_runtime::{Fault, Owner, Unit};
use quorate_wire::agent::FetchSecretsResponse;

const ENV: &str = "env.json";
const REGISTRY: &str = "registry";
const KINDS: [DataKind; 2] = [DataKind::Secret, DataKind::Config];

/// A user and a group; `None` keeps the agent's.
type FileOwner = (Option<u32>, Option<u32>);

#[derive(Debug)]
pub(super) struct Store {
    root: PathBuf,
}

impl Store {
    /// A store below `parent`, or a standard tmpfs. Existing containers need the same path after a reboot.
    pub(super) fn new(parent: Option<&Path>) -> Self {
        let uid = geteuid();
        let standard =
            || Path::new(if uid.is_root() && is_tmpfs(Path::new("/run")) { "/run" } else { "/dev/shm" });
        Self { root: parent.unwrap_or_else(|| standard()).join(format!("quorate-secrets-{uid}")) }
    }

    fn dir(&self, unit: &Unit) -> PathBuf {
        let Unit { owner, epoch, task, container, .. } = unit;
        self.root.join(format!("{}+{}+{epoch}+{task}+{container}", owner.cluster, owner.node))
    }

    /// Any user could have created the root, if its parent is `/dev/shm`.
    fn is_trusted(&self) -> bool {
        let own = |meta: fs::Metadata| {
            meta.is_dir() && meta.uid() == geteuid().as_raw() && meta.mode() & 0o066 == 0
        };
        fs::symlink_metadata(&self.root).is_ok_and(own)
    }

    fn fault(&self, why: impl std::fmt::Display) -> Fault {
        Fault::permanent(format!("cannot keep secrets and configs in {}: {why}", self.root.display()))
    }

    /// Checks that the store is usable, and returns whether it has the container's values.
    pub(super) fn contains(&self, unit: &Unit) -> Result<bool, Fault> {
        if !self.root.parent().is_some_and(is_tmpfs) {
            return Err(self.fault("it is not on a tmpfs; set the agent's secrets_dir to one"));
        }
        create_dir(&self.root, 0o711).map_err(|error| self.fault(error))?;
        if !self.is_trusted() {
            return Err(
                self.fault("another user owns it or has access; remove it, or set the agent's secrets_dir")
            );
        }
        Ok(self.dir(unit).join(ENV).is_file())
    }

    pub(super) fn has_registry(&self, unit: &Unit) -> bool {
        self.dir(unit).join(REGISTRY).is_file()
    }

    pub(super) fn write(
        &self,
        unit: &Unit,
        spec: &ContainerSpec,
        fetched: &FetchSecretsResponse,
    ) -> Result<(), Fault> {
        let user = spec.user.as_deref().filter(|_| spec.runtime == RuntimeKind::Process);
        let owner = user.map(user::resolve).transpose()?.unzip();
        self.remove(unit);
        populate(&self.dir(unit), spec, fetched, owner).map_err(|error| {
            self.remove(unit);
            self.fault(error)
        })
    }

    pub(super) fn read(&self, unit: &Unit, spec: &ContainerSpec) -> Result<Delivered, Fault> {
        let dir = self.dir(unit);
        let mount =
            |reference: Reference<'_>| Some((dir.join(file_of(spec, &reference)?), reference.mount_point()?));
        let registry = self.has_registry(unit).then(|| fs::read(dir.join(REGISTRY))).transpose();
        Ok(Delivered {
            env: read_env(&dir.join(ENV)).map_err(|error| self.fault(error))?,
            env_file: Some(dir.join(ENV)),
            mounts: spec.references().filter_map(mount).collect(),
            registry: registry
                .map_err(|error| self.fault(error))?
                .and_then(|value| RegistrySecret::new(&value)),
        })
    }

    pub(super) fn secrets_of<'a>(
        &self,
        containers: impl Iterator<Item = (Unit, &'a ContainerSpec)>,
    ) -> TaskSecrets {
        let mut secrets = TaskSecrets::default();
        for (unit, spec) in containers {
            for reference in spec.references().filter(|reference| reference.kind == DataKind::Secret) {
                let dir = self.dir(&unit);
                secrets.files.extend(file_of(spec, &reference).map(|file| dir.join(file)));
                secrets
                    .variables
                    .extend(reference.env().map(|variable| (dir.join(ENV), variable.to_owned())));
            }
        }
        secrets
    }

    pub(super) fn remove(&self, unit: &Unit) {
        if self.is_trusted() {
            let dir = self.dir(unit);
            remove_dir(&staging(&dir));
            remove_dir(&dir);
        }
    }
}

/// Where the values of a task's secrets are. They are read only when there is output to hide them in.
#[derive(Debug, Default)]
pub(crate) struct TaskSecrets {
    files: Vec<PathBuf>,
    /// Each file of variables, with one of its variables that has a secret.
    variables: Vec<(PathBuf, String)>,
}

impl TaskSecrets {
    pub(crate) fn redactor(&self) -> Redactor {
        let mut redactor = Redactor::default();
        for content in self.files.iter().filter_map(|file| read_own_file(file)) {
            redactor.add_file(&String::from_utf8_lossy(&content));
        }
        for (file, variable) in &self.variables {
            read_env(file)
                .unwrap_or_default()
                .get(variable)
                .into_iter()
                .for_each(|value| redactor.add(value));
        }
        redactor
    }
}

/// A process task can replace its files, and must not make the agent wait for a pipe or read without end.
fn read_own_file(path: &Path) -> Option<Vec<u8>> {
    const MAX_BYTES: u64 = 4 << 20;
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path).ok()?;
    let mut content = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut content).ok()?;
    Some(content)
}

/// Deletes the values of all tasks of a node.
pub fn release_node(secrets_dir: Option<&Path>, owner: &Owner) {
    let store = Store::new(secrets_dir);
    let prefix = format!("{}+{}+", owner.cluster, owner.node);
    let entries =
        fs::read_dir(&store.root).ok().filter(|_| store.is_trusted()).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)) {
        remove_dir(&entry.path());
    }
}

fn is_tmpfs(path: &Path) -> bool {
    statfs(path).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC)
}

fn staging(dir: &Path) -> PathBuf {
    let mut path = dir.as_os_str().to_owned();
    path.push("~");
    path.into()
}

fn kind_dir(kind: DataKind) -> PathBuf {
    format!("{kind}s").into()
}

/// The file of a reference, relative to the container's directory.
fn file_of(spec: &ContainerSpec, reference: &Reference<'_>) -> Option<PathBuf> {
    let path = match spec.runtime {
        RuntimeKind::Process => reference.target()?.to_owned(),
        RuntimeKind::Docker | RuntimeKind::Fake => reference.mount_point()?,
    };
    Some(kind_dir(reference.kind).join(path.trim_start_matches('/')))
}

fn populate(
    dir: &Path,
    spec: &ContainerSpec,
    fetched: &FetchSecretsResponse,
    owner: FileOwner,
) -> io::Result<()> {
    // No other user can enter it until it is complete.
    let draft = staging(dir);
    create_dir(&draft, 0o700)?;
    let mut env = BTreeMap::new();
    for kind in KINDS {
        create_dir(&draft.join(kind_dir(kind)), 0o700)?;
        chown(draft.join(kind_dir(kind)), owner.0, None)?;
        if spec.runtime == RuntimeKind::Process {
            env.insert(directory_variable(kind), dir.join(kind_dir(kind)).display().to_string());
        }
    }
    for reference in spec.references() {
        let unusable = |why: &str| io::Error::other(format!("{} {why}", reference.key()));
        let value = fetched.values.get(&reference.key());
        let Some(options) = reference.options else {
            // A copy of configs lacks the registry credentials.
            if let Some(value) = value {
                create_file(&draft.join(REGISTRY), value, 0o600, (None, None))?;
            }
            continue;
        };
        let value = value.ok_or_else(|| unusable("was not delivered"))?;
        if let Some(variable) = reference.env() {
            env.insert(variable, env_value(value).ok_or_else(|| unusable("is not text"))?.to_owned());
        }
        let Some(file) = file_of(spec, &reference) else { continue };
        if !reference.target().is_some_and(is_valid_target) {
            return Err(unusable("has an invalid target"));
        }
        if reference.source == PAYLOAD_SOURCE {
            let mounted = reference.mount_point().filter(|_| spec.runtime != RuntimeKind::Process);
            env.insert(PAYLOAD_VARIABLE, mounted.unwrap_or_else(|| dir.join(&file).display().to_string()));
        }
        let mut parent = draft.clone();
        for part in file.parent().into_iter().flatten() {
            parent.push(part);
            create_dir(&parent, 0o755)?;
        }
        let mode = file_mode(&options.mode).unwrap_or(0o444) & 0o777;
        create_file(&draft.join(file), value, mode, (options.uid.or(owner.0), options.gid.or(owner.1)))?;
    }
    create_file(&draft.join(ENV), &serde_json::to_vec(&env)?, 0o600, (None, None))?;
    fs::set_permissions(&draft, Permissions::from_mode(0o711))?;
    fs::rename(&draft, dir)
}

/// Creates a directory with exactly this mode, whatever the umask. Leaves an existing one as it is.
fn create_dir(path: &Path, mode: u32) -> io::Result<()> {
    match DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode))),
    }
}

fn create_file(path: &Path, content: &[u8], mode: u32, (uid, gid): FileOwner) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    fchown(&file, uid, gid)
        .map_err(|error| io::Error::other(format!("uid and gid need an agent that runs as root: {error}")))
}

fn remove_dir(path: &Path) {
    if let Err(error) = fs::remove_dir_all(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "cannot delete a task's secrets");
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::options::DataReference;

    use super::*;
    use quorate_runtime::testing::unit;

    #[test]
    fn values_are_private_and_leave_nothing_behind() {
        let parent = tempfile::tempdir_in("/dev/shm").unwrap();
        let store = Store::new(Some(parent.path()));
        let mut spec = ContainerSpec::default();
        let [name, target, env, mode] = ["db", "a/b", "DB", "0400"].map(str::to_owned);
        spec.options.secrets.push(DataReference { name, target, env, mode, ..DataReference::default() });
        let fetched = FetchSecretsResponse { values: [("secret/db".to_owned(), "hunter2\n".into())].into() };
        assert!(!store.contains(&unit(1)).unwrap());
        store.write(&unit(1), &spec, &fetched).unwrap();
        let delivered = store.read(&unit(1), &spec).unwrap();
        let (file, target) = &delivered.mounts[0];
        assert_eq!((delivered.env["DB"].as_str(), target.as_str()), ("hunter2", "/run/secrets/a/b"));
        assert_eq!(fs::read_to_string(file).unwrap(), "hunter2\n");
        let paths = [file.clone(), store.dir(&unit(1)).join(ENV), store.dir(&unit(1)).join("secrets")];
        assert_eq!(paths.map(|path| fs::metadata(path).unwrap().mode() & 0o777), [0o400, 0o600, 0o700]);
        assert!(!format!("{delivered:?} {fetched:?}").contains("hunter2"));
        let secrets = store.secrets_of([(unit(1), &spec)].into_iter());
        assert_eq!(secrets.redactor().redact("login hunter2 failed"), "login (hidden) failed");
        store.remove(&unit(1));
        spec.options.secrets[0].target = "../../escaped".to_owned();
        assert!(store.write(&unit(2), &spec, &fetched).unwrap_err().message.contains("invalid target"));
        assert_eq!(fs::read_dir(&store.root).unwrap().count(), 0);
    }

    #[test]
    fn an_unsafe_location_is_refused() {
        let parent = tempfile::tempdir_in("/dev/shm").unwrap();
        let refusal = |parent: &Path| Store::new(Some(parent)).contains(&unit(1)).unwrap_err().message;
        assert!(refusal(&parent.path().join("missing")).contains("not on a tmpfs"));
        create_dir(&Store::new(Some(parent.path())).root, 0o777).unwrap();
        assert!(refusal(parent.path()).contains("another user"));
    }
}
