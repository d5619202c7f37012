//! The tree that every format is parsed into.

/// A byte range of the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// First byte.
    pub start: usize,
    /// The byte after the last.
    pub end: usize,
}

/// A value and its position.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The value.
    pub value: Value,
    /// Its position. For a mapping or list, only the start is reliable.
    pub at: Span,
}

/// A parsed value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No value.
    Null,
    /// A boolean and its source text.
    Bool(bool, String),
    /// An integer and its source text.
    Integer(i128, String),
    /// A number with a fraction or an exponent, as written: `1.10` stays `1.10`.
    Float(String),
    /// A string.
    Text(String),
    /// A list.
    List(Vec<Node>),
    /// A mapping, in source order.
    Table(Vec<Entry>),
}

/// One key of a mapping with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The position of the key.
    pub key_at: Span,
    /// The value.
    pub node: Node,
}

impl Value {
    pub(crate) fn boolean(value: bool) -> Self {
        Self::Bool(value, value.to_string())
    }

    pub(crate) fn integer(value: u64) -> Self {
        Self::Integer(value.into(), value.to_string())
    }

    /// Describes the value for "expected …, found …".
    pub fn describe(&self) -> String {
        match self {
            Self::Null => "nothing".to_owned(),
            Self::Bool(_, raw) | Self::Integer(_, raw) | Self::Float(raw) => raw.clone(),
            Self::Text(text) if text.len() <= 40 => format!("the string {text:?}"),
            Self::Text(_) => "a string".to_owned(),
            Self::List(_) => "a list".to_owned(),
            Self::Table(_) => "a mapping".to_owned(),
        }
    }
}

impl Entry {
    /// An entry that a short form implies, positioned at its value.
    pub(crate) fn new(key: impl Into<String>, node: Node) -> Self {
        Self { key: key.into(), key_at: node.at, node }
    }
}

impl Node {
    pub(crate) fn string(text: impl Into<String>, at: Span) -> Self {
        Self { value: Value::Text(text.into()), at }
    }

    pub(crate) fn mapping(entries: Vec<Entry>, at: Span) -> Self {
        Self { value: Value::Table(entries), at }
    }

    /// The entry `key` of a mapping.
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| entry.key == key)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Entry> {
        self.entries_mut().iter_mut().find(|entry| entry.key == key)
    }

    /// Adds `key` to a mapping that does not have it yet.
    pub(crate) fn set_default(&mut self, key: &str, node: Self) {
        if self.get(key).is_none()
            && let Value::Table(entries) = &mut self.value
        {
            entries.push(Entry::new(key, node));
        }
    }

    /// The value at a dotted path of keys, or a null node.
    pub(crate) fn field(&self, path: &str) -> &Self {
        static NULL: Node = Node { value: Value::Null, at: Span { start: 0, end: 0 } };
        path.split('.').fold(self, |node, key| node.get(key).map_or(&NULL, |entry| &entry.node))
    }

    /// The entries of a mapping; empty for any other value.
    pub(crate) fn entries(&self) -> &[Entry] {
        if let Value::Table(entries) = &self.value { entries } else { &[] }
    }

    pub(crate) fn entries_mut(&mut self) -> &mut [Entry] {
        if let Value::Table(entries) = &mut self.value { entries } else { &mut [] }
    }

    /// The items of a list; empty for any other value.
    pub(crate) fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub(crate) fn is_mapping(&self) -> bool {
        matches!(self.value, Value::Table(_))
    }

    pub(crate) fn is_true(&self) -> bool {
        matches!(self.value, Value::Bool(true, _))
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Value::Text(text) = &self.value { Some(text) } else { None }
    }

    pub(crate) fn as_integer<T: TryFrom<i128>>(&self) -> Option<T> {
        if let Value::Integer(value, _) = self.value { value.try_into().ok() } else { None }
    }
}

/// The position of `path`, such as `placement.constraints[1]`, or of its longest prefix that exists.
///
/// Keys may contain dots, as labels do; the longest matching key wins.
pub fn locate(root: &Node, path: &str) -> Span {
    let mut at = root.at;
    let mut node = root;
    let mut rest = path;
    loop {
        rest = rest.strip_prefix('.').unwrap_or(rest);
        match &node.value {
            Value::Table(entries) => {
                let fits = |entry: &&Entry| {
                    rest.strip_prefix(entry.key.as_str())
                        .is_some_and(|after| after.is_empty() || after.starts_with(['.', '[']))
                };
                let Some(entry) = entries.iter().filter(fits).max_by_key(|entry| entry.key.len()) else {
                    return at;
                };
                rest = &rest[entry.key.len()..];
                node = &entry.node;
                // Point at the key of a collection, and at a scalar itself.
                at = if matches!(node.value, Value::Table(_) | Value::List(_) | Value::Null) {
                    entry.key_at
                } else {
                    node.at
                };
            }
            Value::List(items) => {
                let index = rest.strip_prefix('[').and_then(|inner| inner.split_once(']'));
                let found = index.and_then(|(n, after)| Some((items.get(n.parse::<usize>().ok()?)?, after)));
                let Some((item, after)) = found else { return at };
                node = item;
                rest = after;
                at = item.at;
            }
            _ => return at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(start: usize, value: Value) -> Node {
        Node { value, at: Span { start, end: start + 1 } }
    }

    fn entry(key: &str, start: usize, value: Value) -> Entry {
        Entry { key: key.into(), key_at: Span { start, end: start + 1 }, node: node(start + 100, value) }
    }

    #[test]
    fn a_path_leads_to_its_value_or_its_nearest_parent() {
        let text = |s: &str| Value::Text(s.into());
        let root = node(
            0,
            Value::Table(vec![
                entry("name", 1, text("web")),
                entry("labels", 2, Value::Table(vec![entry("a", 3, text("x")), entry("a.b", 4, text("y"))])),
                entry("list", 5, Value::List(vec![node(6, text("p")), node(7, text("q"))])),
            ]),
        );
        let table = [
            ("name", 101),
            ("labels.a", 103),
            ("labels.a.b", 104),
            ("labels.c", 2),
            ("list[1]", 7),
            ("list[9]", 5),
            ("list[x", 5),
            ("nothing.here", 0),
            ("name.deeper", 101),
            ("", 0),
        ];
        for (path, start) in table {
            assert_eq!(locate(&root, path).start, start, "{path}");
        }
    }
}
