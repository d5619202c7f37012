//! Help topics (`quorate help exit-codes`) and the layout of command help.

pub(crate) mod groups;

use clap::{Args as _, Command};

use super::global::Global;
use crate::render::words::flow;

/// The last line of every subcommand's help.
pub(crate) const FOOTER: &str = "For global options such as -m, -n and -o, see: quorate help global-options";

/// Builds the tree of all commands, which takes a while.
type Root = fn() -> Command;

/// The name of a topic and the function that renders it.
type Topic = (&'static str, fn(Root) -> String);

const TOPICS: [Topic; 8] = [
    ("commands", commands),
    ("x-quorate", |_| quorate_compose::extension_reference::help()),
    ("global-options", |_| global_options()),
    ("exit-codes", |_| include_str!("help/exit-codes.txt").to_owned()),
    ("environment", |_| include_str!("help/environment.txt").to_owned()),
    ("filters", |_| FILTERS.to_owned()),
    ("output", |_| include_str!("help/output.txt").to_owned()),
    ("spec", |_| quorate_jobfile::help()),
];

const FILTERS: &str = include_str!("help/filters.txt");

/// The text of the topic, if the arguments are `help TOPIC`.
pub(crate) fn topic(words: &[String], root: Root) -> Option<String> {
    match words {
        [help, topic] if help == "help" => {
            TOPICS.iter().find(|(name, _)| name == topic).map(|(_, text)| text(root).trim_end().to_owned())
        }
        _ => None,
    }
}

fn commands(root: Root) -> String {
    let topics = flow(TOPICS.iter().map(|(name, _)| *name), ", ", "  ", Some(78));
    let listing = groups::listing(&root());
    format!(
        "{listing}quorate help COMMAND shows a command's subcommands, options and examples.\nquorate help TOPIC explains one of these:\n  {topics}\n"
    )
}

fn global_options() -> String {
    Global::augment_args(Command::new("quorate"))
        .mut_args(|arg| if arg.get_action().takes_values() { arg.hide_env_values(true) } else { arg })
        .disable_help_flag(true)
        .max_term_width(120)
        .help_template("These options can appear before or after any command.\n\n{all-args}")
        .render_help()
        .to_string()
}

/// Groups the commands, and replaces the global options on every help page with a pointer to their topic.
///
/// Only for rendering help: hidden options would also disappear from shell completion.
pub(crate) fn concise(root: Command) -> Command {
    groups::apply(root)
        .mut_subcommands(append_footer)
        .mut_args(|arg| if arg.is_global_set() { arg.hide(true) } else { arg })
}

/// Appends [`FOOTER`] to the help of a command and of its subcommands.
fn append_footer(command: Command) -> Command {
    let text =
        command.get_after_help().map_or_else(|| FOOTER.to_owned(), |text| format!("{text}\n\n{FOOTER}"));
    command.after_help(text).mut_subcommands(append_footer)
}

/// The file name and troff source of each topic's man page.
pub(crate) fn manual(root: Root) -> impl Iterator<Item = (String, String)> {
    TOPICS.iter().map(move |(name, text)| {
        let mut page = format!(
            ".TH quorate-{name} 7\n.SH NAME\nquorate-{name} \\- quorate help {name}\n.SH DESCRIPTION\n.nf\n"
        );
        for line in text(root).trim_end().lines() {
            // Keep troff from interpreting the line as a request.
            page.push_str(&format!("\\&{}\n", line.replace('\\', "\\e").replace('-', "\\-")));
        }
        page.push_str(".fi\n");
        (format!("quorate-{name}.7"), page)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::{job, node, task, usage};

    #[test]
    fn only_known_topics_are_found() {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let root: Root = <crate::commands::Cli as clap::CommandFactory>::command;
        for (name, text) in TOPICS {
            assert_eq!(topic(&words(&format!("help {name}")), root), Some(text(root).trim_end().to_owned()));
            assert!(text(root).lines().all(|line| line.chars().count() <= 125), "{name}");
        }
        for line in ["help", "help run", "exit-codes", "help exit-codes run"] {
            assert_eq!(topic(&words(line), root), None, "{line}");
        }
    }

    #[test]
    fn every_column_is_documented() {
        fn keys<T>(columns: &[crate::render::table::Column<T>]) -> String {
            columns.iter().map(|column| column.key).collect::<Vec<_>>().join(" ")
        }
        let lists = [keys(job::COLUMNS), keys(task::COLUMNS), keys(node::COLUMNS)];
        for list in lists.into_iter().chain([keys(usage::NODES), keys(usage::TASKS)]) {
            assert!(
                FILTERS
                    .replace("\n           ", " ")
                    .lines()
                    .any(|line| line.ends_with(&format!("  {list}"))),
                "{list}"
            );
        }
    }
}
