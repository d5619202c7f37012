//! Generates an `Options` implementation for each message of `options.proto`.

use std::fmt::Write as _;

use heck::ToUpperCamelCase as _;
use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, ReflectMessage as _, Value,
};

use crate::Result;

const FILE: &str = "quorate/common/v1/options.proto";

pub(crate) fn generate(pool: &DescriptorPool) -> Result<String> {
    let file = pool.get_file_by_name(FILE).ok_or("options.proto is missing")?;
    let extension =
        pool.get_extension_by_name("quorate.common.v1.rule").ok_or("the rule option is missing")?;
    let mut code = String::new();
    let mut newest = 1;
    for message in file.messages() {
        let mut definitions = String::new();
        let mut versions = String::new();
        for field in message.fields() {
            let options = field.options();
            let rule = options.get_extension(&extension);
            let rule = rule.as_message().ok_or("the rule option is not a message")?;
            definitions +=
                &definition(&field, rule).map_err(|error| format!("{}: {error}", field.full_name()))?;
            let since = get(rule, "since", Value::as_u32)?;
            newest = newest.max(since);
            let name = field.name();
            if is_records(&field) {
                write!(
                    versions,
                    ".max(self.r#{name}.iter().map(|item| item.required_version().max({since})).fold(1, u32::max))"
                )?;
            } else if is_group(&field) {
                write!(versions, ".max(self.r#{name}.as_ref().map_or(1, |group| group.required_version()))")?;
            } else {
                write!(versions, ".max(if is_default(&self.r#{name}) {{ 1 }} else {{ {since} }})")?;
            }
        }
        writeln!(
            code,
            "impl Options for crate::common::{} {{
                const FIELDS: &'static [Field] = &[{definitions}];
                fn required_version(&self) -> u32 {{ 1_u32{versions} }}
            }}",
            message.name()
        )?;
        if message.fields().any(|field| prevents_eq(&field)) {
            writeln!(code, "impl Eq for crate::common::{} {{}}", message.name())?;
        }
    }
    writeln!(code, "/// The highest `since` of any field.\npub const NEWEST_VERSION: u32 = {newest};")?;
    Ok(code)
}

/// Prost derives `Eq` only for messages without maps and lists of messages.
fn prevents_eq(field: &FieldDescriptor) -> bool {
    field.is_map()
        || is_records(field)
        || field.kind().as_message().is_some_and(|group| group.fields().any(|f| prevents_eq(&f)))
}

fn is_group(field: &FieldDescriptor) -> bool {
    field.kind().as_message().is_some() && !field.is_map() && !field.is_list()
}

fn is_records(field: &FieldDescriptor) -> bool {
    field.kind().as_message().is_some() && field.is_list()
}

/// The `Field` literal of one field.
fn definition(field: &FieldDescriptor, rule: &DynamicMessage) -> Result<String> {
    let string = |value: &Value| value.as_str().map(str::to_owned);
    let strings = |value: &Value| value.as_list()?.iter().map(string).collect::<Option<Vec<_>>>();
    let since = get(rule, "since", Value::as_u32)?;
    let example = get(rule, "example", string)?;
    if !is_group(field) && (since < 2 || example.is_empty()) {
        return Err("add a (rule) with `since` and `example`; see docs/internals/spec-fields.md".into());
    }
    Ok(format!(
        "Field {{ name: {name:?}, doc: {doc:?}, kind: Kind::{kind}, since: {since}, example: {example:?}, \
         format: Format::{format}, choices: &{choices:?}, default_choice: {default_choice:?}, process: {process}, \
         template: {template}, required: {required}, known_as: &{known_as:?} }},\n",
        name = field.json_name(),
        doc = comment(field).ok_or("add a comment")?,
        kind = kind(field, get(rule, "max", Value::as_u64)?)?,
        format = format(rule).ok_or("unknown format")?,
        choices = get(rule, "choices", strings)?,
        default_choice = Some(get(rule, "default_choice", string)?).filter(|choice| !choice.is_empty()),
        process = get(rule, "process", Value::as_bool)?,
        template = get(rule, "template", Value::as_bool)?,
        required = get(rule, "required", Value::as_bool)?,
        known_as = get(rule, "known_as", strings)?,
    ))
}

fn get<T>(rule: &DynamicMessage, name: &str, read: impl Fn(&Value) -> Option<T>) -> Result<T> {
    let value = rule.get_field_by_name(name).and_then(|value| read(&value));
    value.ok_or_else(|| format!("FieldRule.{name} is missing or has another type").into())
}

fn kind(field: &FieldDescriptor, max: u64) -> Result<String> {
    let integer = |limit: u64| format!("Integer {{ max: {} }}", if max == 0 { limit } else { max });
    Ok(match (field.kind(), field.is_list()) {
        (Kind::Bool, false) => "Bool".to_owned(),
        (Kind::Uint32, false) => integer(i32::MAX as u64),
        (Kind::Uint64, false) => integer(i64::MAX as u64),
        (Kind::String, false) => "String".to_owned(),
        (Kind::String, true) => "List".to_owned(),
        (Kind::Message(entry), _)
            if field.is_map() && entry.fields().all(|part| part.kind() == Kind::String) =>
        {
            "Map".to_owned()
        }
        (Kind::Message(group), false) if is_group(field) && group.parent_file().name() == FILE => {
            format!("Group(<crate::common::{} as Options>::FIELDS)", group.name())
        }
        (Kind::Message(item), true) if item.parent_file().name() == FILE => {
            format!("Records(<crate::common::{} as Options>::FIELDS)", item.name())
        }
        _ => return Err("job files cannot express this type; see `Kind` in src/proto/fields.rs".into()),
    })
}

/// The Rust name of the rule's format.
fn format(rule: &DynamicMessage) -> Option<String> {
    let field = rule.descriptor().get_field_by_name("format")?;
    let value = field.kind().as_enum()?.get_value(rule.get_field(&field).as_enum_number()?)?;
    Some(value.name().strip_prefix("FORMAT_")?.to_upper_camel_case())
}

fn comment(field: &FieldDescriptor) -> Option<String> {
    let file = field.parent_file();
    let locations = &file.file_descriptor_proto().source_code_info.as_ref()?.location;
    let comment =
        locations.iter().find(|location| location.path == field.path())?.leading_comments.as_ref()?;
    Some(comment.split_whitespace().collect::<Vec<_>>().join(" "))
}
