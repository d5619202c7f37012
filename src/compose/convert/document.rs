//! Writes a job as YAML, and remembers which Compose key each line came from.

use crate::tree::{NULL, Node, Origin, Value};

/// Keys that come before the others, which are sorted.
const FIRST: [&str; 13] = [
    "apiVersion",
    "name",
    "namespace",
    "stack",
    "type",
    "replicas",
    "image",
    "command",
    "args",
    "job",
    "volume",
    "source",
    "target",
];

#[derive(Clone, Debug, Default)]
pub(crate) struct Document {
    pub(crate) text: String,
    origins: Vec<Origin>,
}

impl Document {
    pub(super) fn new(job: &Node) -> Self {
        let mut document = Self::default();
        document.block(job, "");
        // Only with this key does a job file read `$$` the same way in every field.
        if document.text.contains('$') && job.entry("variables").is_none() {
            document.line(job, "variables: {}");
        }
        document
    }

    /// The source of a line, counted from 1.
    pub(crate) fn origin(&self, line: usize) -> &Origin {
        self.origins.get(line.saturating_sub(1)).or(self.origins.first()).unwrap_or(&NULL.origin)
    }

    fn line(&mut self, from: &Node, text: &str) {
        self.text.extend([text, "\n"]);
        self.origins.push(from.origin.clone());
    }

    /// Writes a value whose first line starts with `lead`.
    fn block(&mut self, node: &Node, lead: &str) {
        if let Some(text) = inline(node) {
            return self.line(node, &format!("{lead}{text}"));
        }
        let indent = " ".repeat(lead.len());
        let leads = || std::iter::once(lead).chain(std::iter::repeat(indent.as_str()));
        for (item, lead) in node.items().iter().zip(leads()) {
            self.block(item, &format!("{lead}- "));
        }
        let mut entries: Vec<(&str, &Node)> = node.entries().collect();
        entries.sort_by_key(|(key, _)| FIRST.iter().position(|first| first == key).unwrap_or(FIRST.len()));
        for ((key, value), lead) in entries.into_iter().zip(leads()) {
            if let Some(text) = inline(value) {
                self.line(value, &format!("{lead}{}: {text}", quote(key)));
            } else {
                self.line(value, &format!("{lead}{}:", quote(key)));
                self.block(value, &format!("{indent}  "));
            }
        }
    }
}

fn inline(node: &Node) -> Option<String> {
    match &node.value {
        Value::Text(text) => Some(quote(text)),
        _ => node.children().next().is_none().then(|| node.to_json().to_string()),
    }
}

fn quote(text: &str) -> String {
    const WORDS: [&str; 12] =
        ["true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"];
    if text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./:@=".contains(c))
        && !text.ends_with(':')
        && !WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
    {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\t' => quoted.extend(c.escape_default()),
            _ if c.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(c) => {
                quoted += &format!("\\u{:04x}", u32::from(c));
            }
            _ => quoted.push(c),
        }
    }
    quoted + "\""
}
