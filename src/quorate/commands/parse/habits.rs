//! Tips for the commands and flags that other orchestrators have.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::commands::verbs;

const TABLE: &str = include_str!("habits.txt");
/// In a spelling, an argument that was meant for `--ssh`. In a tip, the destination that the user typed.
const DESTINATION: &str = "USER@HOST";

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

fn is_destination(word: &str) -> bool {
    word.contains('@') && word.chars().all(|c| c.is_alphanumeric() || "@.-_:".contains(c))
}

/// The tips for the command, flag or argument that `error` refuses in `words`.
pub(super) fn tips(root: &clap::Command, words: &[OsString], error: &clap::Error) -> Option<Vec<String>> {
    let refused = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::ValueValidation => error.get(ContextKind::InvalidValue),
        _ => None,
    };
    let Some(ContextValue::String(refused)) = refused else { return None };
    let words: Vec<&str> = words.iter().skip(1).filter_map(|word| word.to_str()).collect();
    let position = words.iter().position(|word| word == refused).unwrap_or(words.len());
    let mut path = String::new();
    let mut command = root;
    for word in &words[..position] {
        if let Some(subcommand) = command.find_subcommand(word) {
            path.extend([subcommand.get_name(), " "]);
            command = subcommand;
        }
    }
    let is_value = error.kind() == ErrorKind::ValueValidation;
    let is_stray = error.kind() == ErrorKind::UnknownArgument && !refused.starts_with('-');
    // The most specific comes first.
    let endings = if is_stray || (is_value && is_destination(refused)) {
        vec![DESTINATION.to_owned()]
    } else if is_value {
        Vec::new()
    } else {
        let with_next = words.get(position + 1).map(|next| format!("{refused} {}", verbs::usual(next)));
        with_next.into_iter().chain([refused.clone(), verbs::usual(refused).to_owned()]).collect()
    };
    let habits = habits();
    let habit = endings.iter().find_map(|ending| {
        let typed = format!("{path}{ending}");
        habits.iter().find(|habit| habit.spellings.contains(&typed.as_str()))
    })?;
    let destination = words.iter().copied().find(|word| is_destination(word)).unwrap_or(DESTINATION);
    Some(habit.tips.iter().map(|tip| tip.replace(DESTINATION, destination)).collect())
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
                assert_eq!(
                    tips(&root, &words, &error).unwrap_or_default(),
                    habit.tips,
                    "{spelling}: {error}"
                );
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
