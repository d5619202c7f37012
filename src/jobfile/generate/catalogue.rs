//! The fields as data, for the reference and the schema of a format that embeds them.

use serde_json::Value;

pub use super::reference::wrap;
use super::reference::{documented, meaning, type_name};
pub use super::schema::case_insensitive;
use super::schema::property;
use crate::grammar::{CONTAINER, JOB, Key, MOUNT, Mapping, PORT, Type, VOLUME};

/// What a group of fields belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The job as a whole.
    Job,
    /// One of its containers.
    Container,
    /// One of its volumes.
    Volume,
}

/// The description of one field.
#[derive(Clone, Debug)]
pub struct Field {
    /// Such as `routes[].tls.acme` or `ports.NAME.protocol`.
    pub path: String,
    /// Its type, in Markdown.
    pub type_name: &'static str,
    /// The value that means the same as leaving it out.
    pub default: Option<&'static str>,
    /// One line of Markdown.
    pub meaning: String,
    /// A valid value in YAML flow style. Empty for a mapping with fixed keys.
    pub example: &'static str,
    /// The JSON Schema of its value. It may refer to `#/definitions/container`, which has the fields of a container.
    pub schema: Value,
}

/// The fields of `part`, each followed by those within it. A mapping that repeats an earlier one only refers to it.
pub fn fields(part: Part) -> Vec<Field> {
    match part {
        Part::Job => below("", &JOB),
        Part::Container => below("", &CONTAINER),
        Part::Volume => below("", &VOLUME),
    }
}

fn below(prefix: &str, mapping: &Mapping) -> Vec<Field> {
    let mut fields = Vec::new();
    for (path, key, meaning) in documented(mapping, describe) {
        let path = format!("{prefix}{path}");
        let inner = match key.ty {
            Type::Ports => below(&format!("{path}.NAME."), &PORT),
            Type::Volumes => below(&format!("{path}.NAME."), &VOLUME),
            Type::Mounts => below(&format!("{path}[]."), &MOUNT),
            _ => Vec::new(),
        };
        fields.push(Field {
            path,
            type_name: type_name(&key.ty),
            default: key.default,
            meaning,
            example: key.example,
            schema: property(key),
        });
        fields.extend(inner);
    }
    fields
}

fn describe(key: &Key) -> String {
    meaning(key) + if key.template { " Allows runtime variables." } else { "" }
}
