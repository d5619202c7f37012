//! Reads scalar values. An error describes the value; the caller adds the path and position.

use std::time::Duration;

use quorate_base::parse_duration;
use quorate_model::quantity::{parse_cpu, parse_memory};

use super::{Node, Value};

/// The strings that count as booleans, in any case.
pub(crate) const BOOLEANS: [(&str, bool); 6] =
    [("true", true), ("false", false), ("yes", true), ("no", false), ("on", true), ("off", false)];

/// Returns `path.key`, or `key` at the top level.
pub fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

/// The error for a value of the wrong type.
pub(crate) fn expected(what: &str, node: &Node) -> String {
    format!("expected {what}, found {}", node.value.describe())
}

/// A string.
pub fn text(node: &Node) -> Result<String, String> {
    match &node.value {
        Value::Text(text) => Ok(text.clone()),
        Value::Bool(_, raw) | Value::Integer(_, raw) | Value::Float(raw) => {
            Err(format!("expected a string, found {raw}: put it in quotes"))
        }
        _ => Err(expected("a string", node)),
    }
}

/// A string, or a number or boolean as it was written.
pub fn scalar(node: &Node) -> Result<String, String> {
    match &node.value {
        Value::Text(raw) | Value::Bool(_, raw) | Value::Integer(_, raw) | Value::Float(raw) => {
            Ok(raw.clone())
        }
        Value::Null => Err("has no value: write \"\" for an empty string".to_owned()),
        _ => Err(expected("a string", node)),
    }
}

/// A boolean, quoted or not.
pub fn flag(node: &Node) -> Result<bool, String> {
    let value = match &node.value {
        Value::Bool(value, _) => Some(*value),
        Value::Text(text) => {
            BOOLEANS.iter().find(|(word, _)| word.eq_ignore_ascii_case(text.trim())).map(|(_, value)| *value)
        }
        _ => None,
    };
    value.ok_or_else(|| expected("true or false", node))
}

/// An integer from `min` to `max`, quoted or not.
pub fn whole(node: &Node, min: u32, max: u32) -> Result<u32, String> {
    u32::try_from(integer(node, min.into(), max.into())?).map_err(|error| error.to_string())
}

/// The 64-bit form of [`whole`].
pub(crate) fn integer(node: &Node, min: u64, max: u64) -> Result<u64, String> {
    let value = match &node.value {
        Value::Integer(value, _) => Some(*value),
        Value::Text(text) => text.trim().parse().ok(),
        Value::Float(raw) => raw.strip_suffix(".0").and_then(|digits| digits.parse().ok()),
        _ => None,
    };
    let value = value.ok_or_else(|| expected("an integer", node))?;
    u64::try_from(value)
        .ok()
        .filter(|value| (min..=max).contains(value))
        .ok_or_else(|| format!("{value} is out of range: {min} to {max}"))
}

/// A duration, such as `10s`, `1m30s` or `1.5h`.
pub fn duration(node: &Node) -> Result<Duration, String> {
    match &node.value {
        Value::Integer(0, _) => Ok(Duration::ZERO),
        Value::Text(text) if text == "0" => Ok(Duration::ZERO),
        Value::Text(text) => {
            parse_duration(text).or_else(|error| compose_duration(text).ok_or_else(|| error.to_string()))
        }
        Value::Integer(_, raw) => Err(format!("{raw} has no unit: write {raw}s or {raw}ms")),
        _ => Err(expected("a duration such as 10s", node)),
    }
}

/// Also allows fractions, spaces and microseconds, provided that the sum is a whole number of milliseconds.
fn compose_duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut nanos = 0_u128;
    loop {
        let (number, after) = split_number(rest);
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        let unit = if unit == "us" { 1_000 } else { parse_duration(&format!("1{unit}")).ok()?.as_nanos() };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        nanos = nanos.checked_add(digits.checked_mul(unit)? / scale)?;
        rest = after.trim_start();
        if rest.is_empty() {
            let millis = u64::try_from(nanos / 1_000_000).ok()?;
            return nanos.is_multiple_of(1_000_000).then(|| Duration::from_millis(millis));
        }
    }
}

fn split_number(text: &str) -> (&str, &str) {
    let (number, rest) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    (number, rest.trim_start())
}

/// An amount of CPU in thousandths of a core: `500m`, `2`, `0.5`.
pub fn cpu(node: &Node) -> Result<u64, String> {
    parse_cpu("", &scalar(node)?).map_err(|invalid| invalid.reason)
}

/// A size in bytes. The model's units come first (`MB` is decimal); other spellings are binary, as in Docker.
pub fn memory(node: &Node) -> Result<u64, String> {
    let given = scalar(node)?;
    parse_memory("", &given).or_else(|invalid| docker_size(&given).ok_or(invalid.reason))
}

fn docker_size(text: &str) -> Option<u64> {
    let (number, unit) = split_number(text.trim());
    let unit = unit.to_ascii_uppercase();
    let (prefix, _) = unit.split_at_checked(1).filter(|(_, rest)| matches!(*rest, "" | "B" | "I" | "IB"))?;
    parse_memory("", &format!("{number}{prefix}iB")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Span;

    fn node(text: &str) -> Node {
        Node::string(text, Span::default())
    }

    #[test]
    fn docker_sizes_are_binary_and_released_units_keep_their_value() {
        let docker =
            [("512m", 512 << 20), ("1g", 1 << 30), ("1.5 gb", 3 << 29), ("2kb", 2048), ("1mib", 1 << 20)];
        let released = [("512M", 512 << 20), ("512MB", 512_000_000), ("4k", 4000), ("4K", 4096), ("9b", 9)];
        for (text, bytes) in docker.into_iter().chain(released) {
            assert_eq!(memory(&node(text)), Ok(bytes), "{text}");
        }
        for text in ["", "m", "512x", "1é", "1ms", "-1g", "1,5g", "99999999999t"] {
            assert!(memory(&node(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_allow_fractions_and_spaces() {
        for (text, millis) in
            [("1m30s", 90_000), ("1m 30s", 90_000), ("1.5m", 90_000), (".25s", 250), ("2000us", 2), ("0", 0)]
        {
            assert_eq!(duration(&node(text)), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "10", "1m30", "s", "-1s", "1.2.3s", "0.5ms", "1M", "99999999999999999999d"] {
            assert!(duration(&node(text)).is_err(), "{text}");
        }
    }
}
