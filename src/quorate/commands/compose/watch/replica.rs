//! Changes the files of one running container.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use quorate_client::{Exec, Input};
use quorate_compose::WatchCommand;
use quorate_wire::api::{ExecStart, FileLocation, UploadStart, exec_request, exec_response};
use quorate_wire::common::FileOwner;
use quorate_wire::status::Reason;
use tempfile::NamedTempFile;

use super::tree::{Change, Kind, is_gone, metadata};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::task::exec::execute;
use crate::render::stack::container::Container;
use crate::render::words::printable;
use crate::transfer::{self, Sink, Source, TransferArgs, warn};

/// The most bytes of paths in one command, which is well below the API's limit.
const MAX_ARGUMENT_BYTES: usize = 32 << 10;
/// How much of a helper program's output is kept.
const MAX_OUTPUT_BYTES: usize = 1 << 10;

/// A watched path, and its place in the containers.
#[derive(Clone, Copy)]
pub(super) struct Mapping<'a> {
    pub(super) root: &'a Path,
    pub(super) target: &'a Path,
}

impl Mapping<'_> {
    fn remote(self, local: &Path) -> PathBuf {
        self.target.iter().chain(local.strip_prefix(self.root).unwrap_or(local)).collect()
    }
}

pub(super) struct Replica<'a> {
    pub(super) context: &'a Context,
    pub(super) container: &'a Container,
}

impl Replica<'_> {
    /// Applies changes that are ordered by path. Repeating it does no harm.
    pub(super) async fn sync(
        &self,
        mapping: Mapping<'_>,
        changes: &[(PathBuf, Change)],
    ) -> Result<(), Failure> {
        self.remove(mapping, changes, Kind::File).await?;
        self.remove(mapping, changes, Kind::Directory).await?;
        let paths: Vec<&Path> = changes
            .iter()
            .filter(|(_, change)| change.after.is_some())
            .map(|(path, _)| path.as_path())
            .collect();
        if paths.is_empty() {
            return Ok(());
        }
        let owner = self.user().await?;
        // The node follows links in the destination but not in the archive, so the deepest directory that exists is best.
        let mut outcome = Ok(());
        for base in mapping.target.ancestors().skip(usize::from(!mapping.root.is_dir())) {
            let Some(archive) = self.pack(mapping, &paths, base, owner)? else { return Ok(()) };
            outcome = Box::pin(self.upload(archive.path(), base)).await;
            if !outcome.as_ref().is_err_and(|failure| failure.exit == exit::NOT_FOUND) {
                break;
            }
        }
        match outcome {
            // An agent without root, as `quorate dev` often is, cannot reach the files itself.
            Err(failure) if failure.exit == Reason::TransferFailed.exit_code() => {
                let Some(archive) = self.pack(mapping, &paths, Path::new("/"), owner)? else { return Ok(()) };
                let start = self.as_root(["tar", "-x", "-f", "-", "-C", "/"].map(str::to_owned).to_vec());
                let (has_succeeded, output) = self.capture(start, Some(archive.path())).await?;
                if has_succeeded { Ok(()) } else { Err(failure.detail(printable(output.trim()))) }
            }
            outcome => outcome,
        }
    }

    /// Runs the command of `sync+exec`, and shows its output.
    pub(super) async fn run(&self, command: &WatchCommand) -> Result<(), Failure> {
        let WatchCommand { command, user, working_dir: workdir, environment, privileged } = command.clone();
        let start = ExecStart {
            user,
            workdir,
            env: environment.into_iter().collect(),
            privileged,
            ..self.start(command)
        };
        match execute(self.context, start).await {
            Err(Failure { quiet: true, exit: code, .. }) => Err(Failure::new(
                exit::FAILED,
                format!("the command in {} exited with {code}", self.container.name()),
            )),
            outcome => outcome,
        }
    }

    /// Nothing is removed recursively, so a directory stays if the container has files of its own in it.
    async fn remove(
        &self,
        mapping: Mapping<'_>,
        changes: &[(PathBuf, Change)],
        kind: Kind,
    ) -> Result<(), Failure> {
        let program: &[&str] = if kind == Kind::File { &["rm", "-f"] } else { &["rmdir"] };
        // The target may be the program's working directory.
        let is_kept = |path: &Path| kind == Kind::Directory && path == mapping.root;
        let removed =
            changes.iter().rev().filter(|(path, change)| change.before == Some(kind) && !is_kept(path));
        let paths: Vec<String> =
            removed.map(|(path, _)| mapping.remote(path).display().to_string()).collect();
        let longest = paths.iter().map(String::len).max().unwrap_or(1);
        for chunk in paths.chunks((MAX_ARGUMENT_BYTES / longest).max(1)) {
            let command =
                program.iter().map(|word| (*word).to_owned()).chain(chunk.iter().cloned()).collect();
            let (has_succeeded, output) = self.capture(self.as_root(command), None).await?;
            if !has_succeeded && kind == Kind::File {
                warn(
                    self.context,
                    &format!("deleted files remain in {}: {}", self.container.name(), output.trim()),
                );
            }
        }
        Ok(())
    }

    /// The container's user, who must be able to read the copies. `None` if the image has no `id` program.
    async fn user(&self) -> Result<Option<FileOwner>, Failure> {
        let (_, output) = self.capture(self.start(vec!["id".to_owned()]), None).await?;
        let number = |key: &str| {
            output.split_once(key)?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u32>().ok()
        };
        Ok(number("uid=").zip(number("gid=")).map(|(uid, gid)| FileOwner { uid, gid }))
    }

    /// An archive whose names start at the container's directory `base`, or `None` if it would be empty.
    fn pack(
        &self,
        mapping: Mapping<'_>,
        paths: &[&Path],
        base: &Path,
        owner: Option<FileOwner>,
    ) -> Result<Option<NamedTempFile>, Failure> {
        let failed =
            |error: io::Error| Failure::new(exit::ERROR, format!("cannot pack the changes: {error}"));
        let file = NamedTempFile::new().map_err(failed)?;
        let mut archive = tar::Builder::new(file.as_file());
        let mut has_entries = false;
        for path in paths {
            let remote = mapping.remote(path);
            let Some(name) = remote.strip_prefix(base).ok().filter(|_| remote != base) else { continue };
            match append(&mut archive, mapping.root, path, name, owner) {
                Ok(()) => has_entries = true,
                // The next scan finds it deleted.
                Err(error) if is_gone(&error) => {}
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    warn(self.context, &format!("{} is not copied: {error}", path.display()));
                }
                Err(error) => return Err(failed(error)),
            }
        }
        archive.into_inner().map_err(failed)?;
        Ok(has_entries.then_some(file))
    }

    async fn upload(&self, archive: &Path, base: &Path) -> Result<(), Failure> {
        let destination = FileLocation {
            task: self.container.task.id.clone(),
            container: self.container.guest.clone(),
            // Without the dot, a missing directory would become the archive's first entry.
            path: base.join(".").display().to_string(),
            ..FileLocation::default()
        };
        let source = Source::archive(Some(archive)).await?;
        let start = UploadStart { destination: Some(destination), ..UploadStart::default() };
        let sink = Sink::Cluster(Box::new(self.context.client.upload_files(start).await?));
        Box::pin(transfer::run(self.context, &TransferArgs { limit_rate: None }, source, sink))
            .await
            .map(drop)
    }

    fn start(&self, command: Vec<String>) -> ExecStart {
        ExecStart {
            task: self.container.task.id.clone(),
            container: self.container.guest.clone(),
            command,
            ..ExecStart::default()
        }
    }

    /// The image's files usually belong to root.
    fn as_root(&self, command: Vec<String>) -> ExecStart {
        ExecStart { user: "0".to_owned(), ..self.start(command) }
    }

    /// Whether a command succeeds, and the start of its output. `input` is a local file.
    async fn capture(&self, start: ExecStart, input: Option<&Path>) -> Result<(bool, String), Failure> {
        let exec = self.context.client.exec(ExecStart { stdin: input.is_some(), ..start }).await?;
        let Some(path) = input else { return collect(exec).await };
        let stdin = exec.input();
        tokio::select! {
            outcome = collect(exec) => outcome,
            Err(error) = send(path, &stdin) => Err(Failure::new(exit::ERROR, format!("cannot read {}: {error}", path.display()))),
        }
    }
}

async fn collect(mut exec: Exec) -> Result<(bool, String), Failure> {
    let mut output: Vec<u8> = Vec::new();
    let mut has_succeeded = false;
    while let Some(body) = exec.next().await? {
        match body {
            exec_response::Body::Stdout(bytes) | exec_response::Body::Stderr(bytes) => output.extend(bytes),
            exec_response::Body::ExitCode(code) => has_succeeded = code == 0,
            exec_response::Body::Started(_) => {}
        }
        output.truncate(MAX_OUTPUT_BYTES);
    }
    Ok((has_succeeded, String::from_utf8_lossy(&output).into_owned()))
}

async fn send(path: &Path, stdin: &Input) -> io::Result<()> {
    let mut file = BufReader::new(File::open(path)?);
    loop {
        let chunk = file.fill_buf()?.to_vec();
        file.consume(chunk.len());
        if chunk.is_empty() || !stdin.say(exec_request::Body::Stdin(chunk.into())).await {
            stdin.say(exec_request::Body::StdinClosed(true)).await;
            return Ok(());
        }
    }
}

fn append(
    archive: &mut tar::Builder<&File>,
    root: &Path,
    path: &Path,
    name: &Path,
    owner: Option<FileOwner>,
) -> io::Result<()> {
    let metadata = metadata(root, path)?;
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&metadata);
    if let Some(FileOwner { uid, gid }) = owner {
        header.set_uid(uid.into());
        header.set_gid(gid.into());
    }
    if metadata.is_symlink() {
        return archive.append_link(&mut header, name, fs::read_link(path)?);
    }
    if !metadata.is_file() {
        return archive.append_data(&mut header, name, io::empty());
    }
    let mut content = File::open(path)?;
    // This writer sets the size afterwards, so a file that is being saved cannot corrupt the archive.
    let mut entry = archive.append_writer(&mut header, name)?;
    io::copy(&mut content, &mut entry)?;
    entry.finish()
}
