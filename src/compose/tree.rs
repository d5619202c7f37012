//! The tree for Compose files and generated jobs. Unlike in a job file's tree, the nodes come from several files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_jobfile::document::{Problem, Source, Span};

use quorate_model::redactor::HIDDEN;

/// Where a value was written.
#[derive(Clone, Default)]
pub struct Origin {
    pub(crate) at: Option<(Arc<Source>, Span)>,
    /// Such as `services.web.ports[0]`.
    pub(crate) key: Option<Arc<str>>,
    /// Whether the value has a part from an encrypted file. What is derived from a value keeps its origin.
    pub(crate) is_decrypted: bool,
}

impl Origin {
    pub(crate) fn new(source: &Arc<Source>, start: usize, end: usize) -> Self {
        Self { at: Some((Arc::clone(source), Span { start, end })), ..Self::default() }
    }

    pub(crate) fn key(&self) -> &str {
        self.key.as_deref().unwrap_or_default()
    }

    /// A problem at this position. Its message starts with the key.
    pub fn problem(&self, message: impl Into<String>) -> Problem {
        let mut message: String = message.into();
        // A message may quote only a part of the value, which no redactor would recognize.
        if self.is_decrypted
            && let Some((start, end)) = message.find('"').zip(message.rfind('"'))
        {
            message.replace_range(start..=end, HIDDEN);
        }
        let message = match self.key() {
            "" => message,
            key => format!("{key}: {message}"),
        };
        // Keys and values can hold terminal escape sequences.
        let message = message.replace(char::is_control, " ");
        match &self.at {
            Some((source, span)) => Problem::at(source, *span, message),
            None => Problem::of_file("compose", message),
        }
    }
}

/// Positions in a file without its text. Messages quote their line, which must not reveal a password.
pub(crate) struct Lines(Arc<Source>);

impl Lines {
    pub(crate) fn of(source: &Source) -> Self {
        let text = "\n".repeat(source.text.lines().count());
        Self(Arc::new(Source { name: source.name.clone(), text, format: source.format }))
    }

    /// Null at a line, counted from 0.
    pub(crate) fn at(&self, line: usize) -> Node {
        Node::new(Value::Null, Origin::new(&self.0, line, line))
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key())
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// How a value combines with that of an earlier file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    Merge,
    Reset,
    Override,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) value: Value,
    /// For an entry of a mapping, the position of its key.
    pub(crate) origin: Origin,
    pub(crate) tag: Tag,
    /// Whether it is a path that was written relative to the project or to `$PWD`.
    pub(crate) relative: bool,
}

pub(crate) static NULL: Node = Node {
    value: Value::Null,
    origin: Origin { at: None, key: None, is_decrypted: false },
    tag: Tag::Merge,
    relative: false,
};

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Bool(flag)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<Vec<Node>> for Value {
    fn from(items: Vec<Node>) -> Self {
        Self::List(items)
    }
}

impl Node {
    pub(crate) fn new(value: Value, origin: Origin) -> Self {
        Self { value, origin, ..Self::default() }
    }

    /// Another value at the same position.
    pub(crate) fn with(&self, value: impl Into<Value>) -> Self {
        Self::new(value.into(), self.origin.clone())
    }

    /// An empty mapping at the same position.
    pub(crate) fn mapping(&self) -> Self {
        self.with(Value::Map(BTreeMap::new()))
    }

    /// The entry with exactly this key.
    pub(crate) fn entry(&self, key: &str) -> Option<&Self> {
        if let Value::Map(entries) = &self.value { entries.get(key) } else { None }
    }

    pub(crate) fn entry_mut(&mut self, key: &str) -> Option<&mut Self> {
        if let Value::Map(entries) = &mut self.value { entries.get_mut(key) } else { None }
    }

    /// The value at a dotted path, or null.
    pub(crate) fn at(&self, path: &str) -> &Self {
        path.split('.').fold(self, |node, key| node.entry(key).unwrap_or(&NULL))
    }

    /// The value at a dotted path, unless it is empty.
    pub(crate) fn get(&self, path: &str) -> Option<&Self> {
        Some(self.at(path)).filter(|node| !node.is_empty())
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn is_decrypted(&self) -> bool {
        self.origin.is_decrypted && !self.is_empty()
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    pub(crate) fn is_list(&self) -> bool {
        matches!(self.value, Value::List(_))
    }

    pub(crate) fn is_empty(&self) -> bool {
        !matches!(self.value, Value::Bool(_) | Value::Int(_))
            && self.text().is_empty()
            && self.children().next().is_none()
    }

    /// Empty for any other value.
    pub(crate) fn text(&self) -> &str {
        if let Value::Text(text) = &self.value { text } else { "" }
    }

    pub(crate) fn int(&self) -> Option<i64> {
        if let Value::Int(number) = self.value { Some(number) } else { None }
    }

    /// Whether it is this boolean.
    pub(crate) fn is(&self, flag: bool) -> bool {
        matches!(self.value, Value::Bool(value) if value == flag)
    }

    /// Any scalar as text.
    pub(crate) fn scalar(&self) -> Result<String, String> {
        match &self.value {
            Value::Bool(flag) => Ok(flag.to_string()),
            Value::Int(number) => Ok(number.to_string()),
            Value::Text(text) => Ok(text.clone()),
            Value::Null => Err("has no value: set one or remove it".to_owned()),
            Value::List(_) => Err("expected one value, found a list".to_owned()),
            Value::Map(_) => {
                Err("expected one value, found a mapping: quote text that has \": \" or braces".to_owned())
            }
        }
    }

    pub(crate) fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Self)> {
        let entries = if let Value::Map(entries) = &self.value { Some(entries) } else { None };
        entries.into_iter().flatten().map(|(key, node)| (key.as_str(), node))
    }

    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = (&str, &mut Self)> {
        let entries = if let Value::Map(entries) = &mut self.value { Some(entries) } else { None };
        entries.into_iter().flatten().map(|(key, node)| (key.as_str(), node))
    }

    /// The items of a list, or the values of a mapping.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        self.items().iter().chain(self.entries().map(|(_, node)| node))
    }

    pub(crate) fn children_mut(&mut self) -> Vec<&mut Self> {
        match &mut self.value {
            Value::List(items) => items.iter_mut().collect(),
            Value::Map(entries) => entries.values_mut().collect(),
            _ => Vec::new(),
        }
    }

    /// The children of the entry `key`.
    pub(crate) fn each_mut(&mut self, key: &str) -> Vec<&mut Self> {
        self.entry_mut(key).map(Self::children_mut).unwrap_or_default()
    }

    pub(crate) fn strings(&self) -> Vec<String> {
        self.items().iter().map(|item| item.text().to_owned()).collect()
    }

    pub(crate) fn pairs(&self) -> BTreeMap<String, String> {
        self.entries().map(|(key, node)| (key.to_owned(), node.text().to_owned())).collect()
    }

    /// The entry with exactly this key, created as null if it is missing. Any other value becomes a mapping.
    pub(crate) fn slot(&mut self, key: &str) -> &mut Self {
        let null = self.with(Value::Null);
        match self.value {
            Value::Map(ref mut entries) => entries.entry(key.to_owned()).or_insert(null),
            _ => {
                self.value = Value::Map(BTreeMap::new());
                self.slot(key)
            }
        }
    }

    /// The value at a dotted path. What is created on the way gets the position of `from`.
    fn reach(&mut self, path: &str, from: &Self) -> &mut Self {
        path.split('.').fold(self, |node, key| {
            let inner = node.slot(key);
            if inner.is_null() {
                inner.origin = from.origin.clone();
            }
            inner
        })
    }

    pub(crate) fn set(&mut self, path: &str, node: Self) {
        let place = self.reach(path, &node);
        *place = node;
    }

    /// Sets a value that has no position of its own.
    pub(crate) fn put(&mut self, path: &str, value: impl Into<Value>) {
        self.set(path, self.with(value));
    }

    pub(crate) fn put_default(&mut self, path: &str, value: impl Into<Value>) {
        if self.get(path).is_none() {
            self.put(path, value);
        }
    }

    /// Appends to the list at a dotted path.
    pub(crate) fn push(&mut self, path: &str, node: Self) {
        match &mut self.reach(path, &node).value {
            Value::List(items) => items.push(node),
            other => *other = Value::List(vec![node]),
        }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        if let Value::Map(entries) = &mut self.value { entries.remove(key) } else { None }
    }

    /// Keeps some children. The key of a list item is empty.
    pub(crate) fn retain(&mut self, keep: &dyn Fn(&str, &Self) -> bool) {
        match &mut self.value {
            Value::List(items) => items.retain(|item| keep("", item)),
            Value::Map(entries) => entries.retain(|key, node| keep(key, node)),
            _ => {}
        }
    }

    /// Roughly the bytes that a copy takes.
    pub(crate) fn weight(&self) -> usize {
        let keys: usize = self.entries().map(|(key, _)| key.len()).sum();
        128 + self.text().len() + keys + self.children().map(Self::weight).sum::<usize>()
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Int(number) => (*number).into(),
            Value::Text(text) => text.as_str().into(),
            Value::List(items) => items.iter().map(Self::to_json).collect(),
            Value::Map(_) => self.entries().map(|(key, node)| (key, node.to_json())).collect(),
        }
    }
}
