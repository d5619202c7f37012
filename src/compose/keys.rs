//! The table in `keys.txt`, which drives validation, the simple conversions, the report and the manual.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The canonical form of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Text,
    Bool,
    Int,
    /// Bytes.
    Size,
    /// Text that job files accept.
    Duration,
    /// Octal text.
    Mode,
    /// An absolute path.
    Path,
    Paths,
    Texts,
    /// A mapping to text or null.
    Pairs,
    /// A list of `HOST=ADDRESS`.
    Hosts,
    /// A list of words, which an override replaces.
    Command,
    /// A mapping with the keys `KEY.…`.
    Group,
    /// A mapping from names to groups, with the keys `KEY.*.…`.
    Named,
    /// A list of groups, with the keys `KEY[].…`.
    Records,
    Any,
}

/// What becomes of a key. `keys.txt` describes the cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    Field,
    Yes,
    Inert,
    No,
    Group,
}

#[derive(Debug)]
pub(crate) struct Key {
    /// Such as `services.*.ports[].target`.
    pub(crate) path: String,
    pub(crate) shape: Shape,
    pub(crate) support: Support,
    pub(crate) text: &'static str,
}

pub(crate) const TABLE: &str = include_str!("keys.txt");
/// The prefix of a service's keys.
pub(crate) const SERVICE: &str = "services.*.";
/// The prefix of the keys of a `pre_start` hook. It may also have any key of a service.
pub(crate) const PRE_START: &str = "services.*.pre_start[].";

pub(crate) static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let mut keys = Vec::new();
    let mut section = "";
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        match line.strip_prefix('[') {
            Some(rest) => section = rest.trim_end_matches(']'),
            None => keys.extend(row(section, line)),
        }
    }
    keys
});

fn row(section: &str, line: &'static str) -> Option<Key> {
    let mut cells = line.split('|').map(str::trim);
    let path = format!("{section}{}", cells.next()?);
    let shape = match cells.next()? {
        "text" => Shape::Text,
        "bool" => Shape::Bool,
        "int" => Shape::Int,
        "size" => Shape::Size,
        "duration" => Shape::Duration,
        "mode" => Shape::Mode,
        "path" => Shape::Path,
        "paths" => Shape::Paths,
        "texts" => Shape::Texts,
        "pairs" => Shape::Pairs,
        "hosts" => Shape::Hosts,
        "command" => Shape::Command,
        "group" => Shape::Group,
        "named" => Shape::Named,
        "records" => Shape::Records,
        "any" => Shape::Any,
        _ => return None,
    };
    let support = match cells.next()? {
        "field" => Support::Field,
        "yes" => Support::Yes,
        "inert" => Support::Inert,
        "no" => Support::No,
        "group" => Support::Group,
        _ => return None,
    };
    Some(Key { path, shape, support, text: cells.next()? })
}

/// The key `name` of the group with this `prefix`.
pub(crate) fn find(prefix: &str, name: &str) -> Option<&'static Key> {
    static INDEX: LazyLock<BTreeMap<&'static str, &'static Key>> =
        LazyLock::new(|| KEYS.iter().map(|key| (key.path.as_str(), key)).collect());
    INDEX.get(format!("{prefix}{name}").as_str()).copied().filter(|_| !name.contains('.'))
}

/// The names in the group with this `prefix`.
pub(crate) fn names(prefix: &str) -> Vec<&'static str> {
    KEYS.iter().filter_map(|key| key.path.strip_prefix(prefix)).filter(|name| !name.contains('.')).collect()
}

impl Key {
    /// The prefix of the keys within it.
    pub(crate) fn prefix(&self) -> String {
        match self.shape {
            Shape::Named => format!("{}.*.", self.path),
            Shape::Records => format!("{}[].", self.path),
            _ => format!("{}.", self.path),
        }
    }

    /// The path within a service; empty for other keys.
    pub(crate) fn in_service(&self) -> &str {
        self.path.strip_prefix(SERVICE).unwrap_or_default()
    }
}
