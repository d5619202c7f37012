//! Checks that every command in the manual parses, and that every Compose and job file in it loads.

mod commands;
mod files;
mod markdown;
mod shell;

use std::fs;
use std::path::{Path, PathBuf};

use markdown::Page;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// What checking one page has found.
#[derive(Debug, Default)]
struct Findings {
    /// How many examples were checked.
    count: usize,
    /// Each with its line.
    faults: Vec<(usize, String)>,
}

impl Findings {
    fn fault(&mut self, line: usize, message: impl Into<String>) {
        self.faults.push((line, message.into()));
    }

    fn lines(&self) -> Vec<usize> {
        self.faults.iter().map(|(line, _)| *line).collect()
    }
}

fn pages(directory: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            all.push(path);
        }
    }
    all.sort();
    all
}

/// Reports the faults of all pages at once. `min_count` keeps a check that finds no examples from passing.
fn check_every_page(min_count: usize, mut check: impl FnMut(&Page) -> Findings) {
    let root = Path::new(ROOT);
    let mut count = 0;
    let mut faults = Vec::new();
    for path in
        [root.join("README.md"), root.join("CHANGELOG.md")].into_iter().chain(pages(&root.join("docs")))
    {
        let name = path.strip_prefix(root).unwrap().display();
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut findings = check(&Page::parse(&text));
        findings.faults.sort();
        count += findings.count;
        faults.extend(findings.faults.iter().map(|(line, message)| format!("{name}:{line}: {message}")));
    }
    assert!(faults.is_empty(), "the manual has {} faults:\n{}", faults.len(), faults.join("\n"));
    assert!(count >= min_count, "only {count} examples were found");
}

#[test]
fn the_commands_of_the_manual_parse() {
    let mut checker = commands::Checker::new();
    check_every_page(100, |page| checker.check(page));
}

#[test]
fn the_files_of_the_manual_load() {
    check_every_page(20, files::check);
}
