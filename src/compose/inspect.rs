//! What `compose config` shows of a project.

use std::collections::{BTreeMap, BTreeSet};

use quorate_jobfile::document::Problems;

use crate::load::discover;
use crate::report::Report;
use crate::{Options, Project, Redactor, Sources};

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

    /// Hides what was decrypted for it. Its diagnostics, and the errors of loading, are redacted already.
    #[must_use]
    pub fn redactor(&self) -> Redactor {
        self.redactor.clone()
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
