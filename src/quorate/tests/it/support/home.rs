//! An isolated home and working directory for running the executable.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

pub(crate) struct Home(tempfile::TempDir);

impl Home {
    pub(crate) fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        std::fs::create_dir(home.path("tmp")).unwrap();
        home
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// A shell command with `quorate` on its path and no Docker engine.
    pub(crate) fn command(&self, line: &str) -> Command {
        let bin = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("exec {line}")).current_dir(&self.0).stdin(Stdio::null()).env_clear();
        command.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
        command.env("HOME", self.0.path()).env("TMPDIR", self.path("tmp"));
        command.env("QUORATE_LOOKUP_TIMEOUT", "20s");
        // These nodes share the machine's network namespace, whose routes and firewall must stay untouched.
        command.env("QUORATE_NETWORK", "off");
        command.env("DOCKER_HOST", format!("unix://{}", self.path("missing.sock").display()));
        command
    }

    /// Checks the exit code and returns standard output and standard error.
    pub(crate) fn exits(&self, code: i32, line: &str) -> (String, String) {
        let output = self.command(line).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(output.status.code(), Some(code), "{line}\n{out}{err}");
        (out, err)
    }

    pub(crate) fn ok(&self, line: &str) -> String {
        self.exits(0, line).0
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(line)).unwrap()
    }

    pub(crate) fn fails(&self, code: i32, line: &str, message: &str) {
        let (_, err) = self.exits(code, line);
        assert!(err.contains(message), "{line}\n{err}");
    }
}
