//! Compose's variables. Unlike in job files, `$NAME` needs no braces and an unset variable is empty.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::report::Report;
use crate::tree::Node;

const MAX_DEPTH: usize = 16;
/// It names no variable, because what follows a `$` may be the rest of a password.
const UNUSABLE_REFERENCE: &str =
    "a $ in this encrypted value starts a variable that is invalid or not set: use single quotes to keep it";

pub(crate) type Environment = BTreeMap<String, String>;
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Substitutes the variables in every value, but not in keys.
pub(super) fn tree(node: &mut Node, environment: &Environment, report: &mut Report) {
    if node.text().contains('$') {
        node.relative = ["$PWD", "${PWD"].iter().any(|start| node.text().starts_with(start));
        let used = RefCell::new(Vec::new());
        let lookup = |name: &str| {
            used.borrow_mut().extend(environment.get_key_value(name));
            environment.get(name).cloned()
        };
        let expanded = substitute(node, &lookup, report);
        node.value = expanded.value;
        node.origin = expanded.origin;
        for (name, value) in used.into_inner() {
            report.record_variable(name, value);
        }
    }
    for child in node.children_mut() {
        tree(child, environment, report);
    }
}

/// The text of `node` with its variables substituted. The result counts as decrypted if one of them does.
pub(super) fn substitute(node: &Node, lookup: Lookup<'_>, report: &mut Report) -> Node {
    let mut expander = Expander { at: node, lookup, report, uses_decrypted: false };
    let text = expander.expand(node.text(), 0).unwrap_or_else(|message| {
        let message = if node.is_decrypted() { UNUSABLE_REFERENCE.to_owned() } else { message };
        expander.report.error(node, message);
        String::new()
    });
    let mut expanded = node.with(text);
    expanded.origin.is_decrypted |= expander.uses_decrypted;
    expanded
}

/// The value of a variable that `at` takes over by its name.
pub(super) fn inherited(at: &Node, name: &str, value: &str, report: &Report) -> Node {
    let mut node = at.with(value);
    node.origin.is_decrypted = report.is_decrypted(name, value);
    node
}

struct Expander<'a> {
    at: &'a Node,
    lookup: Lookup<'a>,
    report: &'a mut Report,
    uses_decrypted: bool,
}

impl Expander<'_> {
    fn expand(&mut self, mut rest: &str, depth: usize) -> Result<String, String> {
        if depth > MAX_DEPTH {
            return Err(format!("variables are nested more than {MAX_DEPTH} deep"));
        }
        let mut out = String::new();
        while let Some((literal, after)) = rest.split_once('$').filter(|_| !self.report.is_full()) {
            out += literal;
            let (name, tail) = split_name(after);
            if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner).ok_or("missing } after ${: write $${ for a literal ${")?;
                out += &self.reference(&inner[..end], depth)?;
                rest = &inner[end + 1..];
            } else if name.is_empty() {
                out.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            } else {
                out += &self.reference(name, depth)?;
                rest = tail;
            }
        }
        Ok(out + rest)
    }

    /// Expands `${body}`.
    fn reference(&mut self, body: &str, depth: usize) -> Result<String, String> {
        let (name, tail) = split_name(body);
        let modifier = tail.strip_prefix(':').unwrap_or(tail);
        if name.is_empty() || !(tail.is_empty() || modifier.starts_with(['-', '?', '+'])) {
            return Err(format!(
                "invalid variable ${{{body}}}: use ${{NAME}} or ${{NAME:-default}}, or $$ for a literal $"
            ));
        }
        let value = (self.lookup)(name);
        // What follows a `$` in an encrypted value may be the rest of a password.
        if !self.at.is_decrypted() {
            self.report.note_if_empty(name, value.as_deref());
        }
        // With a colon, an empty value counts as unset.
        let value = value.filter(|value| !(value.is_empty() && tail.starts_with(':')));
        if !self.report.afford(self.at, value.as_ref().map_or(0, String::len)) {
            return Ok(String::new());
        }
        self.uses_decrypted |= value.as_ref().is_some_and(|value| self.report.is_decrypted(name, value));
        match (modifier.split_at_checked(1), value) {
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => self.expand(word, depth + 1),
            (Some(("?", "")), None) => {
                Err(format!("variable {name} is required: set it in the environment or in .env"))
            }
            (Some(("?", why)), None) => {
                Err(format!("variable {name} is required: {}", self.expand(why, depth + 1)?))
            }
            (None, None) if self.at.is_decrypted() => {
                self.report.warn(self.at, UNUSABLE_REFERENCE);
                Ok(String::new())
            }
            (None, None) => {
                self.report.unset_variable(self.at, name);
                Ok(String::new())
            }
            (_, value) => Ok(value.unwrap_or_default()),
        }
    }
}

fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    text.split_at(if text.starts_with(|c: char| c.is_ascii_digit()) { 0 } else { end })
}

/// Compose does not count the character after an opening brace, and takes the last `}` if none matches.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'}' if open == 1 => return Some(at),
            b'}' => open -= 1,
            b'{' => open += usize::from(bytes.next().is_some()),
            _ => {}
        }
    }
    text.rfind('}')
}
