//! The git commands that resolve a ref, fetch a commit and check it out.

use std::path::PathBuf;
use std::time::Duration;

use quorate_wire::agent::FoundCommit;

use super::failure::Failure;
use super::git::{Git, run};
use super::process::Output;
use super::sandbox::CHECKOUT;
use super::tree::{self, Limits};
use super::{diagnosis, refs};

/// The repository with the commit's files.
const CONTENT: &str = "content.git";
/// The repository with its ancestors, without their files.
const HISTORY: &str = "history.git";
const HISTORY_DEPTH: usize = 200;
/// These bound the search for a force-push on a forge that cannot leave files out.
const HISTORY_BYTES: u64 = 32 << 20;
const HISTORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Overrides `.gitattributes`, so that files have the bytes, and the size, that were committed.
const ATTRIBUTES: &str = "* -text -filter -ident -working-tree-encoding\n";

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
    let output = run(git.connected(None)?, &args).await?;
    if !output.succeeded() {
        return Err(diagnosis::of_forge(&output.errors));
    }
    refs::select(&git.remote.git_ref, &output.text())
}

pub(super) async fn fetch(
    git: &Git<'_>,
    commit: &str,
    previous: &str,
    limits: Limits,
) -> Result<FoundCommit, Failure> {
    if !refs::is_commit_id(commit) {
        return Err(Failure::commit(format!("{commit:?} is not a full commit ID")));
    }
    init(git, CONTENT, commit).await?;
    let mut output = download(git, CONTENT, limits.bytes, &["--depth=1", "origin", commit]).await?;
    if output.errors.contains("unadvertised object") {
        // With Git's first protocol, which a plain SSH server speaks, only refs can be requested.
        let git_ref = git.remote.git_ref.as_str();
        let wanted = format!("+{}:refs/wanted", if git_ref.is_empty() { "HEAD" } else { git_ref });
        let args = if refs::is_commit_id(git_ref) {
            // The greatest depth means all history. Having one rules out the dumb protocol, which writes many files.
            vec!["--depth=2147483647", "origin", "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"]
        } else {
            vec!["--depth=1", "origin", wanted.as_str()]
        };
        output = download(git, CONTENT, limits.bytes, &args).await?;
    }
    if !output.succeeded() {
        return Err(diagnosis::of_fetch(&output.errors, limits));
    }
    let object = run(git.local(CONTENT)?, &["cat-file", "commit", commit]).await?;
    if !object.succeeded() {
        return Err(Failure::forge(diagnosis::NO_COMMIT));
    }
    let text = object.text();
    let (headers, message) = text.split_once("\n\n").unwrap_or((text.as_str(), ""));
    let is_child = headers.lines().any(|line| line.strip_prefix("parent ") == Some(previous));
    let needs_history = refs::is_commit_id(previous) && previous != commit && !is_child;
    let history_rewritten = needs_history && {
        let search = Box::pin(is_rewritten(git, commit, previous));
        tokio::time::timeout(HISTORY_TIMEOUT, search).await == Ok(Some(true))
    };
    let subject = message.lines().next().unwrap_or_default().to_owned();
    Ok(FoundCommit { id: commit.to_owned(), subject, history_rewritten })
}

/// Writes the commit's files, unless they exceed the limits. Returns the paths of its submodules.
pub(super) async fn check_out(git: &Git<'_>, commit: &str, limits: Limits) -> Result<Vec<PathBuf>, Failure> {
    let listing = run(git.local(CONTENT)?, &["ls-tree", "-r", "-t", "-l", "-z", commit]).await?;
    if listing.is_truncated() {
        return Err(limits.too_many_files());
    }
    if !listing.succeeded() {
        return Err(diagnosis::of_checkout(&listing.errors));
    }
    let submodules = tree::check(&listing.stdout, limits)?;
    let mut sandbox = git.local(CONTENT)?;
    sandbox.writable(&git.dir.directory(git.dir.checkout())?, CHECKOUT);
    let output = run(sandbox, &["--work-tree", CHECKOUT, "read-tree", "--reset", "-u", commit]).await?;
    if output.succeeded() { Ok(submodules) } else { Err(diagnosis::of_checkout(&output.errors)) }
}

async fn init(git: &Git<'_>, repository: &str, commit: &str) -> Result<(), Failure> {
    let format = if commit.len() == refs::SHA256_DIGITS { "sha256" } else { "sha1" };
    let mut sandbox = git.local(repository)?;
    sandbox.read_only(&git.dir.file("attributes", ATTRIBUTES)?, "/run/template/info/attributes");
    let output =
        run(sandbox, &["init", "--quiet", "--bare", "--template=/run/template", "--object-format", format])
            .await?;
    if output.succeeded() {
        return Ok(());
    }
    Err(Failure::node(format!("git cannot create a repository: {}", diagnosis::cause(&output.errors))))
}

async fn download(git: &Git<'_>, repository: &str, max_bytes: u64, args: &[&str]) -> Result<Output, Failure> {
    let mut sandbox = git.connected(Some(repository))?;
    sandbox.limit_files(max_bytes);
    let mut all = vec!["fetch", "--no-progress"];
    all.extend_from_slice(args);
    run(sandbox, &all).await
}

/// Whether `commit` does not descend from `previous`, if that can be known.
async fn is_rewritten(git: &Git<'_>, commit: &str, previous: &str) -> Option<bool> {
    init(git, HISTORY, commit).await.ok()?;
    let ancestors = history(git, commit, commit).await?;
    if ancestors.contains(previous) {
        return Some(false);
    }
    // A list that is shorter than the depth was not cut off by it.
    if ancestors.lines().count() < HISTORY_DEPTH {
        return Some(true);
    }
    let since_fork = history(git, previous, &format!("{previous}..{commit}")).await?;
    (since_fork.lines().count() < HISTORY_DEPTH).then_some(true)
}

/// Fetches the recent ancestors of `tip`, and lists the commits of `range`.
async fn history(git: &Git<'_>, tip: &str, range: &str) -> Option<String> {
    let depth = format!("--depth={HISTORY_DEPTH}");
    let args = [depth.as_str(), "--filter=tree:0", "origin", tip];
    download(git, HISTORY, HISTORY_BYTES, &args).await.ok().filter(Output::succeeded)?;
    let sandbox = git.local(HISTORY).ok()?;
    let listed = run(sandbox, &["rev-list", range]).await.ok()?;
    listed.succeeded().then(|| listed.text())
}
