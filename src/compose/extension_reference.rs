//! The reference of every `x-quorate` key: the manual's page, the help topic and the JSON Schema.
//!
//! All three come from the job file's fields and from this crate's own settings, which are also what loads a file.

pub(crate) mod entries;
mod schema;
pub(crate) mod text;

pub use schema::schema;
pub use text::{help, page};
