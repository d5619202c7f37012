//! Compose's environment files. Unlike a job's variable files, they interpolate and can inherit a value.

use std::collections::BTreeMap;

use quorate_jobfile::{document::Source, sops};

use super::interpolate::{self, Lookup};
use crate::decrypt::{self, Encrypted};
use crate::report::Report;
use crate::tree::{Lines, Node};

/// Adds the assignments of `source` to `values`. References see `outer` first. `raw` keeps values as they are written.
/// `encrypted` is the file that `source` was decrypted from.
pub(crate) fn parse(
    source: &Source,
    encrypted: Option<&Encrypted<'_>>,
    raw: bool,
    outer: Lookup<'_>,
    values: &mut BTreeMap<String, Node>,
    report: &mut Report,
) {
    let text = source.text.replace("\r\n", "\n");
    let lines = Lines::of(source);
    let mut rest = text.as_str();
    let mut line = 0;
    while !rest.is_empty() && !report.is_full() {
        let mut next = rest.trim_start();
        if next.starts_with('#') {
            next = &next[line_end(next)..];
        } else if next.len() == rest.len() {
            let mut at = lines.at(line);
            let (name, template, after) = match assignment(rest, raw) {
                Ok(parts) => parts,
                // JSON or INI that has lost its metadata.
                Err(_) if sops::is_encrypted(&text) => {
                    return report.ciphertext_error(&at, &decrypt::refusal("the file"));
                }
                Err(message) => return report.error(&at, message),
            };
            let lookup = |name: &str| outer(name).or_else(|| Some(values.get(name)?.text().to_owned()));
            let is_hidden =
                encrypted.zip(template.as_ref()).is_some_and(|(file, text)| file.hides(name, text));
            if is_hidden {
                at.origin.is_decrypted = true;
                at.origin.key = Some(name.into());
            }
            let value = match template {
                Some(text) => Some(interpolate::substitute(&at.with(text), &lookup, report)),
                None => outer(name).map(|value| interpolate::inherited(&at, name, &value, report)),
            };
            if let Some(node) = value.filter(|node| report.afford(node, node.weight())) {
                report.track_variable(name, &node);
                values.insert(name.to_owned(), node);
            }
            next = after;
        }
        line += rest[..rest.len() - next.len()].matches('\n').count();
        rest = next;
    }
}

pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c))
}

fn line_end(text: &str) -> usize {
    text.find('\n').unwrap_or(text.len())
}

/// The name that `text` starts with, its value with literal dollars doubled, and the text after it.
fn assignment(text: &str, raw: bool) -> Result<(&str, Option<String>, &str), String> {
    let text = text.strip_prefix("export").and_then(|rest| rest.strip_prefix([' ', '\t'])).unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if !is_name(name) {
        return Err("expected NAME=VALUE, with a name of letters, digits and _.-".to_owned());
    }
    let Some(rest) = rest.strip_prefix(['=', ':']) else { return Ok((name, None, rest)) };
    let value = if raw { rest } else { rest.trim_start_matches(|c: char| c.is_whitespace() && c != '\n') };
    if let Some(quote) = value.chars().next().filter(|c| !raw && "\"'".contains(*c)) {
        let (value, after) =
            quoted(&value[1..], quote).ok_or_else(|| format!("{name}: missing closing {quote}"))?;
        return Ok((name, Some(value), after));
    }
    let (value, after) = value.split_at(line_end(value));
    let bare = value.split(" #").next().unwrap_or_default().trim_end();
    Ok((name, Some(if raw { value.replace('$', "$$") } else { bare.to_owned() }), after))
}

fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            c if c == quote => {
                return Some((if quote == '\'' { value.replace('$', "$$") } else { value }, chars.as_str()));
            }
            '\\' => match chars.next()? {
                c if c == quote => value.push(c),
                c if quote == '\'' => value.extend(['\\', c]),
                '$' => value.push_str("$$"),
                '0' => match chars.as_str().get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
                    Some(code) => value.extend(chars.nth(2).map(|_| char::from(code))),
                    None => value.push_str("\\0"),
                },
                c => match "abfnrtv\\".find(c) {
                    Some(index) => value.extend("\x07\x08\x0c\n\r\t\x0b\\".chars().nth(index)),
                    None => value.extend(['\\', c]),
                },
            },
            c => value.push(c),
        }
    }
}
