//! The agent's side of a pseudo-terminal.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;

use nix::unistd::{Gid, Uid, fchown};
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::unix::AsyncFd;

/// Ctrl-D.
const END_OF_INPUT: &[u8] = &[4];

/// A pseudo-terminal master. Dropping it hangs up the command's session.
#[derive(Debug)]
pub(super) struct Terminal(AsyncFd<File>);

impl Terminal {
    /// Opens a terminal and also returns the command's side, owned by `user`.
    pub(super) fn open(rows: u32, columns: u32, user: Option<(u32, u32)>) -> io::Result<(Self, OwnedFd)> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let ours = openpt(flags)?;
        grantpt(&ours)?;
        unlockpt(&ours)?;
        let theirs = ioctl_tiocgptpeer(&ours, flags)?;
        if let Some((uid, gid)) = user {
            fchown(&theirs, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
        }
        rustix::io::ioctl_fionbio(&ours, true)?;
        let terminal = Self(watched(File::from(ours))?);
        let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
        if rows > 0 && columns > 0 {
            terminal.resize(cells(rows), cells(columns));
        }
        Ok((terminal, theirs))
    }

    /// Reads output. Returns 0 once the other side is closed.
    pub(super) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let mut ready = self.0.readable().await?;
            if let Ok(read) = ready.try_io(|file| file.get_ref().read(buffer)) {
                // The kernel reports a closed peer as EIO.
                return if read.as_ref().is_err_and(is_hung_up) { Ok(0) } else { read };
            }
        }
    }

    /// Writes input.
    pub(super) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let mut ready = self.0.writable().await?;
            if let Ok(written) = ready.try_io(|file| file.get_ref().write(bytes)) {
                bytes = bytes.get(written?..).unwrap_or_default();
            }
        }
        Ok(())
    }

    /// Sends Ctrl-D. A program in raw mode receives it as a key.
    pub(super) async fn end_input(&self) -> io::Result<()> {
        self.write_all(END_OF_INPUT).await
    }

    /// Sets the window size.
    pub(super) fn resize(&self, rows: u16, columns: u16) {
        let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // The terminal is still usable if this fails.
        let _ = tcsetwinsize(self.0.get_ref(), size);
    }
}

#[expect(deprecated, reason = "the replacement is unsafe, and the owned file keeps its descriptor valid")]
fn watched(file: File) -> io::Result<AsyncFd<File>> {
    AsyncFd::new(file)
}

fn is_hung_up(error: &io::Error) -> bool {
    error.raw_os_error() == Some(nix::errno::Errno::EIO as i32)
}
