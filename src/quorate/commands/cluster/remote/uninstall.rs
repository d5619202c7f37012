//! Runs the steps of `cluster uninstall` on another machine.

use serde_json::Value;

use super::machine::Machine;
use crate::cli::failure::Failure;
use crate::cli::global::Global;

pub(crate) struct Remote<'a>(Machine<'a>);

impl<'a> Remote<'a> {
    pub(crate) async fn connect(
        global: &'a Global,
        destination: &str,
        ssh_options: &[String],
    ) -> Result<Self, Failure> {
        Machine::connect(global, destination, ssh_options).await.map(Self)
    }

    pub(crate) fn host(&self) -> &str {
        self.0.host()
    }

    pub(crate) fn had_quorate(&self) -> bool {
        self.0.had_quorate()
    }

    /// Runs `cluster uninstall` there with `flags`, and returns what it printed.
    pub(crate) async fn step(&self, flags: &[String], input: &str) -> Result<Value, Failure> {
        let words = ["cluster", "uninstall"].into_iter().chain(flags.iter().map(String::as_str));
        let printed = self.0.quorate(&Vec::from_iter(words), input).await?;
        serde_json::from_str(&printed).map_err(|error| self.0.unexpected(&error))
    }

    /// Returns the script's standard output, or its standard error if it has failed.
    pub(crate) async fn script(
        &self,
        script: &str,
        arguments: &[&str],
    ) -> Result<Result<String, String>, Failure> {
        let printed = self.0.run_in_turn(script, arguments).await?;
        Ok(if printed.succeeded { Ok(printed.stdout) } else { Err(printed.stderr) })
    }
}
