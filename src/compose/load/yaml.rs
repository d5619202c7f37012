//! Builds the tree from YAML events. Job files' parser has no tags, and types scalars by YAML 1.2 alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_jobfile::document::{Source, Span, syntax_hint};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput};

use super::scalar;
use crate::report::Report;
use crate::tree::{Node, Origin, Tag, Value};

const MAX_DEPTH: usize = 48;
const MAX_KEY_BYTES: usize = 1024;

/// The documents that are not empty, up to the first syntax error.
pub(crate) fn parse(source: &Arc<Source>, report: &mut Report) -> Vec<Node> {
    report.sources.add_file(source);
    let mut reader =
        Reader { source, events: Parser::new_from_str(&source.text), anchors: BTreeMap::new(), report };
    let mut documents = Vec::new();
    while let Ok(Some(mut root)) = reader.node(0) {
        if !root.is_null() {
            name_keys(&mut root, "");
            documents.push(root);
        }
    }
    documents
}

/// An error was reported.
struct Failed;

struct Reader<'a> {
    source: &'a Arc<Source>,
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    report: &'a mut Report,
}

impl Reader<'_> {
    /// The next value; `None` at the end of a collection or of the text.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Failed> {
        while let Some(next) = self.events.next() {
            let (event, span) = next.map_err(|error| self.syntax(error.marker().index(), &error.info()))?;
            let range = span.byte_range().unwrap_or_default();
            let mut node = Node::new(Value::Null, Origin::new(self.source, range.start, range.end));
            self.admit(&node, &node, depth)?;
            let anchor = event.anchor_id();
            let tag = event.tag().map(|tag| tag.suffix().to_owned());
            node.value = match event {
                Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. }
                    if tag.as_deref() != Some("str") =>
                {
                    scalar::plain(&value)
                }
                Event::Scalar { value, .. } => Value::Text(value.into_owned()),
                Event::SequenceStart { .. } => self.list(depth + 1)?,
                Event::MappingStart { .. } => self.mapping(depth + 1)?,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                Event::Alias { anchor_id, .. } => {
                    let copy = self.anchors.get(&anchor_id).cloned();
                    let copy = copy.ok_or_else(|| {
                        self.fail(&node, "an alias cannot refer to a value that contains it")
                    })?;
                    return self.admit(&node, &copy, depth).map(|()| Some(copy));
                }
                _ => continue,
            };
            node.tag = match tag.as_deref() {
                Some("reset") => Tag::Reset,
                Some("override") => Tag::Override,
                None | Some("str" | "int" | "float" | "bool" | "null" | "map" | "seq" | "merge") => {
                    Tag::Merge
                }
                Some(_) => {
                    return Err(self.fail(&node, "unknown tag: use !reset or !override, or quote the value"));
                }
            };
            if let Some(id) = anchor {
                self.admit(&node, &node, depth)?;
                self.anchors.insert(id, node.clone());
            }
            return Ok(Some(node));
        }
        Ok(None)
    }

    fn list(&mut self, depth: usize) -> Result<Value, Failed> {
        let mut items = Vec::new();
        while let Some(item) = self.node(depth)? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, Failed> {
        let mut entries = BTreeMap::new();
        let mut merged = Vec::new();
        while let Some(key) = self.node(depth)? {
            let name = key.scalar().ok().filter(|name| name.len() <= MAX_KEY_BYTES);
            let name = name
                .ok_or_else(|| self.fail(&key, "a key must be text of up to 1 KiB: quote values with {{"))?;
            let value = Node { origin: key.origin.clone(), ..self.node(depth)?.unwrap_or_default() };
            if name == "<<" {
                merged.extend(if value.is_list() { value.items().to_vec() } else { vec![value] });
            } else if entries.insert(name.clone(), value).is_some() {
                self.report.error(&key, format!("{name} is defined twice: remove one of them"));
            }
        }
        for base in merged {
            let Value::Map(inherited) = base.value else {
                return Err(self.fail(&base, "<< needs a mapping"));
            };
            for (name, value) in inherited {
                entries.entry(name).or_insert(value);
            }
        }
        Ok(Value::Map(entries))
    }

    /// Checks that a copy of `value` fits the limits.
    fn admit(&mut self, at: &Node, value: &Node, depth: usize) -> Result<(), Failed> {
        if depth + height(value) > MAX_DEPTH {
            return Err(self.fail(at, &format!("values are nested more than {MAX_DEPTH} deep")));
        }
        self.report.afford(at, value.weight()).ok_or(Failed)
    }

    fn syntax(&mut self, character: usize, message: &str) -> Failed {
        let text = &self.source.text;
        let start = text.char_indices().nth(character).map_or(text.len(), |(at, _)| at);
        let hint = syntax_hint(self.source, Span { start, end: start }).map(|hint| format!(" ({hint})"));
        let at = Node::new(Value::Null, Origin::new(self.source, start, start));
        self.fail(&at, &format!("invalid YAML: {message}{}", hint.unwrap_or_default()))
    }

    fn fail(&mut self, at: &Node, message: &str) -> Failed {
        self.report.error(at, message);
        Failed
    }
}

fn height(node: &Node) -> usize {
    node.children().map(|child| 1 + height(child)).max().unwrap_or(0)
}

/// Records each node's path for messages.
fn name_keys(node: &mut Node, path: &str) {
    let path = &path[..path.floor_char_boundary(200)];
    node.origin.key = Some(path.into());
    if let Value::List(items) = &mut node.value {
        items.iter_mut().enumerate().for_each(|(index, item)| name_keys(item, &format!("{path}[{index}]")));
    }
    for (key, child) in node.entries_mut() {
        name_keys(child, &if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") });
    }
}
