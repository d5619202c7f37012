//! What `compose config` shows of a project.

use std::collections::{BTreeMap, BTreeSet};

use quorate_jobfile::document::{Problem, Problems};

use crate::load::{discover, dotenv};
use crate::report::Report;
use crate::{Options, Project, Sources};

impl Project {
    /// What [`resolve`](crate::resolve) returns, without reading the files again.
    #[must_use]
    pub fn resolved(&self) -> serde_json::Value {
        self.input.as_ref().map(|input| input.model.to_json()).unwrap_or_default()
    }

    /// What it was loaded from.
    #[must_use]
    pub fn sources(&self) -> Option<&Sources> {
        self.input.as_ref().map(|input| &input.report.sources)
    }

    /// The variables that its files use, and that are empty or not set.
    #[must_use]
    pub fn empty_variables(&self) -> BTreeSet<String> {
        self.input.as_ref().map(|input| input.report.empty_variables.clone()).unwrap_or_default()
    }

    /// The profiles of all services, whether or not they are enabled.
    #[must_use]
    pub fn profiles(&self) -> BTreeSet<String> {
        let services = self.input.iter().flat_map(|input| input.model.root.at("services").children());
        services.flat_map(|service| service.at("profiles").strings()).collect()
    }
}

/// The variables with which the project is interpolated.
///
/// # Errors
/// There is no readable Compose file, or a file of variables is malformed.
pub fn variables(options: &Options) -> Result<BTreeMap<String, String>, Problems> {
    Ok(discover::input(options, None, &options.access(true), &mut Report::default())?.environment)
}

/// The variables of a text in the syntax of `.env`.
///
/// # Errors
/// It is malformed or encrypted, or a value would lose a part.
pub fn read_variables(file_name: &str, text: &str) -> Result<BTreeMap<String, String>, Problems> {
    let mut report = Report::default();
    let mut values = BTreeMap::new();
    dotenv::parse(&crate::source(file_name, text)?, None, false, &|_| None, &mut values, &mut report);
    if let Some(value) = values.values().find(|value| quorate_jobfile::sops::is_encrypted(value.text())) {
        report
            .ciphertext_error(value, "the file is encrypted by SOPS: commit it, and name it with --env-file");
    }
    report.check()?;
    // The name is not quoted: what follows a `$` may be the rest of a password.
    if !report.sources.unset.is_empty() {
        let message =
            "a $ in a value starts a variable that is not set: put the value in single quotes to keep it";
        return Err(Problem::of_file(file_name, message).into());
    }
    Ok(values.into_iter().map(|(name, value)| (name, value.text().to_owned())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_variables_never_loses_a_part_of_a_value() {
        assert_eq!(read_variables("f", "\u{feff}A='pa$word'\r\nB=${A}!\r\n").unwrap()["B"], "pa$word!");
        let refusal = read_variables("f", "A=pa$word1").unwrap_err().to_string();
        assert!(refusal.contains("single quotes") && !refusal.contains("word1"), "{refusal}");
    }
}
