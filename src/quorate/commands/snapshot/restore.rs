//! `snapshot restore`

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, ValueHint};
use quorate_base::{Clock, Rng};
use quorate_daemon::config::flags::ManagerRunArgs;
use quorate_daemon::config::manager::Loaded;
use quorate_daemon::node::detect;
use quorate_daemon::node::dir::NodeDir;
use quorate_daemon::{config, files};
use quorate_daemon_shared::plaintext;
use quorate_manager::ManagerConfig;
use quorate_pki::keyring::DataKey;
use quorate_raft::{Backup, RestoreTarget};

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print, say};
use crate::commands::cluster::{offline_key, recover};
use crate::render::recovery::{founded, founded_json};

const EXAMPLES: &str = "\
The manager must have no data. Jobs, tasks and nodes keep their IDs, and running tasks keep running. A backup of
an mTLS cluster becomes a node for cluster init, with the same --name and --data-dir, unless there is a
configuration file or --tls-dir. Otherwise, use the configuration and flags of manager run.

Examples:
  # Restore an mTLS cluster onto a new machine, before quorate cluster init
  quorate snapshot restore monday.backup --unlock-key-file unlock.key
  # Restore using a manager's configuration file
  quorate snapshot restore monday.backup -c /etc/quorate/manager.toml
  # Restore a single-manager cluster
  quorate snapshot restore monday.backup --name m1 --data-dir /var/lib/quorate";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RestoreArgs {
    /// Backup file, or a snapshot from a manager's data directory
    #[arg(value_hint = ValueHint::FilePath)]
    file: PathBuf,
    /// Restore even if managers of this cluster are running; they shut down and their state is discarded
    #[arg(long)]
    force: bool,
    /// File with the unlock key that was current when the snapshot was saved, or - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    unlock_key_file: Option<PathBuf>,
    #[command(flatten)]
    manager: ManagerRunArgs,
}

pub(super) async fn run(global: &Global, args: &RestoreArgs) -> Result<(), Failure> {
    let backup = Backup::read(&args.file).map_err(|error| super::unreadable(&error))?;
    let state = backup.state().clone();
    let (Loaded { mut config, tls, .. }, node) = target(global, &args.manager, state.authority().is_some())?;
    let authority = state.authority().filter(|_| plaintext(tls.mode).is_none());
    let key = data_key(global, args, &backup, authority.is_some())?;
    if let Some(authority) = authority {
        config.security = recover::trusting(&authority.root)?;
    }
    if !args.force {
        require_stopped(&backup, &config).await?;
    }
    let founder = RestoreTarget {
        path: config.data_dir.clone(),
        name: config.name.to_string(),
        advertised: quorate_raft::Advertised {
            api_addr: config.api.advertised(config.api.listen),
            agent_addr: config.agents.advertised(config.agents.listen),
            version: config.version,
            zone: config.zone,
        },
        addr: config.raft.advertised(config.raft.listen),
        managers: config.managers.into_iter().map(|(name, addr)| (name.to_string(), addr)).collect(),
    };
    let new = quorate_raft::restore(backup, founder, Clock::system().now(), &mut Rng::from_entropy()).await;
    let new = new.map_err(recover::refused)?;
    match &key {
        Some(key) => offline_key::store_key(key, &config.data_dir)?,
        None if state.keyring_in_use() => say("secrets stay locked until you run quorate cluster unlock"),
        None => {}
    }
    if let (Some(key), Some(_)) = (&key, authority) {
        quorate_manager::restore_identity(&state, key, &tls.dir, &new.manager).map_err(|why| {
            Failure::new(exit::ERROR, why)
                .hint(format!("fix the cause, empty {} and restore again", config.data_dir.display()))
        })?;
        give_to_owner(&tls.dir, &config.data_dir).map_err(files::cannot("change the owner of", &tls.dir))?;
    }
    match global.output() {
        Output::Name => print(&new.manager),
        output if output.is_document() => Printer::new(global).document(&founded_json(&new)),
        _ => print(&founded(
            &new,
            node.map(|node| node.command("cluster init")).as_deref(),
            authority.is_some(),
        )),
    }
}

/// The manager to restore, and its node unless it is one for `manager run`.
fn target(
    global: &Global,
    args: &ManagerRunArgs,
    has_ca: bool,
) -> Result<(Loaded, Option<NodeDir>), Failure> {
    let configured = !args.config.is_empty()
        || args.tls_dir.is_some()
        || Path::new(config::manager::DEFAULT_FILE).exists();
    if configured || !has_ca {
        return Ok((config::manager::load(args, config::environment(), global.security)?, None));
    }
    let node = NodeDir::locate(args.data_dir.as_deref().map(Path::new))?;
    if node.owner().is_some() {
        return Err(Failure::new(
            exit::CONFLICT,
            format!("the node in {} is running: stop it first", node.path().display()),
        ));
    }
    if node.record()?.is_some() {
        return Ok((node.config(&args.log)?.manager, Some(node)));
    }
    // The manager publishes its real addresses when it starts.
    let name = args.name.clone().map_or_else(|| detect::name().map(|name| name.to_string()), Ok)?;
    let [data_dir, tls_dir] = [node.manager(), node.tls()].map(|path| Some(path.display().to_string()));
    let args = ManagerRunArgs { name: Some(name), data_dir, tls_dir, ..args.clone() };
    let mut loaded = config::manager::load(&args, config::environment(), Some(quorate_pki::Mode::Mtls))?;
    loaded.config.managers.clear();
    Ok((loaded, Some(node)))
}

/// Decrypts the backup's data key, if it has one and the unlock key is given.
fn data_key(
    global: &Global,
    args: &RestoreArgs,
    backup: &Backup,
    required: bool,
) -> Result<Option<DataKey>, Failure> {
    match (backup.state().keyring(), &args.unlock_key_file) {
        (Some(stored), Some(file)) => offline_key::open_key(global, Some(file), &stored.wrapped).map(Some),
        _ if required => {
            Err(Failure::new(exit::USAGE, "the CA key and the secrets in this backup are encrypted")
                .hint("add --unlock-key-file FILE, with the key from cluster init or cluster unlock-key"))
        }
        _ => Ok(None),
    }
}

/// Checks the managers in the backup as well as the configured ones.
async fn require_stopped(backup: &Backup, config: &ManagerConfig) -> Result<(), Failure> {
    let listed = config.managers.iter().map(|(name, addr)| (addr.as_str(), name.as_str()));
    let joined = config.join.iter().map(|addr| (addr.as_str(), addr.as_str()));
    let known = backup.managers().map(|(name, addr)| (addr, name));
    let all: BTreeMap<&str, &str> = joined.chain(known).chain(listed).collect();
    let all = all.into_iter().map(|(addr, name)| (name, addr));
    let running =
        backup.still_running(all, &config.security).await.map_err(|why| recover::cannot_check_peers(&why))?;
    if running.is_empty() { Ok(()) } else { Err(still_there(&running)) }
}

/// Restoring starts a new epoch, which excludes the managers that are running.
fn still_there(running: &[&str]) -> Failure {
    let names = running.join(", ");
    let verb = if running.len() == 1 { "is running" } else { "are running" };
    Failure::new(exit::CONFLICT, format!("this backup's cluster is still up: {names} {verb}"))
        .hint("to replace a manager, start it with an empty data directory: it joins the others")
        .hint(
            "to roll back to the backup, stop the other managers first; --force shuts them down and discards their state",
        )
}

/// Gives a directory and its files the owner of `data_dir`. A restore often runs as root, unlike the manager.
fn give_to_owner(dir: &Path, data_dir: &Path) -> io::Result<()> {
    let uid = fs::metadata(data_dir)?.uid();
    let owner = nix::unistd::geteuid().is_root().then_some(uid);
    fs::read_dir(dir)?.try_for_each(|entry| lchown(entry?.path(), owner, None))?;
    lchown(dir, owner, None)
}
