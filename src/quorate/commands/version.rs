//! `version`

use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print};

pub(super) const EXAMPLES: &str = "\
Examples:
  # Print the version as JSON
  quorate version -o json";

pub(super) fn run(global: &Global) -> Result<(), Failure> {
    let number = env!("CARGO_PKG_VERSION");
    if global.output().is_document() {
        let value = serde_json::json!({
            "version": number,
            "api": "quorate.api.v1",
            "jobFiles": "quorate/v1",
        });
        return Printer::new(global).document(&value);
    }
    print(&match global.output() {
        Output::Name => number.to_owned(),
        _ => format!("quorate {number} (API quorate.api.v1, job files quorate/v1)"),
    })
}
