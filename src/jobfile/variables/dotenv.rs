//! Parses `NAME=VALUE` files. Unlike the dotenv libraries, it never expands values from the process environment.

use super::{Values, parse_name};
use crate::document::{Report, Span};

/// Reads every assignment. If a name is repeated, the last value wins.
pub(super) fn parse(text: &str, report: &mut Report) -> Values {
    let mut values = Values::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() && !report.is_full() {
        let (line, mut next) = split_line(rest);
        if !line.starts_with('#') {
            match assignment(rest) {
                Ok((name, value, after)) => {
                    values.insert(name, value);
                    next = after;
                }
                Err(message) => {
                    let start = text.len() - rest.len();
                    report.push(Span { start, end: start + line.len() }, message);
                }
            }
        }
        rest = next.trim_start();
    }
    values
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// The name and value that `text` starts with, and the lines after them.
fn assignment(text: &str) -> Result<(String, String, &str), String> {
    let text = text.strip_prefix("export").and_then(|rest| rest.strip_prefix([' ', '\t'])).unwrap_or(text);
    let (line, next) = split_line(text);
    let (left, right) = line.split_once('=').ok_or("expected NAME=VALUE")?;
    let name = parse_name(left.trim())?;
    let Some(quote @ ('"' | '\'')) = right.trim_start().chars().next() else {
        let comment =
            right.match_indices('#').map(|(at, _)| at).find(|at| right[..*at].ends_with([' ', '\t']));
        return Ok((name, right[..comment.unwrap_or(right.len())].trim().to_owned(), next));
    };
    let (value, after) = quoted(text, quote).ok_or_else(|| format!("{name}: missing closing {quote}"))?;
    let (trailing, next) = split_line(after);
    if trailing.trim_start().starts_with(|c| c != '#') {
        return Err(format!("{name}: unexpected text after the closing {quote}: quote the whole value"));
    }
    Ok((name, value, next))
}

/// The first quoted string in `text`, which may span lines, and what follows it. Only double quotes have escapes.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.split_once(quote)?.1.chars();
    loop {
        match chars.next()? {
            c if c == quote => return Some((value, chars.as_str())),
            '\r' => {}
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                c @ ('"' | '\\' | '$') => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_quotes_comments_and_exports() {
        let text = "# c\nA=0\n\nexport A = 1 # c\nB=a#b=$A\nC='x\\n # y'\nD=\"1\\t\\\"\n2\" # c\nE=\nF= # c";
        for text in [text.to_owned(), text.replace('\n', "\r\n")] {
            let mut report = Report::default();
            let values: Vec<_> = parse(&text, &mut report).into_values().collect();
            assert_eq!(values, ["1", "a#b=$A", "x\\n # y", "1\t\"\n2", "", ""]);
            assert_eq!(report.problems(), []);
        }
    }

    #[test]
    fn reports_each_malformed_line() {
        let mut report = Report::default();
        parse("A\n1=2\nB='x'y\nC=\"z\n", &mut report);
        assert_eq!(report.problems().iter().map(|(at, _)| at.start).collect::<Vec<_>>(), [0, 2, 6, 13]);
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_yields_only_valid_names(text in "(A=|export |[aé=#'\" \n\r\\\\]){0,30}") {
            assert!(parse(&text, &mut Report::default()).keys().all(|name| parse_name(name).is_ok()));
        }
    }
}
