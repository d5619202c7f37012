//! `snapshot`: backups of the whole cluster.

#[cfg(feature = "server")]
mod restore;

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{Subcommand, ValueHint};
use quorate_base::{ClusterId, Timestamp, durable};
use quorate_snapshot::BackupFile;
use quorate_storage::StorageError;
use quorate_wire::api::SaveSnapshotRequest;

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print};
use crate::cli::with_client;
use crate::render::backup::Contents;

const SAVE_EXAMPLES: &str = "\
Examples:
  # Back up the cluster
  quorate snapshot save monday.backup";

const INSPECT_EXAMPLES: &str = "\
Examples:
  # Verify a backup
  quorate snapshot inspect monday.backup";

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save and verify a backup of the cluster state
    #[command(alias = "create", after_help = SAVE_EXAMPLES)]
    Save {
        /// Output file; an existing backup of the same cluster is replaced atomically [default:
        /// quorate-TIME.backup]
        #[arg(value_hint = ValueHint::FilePath)]
        file: Option<PathBuf>,
    },
    /// Verify a backup and show its contents (offline)
    #[command(after_help = INSPECT_EXAMPLES)]
    Inspect {
        /// Backup file, or a snapshot from a manager's data directory
        #[arg(value_hint = ValueHint::FilePath)]
        file: PathBuf,
    },
    /// Create a manager's data directory from a backup (offline)
    #[cfg(feature = "server")]
    Restore(Box<restore::RestoreArgs>),
}

/// Deletes a partial file on drop.
struct Unfinished<'a>(&'a Path);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        // The file no longer exists after a successful rename.
        let _ = fs::remove_file(self.0);
    }
}

pub(super) async fn save(context: &Context, file: Option<PathBuf>) -> Result<(), Failure> {
    let path = file.unwrap_or_else(|| timestamped("quorate-", context.now()));
    let backup = download(context, &path).await?;
    show(&context.printer, &context.global, &backup, &path)
}

/// Saves a backup, which gets the name `path` only once it is verified.
pub(super) async fn download(context: &Context, path: &Path) -> Result<BackupFile, Failure> {
    let failed = |error: io::Error| {
        Failure::new(exit::ERROR, format!("{}: cannot be written: {error}", path.display()))
            .hint("choose another file: quorate snapshot save FILE")
    };
    let mut name = path.as_os_str().to_owned();
    name.push(".part");
    let part = PathBuf::from(name);
    let mut saving = context.client.save_snapshot(SaveSnapshotRequest { read: context.read() }).await?;
    // Job specs may contain secrets, and a leftover file would keep its permissions.
    drop(Unfinished(&part));
    let open = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part);
    let mut out = open.map_err(failed)?;
    let _unfinished = Unfinished(&part);
    while let Some(bytes) = saving.next().await? {
        out.write_all(&bytes).map_err(failed)?;
    }
    out.sync_all().map_err(failed)?;
    let backup = read(&part)?;
    if let Some(other) = other_cluster(path, &backup) {
        let text =
            format!("{} is a backup of another cluster, {other}: refusing to overwrite it", path.display());
        return Err(Failure::new(exit::CONFLICT, text)
            .hint("check that --manager or the context points to the right cluster: quorate cluster status")
            .hint("or choose another file: quorate snapshot save FILE"));
    }
    fs::rename(&part, path).and_then(|()| durable::sync_directory(dir(path))).map_err(failed)?;
    Ok(backup)
}

/// The cluster ID of the backup at `path`, if it differs from that of `new`. Guards against overwriting a backup
/// after connecting to the wrong cluster.
fn other_cluster(path: &Path, new: &BackupFile) -> Option<ClusterId> {
    let old = BackupFile::read(path).ok()?.state.cluster();
    old.filter(|_| old != new.state.cluster())
}

/// A timestamped name in the current directory.
pub(super) fn timestamped(prefix: &str, now: Timestamp) -> PathBuf {
    let time: String = now.to_string().chars().filter(|c| *c != ':').collect();
    PathBuf::from(format!("{prefix}{time}.backup"))
}

fn dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.is_empty()).unwrap_or(Path::new("."))
}

fn read(path: &Path) -> Result<BackupFile, Failure> {
    BackupFile::read(path).map_err(|error| unreadable(&error))
}

/// Converts the error of reading a backup, adding a hint.
pub(super) fn unreadable(error: &StorageError) -> Failure {
    if error.is_damage() {
        return Failure::new(exit::INVALID, error.to_string())
            .hint("use a different backup; verify it with quorate snapshot inspect FILE");
    }
    Failure::new(exit::ERROR, error.to_string())
}

pub(super) fn inspect(global: &Global, path: &Path) -> Result<(), Failure> {
    show(&Printer::new(global), global, &read(path)?, path)
}

fn show(printer: &Printer, global: &Global, backup: &BackupFile, path: &Path) -> Result<(), Failure> {
    let bytes = fs::metadata(path).map_or(0, |meta| meta.len());
    let contents = Contents::of(backup, path, bytes);
    match global.output() {
        Output::Name => print(&contents.file),
        output if output.is_document() => printer.document(&contents),
        _ => print(&format!("{}\n{}", contents.to_text(), contents.file)),
    }
}

pub(super) fn dispatch(global: Global, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save { file } => with_client(global, file, save),
        SnapshotCommand::Inspect { file } => inspect(&global, &file),
        #[cfg(feature = "server")]
        SnapshotCommand::Restore(args) => crate::cli::runtime()?.block_on(restore::run(&global, &args)),
    }
}
