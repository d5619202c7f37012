//! All file access of this crate.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use quorate_jobfile::document::{Format, Problem, Source};
use quorate_jobfile::sops;
use quorate_model::secret::MAX_VALUE_BYTES;

use crate::decrypt::{Decryptor, Encrypted, Syntax};
use crate::given::Store;
use crate::report::Report;
use crate::root::{self, AccessLog};
use crate::tree::Node;

/// Limits of a directory whose files travel as configs.
const MAX_FILES: usize = 64;
const MAX_DIRECTORY_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Files {
    /// False for text from the network, which must not reach this machine's files.
    pub(crate) enabled: bool,
    pub(crate) allow_missing: bool,
    /// Whether it is an error, and not a warning, if a file cannot be decrypted.
    pub(crate) needs_keys: bool,
    /// Whether the caller names the stack, so that no file can.
    pub(crate) is_stack_named: bool,
    pub(crate) working_directory: PathBuf,
    /// Nothing outside it is read or probed.
    pub(crate) root: Option<PathBuf>,
    pub(crate) access_log: AccessLog,
    pub(crate) decryptor: Decryptor,
    /// What is read instead of the disk, unless that is `enabled`.
    pub(crate) given: Store,
}

/// A file with its metadata.
pub(crate) struct LocalFile {
    pub(crate) path: PathBuf,
    pub(crate) content: Vec<u8>,
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
}

/// What the source of a bind mount holds.
pub(crate) enum Found {
    Nothing,
    File(LocalFile),
    Directory(Vec<LocalFile>),
    /// It cannot be sent to the nodes, for this reason.
    Unsuitable(String),
}

impl Files {
    fn escapes(&self, path: &Path) -> bool {
        self.enabled
            && self.root.as_ref().is_some_and(|directory| self.access_log.follow(directory, path).is_none())
    }

    /// It is asked of the mounts of services that are not selected too, so it does not count as a use of the path.
    fn can_reach(&self, path: &Path) -> bool {
        self.enabled && self.root.as_ref().is_none_or(|directory| root::resolve(directory, path).is_some())
    }

    /// Whether the path stays inside the root directory; an error if not.
    pub(crate) fn admit(&self, path: &Path, at: &Node, report: &mut Report) -> bool {
        if !self.escapes(path) {
            return true;
        }
        let name = self.show(path);
        let why = "leads outside the repository, directly or through a symbolic link: use a path inside it";
        if at.origin.at.is_some() {
            report.error(at, format!("{name} {why}"));
        } else {
            report.extend(Problem::of_file(&name, format!("the path {why}")).into());
        }
        false
    }

    /// Whether to read a file that is found by its name. A link out of the root must be reported, and not skipped.
    pub(crate) fn is_candidate(&self, path: &Path) -> bool {
        if !self.enabled {
            return self.given.file(path).is_some();
        }
        self.escapes(path) || self.is_file(path)
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        if !self.enabled {
            return self.is_file(path) || self.given.has_directory(path);
        }
        // Other errors are reported when the file is read.
        self.escapes(path) || path.try_exists().unwrap_or(true)
    }

    pub(crate) fn is_file(&self, path: &Path) -> bool {
        if !self.enabled {
            return self.given.file(path).is_some() || self.given.has_single_file(path);
        }
        !self.escapes(path) && path.is_file()
    }

    pub(crate) fn is_directory(&self, path: &Path) -> bool {
        self.enabled && !self.escapes(path) && path.is_dir()
    }

    /// Whether the path is a socket, a pipe or a device, which only its own machine has.
    pub(crate) fn is_special(&self, path: &Path) -> bool {
        self.can_reach(path) && path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir())
    }

    /// Whether a small file has text in it, as a configuration does.
    pub(crate) fn is_text(&self, path: &Path) -> bool {
        if !self.enabled {
            return self.is_file(path);
        }
        self.can_reach(path)
            && read(path).is_ok_and(|file| !file.content.is_empty() && !file.content.contains(&0))
    }

    /// Whether `path` is reached from the directory `outer` without a symbolic link.
    pub(crate) fn lies_within(&self, path: &Path, outer: &Path) -> bool {
        if !self.enabled {
            // A link would have been deployed as a mount of its own.
            return path == outer || !self.exists(path);
        }
        self.can_reach(outer)
            && self.can_reach(path)
            && !path.ancestors().take_while(|one| *one != outer).any(Path::is_symlink)
    }

    /// The path as messages show it.
    pub(crate) fn show(&self, path: &Path) -> String {
        let short = path.strip_prefix(&self.working_directory).ok().filter(|rest| rest.file_name().is_some());
        let shown = short.map(Path::to_owned).or_else(|| self.given.relative(path));
        shown.as_deref().unwrap_or(path).display().to_string()
    }

    /// Whether the project's files can be mounted; an error if not.
    pub(crate) fn available(&self, at: &Node, report: &mut Report) -> bool {
        let is_available = self.enabled || self.given.is_edit();
        if !is_available {
            let remedy =
                "use a named volume, a config or a path of the node, or deploy with `quorate compose up`";
            report.error(at, format!("local files are not available here: {remedy}"));
        }
        is_available
    }

    /// A file that was given in place of the disk; an error if it was not.
    fn given_file(&self, path: &Path, at: &Node, report: &mut Report) -> Option<&Arc<Source>> {
        let Some(file) = self.given.file(path) else {
            let name = self.show(path);
            if at.origin.at.is_some() {
                let remedy = format!("add {name} to the files, or deploy with `quorate compose up`");
                report.error(at, format!("local files are not available here: {remedy}"));
            } else {
                report.extend(Problem::of_file(&name, "it is not among the files: add it").into());
            }
            return None;
        };
        report.afford(at, file.text.len()).then_some(file)
    }

    /// Whether a path that deploying needs exists; an error or warning if not.
    pub(crate) fn require(&self, path: &Path, at: &Node, report: &mut Report) -> bool {
        if !self.admit(path, at, report) {
            return false;
        }
        // A file that was not given is reported when it is read.
        if !self.enabled || self.exists(path) {
            return true;
        }
        let message = format!("{} does not exist: create it, or correct the path", self.show(path));
        if self.allow_missing {
            report.warn(at, message);
        } else {
            report.error(at, message);
        }
        false
    }

    /// Reads and decodes a text file that `at` refers to.
    pub(crate) fn source(&self, path: &Path, at: &Node, report: &mut Report) -> Option<Arc<Source>> {
        // The fixed cost bounds the number of files.
        if !self.admit(path, at, report) || !report.afford(at, 8 << 10) {
            return None;
        }
        if !self.enabled {
            return self.given_file(path, at, report).cloned();
        }
        let name = self.show(path);
        match Source::read(&path.to_string_lossy(), Some(Format::Yaml)) {
            Ok(source) => {
                return report.afford(at, source.text.len()).then(|| Arc::new(Source { name, ..source }));
            }
            Err(mut problems) if at.origin.at.is_none() => {
                problems.0.iter_mut().for_each(|problem| problem.file.clone_from(&name));
                report.extend(problems);
            }
            Err(problems) => {
                problems.0.iter().for_each(|one| report.error(at, format!("{name}: {}", one.message)))
            }
        }
        None
    }

    /// Reads the value of a secret or config.
    pub(crate) fn content(&self, path: &Path, at: &Node, report: &mut Report) -> Option<Vec<u8>> {
        if !self.enabled {
            return self.given_file(path, at, report).map(|file| file.text.clone().into_bytes());
        }
        if !self.require(path, at, report) {
            return None;
        }
        let file =
            read(path).map_err(|why| report.error(at, format!("cannot read {}: {why}", self.show(path))));
        file.ok().map(|file| file.content).filter(|content| report.afford(at, content.len()))
    }

    /// The text of a file that has ciphertext. Whoever reads the other files reports what is wrong with them.
    pub(crate) fn ciphertext(&self, path: &Path) -> Option<Source> {
        if !self.enabled {
            let file = self.given.file(path).filter(|file| sops::is_encrypted(&file.text));
            return file.map(|file| Source::clone(file));
        }
        if !self.is_file(path) {
            return None;
        }
        let text = match Source::read(&path.to_string_lossy(), Some(Format::Yaml)) {
            Ok(source) => source.text,
            // Ciphertext that is too large or damaged must not pass for a plain file.
            Err(_) => String::from_utf8_lossy(&tail(path).ok()?).into_owned(),
        };
        sops::is_encrypted(&text).then(|| Source { name: self.show(path), text, format: Format::Yaml })
    }

    /// The plaintext, or the message that has been reported, which ends with `advice`.
    pub(crate) fn decrypt(
        &self,
        file: &Encrypted<'_>,
        output: Syntax,
        at: &Node,
        advice: &str,
        report: &mut Report,
    ) -> Result<Vec<u8>, String> {
        let name = report.redactor.redact(&file.source.name);
        if !self.enabled {
            let remedy = "give its plain text, or deploy with `quorate compose up`";
            let message = format!("the SOPS file {name} cannot be decrypted here: {remedy}{advice}");
            report.ciphertext_error(at, &message);
            return Err(message);
        }
        self.decryptor.decrypt(file, output).map_err(|failure| {
            let message = failure.message(&name) + advice;
            if self.needs_keys {
                report.decryption_error(at, message.clone(), &failure);
            } else {
                report.warn(at, message.as_str());
            }
            message
        })
    }

    pub(crate) fn inspect(&self, path: &Path) -> Found {
        if !self.can_reach(path) || !self.exists(path) {
            return Found::Nothing;
        }
        let found =
            if path.is_dir() { walk(path).map(Found::Directory) } else { read(path).map(Found::File) };
        found.unwrap_or_else(|why| Found::Unsuitable(why.to_string()))
    }
}

fn read(path: &Path) -> io::Result<LocalFile> {
    let metadata = fs::metadata(path)?;
    let mut content = Vec::new();
    // Opening a pipe could block.
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    File::open(path)?.take(MAX_VALUE_BYTES as u64 + 1).read_to_end(&mut content)?;
    if content.len() > MAX_VALUE_BYTES {
        return Err(io::Error::other(format!("a file may have at most {} KiB", MAX_VALUE_BYTES >> 10)));
    }
    Ok(LocalFile {
        path: path.to_owned(),
        content,
        mode: metadata.mode() & 0o777,
        owner: (metadata.uid(), metadata.gid()),
    })
}

/// The end of a file, where SOPS puts its encrypted MAC.
fn tail(path: &Path) -> io::Result<Vec<u8>> {
    const BYTES: u64 = 64 << 10;
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut content = Vec::new();
    file.take(BYTES).read_to_end(&mut content)?;
    Ok(content)
}

fn walk(root: &Path) -> io::Result<Vec<LocalFile>> {
    let mut files = Vec::new();
    let mut pending = vec![root.to_owned()];
    let mut entries = 0;
    let mut bytes = 0;
    let real_root = root.canonicalize()?;
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            // A bind mount would not expose what such a link points to.
            if path.is_symlink() && !path.canonicalize().is_ok_and(|real| real.starts_with(&real_root)) {
                return Err(io::Error::other("a symbolic link leaves the directory"));
            }
            if path.is_dir() {
                pending.push(path);
            } else {
                let file = read(&path)?;
                bytes += file.content.len();
                files.push(file);
            }
            entries += 1;
            if files.len() > MAX_FILES || entries > 4 * MAX_FILES || bytes > MAX_DIRECTORY_BYTES {
                return Err(io::Error::other(format!(
                    "a directory may have at most {MAX_FILES} files and 1 MiB"
                )));
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

/// Whether a file only keeps its directory in Git.
#[must_use]
pub fn is_placeholder(path: &Path) -> bool {
    [".gitkeep", ".keep", ".gitignore"].iter().any(|name| path.ends_with(name))
}

/// Whether a file is confidential whatever its mode: it has variables, or a private key.
#[must_use]
pub fn is_secret_content(path: &Path, content: &[u8]) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().contains(".env"))
        || String::from_utf8_lossy(content).contains("PRIVATE KEY-----")
}

/// Joins two paths and removes `.` and `..`, without file access.
pub(crate) fn join(base: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut out = PathBuf::new();
    for part in base.join(path).components() {
        match part {
            Component::ParentDir => _ = out.pop(),
            Component::CurDir => {}
            other => out.push(other),
        }
    }
    out
}

pub(crate) fn is_url(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/")
}
