//! The records of a pax header: `LENGTH KEY=VALUE\n`, where the value is any bytes.

use std::collections::BTreeMap;

use super::{number, split_once};

#[derive(Default)]
pub(super) struct Records(BTreeMap<Vec<u8>, Vec<u8>>);

impl Records {
    pub(super) fn parse(mut bytes: &[u8]) -> Option<Self> {
        let mut records = Self::default();
        while !bytes.is_empty() {
            let (length, _) = split_once(bytes, b' ')?;
            let (record, rest) = bytes.split_at_checked(number::decimal(length)?)?;
            let pair = record.get(length.len() + 1..)?.strip_suffix(b"\n")?;
            let (key, value) = split_once(pair, b'=')?;
            records.set(key, value);
            bytes = rest;
        }
        Some(records)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let width = |number: usize| number.ilog10() as usize + 1;
        let mut bytes = Vec::new();
        for (key, value) in self.iter() {
            let rest = [b" ", key, b"=", value, b"\n"].concat();
            // The length counts its own digits, which can add a digit.
            let length = rest.len() + width(rest.len() + width(rest.len()));
            bytes.extend_from_slice(length.to_string().as_bytes());
            bytes.extend_from_slice(&rest);
        }
        bytes
    }

    pub(super) fn set(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.0.insert(key.into(), value.into());
    }

    /// An empty value unsets the key.
    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key.as_bytes()).map(Vec::as_slice).filter(|value| !value.is_empty())
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))
    }

    pub(super) fn inherit(&mut self, global: &Self) {
        for (key, value) in global.iter() {
            self.0.entry(key.to_vec()).or_insert_with(|| value.to_vec());
        }
    }
}
