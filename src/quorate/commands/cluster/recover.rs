//! `cluster recover`: offline recovery from a permanent loss of quorum.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use quorate_base::{Clock, Rng};
use quorate_daemon_shared::plaintext;
use quorate_pki::{EndpointError, Mode, Security, Tls};
use quorate_raft::{OfflineStore, RecoveryError, Voter};
use quorate_storage::{OpenError, StorageError};
use serde_json::Value;

use crate::cli::connection;
use crate::cli::contexts_file::Contexts;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::output::Output;
use crate::cli::print::{Printer, confirm, print};
use crate::render::recovery::{Findings, founded, founded_json};

const EXAMPLES: &str = "\
Use this only if a majority of managers is permanently lost; see docs/operate/quorum-lost.md.
Nothing is changed until you confirm. TMPDIR needs enough space for a copy of the logs.

Examples:
  # Recover from the surviving manager's data
  quorate cluster recover --data-dir /var/lib/quorate
  # Compare two directories without changing them
  quorate cluster recover --data-dir /var/lib/quorate --data-dir /mnt/m2 --dry-run";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RecoverArgs {
    /// Data directory of a stopped manager, or a copy; repeatable. Only the most up-to-date one is modified
    #[arg(long = "data-dir", value_name = "DIR", required = true, value_hint = ValueHint::DirPath)]
    data_dirs: Vec<PathBuf>,
    /// Recover even if a quorum is running, discarding its state
    #[arg(long)]
    force: bool,
    /// Inspect the directories without changing them
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(global: &Global, args: &RecoverArgs) -> Result<(), Failure> {
    let (mut all, unusable) = inspect_all(args)?;
    // The first directory wins a tie.
    let rank = |(at, one): &(usize, &OfflineStore)| (one.rank(), Reverse(*at));
    let Some(best) = all.iter().enumerate().max_by_key(rank).map(|(at, _)| at) else {
        let mut failure = Failure::new(exit::INVALID, "none of the data directories can be used");
        for (_, why) in unusable {
            failure = failure.detail(why);
        }
        return Err(failure);
    };
    if let Some(other) = all.iter().find(|one| one.cluster != all[best].cluster) {
        let one = all[best].path.display();
        let two = other.path.display();
        return Err(Failure::new(exit::INVALID, format!("{one} and {two} belong to different clusters"))
            .hint("pass data directories from a single cluster"));
    }
    let security = peer_security(global, &all[best])?;
    let (answering, leader) = tokio::join!(all[best].answering(&security), all[best].leader(&security));
    let (answering, leader) = match (answering, leader) {
        (Ok(answering), Ok(leader)) => (answering, leader),
        (Err(_), _) | (_, Err(_)) if args.force => (Vec::new(), None),
        (Err(why), _) | (_, Err(why)) => return Err(cannot_check_peers(&why)),
    };
    if let Some(still_available) = still_available(&answering, leader, &all[best]).filter(|_| !args.force) {
        let mut failure = Failure::new(exit::CONFLICT, still_available);
        for one in answering {
            failure = failure.detail(format!("{} is running at {}", one.name, one.addr));
        }
        return Err(failure
            .hint("start the missing manager, with an empty data directory if its data is lost")
            .hint("--force discards the state of the running managers"));
    }
    let findings = Findings { best: &all[best], all: &all, unusable: &unusable, answering: &answering };
    let printer = Printer::new(global);
    let document = global.output().is_document().then(|| findings.to_json());
    if document.is_none() && global.output() != Output::Name {
        let table = findings.to_text(&printer.layout(&ListArgs::default()));
        print(&table.map_err(|why| Failure::new(exit::ERROR, why))?)?;
    }
    if args.dry_run {
        return document.iter().try_for_each(|found| printer.document(found));
    }
    if all[best].is_unused() {
        document.iter().try_for_each(|found| printer.document(found))?;
        return Err(already_recovered(&all[best]));
    }
    let question =
        format!("Recover the cluster from the data of {}, initially as the only voter?", all[best].manager);
    if let Err(no) = confirm(global, &question) {
        document.iter().try_for_each(|found| printer.document(found))?;
        return Err(no);
    }
    let known = |of: fn(&OfflineStore) -> u64| all.iter().map(of).max().unwrap_or_default();
    let newest =
        (quorate_model::Epoch(known(|one| one.epoch.0)), quorate_model::Term(known(|one| one.term.0)));
    let chosen = all.swap_remove(best);
    let new = quorate_raft::recover(chosen, newest, Clock::system().now(), &mut Rng::from_entropy()).await;
    let new = new.map_err(refused)?;
    match document {
        Some(mut found) => {
            if let Value::Object(fields) = &mut found {
                fields.insert("began".to_owned(), founded_json(&new));
            }
            printer.document(&found)
        }
        None if global.output() == Output::Name => print(&new.manager),
        None => print(&format!("\n{}", founded(&new, None, security.tls().is_some()))),
    }
}

/// The transport for checking the other managers. The context's credentials are not accepted on the Raft port.
fn peer_security(global: &Global, store: &OfflineStore) -> Result<Security, Failure> {
    if let Some(given) = global.security.and_then(plaintext) {
        return Ok(given);
    }
    let Some(root) = store.state().ok().and_then(|state| Some(state.authority()?.root.clone())) else {
        let saved = connection::security(&connection::overridden(
            global,
            Contexts::load()?.choose(global.context.as_deref())?,
        )?)?;
        return Ok(plaintext(saved.mode()).unwrap_or_default());
    };
    let mut identities =
        ["tls", "../tls"].into_iter().filter_map(|dir| Mode::Mtls.load(&store.path.join(dir)).ok());
    let own = identities.find(|security| security.tls().is_some_and(|tls| tls.roots().contains(&root)));
    own.map_or_else(|| trusting(&root), Ok)
}

/// A transport without credentials that recognizes the managers of the CA `root`.
pub(crate) fn trusting(root: &str) -> Result<Security, Failure> {
    Tls::client(Some(root), None)
        .map(Security::Tls)
        .map_err(|error| Failure::new(exit::INVALID, error.to_string()))
}

/// Other managers could not be checked, and continuing would shut down any that are running.
pub(crate) fn cannot_check_peers(why: &EndpointError) -> Failure {
    Failure::new(exit::INVALID, format!("cannot check whether other managers are running: {why}"))
        .hint("use the same security mode as the managers: --security plaintext-anywhere")
        .hint("--force skips the check; any running managers will shut down")
}

/// Explains why recovery is unnecessary, if it is. Membership may have changed since the directory was written.
fn still_available(answering: &[Voter], leader: Option<String>, best: &OfflineStore) -> Option<String> {
    let run = answering.len();
    let voters = best.voters.len();
    if run >= best.quorum() {
        return Some(format!("the cluster still has quorum: {run} of {voters} managers are running"));
    }
    leader.map(|leader| format!("the cluster has a leader: {leader}"))
}

/// A second recovery would hide the first one's report of missing writes.
fn already_recovered(one: &OfflineStore) -> Failure {
    let text = format!("{} was already recovered or restored: nothing was changed", one.manager);
    let failure = Failure::new(exit::CONFLICT, text).hint(format!("start {}", one.manager));
    match one.replaced() {
        Some(old) => failure
            .hint(format!("to redo the recovery, pass its previous data: --data-dir {}", old.display())),
        None => failure,
    }
}

/// A data directory that cannot be used, and why.
type Unusable = (String, String);

/// Reads all directories and separates usable from unusable ones. Fails if one is locked or temporarily
/// unreadable, because it may hold the newest data.
fn inspect_all(args: &RecoverArgs) -> Result<(Vec<OfflineStore>, Vec<Unusable>), Failure> {
    let mut found = Vec::new();
    let mut unusable = Vec::new();
    for path in &args.data_dirs {
        match OfflineStore::open(&manager_dir(path)) {
            Ok(store) => found.push(store),
            Err(error @ RecoveryError::Open(OpenError::Locked { .. })) => return Err(refused(error)),
            Err(RecoveryError::Storage(error) | RecoveryError::Open(OpenError::Storage(error)))
                if !error.is_damage() =>
            {
                return Err(unread(path, &error));
            }
            Err(error) => unusable.push((path.display().to_string(), why_unusable(&error))),
        }
    }
    Ok((found, unusable))
}

/// The manager's data directory within a node's directory, or else `path` itself.
pub(super) fn manager_dir(path: &Path) -> PathBuf {
    let inner = path.join("manager");
    if quorate_pki::is_enrolled(&path.join("tls")) && inner.is_dir() { inner } else { path.to_owned() }
}

/// A transient read error must not cause an older directory to be chosen.
fn unread(path: &Path, error: &StorageError) -> Failure {
    let text = format!("{} could not be read: {error}; nothing was changed", path.display());
    Failure::new(exit::ERROR, text)
        .hint("logs are copied to a temporary directory: set TMPDIR to one with enough space")
        .hint("or omit this directory and recover without its data")
}

/// Flags that select the quarantined stores of a data directory.
fn quarantined(path: &Path) -> Vec<String> {
    let aside = std::fs::read_dir(path.join("quarantine")).into_iter().flatten().flatten();
    let stores = aside.map(|entry| entry.path()).filter(|store| store.join("header").exists());
    let mut stores: Vec<String> = stores.map(|store| format!("--data-dir {}", store.display())).collect();
    stores.sort();
    stores
}

/// Describes an error without the advice meant for a starting manager.
fn why_unusable(error: &RecoveryError) -> String {
    match error {
        RecoveryError::NothingThere { path } if !quarantined(path).is_empty() => {
            let stores = quarantined(path).join(" ");
            format!("its store was damaged and quarantined; pass the quarantined copy: {stores}")
        }
        RecoveryError::Open(OpenError::DamagedHeader { path, reason }) => {
            format!("the file {} is damaged: {reason}", path.join("header").display())
        }
        RecoveryError::Open(OpenError::NotOurs { path }) => {
            format!("{} is not a Quorate data directory: it has no file \"header\"", path.display())
        }
        error => error.to_string(),
    }
}

/// Converts a recovery or restore error, adding a hint.
pub(crate) fn refused(error: RecoveryError) -> Failure {
    let (exit, hint) = match &error {
        RecoveryError::Open(OpenError::NotEmpty { .. }) => (exit::CONFLICT, ""),
        RecoveryError::Open(OpenError::Locked { .. }) => (exit::CONFLICT, "nothing was changed"),
        RecoveryError::Storage(error) => return crate::commands::snapshot::unreadable(error),
        RecoveryError::Open(_) => (exit::ERROR, ""),
        RecoveryError::NothingThere { .. } | RecoveryError::Unreadable { .. } | RecoveryError::NotFormed => {
            (exit::INVALID, "")
        }
    };
    let failure = Failure::new(exit, error.to_string());
    if hint.is_empty() { failure } else { failure.hint(hint) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantined_stores_are_suggested() {
        let dir = tempfile::tempdir().unwrap();
        let nothing = || RecoveryError::NothingThere { path: dir.path().to_owned() };
        assert!(why_unusable(&nothing()).contains("contains no cluster data"));
        let aside = dir.path().join("quarantine/0123-0");
        std::fs::create_dir_all(&aside).unwrap();
        std::fs::write(aside.join("header"), "").unwrap();
        assert!(why_unusable(&nothing()).ends_with(&format!("--data-dir {}", aside.display())));
    }
}
