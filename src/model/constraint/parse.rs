//! The string form of a constraint.

use super::{Attribute, Constraint, Operator, Pattern, VersionRange, version};

/// The longest constraint, in bytes.
const MAX_BYTES: usize = 512;

/// An error has the slice of the input that it is about, and the reason.
type Parsed<'a, T> = Result<T, (&'a str, String)>;

pub(super) fn constraint(text: &str) -> Result<Constraint, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("longer than {MAX_BYTES} bytes"));
    }
    expression(text.trim()).map_err(|(part, why)| {
        let offset = text.substr_range(part).map_or(0, |range| range.start);
        let column = text.char_indices().take_while(|(at, _)| *at < offset).count() + 1;
        format!("column {column} of {text:?}: {why}")
    })
}

fn expression(text: &str) -> Parsed<'_, Constraint> {
    let (attribute, operator) = if let Some(rest) = keyword(text, "distinct_hosts") {
        (Attribute::Name, end(rest, Operator::Distinct(1))?)
    } else if let Some(rest) = keyword(text, "distinct") {
        let (attribute, rest) = attribute(rest.strip_prefix(':').unwrap_or(rest).trim_start())?;
        (attribute, Operator::Distinct(limit(rest)?))
    } else {
        let (attribute, rest) = attribute(text)?;
        for (symbol, operator) in [
            ("==", Operator::Equal),
            ("!=", Operator::NotEqual),
            ("<=", Operator::AtMost),
            (">=", Operator::AtLeast),
            ("<", Operator::Less),
            (">", Operator::Greater),
        ] {
            if let Some(rest) = rest.strip_prefix(symbol).map(str::trim_start) {
                let value = operand(&attribute, symbol, unquote(rest)).map_err(|why| (rest, why))?;
                return Ok(Constraint { attribute, operator, value });
            }
        }
        let operator = predicate(&attribute, rest)?;
        (attribute, operator)
    };
    Ok(Constraint { attribute, operator, value: String::new() })
}

fn attribute(text: &str) -> Parsed<'_, (Attribute, &str)> {
    let length = text.find(|c: char| c.is_whitespace() || "=!<>~".contains(c)).unwrap_or(text.len());
    let (name, rest) = text.split_at(length);
    Ok((Attribute::parse(name).map_err(|why| (name, why))?, rest.trim_start()))
}

/// The value of a comparison. After `==` and `!=` it is the rest of the string, as in release 0.1.0.
fn operand(attribute: &Attribute, symbol: &str, value: &str) -> Result<String, String> {
    let orders = symbol.starts_with(['<', '>']);
    if value.is_empty() {
        Err(format!("expected a value after {symbol}"))
    } else if value.starts_with('=')
        || value.contains("==")
        || value.contains("!=")
        || (orders && ["<", ">", "&&", "||", " and ", " or "].iter().any(|word| value.contains(word)))
    {
        Err("one comparison only: write one constraint per line".to_owned())
    } else if orders && attribute.is_version() && version::parse(value).is_none() {
        Err(format!("invalid version {value:?}: use numbers and dots, such as 5.15"))
    } else {
        attribute.operand(value)
    }
}

fn predicate<'a>(attribute: &Attribute, text: &'a str) -> Parsed<'a, Operator> {
    if let Some(rest) = text.strip_prefix("=~") {
        pattern(rest.trim_start()).map(Operator::Matches)
    } else if let Some(rest) = text.strip_prefix("!~") {
        pattern(rest.trim_start()).map(Operator::NotMatches)
    } else if let Some(rest) = keyword(text, "in") {
        list(attribute, rest).map(Operator::In)
    } else if let Some(rest) = keyword(text, "not in") {
        list(attribute, rest).map(Operator::NotIn)
    } else if let Some(rest) = keyword(text, "contains") {
        let items =
            if rest.starts_with('[') { list(attribute, rest)?.join(",") } else { unquote(rest).into() };
        let items: Vec<String> = items.split(',').map(|item| item.trim().to_owned()).collect();
        if items.iter().any(String::is_empty) {
            return Err((rest, "expected a value after contains".to_owned()));
        }
        Ok(Operator::Contains(items))
    } else if let Some(rest) = keyword(text, "version") {
        VersionRange::parse(unquote(rest))
            .map(Operator::Version)
            .map_err(|part| (part, "expected a version range, such as \">= 1.2, < 2\"".to_owned()))
    } else if let Some(rest) = keyword(text, "is set") {
        end(rest, Operator::Set)
    } else if let Some(rest) = keyword(text, "is unset").or_else(|| keyword(text, "is not set")) {
        end(rest, Operator::Unset)
    } else {
        let others = "<, <=, >, >=, in, not in, =~, !~, contains, version, is set, is unset";
        Err((text, format!("expected == or !=, or one of {others}")))
    }
}

fn pattern(text: &str) -> Parsed<'_, Pattern> {
    let source = match text.strip_prefix('/') {
        Some(rest) => rest
            .strip_suffix('/')
            .ok_or_else(|| (&text[text.len()..], "expected / at the end of the pattern".to_owned()))?,
        None => unquote(text),
    };
    if source.is_empty() {
        return Err((text, "expected a pattern, such as /^web-/".to_owned()));
    }
    Pattern::new(source).map_err(|why| (source, why))
}

fn list<'a>(attribute: &Attribute, text: &'a str) -> Parsed<'a, Vec<String>> {
    let open = text.strip_prefix('[').ok_or_else(|| (text, "expected a list, such as [a, b]".to_owned()))?;
    let mut rest = open.trim_start();
    let mut items = Vec::new();
    loop {
        let (item, after) = match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                rest[1..].split_once(quote).ok_or_else(|| (rest, "the quote is not closed".to_owned()))?
            }
            _ => {
                let (item, after) = rest.split_at(rest.find([',', ']']).unwrap_or(rest.len()));
                (item.trim_end(), after)
            }
        };
        if item.is_empty() {
            return Err((rest, "expected a value".to_owned()));
        }
        items.push(attribute.operand(item).map_err(|why| (item, why))?);
        let after = after.trim_start();
        let next = after.strip_prefix(',').map(str::trim_start);
        if let Some(tail) = next.unwrap_or(after).strip_prefix(']') {
            return end(tail.trim_start(), items);
        }
        rest = next.ok_or_else(|| (after, "expected , or ]".to_owned()))?;
    }
}

fn limit(text: &str) -> Parsed<'_, u32> {
    if text.is_empty() {
        return Ok(1);
    }
    let number = keyword(text, "limit").unwrap_or(text);
    let limit = number.parse::<u32>().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| {
        (number, "expected a limit of at least 1, as in distinct node.zone limit 2".to_owned())
    })
}

/// What follows `words`, which match in any case.
fn keyword<'a>(text: &'a str, words: &str) -> Option<&'a str> {
    words.split(' ').try_fold(text, |text, word| {
        let (first, rest) = text.split_at_checked(word.len())?;
        let whole = !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
        (whole && first.eq_ignore_ascii_case(word)).then_some(rest.trim_start())
    })
}

fn end<T>(rest: &str, value: T) -> Parsed<'_, T> {
    if rest.is_empty() {
        Ok(value)
    } else {
        Err((rest, format!("unexpected {rest:?}: write one constraint per line")))
    }
}

pub(super) fn unquote(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_circumfix(quote, quote)).unwrap_or(text)
}
