//! Writes a job's values as YAML, in the order and the units of the grammar.

use quorate_model::{quantity, template};
use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_saphyr::DoubleQuoted;

use crate::grammar::{CONTAINER, Key, MOUNT, Mapping, PORT, Type, VOLUME};

/// The serializer would fold a longer string over several lines.
const MAX_PLAIN_BYTES: usize = 72;

/// Like a JSON value, but its mappings keep their order.
enum Written {
    Scalar(Value),
    Text(String),
    List(Vec<Written>),
    Table(Vec<(String, Written)>),
}

impl Serialize for Written {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_plain = |text: &str| {
            text.len() <= MAX_PLAIN_BYTES && text.chars().all(|c| c.is_ascii_graphic() || c == ' ')
        };
        match self {
            Self::Scalar(value) => value.serialize(serializer),
            Self::Text(text) if is_plain(text) => serializer.serialize_str(text),
            Self::Text(text) => DoubleQuoted(text).serialize(serializer),
            Self::List(items) => serializer.collect_seq(items),
            Self::Table(entries) => serializer.collect_map(entries.iter().map(|(key, value)| (key, value))),
        }
    }
}

impl Written {
    fn has_dollar(&self) -> bool {
        match self {
            Self::Scalar(_) => false,
            Self::Text(text) => text.contains('$'),
            Self::List(items) => items.iter().any(Self::has_dollar),
            Self::Table(entries) => entries.iter().any(|(_, value)| value.has_dollar()),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Scalar(value) => value.is_null(),
            Self::Text(_) => false,
            Self::List(items) => items.is_empty(),
            Self::Table(entries) => entries.is_empty(),
        }
    }
}

pub(super) fn yaml(job: &Value, root: &Mapping) -> Result<String, String> {
    let mut entries = entries(job, root);
    // Only with this key does `$$` mean a dollar sign in every field, whatever flags the file is applied with.
    if entries.iter().any(|(_, value)| value.has_dollar()) {
        let after_namespace = entries.iter().position(|(key, _)| key == "namespace").map_or(0, |at| at + 1);
        entries.insert(after_namespace, ("variables".to_owned(), Written::Table(Vec::new())));
    }
    serde_saphyr::to_string(&Written::Table(entries)).map_err(|error| error.to_string())
}

/// The keys of `mapping` that are set.
fn entries(value: &Value, mapping: &Mapping) -> Vec<(String, Written)> {
    let all = mapping.keys.iter().map(|key| (key.name.to_owned(), write(&value[key.name], &key.ty, key)));
    all.filter(|(_, written)| !written.is_empty()).collect()
}

fn write(value: &Value, ty: &Type, key: &Key) -> Written {
    let table = |value: &Value, mapping: &Mapping| Written::Table(entries(value, mapping));
    let list = |item: &dyn Fn(&Value) -> Written| {
        Written::List(value.as_array().into_iter().flatten().map(item).collect())
    };
    let map = |item: &dyn Fn(&Value) -> Written| {
        let members = value.as_object().into_iter().flatten();
        Written::Table(members.map(|(name, member)| (name.clone(), item(member))).collect())
    };
    // JSON has 64-bit integers as strings.
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    match (ty, number) {
        (Type::Group(mapping) | Type::Restart(mapping), _) => table(value, mapping),
        (Type::Records(mapping), _) => list(&|item| table(item, mapping)),
        (Type::Mounts, _) => list(&|item| table(item, &MOUNT)),
        (Type::Ports, _) => map(&|item| table(item, &PORT)),
        (Type::Volumes, _) => map(&|item| table(item, &VOLUME)),
        (Type::Containers, _) => map(&|item| table(item, &CONTAINER)),
        (Type::List(_) | Type::Command | Type::Hosts, _) => list(&|item| scalar(item, key)),
        (Type::Map(..) | Type::Env, _) => map(&|item| scalar(item, key)),
        (Type::Size, Some(bytes)) => size(bytes),
        (Type::Cpu, Some(millis)) if millis % 1000 == 0 => Written::Scalar((millis / 1000).into()),
        (Type::Cpu, Some(millis)) => Written::Text(format!("{millis}m")),
        (Type::Integer(..), Some(number)) => Written::Scalar(number.into()),
        _ => scalar(value, key),
    }
}

fn scalar(value: &Value, key: &Key) -> Written {
    match value {
        Value::String(text) if key.template => Written::Text(text.clone()),
        Value::String(text) => Written::Text(template::escape(text)),
        other => Written::Scalar(other.clone()),
    }
}

/// With a unit, unless that would round it.
fn size(bytes: u64) -> Written {
    let text = quantity::memory(bytes);
    let is_exact = quantity::parse_memory("", &text).is_ok_and(|parsed| parsed == bytes);
    if is_exact { Written::Text(text) } else { Written::Scalar(bytes.into()) }
}
