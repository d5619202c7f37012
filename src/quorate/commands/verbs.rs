//! Makes the spellings of `ls`, `rm` and `create` interchangeable in every group of commands.
//!
//! A command with another name, such as `revoke` or `set`, takes part by declaring one of them as its alias.

use clap::Command;

/// The spellings of each verb, the usual one first.
pub(super) const VERBS: [&[&str]; 3] = [&["ls", "list"], &["rm", "remove", "delete"], &["create", "add"]];

/// Spellings that would promise something else than the command does. `habits.txt` has tips for them.
const MISLEADING: [(&str, &str); 5] = [
    ("cluster", "delete"),
    ("compose", "add"),
    ("compose", "delete"),
    ("compose", "remove"),
    ("snapshot", "add"),
];

/// The usual spelling of `word`.
pub(super) fn usual(word: &str) -> &str {
    VERBS.iter().find(|spellings| spellings.contains(&word)).map_or(word, |spellings| spellings[0])
}

/// Gives each command below `group` that has one spelling of a verb the others too, unless they are taken.
pub(super) fn add_spellings(group: Command) -> Command {
    let is_free = |word: &&str| {
        group.find_subcommand(word).is_none() && !MISLEADING.contains(&(group.get_name(), *word))
    };
    let free: Vec<&str> = VERBS.concat().into_iter().filter(is_free).collect();
    group.mut_subcommands(|command| {
        let names = || command.get_all_aliases().chain([command.get_name()]);
        let is_its_verb = |word: &&str| names().any(|name| usual(name) == usual(word));
        let aliases: Vec<&str> = free.iter().copied().filter(is_its_verb).collect();
        add_spellings(command.aliases(aliases))
    })
}
