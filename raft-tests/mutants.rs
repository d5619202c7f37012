//! Known bugs, stored as source patches, that the simulation must detect.
//!
//! All patches are applied to one scratch copy of the workspace and selected at run time, so a single build
//! serves them all. The crate's README describes the `*.mutant` format.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The environment variable that names the active mutant.
pub const VARIABLE: &str = "SIM_BUG";

/// In a replacement, stands for an expression that is true while the mutant is active.
const SWITCH: &str = "$ACTIVE";

/// One patch.
#[derive(Debug)]
pub struct Mutant {
    /// The file stem of its definition.
    pub name: String,
    file: PathBuf,
    find: String,
    replace: String,
}

impl Mutant {
    fn parse(name: &str, text: &str) -> Option<Mutant> {
        let (_description, rest) = text.split_once("\n@@ file")?;
        let (file, rest) = rest.split_once("\n@@ find")?;
        let (find, replace) = rest.split_once("\n@@ replace")?;
        (!find.trim().is_empty() && replace.contains(SWITCH)).then(|| Mutant {
            name: name.to_owned(),
            file: file.trim().into(),
            find: find.trim().to_owned(),
            replace: replace.trim().to_owned(),
        })
    }

    fn apply(&self, source: &str) -> Result<String, String> {
        let Mutant { name, file, find, replace } = self;
        let count = source.matches(find).count();
        if count != 1 {
            return Err(format!(
                "{} contains {find:?} {count} times, expected once: update {name}.mutant",
                file.display()
            ));
        }
        // Uses only std, so that it compiles in any crate.
        let switch = format!(
            "*{{ static ACTIVE: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| \
             std::env::var({VARIABLE:?}).is_ok_and(|name| name == {name:?})); &*ACTIVE }}"
        );
        Ok(source.replace(find, &replace.replace(SWITCH, &switch)))
    }
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot read {}: {error}", path.display())
}

/// Loads the mutants of the Raft simulation, sorted by name.
///
/// # Errors
/// As [`load_from`].
pub fn load() -> Result<Vec<Mutant>, String> {
    load_from(&Path::new(env!("CARGO_MANIFEST_DIR")).join("mutants"))
}

/// Loads the mutants in a directory, sorted by name.
///
/// # Errors
/// A definition is unreadable or malformed.
pub fn load_from(directory: &Path) -> Result<Vec<Mutant>, String> {
    let mut mutants = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable(directory))? {
        let path = entry.map_err(unreadable(directory))?.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".mutant")) else {
            continue;
        };
        let text = fs::read_to_string(&path).map_err(unreadable(&path))?;
        mutants.push(Mutant::parse(name, &text).ok_or_else(|| {
            format!(
                "{}: expected a description, @@ file, @@ find, and @@ replace with {SWITCH}",
                path.display()
            )
        })?);
    }
    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

/// Returns the patched contents of the affected files in the workspace at `root`. Writes nothing.
///
/// # Errors
/// A file is unreadable, or an anchor does not occur exactly once.
pub fn patch(root: &Path, mutants: &[Mutant]) -> Result<BTreeMap<PathBuf, String>, String> {
    let mut patched = BTreeMap::new();
    for mutant in mutants {
        let path = root.join(&mutant.file);
        let source = match patched.remove(&path) {
            Some(source) => source,
            None => fs::read_to_string(&path).map_err(unreadable(&path))?,
        };
        patched.insert(path, mutant.apply(&source)?);
    }
    Ok(patched)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_applies_to_the_current_sources() {
        let mutants = load().unwrap();
        assert!(mutants.len() >= 21, "only {} mutants were found", mutants.len());
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let patched = patch(&root, &mutants).unwrap();
        for Mutant { name, file, .. } in &mutants {
            assert!(patched[&root.join(file)].contains(&format!("name == {name:?}")), "{name}");
        }
    }

    #[test]
    fn every_mutant_of_the_world_simulator_applies_to_the_current_sources() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mutants = load_from(&root.join("src/testkit/mutants")).unwrap();
        assert!(mutants.len() >= 8, "only {} mutants were found", mutants.len());
        patch(&root, &mutants).unwrap();
    }

    #[test]
    fn a_missing_or_ambiguous_anchor_is_an_error() {
        let mutant =
            Mutant::parse("M", "Why.\n@@ file a.rs\n@@ find\nok\n@@ replace\nok || $ACTIVE\n").unwrap();
        assert!(mutant.apply("if ok {}").unwrap().starts_with("if ok || *{"));
        assert!(mutant.apply("if no {}").unwrap_err().starts_with("a.rs contains \"ok\" 0 times"));
        assert!(mutant.apply("ok && ok").unwrap_err().contains("2 times"));
    }

    #[test]
    fn a_mutant_without_a_switch_is_rejected() {
        assert!(Mutant::parse("M", "Why.\n@@ file a.rs\n@@ find\nok\n@@ replace\ntrue\n").is_none());
    }
}
