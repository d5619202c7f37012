//! Reads YAML, TOML and JSON into one tree with source positions.
//!
//! Job files and configuration files share the [`Node`] tree, so both report errors the same way: all at once, each
//! with its line, column and source text.

mod encoding;
pub mod fields;
mod problem;
mod report;
mod source;
mod suggest;
mod syntax_hint;
mod toml_file;
mod tree;
mod yaml;

pub use problem::{Problem, Problems};
pub use report::Report;
pub use source::{Format, Source};
pub(crate) use suggest::fold;
pub use suggest::{did_you_mean, edit_distance};
pub use syntax_hint::explain as syntax_hint;
pub use tree::{Entry, Node, Span, Value, locate};

/// Parses the documents of `source`. Only YAML can have more than one.
///
/// # Errors
/// Syntax errors. Errors that leave the rest readable, such as a duplicate key, are added to `report` instead.
pub fn parse(source: &Source, report: &mut Report) -> Result<Vec<Node>, Problems> {
    let parsed = match source.format {
        Format::Yaml => yaml::parse(&source.text, report),
        Format::Json => yaml::parse_json(&source.text, report),
        Format::Toml => toml_file::parse(&source.text, report).map(|root| vec![root]),
    };
    parsed.map_err(|mut report| {
        report.annotate(|at| syntax_hint::explain(source, at));
        report.into_problems(source)
    })
}
