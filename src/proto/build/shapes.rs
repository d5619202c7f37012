//! Generates the tables from which `footprint` estimates the memory of a decoded message.

use std::{collections::BTreeMap, fmt::Write as _};

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use crate::Result;

/// The source of `MESSAGES`, ordered by name, and `METHODS`, ordered by path.
pub(crate) fn generate(pool: &DescriptorPool) -> Result<String> {
    let is_ours = |message: &MessageDescriptor| message.full_name().starts_with("quorate.");
    let is_mask = |message: &MessageDescriptor| message.full_name() == FIELD_MASK;
    let mut messages: Vec<MessageDescriptor> = pool
        .all_messages()
        .filter(|message| !message.is_map_entry() && (is_ours(message) || is_mask(message)))
        .collect();
    messages.sort_by(|one, other| one.full_name().cmp(other.full_name()));
    let indexes: BTreeMap<&str, usize> =
        messages.iter().enumerate().map(|(index, message)| (message.full_name(), index)).collect();

    let mut out = String::from("static MESSAGES: &[Shape] = &[\n");
    for message in &messages {
        let members: Vec<String> = message.fields().map(|field| member(&field, &indexes)).collect();
        writeln!(
            out,
            "Shape {{ name: {:?}, size: size_of::<{}>(), members: &[{}] }},",
            message.full_name(),
            rust_type(message),
            members.join(", ")
        )?;
    }
    let mut methods = BTreeMap::new();
    for service in pool.services() {
        for method in service.methods() {
            let request =
                indexes.get(method.input().full_name()).ok_or("a request is not one of our messages")?;
            let path = format!("/{}/{}", service.full_name(), method.name());
            methods.insert(path, (*request, method.is_client_streaming()));
        }
    }
    out.push_str("];\nstatic METHODS: &[Method] = &[\n");
    for (path, (request, streams)) in methods {
        writeln!(out, "Method {{ path: {path:?}, request: {request}, client_streams: {streams} }},")?;
    }
    out.push_str("];\n");
    Ok(out)
}

/// The only well-known type in use that contains a list.
const FIELD_MASK: &str = "google.protobuf.FieldMask";

fn rust_type(message: &MessageDescriptor) -> String {
    if message.full_name() == FIELD_MASK {
        return "crate::mask::FieldMask".to_owned();
    }
    let mut path = message.name().to_upper_camel_case();
    for parent in std::iter::successors(message.parent_message(), MessageDescriptor::parent_message) {
        path = format!("{}::{path}", parent.name().to_snake_case());
    }
    let package = message.package_name().trim_start_matches("quorate.").trim_end_matches(".v1");
    format!("crate::{package}::{path}")
}

fn member(field: &FieldDescriptor, indexes: &BTreeMap<&str, usize>) -> String {
    let (count, kind) = match field.kind() {
        Kind::Message(entry) if field.is_map() => ("Map", entry.map_entry_value_field().kind()),
        kind if field.is_list() => ("List", kind),
        kind => ("One", kind),
    };
    let value = match kind {
        Kind::String | Kind::Bytes => "Text".to_owned(),
        // The other well-known types are as small as a string.
        Kind::Message(message) => {
            indexes.get(message.full_name()).map_or("Text".to_owned(), |index| format!("Message({index})"))
        }
        _ => "Number".to_owned(),
    };
    format!(
        "Member {{ number: {}, names: [{:?}, {:?}], count: Count::{count}, value: Value::{value} }}",
        field.number(),
        field.json_name(),
        field.name()
    )
}
