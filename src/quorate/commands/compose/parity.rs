//! Every command and flag of Docker Compose's help is either accepted or explained.
//!
//! `chaos/drill.sh compose-compare` checks `parity.txt` against Docker Compose. A flag that is accepted cannot be ignored
//! silently, because the compiler reports a field that nothing reads.

use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory as _};

use crate::commands::Cli;
use crate::commands::parse::with_tips;

/// Flags with a form that Quorate has for every command. These commands decide by the value which meaning applies.
const SHARED_SHORT_FLAGS: [(&str, char); 6] =
    [("build", 'm'), ("logs", 'n'), ("up", 't'), ("down", 't'), ("stop", 't'), ("restart", 't')];

/// What is wrong with a flag that is written as `[SHORT,]LONG[=]`, where `=` means that it takes a value.
fn fault(command: &Command, flag: &str) -> Option<&'static str> {
    let (short, long) = flag.split_once(',').unwrap_or(("", flag));
    let takes_value = long.ends_with('=');
    let long = long.trim_end_matches('=');
    let has_name = |arg: &&Arg| {
        arg.get_long() == Some(long) || arg.get_all_aliases().unwrap_or_default().contains(&long)
    };
    let Some(arg) = command.get_arguments().find(has_name) else { return Some("is unknown") };
    if arg.get_num_args().is_some_and(|range| range.min_values() > 0) != takes_value {
        return Some("differs in whether it takes a value");
    }
    let short = short.chars().next()?;
    let is_same = arg.get_short() == Some(short) || SHARED_SHORT_FLAGS.contains(&(command.get_name(), short));
    (!is_same).then_some("lacks its short form")
}

fn names_an_alternative(command: &str) -> bool {
    let words = ["quorate", "compose", command, "--any-flag"].map(OsString::from);
    let error = Cli::command().try_get_matches_from(&words).unwrap_err();
    with_tips(error, &words).to_string().contains("tip: quorate ")
}

#[test]
fn every_command_and_flag_of_docker_compose_is_accepted_or_explained() {
    let mut root = Cli::command();
    root.build();
    let compose = root.find_subcommand("compose").unwrap();
    let mut faults = Vec::new();
    for line in include_str!("parity.txt").lines() {
        let (name, flags) = line.split_once(": ").unwrap();
        let command = if name == "compose" { Some(compose) } else { compose.find_subcommand(name) };
        match command {
            Some(command) => faults.extend(
                flags.split(' ').filter_map(|flag| Some(format!("{name} {flag} {}", fault(command, flag)?))),
            ),
            None if names_an_alternative(name) => {}
            None => faults.push(format!("{name} is unknown, and habits.txt names no alternative")),
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
