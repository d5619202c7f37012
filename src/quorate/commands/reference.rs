//! Generates docs/reference/cli.md from the argument definitions, and checks that the page is current.

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;
use super::tests::descendants;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");

fn markdown(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "&lt;").replace('*', "\\*").replace('\n', " ")
}

fn row(arg: &Arg) -> String {
    let takes_value = arg.get_action().takes_values();
    let flags =
        [arg.get_short().map(|short| format!("-{short}")), arg.get_long().map(|long| format!("--{long}"))];
    let mut name = flags.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let mut help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if takes_value {
        arg.get_value_names().unwrap_or_default().iter().for_each(|value| write!(name, " {value}").unwrap());
        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()).collect();
        if !values.is_empty() {
            write!(help, " [values: {}]", values.join(", ")).unwrap();
        }
        if let [default] = arg.get_default_values() {
            write!(help, " [default: {}]", default.to_string_lossy()).unwrap();
        }
    }
    if let Some(variable) = arg.get_env() {
        write!(help, " [env: {}]", variable.to_string_lossy()).unwrap();
    }
    format!("| `{}` | {} |\n", name.trim().replace('|', "\\|"), markdown(&help))
}

fn arguments(command: &Command) -> String {
    let rows: String = command.get_arguments().filter(|arg| !arg.is_hide_set()).map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Meaning |\n|---|---|\n{rows}") }
}

fn page() -> String {
    let root = Cli::command();
    let about =
        |command: &Command| markdown(&command.get_about().map(ToString::to_string).unwrap_or_default());
    let mut page =
        "# Command reference\n\nGenerated from the executable. `quorate COMMAND --help` and the man pages \
                    add examples.\n\n| Command | Purpose |\n|---|---|\n"
            .to_owned();
    for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
        writeln!(page, "| [{0}](#quorate-{0}) | {1} |", command.get_name(), about(command)).unwrap();
    }
    write!(page, "\n## Global options\n{}", arguments(&root)).unwrap();
    write!(page, "\n## Exit codes\n\n```\n{}```\n", include_str!("../cli/help/exit-codes.txt")).unwrap();
    let mut commands = descendants(&root, "quorate");
    commands.retain(|(_, command)| !command.is_hide_set());
    commands.sort_by(|a, b| a.0.cmp(&b.0));
    for (path, command) in &commands {
        let level = "#".repeat(path.split(' ').count());
        write!(page, "\n{level} {path}\n\n{}.\n", about(command)).unwrap();
        let table = arguments(command);
        match commands.iter().find(|(_, other)| table.lines().count() > 5 && arguments(other) == table) {
            Some((first, _)) if first != path => {
                writeln!(page, "Takes the arguments of [{first}](#{}).", first.replace(' ', "-")).unwrap();
            }
            _ => page.push_str(&table),
        }
    }
    page
}

#[test]
fn the_reference_page_is_current() {
    if std::env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        std::fs::write(PAGE, page()).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).is_ok_and(|written| written == page()),
        "docs/reference/cli.md is stale: run QUORATE_UPDATE_DOCS=1 cargo test -p quorate reference_page"
    );
}
