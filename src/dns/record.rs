//! The records that the cluster reads and writes.

use std::net::IpAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    A,
    Aaaa,
    Cname,
    Txt,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Address(IpAddr),
    Text(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Without a trailing dot.
    pub(crate) name: String,
    pub(crate) value: Value,
}

impl Record {
    pub(crate) fn kind(&self) -> Kind {
        match self.value {
            Value::Address(IpAddr::V4(_)) => Kind::A,
            Value::Address(IpAddr::V6(_)) => Kind::Aaaa,
            Value::Text(_) => Kind::Txt,
        }
    }
}

/// Values to add, and then values to remove, so that a name is never without an address in between. Other values of
/// the same names stay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    pub(crate) add: Vec<Record>,
    pub(crate) remove: Vec<Record>,
    /// A host that was found vacant. Where the provider can check that it still is, the change depends on it.
    pub(crate) claims: Option<String>,
}

impl Change {
    /// Whether it changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }
}
