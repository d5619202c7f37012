//! Checks the commands in the manual against the parser.

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory as _;
use clap::error::ErrorKind;

use super::Cli;
use super::cluster::setup::expand_role;

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");

fn pages(directory: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            all.push(path);
        }
    }
    all
}

/// The lines of a page that a reader types into a shell.
fn shell_lines(page: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut language = None;
    for line in page.replace("\\\n", " ").lines().map(str::trim) {
        match (line.strip_prefix("```"), language.as_deref()) {
            (Some(name), None) => language = Some(name.to_owned()),
            (Some(_), Some(_)) => language = None,
            (None, Some("sh")) => lines.push(line.to_owned()),
            (None, Some("console")) => lines.extend(line.split_once("$ ").map(|(_, typed)| typed.to_owned())),
            _ => {}
        }
    }
    lines
}

/// The words of each command of a line that runs `quorate`.
fn commands(line: &str) -> Vec<Vec<String>> {
    let words = shlex::split(&line.replace("; ", " ; ")).unwrap_or_default();
    let is_operator = |word: &String| {
        ["|", "||", "&", "&&", ";"].contains(&word.as_str())
            || word.trim_start_matches('2').starts_with(['<', '>'])
    };
    let is_prefix = |word: &&String| ["sudo", "if", "!"].contains(&word.as_str()) || word.contains('=');
    let all =
        words.split(is_operator).map(|command| Vec::from_iter(command.iter().skip_while(is_prefix).cloned()));
    all.filter(|command| command.first().is_some_and(|program| program == "quorate")).collect()
}

#[test]
fn the_commands_of_the_manual_parse() {
    let mut root = Cli::command();
    let mut count = 0;
    let mut wrong = Vec::new();
    for page in pages(DOCS.as_ref()) {
        for words in shell_lines(&fs::read_to_string(&page).unwrap()).iter().flat_map(|line| commands(line)) {
            count += 1;
            let arguments = expand_role(words.iter().map(Into::into).collect());
            let Err(error) = root.try_get_matches_from_mut(arguments) else { continue };
            // A value may be a placeholder or a variable, or come from the environment.
            let is_of_value = matches!(
                error.kind(),
                ErrorKind::ValueValidation | ErrorKind::InvalidValue | ErrorKind::MissingRequiredArgument
            );
            if error.use_stderr() && !is_of_value {
                wrong.push(format!("{}: {}: {}", page.display(), words.join(" "), error.kind()));
            }
        }
    }
    assert!(count > 100, "only {count} commands were found");
    assert!(wrong.is_empty(), "{wrong:#?}");
}
