//! The methods of the public API, and the JSON form of their messages.
//!
//! The table is generated from the descriptors, so new methods appear automatically. It has a crate of its own because it
//! is much code that only a manager needs, and that no gRPC call runs.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use quorate_model::Invalid;
use quorate_wire::{
    footprint,
    json::check_footprint,
    status::{ApiError, Reason},
};
use serde::{Serialize, de::DeserializeOwned};

/// One call of the public API.
#[derive(Debug, Clone, Copy)]
pub struct Method {
    /// Its path in gRPC: `/quorate.api.v1.JobService/GetJob`.
    pub path: &'static str,
    /// Whether the client sends a stream.
    pub client_streams: bool,
    /// Whether the server sends a stream.
    pub server_streams: bool,
    encode: fn(&[u8]) -> Result<Bytes, ApiError>,
    decode: fn(&[u8]) -> Result<Vec<u8>, String>,
}

/// Every call of the public API, ordered by path.
// A constant would be compiled again, with every conversion, in each crate that names it.
pub static METHODS: &[Method] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// The call at `path`.
#[must_use]
pub fn method(path: &str) -> Option<&'static Method> {
    METHODS.binary_search_by(|method| method.path.cmp(path)).ok().and_then(|at| METHODS.get(at))
}

/// The full names of the public services.
pub fn services() -> impl Iterator<Item = &'static str> {
    let names: BTreeSet<&str> = METHODS.iter().map(|method| method.service()).collect();
    names.into_iter()
}

impl Method {
    /// Whether either side sends a stream.
    #[must_use]
    pub const fn is_streaming(&self) -> bool {
        self.client_streams || self.server_streams
    }

    /// The full name of its service.
    #[must_use]
    pub fn service(&self) -> &'static str {
        self.path.trim_start_matches('/').split('/').next().unwrap_or_default()
    }

    const fn new<Q, A>(path: &'static str, (client_streams, server_streams): (bool, bool)) -> Self
    where
        Q: Message + DeserializeOwned,
        A: Message + Default + Serialize,
    {
        Self { path, client_streams, server_streams, encode: encode::<Q>, decode: decode::<A> }
    }

    /// A request, from JSON to protobuf.
    ///
    /// # Errors
    /// [`Reason::UnknownField`] with the field, or [`Reason::ArgumentInvalid`] with what is wrong and where.
    pub fn request(&self, json: &[u8]) -> Result<Bytes, ApiError> {
        if json.trim_ascii().is_empty() {
            return Err(ApiError::new(
                Reason::ArgumentInvalid,
                "the body is empty: send a JSON object, or {} for an empty request",
            ));
        }
        if let Some(method) = footprint::method(self.path) {
            let bytes = method.request().of_json(&mut serde_json::Deserializer::from_slice(json));
            check_footprint(bytes, footprint::MAX_REQUEST_BYTES)?;
        }
        (self.encode)(json)
    }

    /// A response, from protobuf to JSON.
    ///
    /// # Errors
    /// [`Reason::Internal`] if the bytes cannot be decoded.
    pub fn response(&self, protobuf: &[u8]) -> Result<Vec<u8>, ApiError> {
        (self.decode)(protobuf).map_err(|why| {
            ApiError::new(
                Reason::Internal,
                format!("cannot encode the response of {} as JSON: {why}", self.path),
            )
        })
    }
}

fn encode<Q: Message + DeserializeOwned>(json: &[u8]) -> Result<Bytes, ApiError> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let message: Q = serde_path_to_error::deserialize(&mut reader)
        .map_err(|error| invalid_json(&error.path().to_string(), error.inner()))?;
    reader.end().map_err(|error| invalid_json("", &error))?;
    Ok(message.encode_to_vec().into())
}

fn decode<A: Message + Default + Serialize>(protobuf: &[u8]) -> Result<Vec<u8>, String> {
    let message = A::decode(protobuf).map_err(|e| e.to_string())?;
    serde_json::to_vec(&message).map_err(|e| e.to_string())
}

/// Rewords serde's errors for out-of-range numbers and duplicate fields, which expose its internals.
fn reword(text: &str) -> String {
    if let Some((_, place)) = text.split_once("untagged enum Content") {
        return format!("expected a number within the field's range{place}");
    }
    match text.strip_prefix("duplicate field `").and_then(|rest| rest.split_once('`')) {
        Some((field, place)) => {
            format!("{field} is set twice, or together with a mutually exclusive field{place}")
        }
        None => text.to_owned(),
    }
}

/// Converts a serde error at `path` into a violation. Its message already has the line and column.
fn invalid_json(path: &str, error: &serde_json::Error) -> ApiError {
    // These denote the document root and an unknown location.
    let parent = if matches!(path, "." | "?") { "" } else { path };
    let text = reword(&error.to_string());
    let (reason, path) = match text.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`')) {
        Some((field, _)) if parent.is_empty() => (Reason::UnknownField, field.to_owned()),
        Some((field, _)) if parent.ends_with(field) => (Reason::UnknownField, parent.to_owned()),
        Some((field, _)) => (Reason::UnknownField, format!("{parent}.{field}")),
        None => (Reason::ArgumentInvalid, parent.to_owned()),
    };
    let place = if path.is_empty() { String::new() } else { format!(" at {path}") };
    let message = format!("invalid JSON{place}: {text}");
    ApiError { violations: Invalid::new(path, text.as_str()).into(), ..ApiError::new(reason, message) }
}

#[cfg(test)]
mod tests;
