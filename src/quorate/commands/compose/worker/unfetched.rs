//! Finds out whether a project uses a part of the repository that the checkout lacks: a submodule or a Git LFS file.

use std::path::{Path, PathBuf};

use quorate_compose::{AccessLog, Build, Project};
use quorate_wire::agent::SourceWork;

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::compose::watch::patterns::Filter;
use crate::render::words::printable;

/// What a project reads, mounts and builds from.
pub(super) struct Uses {
    /// The canonical path of the checkout.
    root: PathBuf,
    log: AccessLog,
    trees: Vec<Tree>,
}

/// A path whose whole content is used.
struct Tree {
    /// As the project names it.
    path: PathBuf,
    /// Where that leads.
    real: PathBuf,
    skipped: Vec<PathBuf>,
    /// That of a build context.
    filter: Option<Filter>,
}

impl Tree {
    fn contains(&self, real: &Path, is_directory: bool) -> bool {
        let Ok(inside) = real.strip_prefix(&self.real) else { return false };
        let path = self.path.join(inside);
        let is_ignored =
            |filter: &Filter| if is_directory { filter.skips(&path) } else { !filter.covers(&path) };
        !self.skipped.iter().any(|skipped| path.starts_with(skipped))
            && !self.filter.as_ref().is_some_and(is_ignored)
    }
}

impl Uses {
    /// `log` is that of loading the project, which may have failed for lack of a file.
    pub(super) fn of(root: PathBuf, log: AccessLog, project: Option<&Project>) -> Self {
        let mut uses = Self { root, log, trees: Vec::new() };
        let Some(project) = project else { return uses };
        for upload in &project.uploads {
            uses.add(&upload.path, upload.skipped.clone(), None);
        }
        for build in &project.builds {
            build.bases.iter().chain([build]).for_each(|one| uses.add_build(one));
        }
        uses
    }

    fn add_build(&mut self, build: &Build) {
        let context = Path::new(&build.context);
        let dockerfile = context.join(build.dockerfile.as_deref().unwrap_or("Dockerfile"));
        // The build reports patterns that are invalid.
        self.add(context, Vec::new(), Filter::of_context(context, &dockerfile).ok().flatten());
        for other in build.additional_contexts.values() {
            self.add(Path::new(other), Vec::new(), None);
        }
    }

    fn add(&mut self, path: &Path, skipped: Vec<PathBuf>, filter: Option<Filter>) {
        if let Some(real) = self.log.follow(&self.root, path) {
            self.trees.push(Tree { path: path.to_owned(), real, skipped, filter });
        }
    }

    fn includes(&self, work: &SourceWork, path: &String) -> bool {
        let is_directory = work.missing_submodules.binary_search(path).is_ok();
        let path = self.root.join(path);
        self.log.has_within(&path) || self.trees.iter().any(|tree| tree.contains(&path, is_directory))
    }

    /// Fails if the project uses something that cannot be fetched.
    pub(super) fn check(&self, work: &SourceWork) -> Result<(), Failure> {
        let used = work.unfetched.iter().find(|(path, _)| self.includes(work, path));
        let Some((path, why)) = used else { return Ok(()) };
        let failure = Failure::new(exit::INVALID, printable(&format!("the project uses {path}, but {why}")));
        Err(failure.hint(
            "if no service needs it, keep it out of the mounted directories, or list it in .dockerignore",
        ))
    }

    /// The submodules that the agent is to fetch.
    pub(super) fn wanted<'w>(&self, work: &'w SourceWork) -> Vec<&'w str> {
        work.missing_submodules.iter().filter(|path| self.includes(work, path)).map(String::as_str).collect()
    }
}

/// Ends this worker's part. The agent fetches the submodules, and starts another.
pub(super) fn ask_for(work: &SourceWork, submodules: &[&str]) -> Result<(), Failure> {
    std::fs::write(&work.wanted_file, submodules.join("\0") + "\0")
        .map_err(|error| Failure::new(exit::ERROR, format!("cannot write {}: {error}", work.wanted_file)))
}

pub(super) fn has_failed_submodule(work: &SourceWork) -> bool {
    work.missing_submodules.iter().any(|path| work.unfetched.contains_key(path))
}

#[cfg(test)]
mod tests {
    use quorate_wire::agent::SourceDeployment;

    use super::super::checkout::{load, wanted_submodules};
    use super::*;

    #[test]
    fn only_what_the_project_mounts_builds_from_or_reads_counts() {
        for (rest, is_used) in [
            ("}}", false),
            ("volumes: ['./site:/site:ro']}}", false),
            ("}, off: {image: a, profiles: [off], volumes: ['./docs/theme:/t:ro']}}", false),
            ("volumes: ['.:/all:ro', /all/docs]}}", false),
            ("}, off: {profiles: [off], build: docs/theme, env_file: docs/theme/.env}}", false),
            ("}}\nconfigs: {a: {file: docs/theme/a}}", false),
            ("build: .}}", false),
            ("build: docs}}", true),
            ("build: {context: site, additional_contexts: {a: docs}}}}", true),
            ("volumes: ['./docs:/docs:ro']}}", true),
            ("volumes: ['./docs/theme/cache:/cache']}}", true),
            ("volumes: ['./link:/theme:ro']}}", true),
            ("env_file: [{path: docs/theme/.env, required: false}]}}", true),
            ("}}\ninclude: [docs/theme/compose.yaml]", true),
            ("configs: [a]}}\nconfigs: {a: {file: docs/theme}}", true),
        ] {
            let checkout = tempfile::tempdir().unwrap();
            let root = checkout.path();
            std::fs::create_dir(root.join("docs")).unwrap();
            std::fs::create_dir(root.join("site")).unwrap();
            std::os::unix::fs::symlink("docs/theme", root.join("link")).unwrap();
            std::fs::write(root.join(".dockerignore"), "docs").unwrap();
            std::fs::write(root.join("compose.yaml"), format!("services: {{web: {{image: a, {rest}"))
                .unwrap();
            let deployment = SourceDeployment::default();
            let mut work = SourceWork {
                namespace: "team".into(),
                name: "shop".into(),
                checkout: root.display().to_string(),
                missing_submodules: vec!["docs/theme".into()],
                ..SourceWork::default()
            };
            assert_eq!(wanted_submodules(&work, &deployment).len(), usize::from(is_used), "{rest}");
            work.missing_submodules.clear();
            work.unfetched.insert("docs/theme".into(), "it is large".into());
            let refusal = load(&work, &deployment).err().map(|failure| failure.message().to_owned());
            let expected = is_used.then_some("the project uses docs/theme, but it is large");
            assert_eq!(refusal.as_deref(), expected, "{rest}");
        }
    }
}
