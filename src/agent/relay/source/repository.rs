//! The git commands that resolve a ref, fetch a commit and check it out.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_wire::agent::FoundCommit;

use super::cache::{Cached, pack_files};
use super::failure::Failure;
use super::git::{Git, run};
use super::process::Output;
use super::sandbox::CHECKOUT;
use super::tree::{self, Limits, Submodules, Usage};
use super::{diagnosis, refs};

/// The repository with the commit's ancestors, without their files.
const HISTORY: &str = "history.git";
const HISTORY_DEPTH: usize = 200;
/// Most pushes have few commits.
const HISTORY_STEPS: [usize; 3] = [4, 20, HISTORY_DEPTH];
/// These bound the search for a force-push on a forge that cannot leave files out.
const HISTORY_BYTES: u64 = 32 << 20;
const HISTORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Overrides `.gitattributes`, so that files have the bytes, and the size, that were committed.
const ATTRIBUTES: &str = "* -text -filter -ident -working-tree-encoding\n";
const UNBORN_HEAD: &str = "ref: refs/heads/main\n";
const SHA1_CONFIG: &str = "[core]\nrepositoryformatversion = 0\nbare = true\n";
const SHA256_CONFIG: &str =
    "[core]\nrepositoryformatversion = 1\nbare = true\n[extensions]\nobjectformat = sha256\n";

/// The commit that the ref names. The forge is asked even for a commit ID, which checks the credentials.
pub(super) async fn resolve(git: &Git<'_>) -> Result<String, Failure> {
    let candidates = refs::candidates(&git.remote.git_ref);
    let mut args = vec!["ls-remote"];
    let is_branch_or_tag =
        candidates.iter().all(|name| name.starts_with("refs/heads/") || name.starts_with("refs/tags/"));
    if is_branch_or_tag {
        // The forge then leaves out its pull requests.
        args.extend(["--heads", "--tags"]);
    }
    args.push("origin");
    args.extend(candidates.iter().map(String::as_str));
    let output = git.request(None, &args).await?;
    if !output.succeeded() {
        return Err(diagnosis::of_forge(&output.errors));
    }
    refs::select(&git.remote.git_ref, &output.text())
}

/// One commit, in a repository of the run.
pub(super) struct Repository<'a> {
    pub(super) git: Git<'a>,
    /// Its directory within the run's.
    pub(super) name: String,
    pub(super) commit: String,
    pub(super) cached: Arc<Cached>,
    pub(super) limits: Limits,
}

/// What git says about a commit that it has.
pub(super) struct Fetched {
    /// The text of the commit object.
    object: String,
    listing: Output,
}

impl Repository<'_> {
    pub(super) async fn fetch(&self, usage: &mut Usage) -> Result<Fetched, Failure> {
        let commit = self.commit.as_str();
        if !refs::is_commit_id(commit) {
            return Err(Failure::commit(format!("{commit:?} is not a full commit ID")));
        }
        let path = self.init(&self.name)?;
        let _turn = self.cached.turn(commit).await;
        let seed = self.cached.seed(path.clone(), commit).await;
        if seed.as_ref().is_some_and(|seed| seed.has(commit)) {
            return Box::pin(self.read_commit()).await;
        }
        let room = self.limits.bytes.saturating_sub(usage.fetched_bytes);
        let fetched = Box::pin(self.download(room)).await.inspect_err(|_| self.cached.note_failure())?;
        let bytes: u64 = pack_files(&path)?.iter().map(|(_, size)| size).sum();
        usage.fetched_bytes += bytes.saturating_sub(seed.as_ref().map_or(0, |seed| seed.bytes()));
        self.cached.keep(path, seed, commit).await;
        Ok(fetched)
    }

    async fn download(&self, max_bytes: u64) -> Result<Fetched, Failure> {
        let mut output = self.request(&self.name, max_bytes, &["--depth=1", "origin", &self.commit]).await?;
        if output.errors.contains("unadvertised object") {
            // With Git's first protocol, which a plain SSH server speaks, only refs can be requested.
            let git_ref = self.git.remote.git_ref.as_str();
            let wanted = format!("+{}:refs/wanted", if git_ref.is_empty() { "HEAD" } else { git_ref });
            let args = if refs::is_commit_id(git_ref) {
                // The greatest depth means all history. Having one rules out the dumb protocol, which writes many files.
                vec!["--depth=2147483647", "origin", "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"]
            } else {
                vec!["--depth=1", "origin", wanted.as_str()]
            };
            output = self.request(&self.name, max_bytes, &args).await?;
        }
        if !output.succeeded() {
            return Err(diagnosis::of_fetch(&output.errors, self.limits));
        }
        Box::pin(self.read_commit()).await
    }

    /// Starting a sandbox takes longer than either command, so they run side by side.
    async fn read_commit(&self) -> Result<Fetched, Failure> {
        let show = ["cat-file", "commit", &self.commit];
        let list = ["ls-tree", "-r", "-t", "-l", "-z", &self.commit];
        let (object, listing) = tokio::try_join!(self.run(&show), self.run(&list))?;
        if !object.succeeded() {
            return Err(Failure::forge(diagnosis::NO_COMMIT));
        }
        Ok(Fetched { object: object.text(), listing })
    }

    /// `previous` is the commit that was deployed before.
    pub(super) async fn describe(&self, fetched: &Fetched, previous: &str) -> FoundCommit {
        let (headers, message) = fetched.object.split_once("\n\n").unwrap_or((&fetched.object, ""));
        let is_child = headers.lines().any(|line| line.strip_prefix("parent ") == Some(previous));
        let needs_history = refs::is_commit_id(previous) && previous != self.commit && !is_child;
        let history_rewritten = needs_history && {
            let search = || async {
                let search = Box::pin(self.is_rewritten(previous));
                tokio::time::timeout(HISTORY_TIMEOUT, search).await == Ok(Some(true))
            };
            *self.cached.verdict(&self.commit, previous).get_or_init(search).await
        };
        let subject = message.lines().next().unwrap_or_default().to_owned();
        FoundCommit { id: self.commit.clone(), subject, history_rewritten }
    }

    /// Writes the commit's files into `directory`, unless they exceed the limits.
    pub(super) async fn check_out(
        &self,
        Fetched { listing, .. }: Fetched,
        directory: &Path,
        usage: &mut Usage,
    ) -> Result<Submodules, Failure> {
        if listing.is_truncated() {
            return Err(self.limits.too_many_files());
        }
        if !listing.succeeded() {
            return Err(diagnosis::of_checkout(&listing.errors));
        }
        let submodules = tree::check(&listing.stdout, self.limits, usage)?;
        let mut sandbox = self.git.local(&self.name)?;
        sandbox.writable(&self.git.dir.directory(directory)?, CHECKOUT);
        let args = ["--work-tree", CHECKOUT, "read-tree", "--reset", "-u", &self.commit];
        let output = run(sandbox, &args).await?;
        if output.succeeded() { Ok(submodules) } else { Err(diagnosis::of_checkout(&output.errors)) }
    }

    /// The URL that the commit's `.gitmodules` has for a path.
    pub(super) async fn submodule_url(&self, path: &Path) -> Result<Option<String>, Failure> {
        let blob = format!("{}:.gitmodules", self.commit);
        let text = self.run(&["config", "--no-includes", "--null", "--list", "--blob", &blob]).await?.text();
        let settings = || text.split('\0').filter_map(|setting| setting.split_once('\n'));
        let path = path.to_string_lossy();
        let with_path = settings().filter(|(_, value)| value.trim_end_matches('/') == path);
        let section = with_path.filter_map(|(key, _)| key.strip_suffix(".path")).next_back();
        let key = section.map(|section| format!("{section}.url"));
        Ok(settings().rfind(|(one, _)| Some(*one) == key.as_deref()).map(|(_, url)| url.to_owned()))
    }

    async fn run(&self, args: &[&str]) -> Result<Output, Failure> {
        run(self.git.local(&self.name)?, args).await
    }

    /// Creates an empty repository, as gitrepository-layout(5) describes it. `git init` would take a sandbox of its own.
    /// No sandbox has had this directory yet, so it holds no links.
    fn init(&self, repository: &str) -> Result<PathBuf, Failure> {
        let dir = self.git.dir;
        let path = dir.directory(repository)?;
        for name in ["info", "objects", "objects/pack", "refs"] {
            dir.directory(path.join(name))?;
        }
        let config = if self.commit.len() == refs::SHA256_DIGITS { SHA256_CONFIG } else { SHA1_CONFIG };
        for (name, text) in [("HEAD", UNBORN_HEAD), ("config", config), ("info/attributes", ATTRIBUTES)] {
            dir.file(&format!("{repository}/{name}"), text)?;
        }
        Ok(path)
    }

    async fn request(&self, repository: &str, max_bytes: u64, args: &[&str]) -> Result<Output, Failure> {
        let mut all = vec!["fetch", "--no-progress"];
        all.extend_from_slice(args);
        Box::pin(self.git.request(Some((repository, max_bytes)), &all)).await
    }

    /// Whether the commit does not descend from `previous`, if that can be known.
    async fn is_rewritten(&self, previous: &str) -> Option<bool> {
        let commit = self.commit.as_str();
        // A forge that cannot leave files out then sends only those that differ.
        self.cached.seed(self.init(HISTORY).ok()?, commit).await;
        for depth in HISTORY_STEPS {
            let ancestors = self.history(commit, depth, commit).await?;
            if ancestors.contains(previous) {
                return Some(false);
            }
            // A list that is shorter than the depth was not cut off by it.
            if ancestors.lines().count() < depth {
                return Some(true);
            }
        }
        let since_fork = self.history(previous, HISTORY_DEPTH, &format!("{previous}..{commit}")).await?;
        (since_fork.lines().count() < HISTORY_DEPTH).then_some(true)
    }

    /// Fetches the recent ancestors of `tip`, and lists the commits of `range`.
    async fn history(&self, tip: &str, depth: usize, range: &str) -> Option<String> {
        let depth = format!("--depth={depth}");
        let args = [depth.as_str(), "--filter=tree:0", "origin", tip];
        self.request(HISTORY, HISTORY_BYTES, &args).await.ok().filter(Output::succeeded)?;
        let listed = run(self.git.local(HISTORY).ok()?, &["rev-list", range]).await.ok()?;
        listed.succeeded().then(|| listed.text())
    }
}
