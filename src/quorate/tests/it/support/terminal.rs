//! Runs a command in a pseudo-terminal.

use std::fs::File;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// A pseudo-terminal that receives no input.
pub(crate) struct Terminal {
    ours: File,
    child: Child,
    /// Output since the last match of [`Terminal::until`].
    seen: Vec<u8>,
}

impl Terminal {
    /// Starts `command` in a terminal of the given width.
    pub(crate) fn start(mut command: Command, columns: u16) -> Self {
        let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&ours).unwrap();
        unlockpt(&ours).unwrap();
        let size = Winsize { ws_row: 40, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&ours, size).unwrap();
        let path = ptsname(&ours, Vec::new()).unwrap().into_string().unwrap();
        let end = || Stdio::from(File::options().read(true).write(true).open(&path).unwrap());
        command.stdin(end()).stdout(end()).stderr(end());
        let child = command.spawn().unwrap();
        // `command` keeps the child's end open, which would prevent EOF.
        drop(command);
        Self { ours: ours.into(), child, seen: Vec::new() }
    }

    /// The process.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Reads on until `text` was written.
    pub(crate) fn until(&mut self, text: &str) {
        let mut part = [0; 4096];
        while !String::from_utf8_lossy(&self.seen).contains(text) {
            let count = self.ours.read(&mut part).unwrap_or(0);
            assert!(count > 0, "it ended before {text:?}: {}", String::from_utf8_lossy(&self.seen));
            self.seen.extend(&part[..count]);
        }
        self.seen.clear();
    }

    /// Waits for exit and returns the code and the output, with normalized line endings.
    pub(crate) fn end(mut self) -> (i32, String) {
        let mut text = std::mem::take(&mut self.seen);
        let mut part = [0; 4096];
        // Reading fails once the child's end is closed.
        while let Ok(count @ 1..) = self.ours.read(&mut part) {
            text.extend(&part[..count]);
        }
        let code = self.child.wait().unwrap().code().unwrap();
        (code, String::from_utf8(text).unwrap().replace("\r\n", "\n"))
    }
}
