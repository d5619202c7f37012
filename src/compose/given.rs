//! Projects that come as text, without a machine: a pasted one, or an edit of a deployed stack.
//!
//! An edit lacks the values that a stack's sources leave out. Each gets a placeholder that names where it comes from, so
//! that converting the stored and the edited files shows whether the deployed value still applies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_jobfile::document::{Problem, Problems, Source};

use crate::files::{Files, join};
use crate::load::{Model, WITHHELD};
use crate::report::Report;
use crate::tree::Node;
use crate::{Data, Options, Project};

/// Stands in for a working directory. It is deep, so that a path that starts with `..` stays distinct.
const DIRECTORY: &str = "/-/-/-/-/-/-/-/-/-";
/// Encloses a placeholder. Unicode reserves it for such internal use.
const MARK: char = '\u{fdd0}';

/// The text of a project.
#[derive(Clone, Default)]
pub struct Given {
    /// Every file by its path, including the Compose files.
    pub files: BTreeMap<String, String>,
    /// Set if the files are an edit of a deployed stack.
    pub edit: Option<Edit>,
}

/// What is known of the stack that is edited.
#[derive(Clone, Default)]
pub struct Edit {
    /// The stored files.
    pub files: BTreeMap<String, String>,
    /// The stored variables.
    pub variables: BTreeMap<String, String>,
    /// The project's paths that its jobs mount as directories.
    pub directories: BTreeSet<String>,
    /// Those that they mount as single files.
    pub single_files: BTreeSet<String>,
}

/// Converts untrusted text without any file access. `options.files` names the Compose files among those that are `given`.
///
/// In an edit, mounts and builds are accepted unseen, and a secret or config may be [kept](Data::is_kept).
///
/// # Errors
/// As [`load()`](crate::load()), and every reference to a file that is not given.
pub fn load_given(given: &Given, options: &Options) -> Result<Project, Problems> {
    let main = options.files.first().ok_or_else(|| Problem::of_file("compose", "no file is given"))?;
    let stored = given.edit.as_ref().and_then(|edit| edit.variables.get("PWD"));
    let stored = stored.filter(|directory| directory.starts_with('/'));
    let working_directory = join(Path::new("/"), stored.map_or(DIRECTORY, String::as_str));
    let mut directory = join(&working_directory, main);
    directory.pop();
    let mut files = BTreeMap::new();
    for (name, text) in &given.files {
        let source = Arc::new(crate::source(name, text)?);
        if let Some(other) = files.insert(join(&working_directory, name), source) {
            let message = format!("it is the same file as {}: remove one", other.name);
            return Err(Problem::of_file(name, message).into());
        }
    }
    let options = Options { project_directory: Some(directory.clone()), ..options.clone() };
    let given = Store { files, directory, edit: given.edit.clone() };
    crate::run(&options, None, Files { working_directory, given, ..options.access(false) })
}

impl Data {
    /// Whether its content stands for a deployed value that an edit does not have.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.content.as_deref().is_some_and(|content| is_placeholder(&String::from_utf8_lossy(content)))
    }
}

/// Stands for the deployed value of a variable or file.
pub(crate) fn placeholder(what: &str) -> String {
    format!("{MARK}{what}{MARK}")
}

pub(crate) fn is_placeholder(text: &str) -> bool {
    text.contains(MARK)
}

/// The error for a placeholder in a field that cannot refer to a secret.
pub(crate) fn refusal(text: &str) -> String {
    let name = text.split(MARK).nth(1).and_then(|what| what.split(' ').next()).unwrap_or_default();
    format!(
        "the value of {name} came from an encrypted file, and is not stored: write it here, or enter it with the variables"
    )
}

/// How many levels a path goes up from [`DIRECTORY`], and where it leads from there.
fn split(path: &Path) -> Option<(usize, &Path)> {
    let bases = Path::new(DIRECTORY).ancestors().filter(|base| base.parent().is_some());
    bases.enumerate().find_map(|(up, base)| Some((up, path.strip_prefix(base).ok()?)))
}

/// The given files in place of a disk. It is empty for a project on a machine.
#[derive(Default)]
pub(crate) struct Store {
    files: BTreeMap<PathBuf, Arc<Source>>,
    /// The project's directory.
    directory: PathBuf,
    edit: Option<Edit>,
}

impl fmt::Debug for Store {
    /// The files may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Store")
    }
}

impl Store {
    pub(crate) fn is_edit(&self) -> bool {
        self.edit.is_some()
    }

    pub(crate) fn file(&self, path: &Path) -> Option<&Arc<Source>> {
        self.files.get(path).or_else(|| self.file_above(path))
    }

    /// A client stores a file above its working directory by its absolute path, of which only the end is known here.
    fn file_above(&self, path: &Path) -> Option<&Arc<Source>> {
        let (_, end) = split(path).filter(|(up, _)| *up > 0)?;
        let mut found = self.files.values().filter(|file| {
            let name = Path::new(&file.name);
            name.is_absolute() && name.ends_with(end)
        });
        found.next().filter(|_| found.next().is_none())
    }

    /// How the files would name a path above the working directory.
    pub(crate) fn relative(&self, path: &Path) -> Option<PathBuf> {
        let (up, end) = split(path).filter(|(up, _)| *up > 0 && !self.files.is_empty())?;
        Some(Path::new(&"../".repeat(up)).join(end))
    }

    /// Whether the variables stand in for this file.
    pub(crate) fn is_missing_dotenv(&self, path: &Path) -> bool {
        path == self.directory.join(".env") && self.file(path).is_none()
    }

    pub(crate) fn has_directory(&self, path: &Path) -> bool {
        self.edit.as_ref().is_some_and(|edit| self.is_among(path, &edit.directories))
    }

    pub(crate) fn has_single_file(&self, path: &Path) -> bool {
        self.edit.as_ref().is_some_and(|edit| self.is_among(path, &edit.single_files))
    }

    fn is_among(&self, path: &Path, sources: &BTreeSet<String>) -> bool {
        sources.iter().any(|source| join(&self.directory, source) == path)
    }

    /// The names of the files at or below `path` that an edit has added or changed.
    pub(crate) fn edited_below<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a str> {
        let is_edited = |file: &Source| {
            self.edit.as_ref().is_some_and(|edit| edit.files.get(&file.name) != Some(&file.text))
        };
        let below = self.files.iter().filter(move |(at, file)| at.starts_with(path) && is_edited(file));
        below.map(|(_, file)| file.name.as_str())
    }

    /// The value of a variable that was entered. One that was decrypted stays confidential, whatever its new value.
    pub(crate) fn entered(&self, name: &str, mut value: Node, report: &mut Report) -> String {
        if let Some(edit) = &self.edit {
            let is_withheld = value.text() == WITHHELD;
            if is_withheld {
                value.value = placeholder(name).into();
            }
            let was_withheld = edit.variables.get(name).is_some_and(|stored| stored == WITHHELD);
            value.origin.is_decrypted = is_withheld || was_withheld;
            report.track_variable(name, &value);
        }
        report.sources.entered.insert(name.to_owned());
        value.text().to_owned()
    }

    /// The variables that have a value in the deployed stack.
    pub(crate) fn deployed_variables(&self) -> BTreeSet<String> {
        let stored = self.edit.iter().flat_map(|edit| &edit.variables);
        stored.filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.clone()).collect()
    }

    /// Makes the sources all that was given, whether or not it is in use, except the values of secrets.
    pub(crate) fn record(&self, model: &Model, report: &mut Report) {
        if self.files.is_empty() {
            return;
        }
        let secrets = || model.all_secrets().children();
        let is_secret_file = |path: &Path| secrets().any(|one| Path::new(one.at("file").text()) == path);
        for (_, file) in self.files.iter().filter(|(path, _)| !is_secret_file(path)) {
            report.sources.add_file(file);
        }
        let entered = report.sources.entered.clone();
        report.sources.variables.retain(|name, _| entered.contains(name));
        let is_secret_variable = |name: &str| secrets().any(|one| one.at("environment").text() == name);
        for (name, value) in &model.environment {
            if entered.contains(name) && !is_secret_variable(name) {
                report.record_variable(name, value);
            }
        }
    }
}
