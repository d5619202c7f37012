//! Numbers, sizes, durations and command lines, as Compose reads them.

use std::time::Duration;

use crate::tree::Value;

/// Types an unquoted scalar. As in Compose, `010` is 8 and `1.10` is 1.1.
pub(super) fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ if text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {
            number(&text.replace('_', "")).unwrap_or_else(|| text.into())
        }
        _ => text.into(),
    }
}

fn number(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let prefixed = prefixes.iter().find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, *radix)));
    let (digits, radix) = prefixed.filter(|_| unsigned != "0").unwrap_or((&unsigned, 10));
    if let Some(value) = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')) {
        return i64::try_from(value)
            .ok()
            .map(|value| Value::Int(if text.starts_with('-') { -value } else { value }));
    }
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    Some(Value::Text(match exponent.parse::<i32>().ok()? {
        -4..6 => value.to_string(),
        exponent => format!("{mantissa}e{exponent:+03}"),
    }))
}

pub(super) fn flag(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err(format!("expected true or false, found {text:?}")),
    }
}

fn split_number(text: &str) -> Option<(f64, &str)> {
    let (number, rest) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    Some((number.parse().ok()?, rest))
}

/// A number of bytes. Every unit is binary, and -1 is unlimited.
pub(crate) fn size(text: &str) -> Result<i64, String> {
    let lower = text.trim().to_ascii_lowercase();
    let parsed = split_number(&lower).and_then(|(number, unit)| {
        let unit = unit.strip_suffix('b').unwrap_or(unit).trim();
        let power =
            ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == unit.trim_end_matches('i'))?;
        Some(number * (1_u64 << (10 * power)) as f64).filter(|bytes| *bytes < 1e18).map(|bytes| bytes as i64)
    });
    parsed
        .or((lower == "-1").then_some(-1))
        .ok_or_else(|| format!("invalid size {text:?}: write it as 512m or 1.5g"))
}

/// A duration, rounded up to milliseconds.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    const UNITS: [(&str, f64); 9] = [
        ("ns", 1.),
        ("us", 1e3),
        ("µs", 1e3),
        ("ms", 1e6),
        ("s", 1e9),
        ("m", 6e10),
        ("h", 36e11),
        ("d", 864e11),
        ("w", 6048e11),
    ];
    let invalid = || format!("invalid duration {text:?}: write it with a unit, as in 30s or 1m30s");
    let mut rest = if text == "0" { "" } else { text.trim() };
    let mut nanos = 0.0;
    while !rest.is_empty() {
        let (number, after) = split_number(rest).ok_or_else(invalid)?;
        let (unit, scale) = UNITS.iter().find(|(unit, _)| after.starts_with(unit)).ok_or_else(invalid)?;
        nanos += number * scale;
        rest = &after[unit.len()..];
    }
    Ok(Duration::from_millis((nanos.round() as u64).div_ceil(1_000_000)))
}

/// Splits a command line. Compose drops everything from an unquoted shell operator on, which is returned too.
pub(super) fn words(line: &str) -> Result<(Vec<String>, Option<char>), String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut closing = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (closing, c) {
            (Some(end @ ('"' | '\'')), _) if c == end => closing = None,
            (_, '\\') if closing != Some('\'') => {
                word.get_or_insert_default().push(
                    match chars.next().ok_or("the command ends with a backslash")? {
                        'n' => '\n',
                        't' => '\t',
                        other => other,
                    },
                );
            }
            (None, '"' | '\'') => {
                closing = Some(c);
                word.get_or_insert_default();
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, ';' | '&' | '|' | '<' | '>') => {
                // The number in `2>` belongs to the operator.
                words.extend(word.filter(|word| c != '>' || word.parse::<u8>().is_err()));
                return Ok((words, Some(c)));
            }
            _ => {
                let word = word.get_or_insert_default();
                closing = match (closing, c) {
                    (None, '`') => Some('`'),
                    (None, '(') if word.ends_with('$') => Some(')'),
                    _ => closing.filter(|end| *end != c),
                };
                word.push(c);
            }
        }
    }
    words.extend(word);
    closing.map_or(Ok((words, None)), |end| Err(format!("missing closing {end}")))
}

/// The first and last port of `80` or `80-89`.
pub(crate) fn port_range(text: &str) -> Result<(i64, i64), String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse::<u16>(), last.trim().parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last => Ok((first.into(), last.into())),
        _ => {
            Err(format!("invalid port {text:?}: expected a number up to 65535, or a range such as 8000-8009"))
        }
    }
}
