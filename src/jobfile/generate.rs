//! Output for people and editors: the field reference, the JSON Schema and starter files.

pub mod catalogue;
pub(crate) mod reference;
pub(crate) mod schema;
pub(crate) mod template;
