//! Job files: `quorate/v1` in YAML, TOML or JSON.
//!
//! [`load()`] turns files into validated job specs and reports each error at its line and column. The parser,
//! [`schema()`], [`help()`] and [`reference()`] all work from one description of the fields. See this crate's README.

pub mod document;
mod generate;
mod grammar;
mod load;
mod resolve;
mod spec;
#[cfg(test)]
mod tests;
mod variables;

pub use generate::reference::{help, reference};
pub use generate::schema::schema;
pub use generate::template::{TemplateKind, TemplateRuntime, template};
pub use load::{JobFiles, LoadOptions, Loaded, load};
pub use variables::Variables;
