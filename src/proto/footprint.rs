//! Estimates the memory that a message would take once decoded, without decoding it.
//!
//! Two bytes on the wire can stand for a list entry of a kilobyte, so a limit on the encoded size bounds nothing. The
//! estimates err on the high side.

mod json;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The memory that a request to the API may take.
pub const MAX_REQUEST_BYTES: usize = 32 << 20;

/// A `String` or `Bytes` without its content.
const TEXT_BYTES: usize = 32;
const NUMBER_BYTES: usize = 8;
/// The entries that a `Vec` allocates at first.
const FIRST_LIST_ENTRIES: usize = 4;
/// The entries of one node of a `BTreeMap`.
const FIRST_MAP_ENTRIES: usize = 11;
/// Both collections are at least half full from then on.
const LATER_ENTRIES: usize = 2;
/// The field number of the value in an encoded map entry.
const MAP_VALUE: u32 = 2;
/// The most memory that one encoded byte can stand for.
const WORST_EXPANSION: usize = 4 << 10;
/// Decoders refuse deeper messages.
const MAX_DEPTH: u32 = 128;
/// The low bits of a field's key are its wire type, and the others its number.
const WIRE_TYPE_BITS: u32 = 3;
const WIRE_TYPE_MASK: u8 = (1 << WIRE_TYPE_BITS) - 1;

/// The layout of a message type.
#[derive(Debug)]
pub struct Shape {
    name: &'static str,
    size: usize,
    members: &'static [Member],
}

#[derive(Debug)]
struct Member {
    number: u32,
    /// The two spellings that JSON may use.
    names: [&'static str; 2],
    count: Count,
    value: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Count {
    One,
    List,
    Map,
}

#[derive(Debug, Clone, Copy)]
enum Value {
    Number,
    Text,
    /// An index into `MESSAGES`.
    Message(usize),
}

/// A method of any of Quorate's services.
#[derive(Debug)]
pub struct Method {
    /// Its path in gRPC.
    pub path: &'static str,
    /// Whether the client may send more than one message.
    pub client_streams: bool,
    request: usize,
}

include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// The method at a gRPC path.
#[must_use]
pub fn method(path: &str) -> Option<&'static Method> {
    METHODS.get(METHODS.binary_search_by(|method| method.path.cmp(path)).ok()?)
}

/// The message type with a full name such as `quorate.common.v1.FileListing`.
#[must_use]
pub fn message(name: &str) -> Option<&'static Shape> {
    MESSAGES.get(MESSAGES.binary_search_by(|shape| shape.name.cmp(name)).ok()?)
}

impl Method {
    /// The type of its requests.
    #[must_use]
    pub fn request(&self) -> &'static Shape {
        &MESSAGES[self.request]
    }
}

impl Value {
    fn shape(self) -> Option<&'static Shape> {
        match self {
            Self::Message(index) => MESSAGES.get(index),
            Self::Number | Self::Text => None,
        }
    }

    fn size(self) -> usize {
        match self {
            Self::Number => NUMBER_BYTES,
            Self::Text => TEXT_BYTES,
            Self::Message(_) => self.shape().map_or(0, |shape| shape.size),
        }
    }
}

impl Member {
    /// What one more value allocates, apart from what the value itself contains.
    fn allocation(&self, is_first: bool) -> usize {
        let entries = |first| if is_first { first } else { LATER_ENTRIES };
        match self.count {
            // A nested message may be boxed.
            Count::One => self.value.shape().map_or(0, |shape| shape.size),
            Count::List => entries(FIRST_LIST_ENTRIES) * self.value.size(),
            Count::Map => entries(FIRST_MAP_ENTRIES) * (TEXT_BYTES + self.value.size()),
        }
    }

    fn of_encoded(&self, field: &Field<'_>, depth: u32) -> Option<usize> {
        // The decoder reads a map entry as delimited, whatever its wire type claims.
        let mut content =
            if self.count == Count::Map { field.content? } else { field.content.unwrap_or(&[]) };
        let Some(shape) = self.value.shape() else {
            let is_packed = self.count == Count::List && matches!(self.value, Value::Number);
            return Some(if is_packed { content.len() * self.allocation(false) } else { 0 });
        };
        if self.count != Count::Map {
            return shape.of_fields(content, depth);
        }
        let mut total = 0;
        while !content.is_empty() {
            let part = next_field(&mut content)?;
            if part.number == MAP_VALUE {
                total += shape.of_fields(part.content?, depth)?;
            }
        }
        Some(total)
    }
}

impl Shape {
    /// The memory that decoding this protobuf message takes.
    #[must_use]
    pub fn of_protobuf(&self, encoded: &[u8]) -> usize {
        // A decoder notices some faults only after it has allocated for what follows them.
        let worst_case = || encoded.len().saturating_mul(WORST_EXPANSION);
        self.of_fields(encoded, 0).unwrap_or_else(worst_case).saturating_add(self.size + encoded.len())
    }

    /// `None` if the message is malformed.
    fn of_fields(&self, mut encoded: &[u8], depth: u32) -> Option<usize> {
        let mut total = 0;
        let mut previous = None;
        while !encoded.is_empty() {
            let field = next_field(&mut encoded).filter(|_| depth < MAX_DEPTH)?;
            if let Some(member) = self.members.iter().find(|member| member.number == field.number) {
                // Encoders write the entries of a collection in a row.
                let is_first = previous.replace(field.number) != Some(field.number);
                total += member.allocation(is_first) + member.of_encoded(&field, depth + 1)?;
            }
        }
        Some(total)
    }
}

/// An encoded field.
struct Field<'a> {
    number: u32,
    /// `None` unless its length is delimited.
    content: Option<&'a [u8]>,
}

fn next_field<'a>(encoded: &mut &'a [u8]) -> Option<Field<'a>> {
    // A message with very many fields has short ones, whose key and length are a byte each. Keys below 8 are invalid.
    if let [key @ 8..0x80, length @ 0..0x80, rest @ ..] = *encoded
        && *key & WIRE_TYPE_MASK == WireType::LengthDelimited as u8
    {
        let (content, rest) = rest.split_at_checked(usize::from(*length))?;
        *encoded = rest;
        return Some(Field { number: u32::from(*key >> WIRE_TYPE_BITS), content: Some(content) });
    }
    let (number, wire_type) = decode_key(encoded).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, encoded, DecodeContext::default()).ok()?;
        return Some(Field { number, content: None });
    }
    let length = usize::try_from(decode_varint(encoded).ok()?).ok()?;
    let (content, rest) = encoded.split_at_checked(length)?;
    *encoded = rest;
    Some(Field { number, content: Some(content) })
}
