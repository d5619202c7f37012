//! Names the causes of syntax errors that the parsers describe poorly.

use super::{Format, Source, Span};

/// The likely cause of a syntax error at `at`.
pub fn explain(source: &Source, at: Span) -> Option<String> {
    let (before, after) = source.text.split_at(source.text.floor_char_boundary(at.start));
    let hint = match source.format {
        _ if after.starts_with("```") => "remove the Markdown code fence",
        Format::Yaml if before.ends_with('$') => "inside [ ] or { }, put a value with ${…} in quotes",
        Format::Json if after.starts_with(['/', '#']) => "JSON has no comments: remove them or use YAML",
        Format::Json if after.starts_with(['}', ']']) && before.trim_end().ends_with(',') => {
            "remove the trailing comma"
        }
        _ => return unusual_space(&source.text, before.matches('\n').count()),
    };
    Some(hint.to_owned())
}

/// Text copied from a web page often has no-break spaces. YAML notices them one line late.
fn unusual_space(text: &str, line_index: usize) -> Option<String> {
    let mut lines = text.lines().zip(1_usize..).take(line_index + 1).skip(line_index.saturating_sub(1));
    lines.find_map(|(line, number)| {
        let code = u32::from(line.chars().find(|c| !c.is_ascii() && c.is_whitespace())?);
        Some(format!("line {number} has a non-ASCII space (U+{code:04X}): replace it with a plain one"))
    })
}
