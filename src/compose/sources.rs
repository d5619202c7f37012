//! What a project was loaded from.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use quorate_jobfile::document::Source;

use crate::load::{WITHHELD, discover::PROJECT_NAME};
use crate::names;

/// The files of a project and the variables that they use. `.env` is not among the files: it may be shared with other
/// programs, and hold the values of secrets.
#[derive(Clone, Default)]
pub struct Sources {
    /// The Compose files, and the `env_file` and `label_file` of the selected services, in the order of reading.
    pub files: Vec<Arc<Source>>,
    /// The variables that the Compose files substitute or pass on.
    pub variables: BTreeMap<String, String>,
    /// The names of the Compose files that were merged, in order.
    pub compose_files: Vec<String>,
    /// The enabled profiles.
    pub profiles: Vec<String>,
    /// The variables that the files substitute, and that have neither a value nor a default.
    pub unset: BTreeSet<String>,
    /// The decrypted variables that are left out of `variables`.
    pub(crate) withheld: BTreeSet<String>,
    /// The variables that came with the text of a project, and not from one of its files.
    pub(crate) entered: BTreeSet<String>,
    /// Compose's name of the project, which the names of its volumes start with.
    pub(crate) project_name: String,
}

impl fmt::Debug for Sources {
    /// They may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sources")
    }
}

impl Sources {
    /// The variables with which the files can be loaded again. A decrypted one has a fixed text in place of its value.
    #[must_use]
    pub fn stored_variables(&self) -> BTreeMap<String, String> {
        let withheld = self.withheld.iter().map(|name| (name.clone(), WITHHELD.to_owned()));
        let mut all: BTreeMap<String, String> = withheld.chain(self.variables.clone()).collect();
        let differs_from_stack = names::slug(&self.project_name).as_str() != self.project_name;
        if differs_from_stack {
            all.insert(PROJECT_NAME.to_owned(), self.project_name.clone());
        }
        all
    }

    pub(crate) fn add_file(&mut self, file: &Arc<Source>) {
        if self.files.iter().all(|known| known.name != file.name) {
            self.files.push(Arc::clone(file));
        }
    }

    pub(crate) fn add_variable(&mut self, name: &str, value: &str) {
        self.variables.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use crate::{Options, load};

    #[test]
    fn only_the_variables_in_use_are_kept_and_not_those_of_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let main = "name: shop\ninclude: [db.yaml]\nsecrets: {key: {environment: KEY}}\n\
                    services: {web: {image: 'web:${TAG}', environment: [MODE], env_file: web.env, secrets: [key]}}";
        for (name, text) in [
            ("compose.yaml", main),
            ("db.yaml", "services: {db: {image: db}}"),
            ("web.env", "A=${B}"),
            (".env", "B=1\nTAG=2\nMODE=live\nKEY=k\nUNUSED=${KEY}"),
        ] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let project =
            load(&Options { working_directory: directory.path().to_owned(), ..Options::default() }).unwrap();
        let sources = project.sources().unwrap();
        assert_eq!(
            Vec::from_iter(sources.files.iter().map(|file| &file.name)),
            ["compose.yaml", "db.yaml", "web.env"]
        );
        assert_eq!(Vec::from_iter(sources.variables.keys()), ["B", "MODE", "TAG"]);
        assert_eq!(sources.compose_files, ["compose.yaml"]);
    }
}
