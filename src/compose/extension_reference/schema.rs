//! Generates the JSON Schema of a Compose file. It describes `x-quorate`, and accepts anything elsewhere.

use quorate_jobfile::catalogue::Part;
use serde_json::{Map, Value, json};

use super::entries::{self, Entry};
use crate::keys::{KEYS, Shape};
use crate::settings::{KEY, Place};

/// YAML's merge key. Not every validator resolves it first.
const MERGE: &str = "<<";

/// The JSON Schema (draft 7) of a Compose file.
///
/// It checks the keys and types within `x-quorate`, but not the rules between keys.
#[must_use]
pub fn schema() -> Value {
    let entries = entries::all();
    let mut builder = Builder { entries: &entries, definitions: Map::new() };
    for place in Place::ALL {
        let extension = builder.extension(place);
        builder.definitions.insert(name_of(place).to_owned(), extension);
    }
    let containers = entries.iter().filter(|entry| entry.part == Some(Part::Container) && !entry.is_nested());
    let container =
        mapping(containers.map(|entry| (entry.field.path.clone(), as_in_service(entry))).collect());
    builder.definitions.insert("container".to_owned(), container);

    let mut properties = Map::new();
    properties.insert(KEY.to_owned(), reference(name_of(Place::Project)));
    for kind in KEYS.iter().filter(|key| key.shape == Shape::Named && !key.path.contains('.')) {
        let place = Place::ALL.into_iter().find(|place| place.prefix() == kind.prefix());
        let extension = place.map_or(json!(false), |place| reference(name_of(place)));
        properties
            .insert(kind.path.clone(), json!({"additionalProperties": {"properties": {KEY: extension}}}));
    }
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Compose file with x-quorate",
        "properties": properties,
        "definitions": builder.definitions,
    })
}

fn name_of(place: Place) -> &'static str {
    match place {
        Place::Project => "in-project",
        Place::Service => "in-service",
        Place::Volume => "in-volume",
        Place::Secret => "in-secret",
    }
}

fn reference(pointer: &str) -> Value {
    json!({"$ref": format!("#/definitions/{pointer}")})
}

fn as_in_service(entry: &Entry) -> Value {
    reference(&format!("{}/properties/{}", name_of(Place::Service), entry.field.path))
}

fn mapping(mut properties: Map<String, Value>) -> Value {
    properties.insert(MERGE.to_owned(), json!(true));
    json!({
        "type": ["object", "null"],
        "properties": properties,
        "patternProperties": {"^x-": true},
        "additionalProperties": false,
    })
}

struct Builder<'a> {
    entries: &'a [Entry],
    definitions: Map<String, Value>,
}

impl<'a> Builder<'a> {
    fn extension(&mut self, place: Place) -> Value {
        let entries = self.entries;
        let mut properties = Map::new();
        for entry in entries.iter().filter(|entry| entry.places.contains(&place) && !entry.is_nested()) {
            let is_default_for_services = place == Place::Project && entry.places.contains(&Place::Service);
            let schema =
                if is_default_for_services { as_in_service(entry) } else { self.property(entry, place) };
            properties.insert(entry.field.path.clone(), schema);
        }
        mapping(properties)
    }

    fn property(&mut self, entry: &Entry, place: Place) -> Value {
        let mut schema = entry.field.schema.clone();
        self.adapt_field(&mut schema, &entry.field.path, entry, place);
        schema
    }

    /// Adapts the schema of the field at `path`, which has no `[]` or `NAME`, and is within the key `outer`.
    fn adapt_field(&mut self, schema: &mut Value, path: &str, outer: &Entry, place: Place) {
        // These stay with the field if its mapping moves to the definitions.
        let annotations =
            ["description", "default"].map(|name| Some((name, schema.as_object_mut()?.remove(name)?)));
        self.adapt(schema, path, outer, place);
        let entry = if path == outer.field.path { Some(outer) } else { self.find(path, outer) };
        for (name, value) in annotations.into_iter().flatten() {
            match entry {
                Some(entry) if name == "description" => schema[name] = json!(entry.field.meaning),
                Some(entry) if entry.field.default.is_none() => {}
                _ => schema[name] = value,
            }
        }
    }

    /// Makes the schema of a job file's value fit `x-quorate`, which is merged into a job: no key is required, null removes a
    /// value, and variables are Compose's.
    fn adapt(&mut self, schema: &mut Value, path: &str, outer: &Entry, place: Place) {
        let Some(keywords) = schema.as_object_mut() else { return };
        keywords.remove("required");
        for (keyword, value) in keywords.iter_mut() {
            match (keyword.as_str(), value) {
                ("type", Value::Array(types)) if types.contains(&json!("null")) => {}
                ("type", Value::Array(types)) => types.push(json!("null")),
                ("type", single) if single == "null" => {}
                ("type", single) => *single = json!([single.take(), "null"]),
                ("pattern", Value::String(pattern)) => pattern.push_str(r"|\$"),
                ("propertyNames", names) => *names = json!({"anyOf": [names.take(), {"const": MERGE}]}),
                ("items" | "additionalProperties", inner) => self.adapt(inner, path, outer, place),
                ("anyOf", Value::Array(alternatives)) => {
                    alternatives.iter_mut().for_each(|inner| self.adapt(inner, path, outer, place));
                }
                ("properties", Value::Object(properties)) => {
                    let is_refused = |entry: &Entry| !entry.places.contains(&place);
                    properties.retain(|name, _| {
                        !self.find(&format!("{path}.{name}"), outer).is_some_and(is_refused)
                    });
                    for (name, inner) in properties {
                        self.adapt_field(inner, &format!("{path}.{name}"), outer, place);
                    }
                }
                _ => {}
            }
        }
        let has_fixed_keys = keywords.contains_key("properties");
        if keywords.contains_key("additionalProperties") {
            schema["properties"][MERGE] = json!(true);
        }
        if has_fixed_keys {
            *schema = self.define(path, schema.take());
        }
    }

    /// A reference to `schema`. Equal mappings share a definition, since each form of a list repeats that of its items.
    fn define(&mut self, path: &str, schema: Value) -> Value {
        if let Some((name, _)) = self.definitions.iter().find(|(_, known)| **known == schema) {
            return reference(name);
        }
        let mut name = path.to_owned();
        for number in 2.. {
            if !self.definitions.contains_key(&name) {
                break;
            }
            name = format!("{path}-{number}");
        }
        self.definitions.insert(name.clone(), schema);
        reference(&name)
    }

    /// The entry of a key within `outer`.
    fn find(&self, path: &str, outer: &Entry) -> Option<&'a Entry> {
        let is_inner = |entry: &&Entry| entry.part == outer.part && entry.is_within(&outer.field.path);
        let is_at_path = |entry: &&Entry| entry.field.path.replace("[]", "").replace(".NAME", "") == path;
        self.entries.iter().filter(is_inner).find(is_at_path)
    }
}
