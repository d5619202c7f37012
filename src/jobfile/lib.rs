//! Job files: `quorate/v1` in YAML, TOML or JSON.
//!
//! [`load()`] turns files into validated job specs and reports each error at its line and column. The parser,
//! [`schema()`], [`help()`] and [`reference()`] all work from one description of the fields. See this crate's README.

pub mod document;
mod export;
mod generate;
mod grammar;
mod load;
mod resolve;
pub mod sops;
mod spec;
#[cfg(test)]
mod tests;
mod variables;

pub use export::export;
pub use generate::catalogue;
pub use generate::reference::{help, reference};
pub use generate::schema::schema;
pub use generate::template::{TemplateKind, TemplateRuntime, template};
pub use load::{JobFiles, LoadOptions, Loaded, load, load_sources, load_text};
pub use variables::Variables;

/// Whether `key` is a field of a container, which a job with one container may have at its top level.
#[must_use]
pub fn is_container_field(key: &str) -> bool {
    grammar::CONTAINER.key(key).is_some()
}

/// Whether `path` leads to a field of a job, a container or a volume. An item of a list is `""`.
#[must_use]
pub fn is_field(path: &[&str]) -> bool {
    [&grammar::ROOT, &grammar::CONTAINER, &grammar::VOLUME].iter().any(|mapping| mapping.has_path(path))
}
