//! Finds the code blocks and the inline code of a page. Lines are counted from 1.

use quorate_jobfile::document::{self, Format, Node, Problems, Report, Source};

/// A fenced block of code.
#[derive(Debug)]
pub(super) struct Block {
    /// The line of the opening fence.
    pub(super) line: usize,
    pub(super) language: String,
    /// The word after the language, which says what the block is.
    pub(super) label: String,
    /// Without the fence's indentation.
    pub(super) text: String,
}

impl Block {
    pub(super) fn is_yaml(&self) -> bool {
        matches!(self.language.as_str(), "yaml" | "yml")
    }

    pub(super) fn parse_yaml(&self) -> Result<Vec<Node>, Problems> {
        let source = Source { name: String::new(), text: self.text.clone(), format: Format::Yaml };
        document::parse(&source, &mut Report::default())
    }
}

#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) blocks: Vec<Block>,
    /// The inline code, each with its line.
    pub(super) spans: Vec<(usize, String)>,
}

impl Page {
    pub(super) fn parse(text: &str) -> Self {
        let mut page = Self::default();
        let mut lines = (1..).zip(text.lines()).peekable();
        while let Some((number, line)) = lines.next() {
            let (indent, fence, info) = split_fence(line);
            if fence.is_empty() {
                let mut paragraph = line.to_owned();
                let continues =
                    |(_, next): &(usize, &str)| !next.trim().is_empty() && split_fence(next).1.is_empty();
                while let Some((_, next)) = lines.next_if(continues) {
                    paragraph.extend(["\n", next.trim_start()]);
                }
                page.spans.extend(spans(&paragraph, number));
                continue;
            }
            let is_end = |line: &str| matches!(split_fence(line), (_, end, "") if end.len() >= fence.len());
            let mut text = String::new();
            for (_, line) in lines.by_ref().take_while(|(_, line)| !is_end(line)) {
                text.extend([line.strip_prefix(indent).unwrap_or(line), "\n"]);
            }
            let (language, label) = info.split_once(' ').unwrap_or((info, ""));
            page.blocks.push(Block {
                line: number,
                language: language.to_owned(),
                label: label.trim().to_owned(),
                text,
            });
        }
        page
    }
}

/// The indentation, the fence and the text after it. The fence is empty if the line is none.
fn split_fence(line: &str) -> (&str, &str, &str) {
    let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
    let (fence, info) = rest.split_at(backticks(rest));
    let is_fence = fence.len() >= 3 && !info.contains('`');
    (indent, if is_fence { fence } else { "" }, info.trim())
}

/// The number of backticks that `text` starts with.
fn backticks(text: &str) -> usize {
    text.len() - text.trim_start_matches('`').len()
}

/// The inline code of a paragraph that starts at the line `first`.
fn spans(paragraph: &str, first: usize) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut rest = paragraph;
    while let Some(start) = rest.find('`') {
        let line = first + paragraph[..paragraph.len() - rest.len() + start].matches('\n').count();
        let (delimiter, after) = rest[start..].split_at(backticks(&rest[start..]));
        rest = after;
        if let Some((code, after)) = after.split_once(delimiter) {
            // A table's cell must escape its pipes.
            found.push((line, code.replace('\n', " ").replace("\\|", "|").trim().to_owned()));
            rest = after;
        }
    }
    found
}

#[test]
fn blocks_and_spans_keep_their_lines() {
    let page = Page::parse(
        "# A\n\nRun `one`, and `two\nthree`.\n1. Then:\n   ```yaml workflow\n   a:\n     b: `c`\n   ```\n| `d \\| e` |\n",
    );
    assert_eq!(
        page.spans,
        [(3, "one"), (3, "two three"), (10, "d | e")].map(|(line, code)| (line, code.to_owned()))
    );
    let [Block { line, language, label, text }] = &page.blocks[..] else { panic!("{page:?}") };
    assert_eq!(
        (*line, language.as_str(), label.as_str(), text.as_str()),
        (6, "yaml", "workflow", "a:\n  b: `c`\n")
    );
}
