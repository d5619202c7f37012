//! What a project was loaded from.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_jobfile::document::Source;

/// The files of a project and the variables that they use. `.env` is not among the files: it may be shared with other
/// programs, and hold the values of secrets.
#[derive(Clone, Default)]
pub struct Sources {
    /// The Compose files, and the `env_file` and `label_file` of the selected services, in the order of reading.
    pub files: Vec<Arc<Source>>,
    /// The variables that the Compose files substitute or pass on.
    pub variables: BTreeMap<String, String>,
}

impl fmt::Debug for Sources {
    /// They may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sources")
    }
}

impl Sources {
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
            ("web.env", "A=1"),
            (".env", "TAG=2\nMODE=live\nKEY=k\nUNUSED=${KEY}"),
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
        assert_eq!(Vec::from_iter(sources.variables.keys()), ["MODE", "TAG"]);
    }
}
