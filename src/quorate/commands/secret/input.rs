//! Reads values and keys, which are never command-line arguments.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

use quorate_model::secret::MAX_VALUE_BYTES;
use quorate_pki::keyring::{KeyError, UnlockKey};
use quorate_pki::{Mode, Profile, Security};
use rustix::termios::{LocalModes, OptionalActions, QueueSelector, tcflush, tcgetattr, tcsetattr};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;

/// Reads a text that must not be empty from a file, standard input or a prompt.
pub(crate) fn read_text(context: &Context, file: Option<&Path>, what: &str) -> Result<String, Failure> {
    let bytes = read(&context.global, file, what)?;
    let text = String::from_utf8(bytes)
        .map_err(|_| Failure::new(exit::INVALID, format!("the {what} is not UTF-8 text")))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err(Failure::new(exit::INVALID, format!("the {what} is empty"))),
        text => Ok(text.to_owned()),
    }
}

/// Reads a file or standard input, up to one byte beyond the size limit. Without a file, a terminal is asked for one
/// hidden line.
pub(crate) fn read(global: &Global, file: Option<&Path>, what: &str) -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let limit = MAX_VALUE_BYTES as u64 + 1;
    let read = match file {
        Some(path) if path != Path::new("-") => {
            File::open(path).and_then(|file| file.take(limit).read_to_end(&mut value))
        }
        None if io::stdin().is_terminal() && global.no_input => {
            return Err(Failure::new(exit::USAGE, format!("the {what} is required, but --no-input is set")));
        }
        None if io::stdin().is_terminal() => {
            return prompt(what)
                .map_err(|error| Failure::new(exit::ERROR, format!("cannot read the {what}: {error}")));
        }
        _ => io::stdin().take(limit).read_to_end(&mut value),
    };
    // The path is left out: it may be the value itself, given by mistake.
    read.map(|_| value).map_err(|error| {
        Failure::new(exit::INVALID, format!("cannot read the file with the {what}: {error}"))
            .hint("give the path of a file, or - for standard input")
    })
}

fn prompt(what: &str) -> io::Result<Vec<u8>> {
    let stdin = io::stdin();
    let mut line = String::new();
    let normal = tcgetattr(&stdin)?;
    let mut hidden = normal.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(&stdin, OptionalActions::Now, &hidden)?;
    let read = write!(io::stderr(), "Enter the {what}: ").and_then(|()| stdin.read_line(&mut line));
    tcsetattr(&stdin, OptionalActions::Now, &normal)?;
    read?;
    // The rest of a paste must neither be dropped silently nor reach the shell.
    if rustix::io::ioctl_fionread(&stdin)? > 0 {
        tcflush(&stdin, QueueSelector::IFlush)?;
        return Err(io::Error::other("the prompt takes one line; use a file for more"));
    }
    Ok(line.trim_end_matches(['\r', '\n']).into())
}

pub(crate) fn unlock_key(global: &Global, file: Option<&Path>) -> Result<UnlockKey, Failure> {
    let text = read(global, file, "unlock key")?;
    String::from_utf8_lossy(&text)
        .parse()
        .map_err(|error: KeyError| Failure::new(exit::INVALID, error.to_string()))
}

/// Refuses to send anything confidential over a network in plain text.
pub(crate) fn require_private(context: &Context) -> Result<(), Failure> {
    let local = |address: &String| Security::PlaintextLoopback.dialer(Profile::Api, address).is_ok();
    match context.security.mode() {
        mode @ (Mode::PlaintextAnywhere | Mode::MtlsPermissive)
            if !context.client.managers().iter().all(local) =>
        {
            let text =
                format!("refusing to send a secret or key over the network in the security mode {mode}");
            Err(Failure::new(exit::INVALID, text)
                .hint("move the cluster to mTLS: see docs/operate/security.md"))
        }
        _ => Ok(()),
    }
}
