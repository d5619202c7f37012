//! The files of a commit, with those of the submodules that the project uses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_wire::agent::GitRemote;

use super::failure::Failure;
use super::git::Git;
use super::report::Report;
use super::repository::{Fetched, Repository};
use super::run_dir::RunDir;
use super::tree::Usage;
use super::{Sources, address, placeholders};

/// Of those that are fetched. The others cost nothing.
const MAX_SUBMODULES: usize = 100;
const LFS_REASON: &str = "it is a Git LFS file, which sources do not fetch: commit its content";

/// A submodule that was not asked for yet.
struct Pending {
    /// The index of the repository that has it.
    parent: usize,
    /// Its path in that repository.
    path: PathBuf,
    directory: PathBuf,
    commit: String,
}

pub(super) struct Checkout<'a> {
    sources: &'a Sources,
    dir: &'a RunDir,
    namespace: &'a str,
    remote: &'a GitRemote,
    repositories: Vec<Repository<'a>>,
    /// How many repositories were begun, including those that have failed.
    attempts: usize,
    usage: Usage,
    /// By the path from the checkout's root, like `unfetched`.
    pending: BTreeMap<String, Pending>,
    /// The submodules that were asked for, and could not be fetched.
    failed: Vec<String>,
    /// Why a path has no content.
    pub(super) unfetched: BTreeMap<String, String>,
}

impl<'a> Checkout<'a> {
    pub(super) fn new(
        sources: &'a Sources,
        dir: &'a RunDir,
        namespace: &'a str,
        remote: &'a GitRemote,
    ) -> Self {
        Self {
            sources,
            dir,
            namespace,
            remote,
            repositories: Vec::new(),
            attempts: 0,
            usage: Usage::default(),
            pending: BTreeMap::new(),
            failed: Vec::new(),
            unfetched: BTreeMap::new(),
        }
    }

    pub(super) fn missing_submodules(&self) -> Vec<String> {
        let all: BTreeSet<&String> = self.pending.keys().chain(&self.failed).collect();
        all.into_iter().cloned().collect()
    }

    /// Writes the source's own commit, and reports it as soon as it is fetched.
    pub(super) async fn add_commit(
        &mut self,
        commit: &str,
        previous: &str,
        report: &Report,
    ) -> Result<(), Failure> {
        let repository = self.open(self.remote.clone(), commit).await?;
        let fetched = Box::pin(repository.fetch(&mut self.usage)).await?;
        report.found(Box::pin(repository.describe(&fetched, previous)).await);
        Box::pin(self.check_out(repository, fetched, self.dir.checkout())).await
    }

    /// Writes these submodules, up to the first that fails. Returns false if none of them was pending.
    pub(super) async fn add_submodules(&mut self, paths: &[String], report: &Report) -> bool {
        let mut has_tried = false;
        for path in paths {
            let Some(pending) = self.pending.remove(path) else { continue };
            has_tried = true;
            report.log(&format!("Fetching submodule {path} at commit {}", pending.commit));
            if let Err(failure) = Box::pin(self.add_submodule(pending)).await {
                let reason = format!("it is a submodule that cannot be fetched: {}", failure.message);
                self.unfetched.insert(path.clone(), reason);
                self.failed.push(path.clone());
                break;
            }
        }
        has_tried
    }

    async fn add_submodule(&mut self, pending: Pending) -> Result<(), Failure> {
        if self.repositories.len() > MAX_SUBMODULES {
            return Err(Failure::commit(format!("a project can use at most {MAX_SUBMODULES} submodules")));
        }
        let parent = &self.repositories[pending.parent];
        let written = parent.submodule_url(&pending.path).await?;
        let written = written.ok_or_else(|| Failure::commit("add its path and URL to .gitmodules"))?;
        // The URL is not quoted, because it may have a password.
        let url = address::absolute(&parent.git.remote.url, &written)
            .map_err(|why| Failure::commit(format!("its URL in .gitmodules {why}")))?;
        let mut first_failure = None;
        for remote in address::remotes(self.remote, &url, &pending.commit) {
            match Box::pin(self.fetch(remote, &pending.commit)).await {
                Ok((repository, fetched)) => {
                    return Box::pin(self.check_out(repository, fetched, pending.directory)).await;
                }
                Err(failure) => first_failure = first_failure.or(Some(failure)),
            }
        }
        let why = first_failure.map_or_else(
            || "SSH is used only for the source's own server: give it an HTTPS URL".to_owned(),
            |failure| failure.message,
        );
        Err(Failure::commit(format!("{url}: {why}")))
    }

    async fn fetch(&mut self, remote: GitRemote, commit: &str) -> Result<(Repository<'a>, Fetched), Failure> {
        let repository = self.open(remote, commit).await?;
        let fetched = Box::pin(repository.fetch(&mut self.usage)).await?;
        Ok((repository, fetched))
    }

    async fn open(&mut self, remote: GitRemote, commit: &str) -> Result<Repository<'a>, Failure> {
        self.attempts += 1;
        let git = Git::new(self.dir, remote, &self.sources.config).await?;
        Ok(Repository {
            cached: self.sources.cache.of(self.namespace, &git.remote, commit),
            git,
            name: format!("content-{}.git", self.attempts),
            commit: commit.to_owned(),
            limits: self.sources.limits,
        })
    }

    async fn check_out(
        &mut self,
        repository: Repository<'a>,
        fetched: Fetched,
        directory: PathBuf,
    ) -> Result<(), Failure> {
        self.sources.cache.trim();
        let submodules = repository.check_out(fetched, &directory, &mut self.usage).await?;
        let owner = self.dir.apparent_root();
        let root = directory.clone();
        let removed = quorate_base::tasks::compute(move || placeholders::remove(&root, &submodules, owner));
        let removed = removed.await.map_err(std::io::Error::other)??;
        let prefix = directory.strip_prefix(self.dir.checkout()).unwrap_or(&directory);
        let name = |path: &Path| prefix.join(path).to_string_lossy().into_owned();
        self.unfetched.extend(removed.lfs_files.iter().map(|path| (name(path), LFS_REASON.to_owned())));
        for (path, commit) in removed.submodules {
            let parent = self.repositories.len();
            self.pending
                .insert(name(&path), Pending { parent, directory: directory.join(&path), path, commit });
        }
        self.repositories.push(repository);
        Ok(())
    }
}
