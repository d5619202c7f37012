//! The definitions of the shared spec fields, generated from `options.proto`.

use prost::Message;
use serde::{Serialize, de::DeserializeOwned};

pub use crate::common::Format;

/// A message of `options.proto`. Its JSON form uses the keys of the job file and omits unset fields.
pub trait Options: Message + Default + PartialEq + Clone + Serialize + DeserializeOwned {
    /// Its fields, in declaration order.
    const FIELDS: &'static [Field];

    /// The highest `since` among the fields that are set; 1 if none is.
    fn required_version(&self) -> u32;
}

/// The definition of one field. `FieldRule` in `field.proto` describes the rules; a group has none.
#[derive(Debug, PartialEq, Eq)]
pub struct Field {
    /// The key in job files and JSON.
    pub name: &'static str,
    /// The field's comment, as one line of Markdown.
    pub doc: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// The cluster version that introduced it.
    pub since: u32,
    /// A valid value in YAML flow style.
    pub example: &'static str,
    /// The syntax of the value, list item or map value.
    pub format: Format,
    /// The allowed values or map keys; empty allows any.
    pub choices: &'static [&'static str],
    /// The value that means the same as leaving the field out.
    pub default_choice: Option<&'static str>,
    /// Whether the process runtime supports it.
    pub process: bool,
    /// Whether it may contain runtime variables.
    pub template: bool,
    /// Whether it must be set whenever its message is.
    pub required: bool,
    /// What Docker or Compose call it.
    pub known_as: &'static [&'static str],
}

/// The type of a field.
#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A non-negative integer. JSON output has 64-bit integers as strings.
    Integer {
        /// The largest allowed value.
        max: u64,
    },
    /// A string.
    String,
    /// A list of strings.
    List,
    /// A mapping from strings to strings.
    Map,
    /// A nested message.
    Group(&'static [Field]),
    /// A list of messages.
    Records(&'static [Field]),
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

include!(concat!(env!("OUT_DIR"), "/fields.rs"));
