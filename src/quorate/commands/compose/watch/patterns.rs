//! Decides which paths a rule covers, with the patterns of `.dockerignore`.

use std::io;
use std::path::{Path, PathBuf};

use quorate_compose::WatchRule;
use regex_lite::{Regex, escape};

/// Version control, and the temporary files of editors and file managers.
const ALWAYS_IGNORED: [&str; 10] = [
    "**/.git",
    "**/.idea",
    "**/.DS_Store",
    "**/*~",
    "**/.*.sw?",
    "**/4913",
    "**/.#*",
    "**/#*#",
    "**/*___jb_*___",
    "**/*.kate-swp",
];

/// The paths that a rule covers. All paths are absolute.
pub(crate) struct Filter {
    ignored: Vec<Patterns>,
    included: Patterns,
}

impl Filter {
    pub(super) fn of(rule: &WatchRule) -> Result<Self, String> {
        let mut ignored =
            vec![Patterns::new(&rule.path, &ALWAYS_IGNORED)?, Patterns::new(&rule.path, &rule.ignore)?];
        if let Some((context, dockerfile)) = &rule.build {
            ignored.extend(of_build(context, dockerfile)?);
        }
        Ok(Self { ignored, included: Patterns::new(&rule.path, &rule.include)? })
    }

    /// The paths that every builder gets of a context. `None` if the Dockerfile has patterns of its own, which only
    /// some builders read.
    pub(crate) fn of_context(context: &Path, dockerfile: &Path) -> Result<Option<Self>, String> {
        if dockerfile.with_added_extension("dockerignore").exists() {
            return Ok(None);
        }
        let ignored = of_build(context, dockerfile)?.into_iter().collect();
        Ok(Some(Self { ignored, included: Patterns { base: context.to_owned(), list: Vec::new() } }))
    }

    pub(crate) fn covers(&self, path: &Path) -> bool {
        let is_included = self.included.list.is_empty() || self.included.matches(path);
        is_included && !self.ignored.iter().any(|patterns| patterns.matches(path))
    }

    /// Whether a directory need not be read at all.
    pub(crate) fn skips(&self, directory: &Path) -> bool {
        self.ignored
            .iter()
            .any(|patterns| patterns.matches(directory) && !patterns.may_except_within(directory))
    }
}

/// As for a build, a file that is named after the Dockerfile replaces `.dockerignore`.
fn of_build(context: &Path, dockerfile: &Path) -> Result<Option<Patterns>, String> {
    let mut specific = dockerfile.as_os_str().to_owned();
    specific.push(".dockerignore");
    for file in [specific.into(), context.join(".dockerignore")] {
        let content = match std::fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read.map_err(|error| format!("cannot read {}: {error}", file.display()))?,
        };
        let text = String::from_utf8_lossy(&content);
        let lines: Vec<&str> =
            text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#')).collect();
        return Patterns::new(context, &lines).map(Some).map_err(|why| format!("{}: {why}", file.display()));
    }
    Ok(None)
}

struct Patterns {
    base: PathBuf,
    list: Vec<Pattern>,
}

struct Pattern {
    regex: Regex,
    /// The absolute path up to the first name with a wildcard.
    fixed_part: PathBuf,
    /// Whether it starts with `!`.
    is_exception: bool,
}

impl Patterns {
    fn new(base: &Path, lines: &[impl AsRef<str>]) -> Result<Self, String> {
        let mut list = Vec::new();
        for line in lines.iter().map(|line| line.as_ref().trim()).filter(|line| !line.is_empty()) {
            let text = line.strip_prefix('!').unwrap_or(line).trim();
            let names: Vec<&str> = text.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
            let fixed: PathBuf =
                names.iter().take_while(|name| !name.contains(['*', '?', '[', '\\'])).collect();
            let regex = compile(&names.join("/"));
            list.push(Pattern {
                regex: regex
                    .ok_or_else(|| format!("invalid pattern {line:?}: check its brackets and backslashes"))?,
                fixed_part: base.join(fixed),
                is_exception: line.starts_with('!'),
            });
        }
        Ok(Self { base: base.to_owned(), list })
    }

    /// The last pattern that matches the path or one of its directories decides.
    fn matches(&self, path: &Path) -> bool {
        let Ok(relative) = path.strip_prefix(&self.base).map(Path::to_string_lossy) else { return false };
        let last = self.list.iter().rfind(|pattern| pattern.regex.is_match(&relative));
        last.is_some_and(|pattern| !pattern.is_exception)
    }

    fn may_except_within(&self, directory: &Path) -> bool {
        let mut exceptions = self.list.iter().filter(|pattern| pattern.is_exception);
        exceptions.any(|one| one.fixed_part.starts_with(directory) || directory.starts_with(&one.fixed_part))
    }
}

fn compile(pattern: &str) -> Option<Regex> {
    let mut expression = String::new();
    let mut rest = pattern.chars().peekable();
    let mut is_in_class = false;
    while let Some(character) = rest.next() {
        match character {
            '\\' => expression += &escape(&rest.next()?.to_string()),
            '[' | ']' if is_in_class == (character == ']') => {
                is_in_class = !is_in_class;
                expression.push(character);
            }
            _ if is_in_class => expression.push(character),
            '*' if rest.next_if_eq(&'*').is_some() => {
                expression += if rest.next_if_eq(&'/').is_some() { "(?:.*/)?" } else { ".*" };
            }
            '*' => expression += "[^/]*",
            '?' => expression += "[^/]",
            _ => expression += &escape(&character.to_string()),
        }
    }
    Regex::new(&format!("(?s)^{expression}(?:/|$)")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_those_of_dockerignore() {
        for (lines, matching, other) in [
            ("./node_modules/", "node_modules/a/b", "lib/node_modules"),
            ("*.log", "a.log", "dir/a.log"),
            ("**/*.log", "a.log", "a.logs"),
            ("a/**/z", "a/b/c/z", "a/bz"),
            ("v?.[0-9]", "vé.1", "v1.x"),
            (r"\[id\]+(x)", "[id]+(x)", "i+(x)"),
            ("etc !etc/*.ini etc/secret.ini", "etc/secret.ini", "etc/a.ini"),
        ] {
            let base = Path::new("/p");
            let patterns = Patterns::new(base, &lines.split(' ').collect::<Vec<_>>()).unwrap();
            assert!(
                patterns.matches(&base.join(matching)) && !patterns.matches(&base.join(other)),
                "{lines}"
            );
        }
        assert!(["[a", "a\\"].iter().all(|line| Patterns::new(Path::new("/"), &[line]).is_err()));
    }

    #[test]
    fn an_ignored_directory_is_read_only_for_an_exception() {
        let context = tempfile::tempdir().unwrap();
        let at = |path: &str| context.path().join(path);
        std::fs::write(at(".dockerignore"), "\u{feff}*\r\n# [comment\r\n!src/*.py\r\n").unwrap();
        let rule =
            WatchRule { path: at(""), build: Some((at(""), at("Dockerfile"))), ..WatchRule::default() };
        let filter = Filter::of(&rule).unwrap();
        assert!(filter.skips(&at("cache")) && !filter.skips(&at("src")));
        assert_eq!(
            ["src/a.py", "src/a.pyc", "src/.#a.py"].map(|path| filter.covers(&at(path))),
            [true, false, false]
        );
    }
}
