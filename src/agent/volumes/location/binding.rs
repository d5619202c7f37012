//! Shows a directory of a synchronous disk at its location, by a bind mount.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_archive::mirror;
use quorate_runtime::Fault;
use quorate_wire::agent::DiskPart;

use crate::volumes::inventory::Held;
use crate::volumes::synchronous::{is_bound_at, run};
use crate::volumes::{Turn, Volumes, blocking};

impl Held {
    pub(in crate::volumes) fn is_bound(&self, part: &DiskPart) -> bool {
        is_bound_at(Path::new(&self.path), &part.directory)
    }
}

/// Creates a mount point of the right kind, and returns what to mount there.
fn prepare(data: PathBuf, path: &Path) -> io::Result<PathBuf> {
    let Some(file) = mirror::single_file(&data)? else {
        return fs::create_dir_all(path).map(|()| data);
    };
    if path.is_dir() {
        fs::remove_dir(path)?;
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::options().append(true).create(true).open(path).map(|_| file)
}

/// An empty directory counts as vacant, but an empty file would not.
fn remove_stand_in(path: &Path) -> io::Result<()> {
    let is_stand_in = fs::symlink_metadata(path).is_ok_and(|found| found.is_file() && found.len() == 0);
    if is_stand_in { fs::remove_file(path) } else { Ok(()) }
}

impl Volumes {
    /// Puts `data` at the location of a volume. The first time, it sets aside the node's own earlier data.
    pub(in crate::volumes) async fn bind(
        &self,
        turn: &Turn,
        held: &mut Held,
        part: &DiskPart,
        data: PathBuf,
    ) -> Result<(), Fault> {
        if !held.at_location {
            let path = self.clear_location(turn, held).await?;
            held.path = path.to_string_lossy().into_owned();
            held.at_location = true;
            // Before the mount, which a restarted agent would otherwise take for somebody else's data.
            self.record(turn, held).await?;
        }
        if held.is_bound(part) {
            return Ok(());
        }
        let path = PathBuf::from(&held.path);
        let point = path.clone();
        let source = blocking(turn, move || prepare(data, &point)).await?;
        run("mount --bind", &[&source, &path])
            .await
            .map(drop)
            .map_err(|failure| Fault::unavailable(failure.message))
    }

    /// Leaves the location of a volume vacant. Containers that have it mounted keep it.
    pub(in crate::volumes) async fn unbind(
        &self,
        turn: &Turn,
        held: &mut Held,
        part: &DiskPart,
    ) -> Result<(), Fault> {
        if !held.at_location {
            return Ok(());
        }
        let path = PathBuf::from(&held.path);
        if held.is_bound(part) {
            run("umount --lazy", &[&path]).await.map_err(|failure| Fault::unavailable(failure.message))?;
        }
        blocking(turn, move || remove_stand_in(&path)).await?;
        held.at_location = false;
        held.path.clear();
        self.record(turn, held).await
    }

    /// Fails if a copy could not take the place of its location.
    pub(in crate::volumes) async fn require_place(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        let site = self.site(turn, &held.volume.location).await?;
        self.require_place_at(turn, held, &site).await
    }
}
