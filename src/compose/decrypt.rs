//! Decrypts files with the `sops` program. Plaintext passes only through a pipe.

mod age_only;
mod file;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, PoisonError};
use std::{env, fmt, thread};

pub(crate) use file::{Encrypted, Syntax};

use crate::Options;

/// An age secret key, as in `AGE-SECRET-KEY-1…`.
#[derive(Clone)]
pub struct AgeIdentity(String);

impl AgeIdentity {
    /// Wraps the key, so that debug output does not show it.
    #[must_use]
    pub fn new(key: impl Into<String>) -> Self {
        Self(key.into())
    }
}

impl fmt::Debug for AgeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AgeIdentity")
    }
}

/// The error for ciphertext that is not part of a file that can be decrypted.
pub(crate) fn refusal(what: &str) -> String {
    format!(
        "{what} is still encrypted by SOPS: only a whole .env, env_file or secret file is decrypted, with its key and \
         its sops metadata; add the value to one with `sops edit`"
    )
}

/// Why a file was not decrypted. The program's own messages are left out, because they can quote values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    NotInstalled,
    CannotRun(io::ErrorKind),
    NoUserKey,
    NotForIdentity,
    Altered,
    Malformed,
}

impl Failure {
    pub(crate) fn message(&self, file: &str) -> String {
        let why = match self {
            Self::NotInstalled => "the sops program is not installed: install it in a directory on the PATH",
            Self::CannotRun(kind) => &format!("sops could not be run ({kind}): check its installation"),
            Self::NoUserKey => {
                "none of your keys opens it: set SOPS_AGE_KEY_FILE, or run `sops decrypt` to see which keys it needs"
            }
            Self::NotForIdentity => {
                "it is not encrypted for the source's key: add the age recipient from `quorate source inspect` to \
                 .sops.yaml, and run `sops updatekeys`"
            }
            Self::Altered => {
                "it was changed after it was encrypted, and fails its integrity check (MAC): restore it, and change it \
                 only with `sops edit`"
            }
            Self::Malformed => {
                "its syntax or its sops metadata is damaged: restore it, or run `sops decrypt` to see what is wrong"
            }
        };
        format!("cannot decrypt the SOPS file {file}: {why}")
    }
}

type Outcome = Result<Vec<u8>, Failure>;

pub(crate) struct Decryptor {
    identity: Option<AgeIdentity>,
    /// Whether the files are someone else's, so that the keys of this machine are not for them.
    is_confined: bool,
    /// The caller's variables. Those of `.env` must not choose the program or its settings.
    environment: BTreeMap<String, String>,
    /// By ciphertext and output syntax. A project is converted several times, and a key may ask for a passphrase.
    outcomes: Mutex<BTreeMap<(String, Syntax), Outcome>>,
}

impl fmt::Debug for Decryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Decryptor")
    }
}

impl Decryptor {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            identity: options.age_identity.clone(),
            is_confined: options.root.is_some(),
            environment: options.environment.clone(),
            outcomes: Mutex::default(),
        }
    }

    pub(crate) fn decrypt(&self, file: &Encrypted<'_>, output: Syntax) -> Outcome {
        let mut outcomes = self.outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (file.source.text.clone(), output);
        outcomes.entry(key).or_insert_with(|| self.try_spellings(file, output)).clone()
    }

    fn try_spellings(&self, file: &Encrypted<'_>, output: Syntax) -> Outcome {
        let attempt = |text: &str| self.run(text, file.syntax, output);
        match attempt(&file.normalized()) {
            Err(Failure::Altered) => {
                file.other_spellings().iter().find_map(|text| attempt(text).ok()).ok_or(Failure::Altered)
            }
            outcome => outcome,
        }
    }

    fn run(&self, text: &str, input: Syntax, output: Syntax) -> Outcome {
        let mut command = Command::new(self.program().ok_or(Failure::NotInstalled)?);
        // A `.sops.yaml` can set the indentation, and a secret must not depend on where `up` runs.
        command.env_clear().args(["--config", "/dev/null"]);
        let text = match &self.identity {
            Some(identity) => {
                command.env("SOPS_AGE_KEY", &identity.0).current_dir("/");
                age_only::rewrite(text, input)?
            }
            None if self.is_confined => return Err(Failure::NotForIdentity),
            None => {
                command.envs(&self.environment);
                text.to_owned()
            }
        };
        command.args([
            "--decrypt",
            "--input-type",
            input.name(),
            "--output-type",
            output.name(),
            "/dev/stdin",
        ]);
        let result = pipe(&mut command, text.as_bytes()).map_err(|error| Failure::CannotRun(error.kind()))?;
        match result.status.code() {
            Some(0) => Ok(result.stdout),
            // The MAC or a value cannot be decrypted, or the MAC differs or is missing.
            Some(24 | 25 | 51 | 52) => Err(Failure::Altered),
            Some(128) if self.identity.is_some() => Err(Failure::NotForIdentity),
            Some(128) => Err(Failure::NoUserKey),
            Some(_) => Err(Failure::Malformed),
            None => Err(Failure::CannotRun(io::ErrorKind::Interrupted)),
        }
    }

    fn program(&self) -> Option<PathBuf> {
        let path = self.environment.get("PATH").map(OsString::from).or_else(|| env::var_os("PATH"))?;
        // A relative entry would find a program of the project.
        let directories = env::split_paths(&path).filter(|directory| directory.is_absolute());
        let mut programs = directories.map(|directory| directory.join("sops"));
        programs.find(|program| {
            program.metadata().is_ok_and(|found| found.is_file() && found.mode() & 0o111 != 0)
        })
    }
}

pub(crate) fn pipe(command: &mut Command, input: &[u8]) -> io::Result<Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let stdin = child.stdin.take();
    thread::scope(|scope| {
        // If the program stops reading, its exit code says why.
        scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(input)));
        child.wait_with_output()
    })
}
