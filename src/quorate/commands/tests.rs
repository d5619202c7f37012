//! Argument parsing, help pages and their examples.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{CommandFactory as _, Parser as _};

use super::job::JobCommand;
use super::node::NodeCommand;
use super::parse::{usage, with_tips};
use super::{Cli, Command, verbs};
use crate::cli::global::Consistency;
use crate::cli::help::{self, groups};
use crate::cli::output::Output;

fn parse(line: &str) -> Cli {
    Cli::try_parse_from(line.split_whitespace()).unwrap()
}

#[test]
fn the_definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn global_flags_work_before_and_after_the_command() {
    for line in [
        "quorate -m a:1,b:2 -n shop -o json --timeout 30s ps web -a",
        "quorate ps web -a -m a:1 -m b:2 -n shop -o json --timeout 30s",
    ] {
        let cli = parse(line);
        assert_eq!(cli.global.managers, ["a:1", "b:2"]);
        assert_eq!((cli.global.namespace.as_deref(), cli.global.output()), (Some("shop"), Output::Json));
        assert_eq!(cli.global.timeout, Some(Duration::from_secs(30)));
        let Command::Ps(args) = cli.command else { panic!("{line}") };
        assert!(args.all && args.job.as_deref() == Some("web"));
    }
}

#[test]
fn global_flags_have_defaults() {
    let global = parse("quorate version").global;
    assert!(global.managers.is_empty() && global.output() == Output::Table);
    assert_eq!((global.timeout, global.consistency), (None, Consistency::Linearizable));
    assert_eq!(global.security, None);
}

#[test]
fn aliases_select_the_same_command() {
    for line in ["quorate job ls", "quorate job list"] {
        assert!(matches!(parse(line).command, Command::Job(JobCommand::Ls(_))), "{line}");
    }
    for line in ["quorate node inspect n1", "quorate node get n1"] {
        assert!(matches!(parse(line).command, Command::Node(NodeCommand::Inspect { .. })), "{line}");
    }
    let Command::Run(args) = parse("quorate run a.yaml -f b.yaml -d").command else { panic!() };
    assert_eq!(
        (args.input.files, args.input.more, args.write.detach),
        (vec!["a.yaml".into()], vec!["b.yaml".into()], true)
    );
}

#[test]
fn a_switch_of_a_policy_takes_its_value_in_every_form() {
    for flags in [
        "--auto-promote",
        "--auto-promote true",
        "--auto-promote=false",
        "--no-backups --cluster-state false",
    ] {
        parse(&format!("quorate volume policy set {flags} --max-age 5m"));
    }
}

#[test]
fn an_unknown_flag_is_not_advised_to_be_a_value() {
    let told = |line: &str| {
        let error = Cli::try_parse_from(line.split_whitespace()).unwrap_err();
        usage(error).to_string()
    };
    let shown = told("quorate ps --bogus");
    assert!(shown.contains("unexpected argument '--bogus'") && !shown.contains("-- --bogus"), "{shown}");
    assert!(told("quorate ps --column a").contains("'--columns'"));
}

#[test]
fn another_tools_command_gets_tips_instead_of_a_guess() {
    let words: Vec<_> = "quorate stack deploy -c c.yaml shop".split(' ').map(Into::into).collect();
    let shown = with_tips(Cli::try_parse_from(&words).unwrap_err(), &words).to_string();
    assert!(
        shown.contains("tip: quorate compose -f FILE -p NAME up") && !shown.contains("similar"),
        "{shown}"
    );
}

/// The usage error or the help page for a command line.
fn shown(line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(Into::into).collect();
    let error = help::concise(Cli::command()).try_get_matches_from(&words).unwrap_err();
    with_tips(error, &words).to_string()
}

#[test]
fn guesses_get_the_command_that_was_meant() {
    for (guess, meant) in [
        ("cluster init root@m1", "cluster init --ssh root@m1 "),
        ("cluster create m1", "cluster init --ssh USER@HOST "),
        ("init root@m1", "cluster init --ssh root@m1 "),
        ("cluster join root@m2", "cluster join --ssh root@m2 "),
        ("cluster add root@m2", "cluster join --ssh root@m2 "),
        ("machine add root@m2", "cluster join --ssh root@m2 "),
        ("node add root@m2", "cluster join --ssh root@m2 "),
        ("cluster uninstall root@m2", "cluster uninstall --ssh root@m2 "),
        ("machine ls", "node ls "),
        ("stack remove shop", "compose -p NAME down "),
        ("check", "compose check "),
        ("backup", "compose backup "),
    ] {
        let text = shown(&format!("quorate {guess}"));
        assert!(text.contains(&format!("tip: quorate {meant}")), "{guess}: {text}");
    }
    assert!(!shown("quorate cluster join m2:0").contains("tip:"));
}

#[test]
fn a_group_with_a_list_takes_every_spelling_of_its_verbs_or_has_a_tip() {
    let mut lists = descendants(&Cli::command(), "quorate");
    lists.retain(|(_, group)| group.find_subcommand("ls").is_some());
    assert!(lists.len() > 20);
    for (path, group) in lists {
        for word in verbs::VERBS.concat().into_iter().filter(|word| group.find_subcommand(word).is_none()) {
            let text = shown(&format!("{path} {word}"));
            assert!(text.contains("tip: quorate "), "{path} {word}: {text}");
        }
    }
}

#[test]
fn a_spelling_selects_the_command_that_a_user_expects() {
    let root = Cli::command();
    for (typed, name) in [
        ("volume delete", Some("rm")),
        ("auth token remove", Some("revoke")),
        ("quota add", Some("set")),
        ("cluster create", Some("init")),
        ("cluster add", Some("add")),
        ("cluster rm", Some("remove")),
        ("cluster delete", None),
        ("compose delete", None),
        ("snapshot create", Some("save")),
        ("snapshot add", None),
        ("task rm", None),
    ] {
        assert_eq!(groups::find(&root, typed).map(clap::Command::get_name), name, "{typed}");
    }
}

#[test]
fn every_command_is_in_exactly_one_group_of_the_help() {
    let root = Cli::command();
    let nested = groups::NESTED.map(|(name, list)| (root.find_subcommand(name).unwrap(), list));
    for (parent, list) in nested.into_iter().chain([(&root, groups::ALL)]) {
        let entries: Vec<&str> = list.iter().flat_map(|(_, names)| *names).copied().collect();
        assert_eq!(BTreeSet::from_iter(&entries).len(), entries.len(), "{entries:?}");
        assert!(entries.iter().all(|entry| groups::find(parent, entry).is_some()), "{entries:?}");
        let listed: BTreeSet<&str> = entries.iter().filter_map(|entry| entry.split(' ').next()).collect();
        let visible = parent.get_subcommands().filter(|command| !command.is_hide_set());
        let commands: BTreeSet<&str> = visible.map(clap::Command::get_name).collect();
        assert_eq!(listed, commands, "update src/quorate/cli/help/groups.rs");
    }
}

#[test]
fn the_first_help_page_fits_a_screen_and_its_commands_parse() {
    for line in ["quorate -h", "quorate --help", "quorate help"] {
        let text = shown(line);
        assert!(text.lines().count() <= 24 && text.lines().all(|line| line.len() <= 80), "{text}");
    }
    let lines = groups::MAIN_PATH.iter().flat_map(|(_, rows)| *rows).map(|(line, _)| *line);
    for line in lines.filter(|line| !line.starts_with("help ")) {
        parse(&format!("quorate {line}"));
    }
}

#[test]
fn nonsense_is_a_usage_error() {
    for line in [
        "quorate",
        "quorate run",
        "quorate stop",
        "quorate scale",
        "quorate ps --timeout 5",
        "quorate ps --timeout 0s",
        "quorate ps -o xml",
        "quorate ps --filter status",
        "quorate ps --progress loud",
        "quorate ps --security tls",
        "quorate launch",
    ] {
        let error = Cli::try_parse_from(line.split_whitespace()).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

/// Every subcommand below `command`, with its full name.
pub(super) fn descendants(command: &clap::Command, path: &str) -> Vec<(String, clap::Command)> {
    let mut all = Vec::new();
    for subcommand in command.get_subcommands() {
        let path = format!("{path} {}", subcommand.get_name());
        all.extend(descendants(subcommand, &path));
        all.push((path, subcommand.clone()));
    }
    all
}

/// The arguments of each example, without the surrounding pipes and redirections.
fn examples(command: &clap::Command) -> Vec<Vec<String>> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines = text.lines().skip_while(|line| *line != "Examples:").skip(1);
    let commands = lines
        .filter(|line| line.starts_with("  "))
        .map(|line| shlex::split(line).unwrap())
        .filter(|words| !words.is_empty());
    commands
        .map(|words| {
            words
                .into_iter()
                .skip_while(|word| word != "quorate")
                .take_while(|word| !["|", ">", ">>"].contains(&word.as_str()))
                .collect()
        })
        .collect()
}

#[test]
fn every_leaf_command_has_an_example_and_all_examples_parse() {
    let root = Cli::command();
    for (path, command) in descendants(&root, "quorate").into_iter().chain([("quorate".into(), root.clone())])
    {
        let mut demonstrated = false;
        for words in examples(&command) {
            let words = super::cluster::setup::expand_role(words.into_iter().map(Into::into).collect());
            let parsed = root.clone().try_get_matches_from(&words);
            let matches = parsed.unwrap_or_else(|error| panic!("{path}: {words:?}: {error}"));
            let invoked = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand())
                .fold(&root, |parent, (name, _)| parent.find_subcommand(name).unwrap());
            // A shortcut such as `ps` shares its examples with the long form.
            demonstrated |= invoked.get_after_help() == command.get_after_help();
        }
        assert!(demonstrated || command.has_subcommands(), "{path} has no example of itself");
    }
}

#[test]
fn subcommand_help_shows_its_own_options_and_points_to_the_global_ones() {
    let root = help::concise(Cli::command());
    for (path, command) in descendants(&root, "quorate") {
        for flag in ["-h", "--help"] {
            let text =
                root.clone().try_get_matches_from(path.split(' ').chain([flag])).unwrap_err().to_string();
            assert!(text.contains("global-options") && !text.contains("--max-staleness"), "{text}");
            let visible = command.get_arguments().filter(|arg| !arg.is_hide_set());
            for long in visible.filter_map(clap::Arg::get_long) {
                assert!(text.contains(&format!("--{long}")), "{path} lacks --{long}");
            }
        }
    }
    let topic = help::topic(&["help".into(), "global-options".into()], Cli::command).unwrap();
    for long in root.get_arguments().filter_map(clap::Arg::get_long) {
        assert!(topic.contains(&format!("--{long}")), "the topic lacks --{long}");
    }
}
