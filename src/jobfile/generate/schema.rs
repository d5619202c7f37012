//! Generates the JSON Schema of a job file.

use serde_json::{Map, Value, json};

use crate::document::fields::BOOLEANS;
use crate::grammar::{
    COMPARISON, COMPOSE_MOUNT, COMPOSE_PORT, CONTAINER, Choices, DISTINCT, Key, MOUNT, Mapping, PORT, ROOT,
    Type, ULIMIT, VOLUME,
};

const NAME: &str = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?";

/// The JSON Schema (draft 7) of one job.
///
/// It accepts everything that the parser accepts. It checks keys and types, but not the rules between fields.
pub fn schema() -> Value {
    let mut root = object(&ROOT);
    root["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    root["title"] = json!("Quorate job");
    let mut container = object(&CONTAINER);
    for key in &CONTAINER.keys {
        container["properties"][key.name] = json!({"$ref": format!("#/properties/{}", key.name)});
    }
    root["definitions"] = json!({"container": container});
    root
}

pub(super) fn property(key: &Key) -> Value {
    let mut property = of_type(&key.ty);
    property["description"] = json!(key.doc);
    if let Some(default) = key.default {
        property["default"] = serde_json::from_str(default).unwrap_or_else(|_| json!(default));
    }
    property
}

/// A mapping, or its shorthand.
fn object(mapping: &Mapping) -> Value {
    match mapping.keys.first().filter(|_| mapping.shorthand) {
        Some(first) => any_of(&[long_form(mapping), of_type(&first.ty)]),
        None => long_form(mapping),
    }
}

fn long_form(mapping: &Mapping) -> Value {
    let properties: Map<String, Value> =
        mapping.keys.iter().map(|key| (key.name.to_owned(), property(key))).collect();
    let required: Vec<&str> = mapping.keys.iter().filter(|key| key.required).map(|key| key.name).collect();
    json!({
        "type": "object",
        "properties": properties,
        "required": required,
        "patternProperties": {"^x-": true},
        "additionalProperties": false,
    })
}

/// Records as a mapping from the value of their first field to the other fields, or to their count.
fn keyed_records(item: &Mapping) -> Value {
    let required = item.keys.iter().skip(1).filter(|key| key.required);
    let mut body = long_form(item);
    body["type"] = json!(["object", "null"]);
    body["required"] = required.map(|key| key.name).collect();
    let count = item.count().map(|key| of_type(&key.ty));
    map(&any_of(&Vec::from_iter([body].into_iter().chain(count))))
}

fn of_type(ty: &Type) -> Value {
    let string = || json!({"type": "string"});
    let scalar = || json!({"type": ["string", "number", "boolean"]});
    let nullable = || json!({"type": ["string", "number", "boolean", "null"]});
    let number = || json!({"type": ["string", "number"], "minimum": 0});
    match ty {
        Type::Bool => {
            let words = case_insensitive(BOOLEANS.iter().map(|(word, _)| *word));
            any_of(&[json!({"type": "boolean"}), matching(&format!(r"\s*({words})\s*"))])
        }
        Type::Integer(min, max) => any_of(&[
            json!({"type": "integer", "minimum": min, "maximum": max}),
            matching(r"\s*[-+]?[0-9]+\s*"),
        ]),
        Type::Attempts => {
            any_of(&[of_type(&Type::Integer(0, u32::MAX.into())), json!({"const": "unlimited"})])
        }
        Type::Size | Type::Cpu => number(),
        Type::Duration => any_of(&[string(), json!({"const": 0})]),
        Type::Name => matching(NAME),
        Type::String => string(),
        Type::Scalar => scalar(),
        Type::Choice(choices) => choice(choices),
        Type::PortRange => json!({"type": ["integer", "string"], "minimum": 1, "maximum": u16::MAX}),
        Type::Constraint => any_of(&[string(), object(&COMPARISON), object(&DISTINCT)]),
        Type::Ulimit => any_of(&[scalar(), object(&ULIMIT)]),
        Type::List(item) => list(of_type(item), &[]),
        Type::Command => list(scalar(), &[]),
        Type::Hosts => any_of(&[list(string(), &[]), map(&list(string(), &[]))]),
        Type::Map(item, keys) => {
            let mut mapping = map(&of_type(item));
            if !keys.is_empty() {
                mapping["propertyNames"] = json!({"enum": keys});
            }
            any_of(&[mapping, list(string(), &[])])
        }
        Type::Env => {
            let mut reference = map(&scalar());
            reference["propertyNames"] = json!({"enum": ["secret", "config"]});
            any_of(&[map(&any_of(&[nullable(), reference])), list(string(), &[])])
        }
        Type::Records(item) => any_of(&[list(object(item), &[]), keyed_records(item)]),
        Type::Variables => json!({"type": ["object", "null"], "additionalProperties": nullable()}),
        Type::Group(mapping) => object(mapping),
        Type::Restart(mapping) => any_of(&[object(mapping), matching("on-failure:.+")]),
        Type::Ports => {
            any_of(&[named(&any_of(&[object(&PORT), number()])), list(number(), &[&COMPOSE_PORT])])
        }
        Type::Volumes => {
            let volume = any_of(&[object(&VOLUME), json!({"type": "null"})]);
            any_of(&[named(&volume), list(string(), &[&COMPOSE_MOUNT])])
        }
        Type::Mounts => list(string(), &[&MOUNT, &COMPOSE_MOUNT]),
        Type::Containers => named(&json!({"$ref": "#/definitions/container"})),
    }
}

/// The `enum` is what editors offer; the pattern admits the other spellings.
fn choice(choices: &Choices) -> Value {
    let spellings = || choices.spellings().map(|(spelling, _)| spelling);
    let unquoted = spellings().filter_map(|spelling| serde_json::from_str(spelling).ok());
    let values: Vec<Value> = choices.values.iter().map(|value| json!(value)).chain(unquoted).collect();
    any_of(&[json!({"enum": values}), matching(&case_insensitive(spellings()))])
}

/// A pattern for any of `words` in any case. JSON Schema patterns have no flags.
pub fn case_insensitive<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let class = |c: char| match c.is_ascii_alphabetic() {
        true => format!("[{}{}]", c.to_ascii_lowercase(), c.to_ascii_uppercase()),
        false => format!("[{c}]"),
    };
    words.map(|word| word.chars().map(class).collect()).collect::<Vec<String>>().join("|")
}

/// A string that matches `pattern` or contains a variable.
fn matching(pattern: &str) -> Value {
    json!({"type": "string", "pattern": format!(r"^({pattern})$|\$\{{")})
}

fn any_of(alternatives: &[Value]) -> Value {
    if let [only] = alternatives { only.clone() } else { json!({"anyOf": alternatives}) }
}

/// A list of scalars and `mappings`, or a single scalar.
fn list(scalar: Value, mappings: &[&Mapping]) -> Value {
    let items: Vec<Value> = mappings.iter().copied().map(object).chain([scalar.clone()]).collect();
    any_of(&[json!({"type": "array", "items": any_of(&items)}), scalar])
}

fn map(value: &Value) -> Value {
    json!({"type": "object", "additionalProperties": value})
}

fn named(value: &Value) -> Value {
    let mut mapping = map(value);
    mapping["propertyNames"] = json!({"pattern": format!("^{NAME}$")});
    mapping
}
