//! Tips for the commands and flags that other orchestrators have.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

const TABLE: &str = include_str!("habits.txt");

/// Words that users type, and the tips for them.
struct Habit {
    spellings: Vec<&'static str>,
    tips: Vec<&'static str>,
}

fn habits() -> Vec<Habit> {
    let mut all: Vec<Habit> = Vec::new();
    for line in TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match (line.strip_prefix("  "), all.last_mut()) {
            (Some(tip), Some(habit)) => habit.tips.push(tip),
            _ => all.push(Habit { spellings: line.split(", ").collect(), tips: Vec::new() }),
        }
    }
    all
}

/// The tips for the unknown command or flag that `error` reports in `words`.
pub(super) fn tips(
    root: &clap::Command,
    words: &[OsString],
    error: &clap::Error,
) -> Option<Vec<&'static str>> {
    let unknown = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(unknown)) = unknown else { return None };
    let mut typed = Vec::new();
    let mut command = root;
    for word in words.iter().skip(1).take_while(|word| *word != unknown.as_str()) {
        if let Some(subcommand) = command.find_subcommand(word) {
            typed.push(subcommand.get_name());
            command = subcommand;
        }
    }
    typed.push(unknown);
    let typed = typed.join(" ");
    habits().into_iter().find(|habit| habit.spellings.contains(&typed.as_str())).map(|habit| habit.tips)
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn every_habit_is_refused_with_its_tips() {
        let mut root = Cli::command();
        for habit in habits() {
            for spelling in habit.spellings {
                let line = format!("quorate -n shop {spelling} web");
                let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
                let Err(error) = root.try_get_matches_from_mut(&words) else { panic!("{spelling} exists") };
                assert_eq!(tips(&root, &words, &error).as_ref(), Some(&habit.tips), "{spelling}: {error}");
            }
        }
    }

    #[test]
    fn every_tip_is_a_valid_command_line() {
        let mut root = Cli::command();
        let tips = habits().into_iter().flat_map(|habit| habit.tips);
        for tip in tips.filter(|tip| tip.starts_with("quorate ") && !tip.starts_with("quorate help")) {
            let (line, _purpose) = tip.split_once("    ").unwrap();
            if let Err(error) = root.try_get_matches_from_mut(line.split(' ')) {
                assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}: {error}");
            }
        }
    }
}
