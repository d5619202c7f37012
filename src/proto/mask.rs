//! `google.protobuf.FieldMask`, whose form in JSON is one string of paths: `"priority,labels.team"`.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};

/// The fields that a partial update replaces.
#[derive(Clone, PartialEq, Eq, ::prost::Message)]
pub struct FieldMask {
    /// Names of fields, those within messages and maps joined by dots.
    #[prost(string, repeated, tag = "1")]
    pub paths: Vec<String>,
}

impl Serialize for FieldMask {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.paths.join(","))
    }
}

impl<'de> Deserialize<'de> for FieldMask {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Paths)
    }
}

/// Not valid proto3 JSON, but a common guess from the message definition.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object {
    #[serde(default)]
    paths: Vec<String>,
}

struct Paths;

impl<'de> Visitor<'de> for Paths {
    type Value = FieldMask;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string of comma-separated paths, such as \"priority,labels.team\"")
    }

    fn visit_str<E>(self, text: &str) -> Result<FieldMask, E> {
        let paths = text.split(',').map(str::trim).filter(|path| !path.is_empty());
        Ok(FieldMask { paths: paths.map(str::to_owned).collect() })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<FieldMask, A::Error> {
        Object::deserialize(MapAccessDeserializer::new(map)).map(|object| FieldMask { paths: object.paths })
    }
}
