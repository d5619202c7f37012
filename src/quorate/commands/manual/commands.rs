//! Checks the commands of a page against the parser.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory as _};
use quorate_jobfile::document::{Node, Value};

use super::Findings;
use super::markdown::{Block, Page};
use super::shell;
use crate::cli::help;
use crate::commands::Cli;
use crate::commands::cluster::setup::expand_role;

/// The keys under which CI systems have shell commands.
const SCRIPT_KEYS: [&str; 5] = ["run", "script", "before_script", "after_script", "commands"];
/// The words that stand for any further arguments.
const OMISSIONS: [&str; 3] = ["…", "...", "$@"];

pub(super) struct Checker {
    /// The command tree with its global flags in every subcommand.
    tree: Command,
    /// The command tree in which a placeholder is a valid value of every argument.
    parser: Command,
}

impl Checker {
    pub(super) fn new() -> Self {
        let mut tree = Cli::command();
        tree.build();
        Self { tree, parser: admit_placeholders(Cli::command()) }
    }

    pub(super) fn check(&mut self, page: &Page) -> Findings {
        let mut findings = Findings::default();
        let mut record = |line: usize, arguments: &[String], outcome: Result<(), String>| {
            findings.count += 1;
            if let Err(why) = outcome {
                findings.fault(line, format!("quorate {}: {why}", arguments.join(" ")));
            }
        };
        for (line, script) in page.blocks.iter().flat_map(scripts) {
            for one in shell::invocations(&script) {
                record(line + one.line, &one.arguments, self.parse(&one.arguments, page));
            }
        }
        for (line, code) in page.spans.iter().filter(|(_, code)| code.starts_with("quorate ")) {
            for one in shell::invocations(code) {
                record(*line, &one.arguments, self.resolve(&one.arguments).map(drop));
            }
        }
        findings
    }

    /// Parses a whole command, with its values and required arguments.
    fn parse(&mut self, arguments: &[String], page: &Page) -> Result<(), String> {
        let is_partial = arguments.iter().any(|word| OMISSIONS.contains(&word.as_str()));
        if is_partial || bypasses_parser(arguments) {
            return self.resolve(arguments).map(drop);
        }
        let mut outcome = self.try_parse(arguments);
        if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::MissingRequiredArgument) {
            let implied =
                self.resolve(arguments)?.get_arguments().filter_map(|arg| flag_from_environment(arg, page));
            let completed = Vec::from_iter(arguments.iter().cloned().chain(implied));
            outcome = self.try_parse(&completed);
        }
        outcome.map_err(|error| summary(&error))
    }

    fn try_parse(&mut self, arguments: &[String]) -> Result<(), clap::Error> {
        let words = std::iter::once("quorate").chain(arguments.iter().map(String::as_str));
        match self.parser.try_get_matches_from_mut(expand_role(words.map(OsString::from).collect())) {
            Err(error) if error.use_stderr() => Err(error),
            _ => Ok(()),
        }
    }

    /// The subcommand that is meant. It checks only that the subcommands and flags exist.
    fn resolve(&self, arguments: &[String]) -> Result<&Command, String> {
        let mut command = &self.tree;
        if bypasses_parser(arguments) {
            return Ok(command);
        }
        // A synopsis has its optional parts in brackets.
        let mut words = arguments.iter().map(|word| word.trim_matches(['[', ']'])).peekable();
        while let Some(word) = words.next().filter(|word| *word != "--") {
            if word.starts_with('-') && word != "-" {
                if awaits_value(command, word)? {
                    words.next_if(|value| !value.starts_with("--"));
                }
            } else if let Some(subcommand) = command.find_subcommand(word) {
                command = subcommand;
            } else if passes_words_on(command) || (command.has_subcommands() && is_placeholder(word)) {
                break;
            } else if command.has_subcommands() && command.get_positionals().next().is_none() {
                return Err(format!("{} has no subcommand {word}", command.get_name()));
            }
        }
        Ok(command)
    }
}

/// The shell scripts in a block, each with the line on which it starts.
fn scripts(block: &Block) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    match block.language.as_str() {
        "sh" | "bash" | "shell" => found.push((0, block.text.clone())),
        "console" => found = typed_lines(&block.text),
        _ if block.is_yaml() && !block.label.is_empty() => {
            // The check of the files reports a syntax error.
            for root in block.parse_yaml().unwrap_or_default() {
                workflow_scripts(&root, false, &block.text, &mut found);
            }
        }
        _ => {}
    }
    found.into_iter().map(|(offset, script)| (block.line + 1 + offset, script)).collect()
}

/// What follows each prompt, such as `$` or `m1$`, with its continuation lines.
fn typed_lines(session: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut lines = session.lines().enumerate();
    while let Some((offset, line)) = lines.next() {
        let typed = line.trim_start().split_once("$ ").filter(|(prompt, _)| !prompt.trim_end().contains(' '));
        let Some((_, typed)) = typed else { continue };
        let mut script = typed.to_owned();
        while (script.ends_with(['\\', '|']) || script.ends_with("&&"))
            && let Some((_, next)) = lines.next()
        {
            script.extend(["\n", next]);
        }
        found.push((offset, script));
    }
    found
}

fn workflow_scripts(node: &Node, is_script: bool, text: &str, found: &mut Vec<(usize, String)>) {
    match &node.value {
        Value::Text(script) if is_script => {
            let (before, from_value) = text.split_at(node.at.start);
            let header_lines = usize::from(from_value.starts_with(['|', '>']));
            found.push((before.matches('\n').count() + header_lines, script.clone()));
        }
        Value::List(items) => items.iter().for_each(|item| workflow_scripts(item, is_script, text, found)),
        Value::Table(entries) => {
            for entry in entries {
                workflow_scripts(&entry.node, SCRIPT_KEYS.contains(&entry.key.as_str()), text, found);
            }
        }
        _ => {}
    }
}

/// Whether `main` handles these arguments itself.
fn bypasses_parser(arguments: &[String]) -> bool {
    let is_internal = |first: &String| [crate::SHIM, crate::SOURCE_WORKER].contains(&first.as_str());
    arguments.first().is_some_and(is_internal) || help::topic(arguments, Cli::command).is_some()
}

/// Whether the reader or the shell replaces the word or a part of it: `$NAME`, `<name>`, `…` or a name in capitals.
fn is_placeholder(word: &str) -> bool {
    let is_in_capitals =
        |part: &str| part.starts_with(|c: char| c.is_ascii_uppercase()) && !part.contains(char::is_lowercase);
    let mut parts = word.split(['=', ':', '@', '/', ',', '[']);
    word.contains(['$', '<', '…']) || word.contains("...") || parts.any(is_in_capitals)
}

fn admit_placeholders(command: Command) -> Command {
    command.mut_subcommands(admit_placeholders).mut_args(|arg| {
        if !arg.get_action().takes_values() {
            return arg;
        }
        // Only a command can run a value parser.
        let alone = Arg::new("value")
            .value_parser(arg.get_value_parser().clone())
            .ignore_case(arg.is_ignore_case_set());
        arg.value_parser(move |value: &str| {
            if !is_placeholder(value) {
                let parsed =
                    Command::new("value").arg(alone.clone()).try_get_matches_from(["value", "--", value]);
                parsed.map_err(|error| summary(&error))?;
            }
            Ok::<String, String>(value.to_owned())
        })
    })
}

/// The first paragraph of an error, on one line.
fn summary(error: &clap::Error) -> String {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "a subcommand or an argument is missing".to_owned();
    }
    let text = error.to_string();
    let paragraph = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    Vec::from_iter(paragraph.split_whitespace()).join(" ")
}

/// The flag that stands for the variable of `arg`, if an example on the page sets that variable.
fn flag_from_environment(arg: &Arg, page: &Page) -> Option<String> {
    let variable = arg.get_env()?.to_str()?;
    let long = arg.get_long().filter(|_| arg.get_action().takes_values() && !arg.is_global_set())?;
    let sets =
        |block: &Block| ["=", ":"].iter().any(|sign| block.text.contains(&format!("{variable}{sign}")));
    page.blocks.iter().any(sets).then(|| format!("--{long}=${variable}"))
}

/// Whether the words after an operand are those of another program.
fn passes_words_on(command: &Command) -> bool {
    command.get_positionals().any(|arg| arg.is_trailing_var_arg_set() || arg.is_allow_hyphen_values_set())
}

/// Whether the next word is the value of the flag in `word`. An error if the command has no such flag.
fn awaits_value(command: &Command, word: &str) -> Result<bool, String> {
    let unknown = |flag: String| format!("{} has no flag {flag}", command.get_name());
    let takes_value = |arg: &Arg| arg.get_action().takes_values() && !arg.is_require_equals_set();
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next().unwrap_or(long);
        let has_name = |arg: &&Arg| {
            arg.get_long() == Some(name) || arg.get_all_aliases().unwrap_or_default().contains(&name)
        };
        let arg = command.get_arguments().find(has_name).ok_or_else(|| unknown(format!("--{name}")))?;
        return Ok(takes_value(arg) && name == long);
    }
    let mut letters = word.chars().skip(1);
    while let Some(letter) = letters.next() {
        let has_letter = |arg: &&Arg| {
            arg.get_short() == Some(letter)
                || arg.get_all_short_aliases().unwrap_or_default().contains(&letter)
        };
        let arg = command.get_arguments().find(has_letter).ok_or_else(|| unknown(format!("-{letter}")))?;
        if takes_value(arg) {
            return Ok(letters.next().is_none());
        }
    }
    Ok(false)
}

#[test]
fn wrong_commands_are_reported_at_their_lines() {
    let page = Page::parse(
        r#"```sh
quorate job ls --progress MODE
quorate job ls --progress sometimes
quorate --progress "$mode" job ls --consistency sometimes
quorate job validate
name=$(quorate job lss)
ssh m1 quorate job ls --nothing
quorate job validate …
quorate help spec
```
```console
$ quorate job ls \
    --nothing
quorate prints this
```
```yaml workflow
steps:
  - run: quorate job lss
  - run: quorate -n ${{ vars.NAMESPACE }} job ls
```
Good: `quorate job validate`, `quorate -n shop job ls [-o FORMAT]`, `quorate COMMAND --help`.
Bad: `quorate job lss`.
Bad: `quorate job ls --nothing`.
"#,
    );
    let findings = Checker::new().check(&page);
    assert_eq!(findings.lines(), [3, 4, 5, 6, 7, 12, 18, 22, 23], "{findings:#?}");
    assert_eq!(findings.count, 16);
}
