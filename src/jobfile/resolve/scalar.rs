//! Converts a scalar to the canonical value of its type.

use quorate_model::Name;

use super::parse_range;
use crate::document::{Node, Value, did_you_mean, fields};
use crate::grammar::{Choices, Type};

/// Sizes become bytes, CPU becomes thousandths of a core, and durations become milliseconds.
pub(super) fn convert(node: &Node, ty: &Type) -> Result<Value, String> {
    Ok(match ty {
        Type::Bool => Value::boolean(fields::flag(node)?),
        Type::Integer(min, max) => Value::integer(fields::integer(node, *min, *max)?),
        Type::Attempts if node.as_str() == Some("unlimited") => node.value.clone(),
        Type::Attempts => {
            let attempts = fields::integer(node, 0, u32::MAX.into());
            Value::integer(attempts.map_err(|message| format!("{message}; write unlimited for no limit"))?)
        }
        Type::Size => Value::integer(fields::memory(node)?),
        Type::Cpu => Value::integer(fields::cpu(node)?),
        Type::Duration => Value::integer(fields::duration(node)?.as_millis().try_into().unwrap_or(u64::MAX)),
        Type::Name => {
            Value::Text(Name::parse("", &fields::text(node)?).map_err(|invalid| invalid.reason)?.to_string())
        }
        Type::String => Value::Text(fields::text(node)?),
        Type::Choice(choices) => Value::Text(choose(&fields::scalar(node)?, choices)?.to_owned()),
        Type::PortRange => {
            let text = match node.as_str() {
                Some(text) => text.to_owned(),
                None => fields::integer(node, 1, u16::MAX.into())?.to_string(),
            };
            parse_range(&text)?;
            Value::Text(text)
        }
        _ => Value::Text(fields::scalar(node)?),
    })
}

fn choose(given: &str, choices: &Choices) -> Result<&'static str, String> {
    match choices.spellings().find(|(spelling, _)| spelling.eq_ignore_ascii_case(given)) {
        Some((_, value)) => Ok(value),
        None if choices.planned.contains(&given) => Err(format!(
            "{given} is not supported by this version of quorate: use {}",
            choices.values.join(" or ")
        )),
        None => Err(unknown("value", given, choices.values)),
    }
}

/// The error for a key or value that is not one of `allowed`.
pub(super) fn unknown(what: &str, given: &str, allowed: &[&str]) -> String {
    match (did_you_mean(given, allowed.iter().copied()), allowed.first().filter(|_| allowed.len() == 1)) {
        (Some(word), _) | (None, Some(&word)) => format!("unknown {what} {given:?}; did you mean {word:?}?"),
        (None, None) => format!("unknown {what} {given:?}; use one of {}", allowed.join(", ")),
    }
}
