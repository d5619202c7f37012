//! Builds any message of `options.proto` through its JSON form.

use quorate_base::time::format_duration;
use quorate_proto::fields::{Field, Format, Kind, Options};
use serde_json::{Value as Json, json};

use super::{duration, string_map, strings};
use crate::document::{Node, Report, Value};

/// The message whose fields are flattened into the mapping `node`.
pub(super) fn build<T: Options>(node: &Node, errors: &mut Report) -> T {
    serde_json::from_value(object(node, T::FIELDS)).unwrap_or_else(|error| {
        errors.push(node.at, format!("invalid value: {error}"));
        T::default()
    })
}

fn object(node: &Node, fields: &[Field]) -> Json {
    let members = fields.iter().filter_map(|field| {
        let node = node.field(field.name);
        let value = match field.kind {
            _ if node.value == Value::Null => return None,
            Kind::Bool => json!(node.is_true()),
            Kind::Integer { .. } => json!(node.as_integer::<u64>()?),
            Kind::String if field.format == Format::Duration => json!(format_duration(duration(node)?)),
            Kind::String => json!(node.as_str()?),
            Kind::List => json!(strings(node)),
            Kind::Map => json!(string_map(node)),
            Kind::Group(fields) => object(node, fields),
            Kind::Records(fields) => node.items().iter().map(|item| object(item, fields)).collect(),
        };
        Some((field.name, value))
    });
    members.collect()
}
