//! The lists of commands in help, by purpose. clap has no headings for commands.

use std::fmt::Write as _;

use clap::Command;

use crate::render::words::flow;

/// The width of the lists, which clap does not wrap.
const WIDTH: usize = 80;

/// Headings with their commands, named from the command whose help it is. Those that this build lacks are left out.
pub(crate) type Groups = &'static [(&'static str, &'static [&'static str])];

const PLUMBING: &str = "Plumbing, for nodes that are configured by hand and for debugging";

/// `quorate --help`, as command lines and their purposes. It must fit a screen.
pub(crate) const MAIN_PATH: &[(&str, &[(&str, &str)])] = &[
    (
        "Get a cluster",
        &[
            ("dev", "Start a temporary cluster on this machine"),
            ("cluster init --ssh USER@HOST", "Create a cluster on a Linux machine"),
            ("cluster join --ssh USER@HOST", "Add a machine to the cluster"),
        ],
    ),
    (
        "Run the Compose file of this directory",
        &[
            ("compose up", "Deploy or update it, and wait until it is up"),
            ("compose check", "Show what the loss of each machine would do"),
            ("compose logs", "Show the logs of its services"),
            ("compose down", "Remove it, but keep its volumes"),
        ],
    ),
    (
        "Watch the cluster",
        &[
            ("status", "Show the health of the cluster and what it runs"),
            ("ui", "Serve the web UI on a local port"),
        ],
    ),
    (
        "Learn more",
        &[
            ("help commands", "List all commands and help topics"),
            ("help COMMAND", "Show the options and examples of a command"),
            ("help x-quorate", "Describe survive and the other Compose additions"),
        ],
    ),
];

/// `quorate help commands`
pub(crate) const ALL: Groups = &[
    ("Deploy applications", &["compose", "source"]),
    ("Set up machines", &["dev", "cluster", "node", "doctor"]),
    ("Inspect and debug", &["status", "ui", "top", "events", "cp", "port-forward", "debug"]),
    (
        "Networks and data",
        &["gateway", "service", "network", "volume", "secret", "config", "registry", "image"],
    ),
    ("Operate the cluster", &["notify", "snapshot", "quota", "rebalance"]),
    ("Control access", &["auth", "audit", "ca"]),
    ("Work with job files and single tasks", &["job", "task", "deployment"]),
    ("Short forms of job and task commands", &["run", "plan", "scale", "stop", "ps", "logs", "exec"]),
    ("Set up this program", &["context", "completion", "man", "version"]),
    (
        PLUMBING,
        &[
            "manager run",
            "agent run",
            "cluster add",
            "cluster remove",
            "cluster replace",
            "cluster promote",
            "cluster demote",
            "raft",
        ],
    ),
];

/// The commands whose own lists are too long to be read without headings.
pub(crate) const NESTED: [(&str, Groups); 2] = [("cluster", CLUSTER), ("compose", COMPOSE)];

const CLUSTER: Groups = &[
    ("Main commands", &["init", "join", "status", "check", "upgrade"]),
    ("Remove machines", &["leave", "uninstall"]),
    (
        "Operate the cluster",
        &["members", "token", "transfer-leader", "upgrade-plan", "preemption", "recover"],
    ),
    ("Protect the key of secrets", &["autolock", "unlock", "unlock-key"]),
    (PLUMBING, &["add", "remove", "replace", "promote", "demote"]),
];

const COMPOSE: Groups = &[
    ("Main commands", &["up", "status", "check", "ps", "logs", "exec", "down", "ls"]),
    ("Go back", &["history", "rollback", "cancel", "backup", "backups", "restore"]),
    (
        "Control services",
        &["create", "start", "stop", "restart", "scale", "pause", "unpause", "kill", "rm", "wait"],
    ),
    ("Inspect", &["events", "stats", "top", "port", "images", "volumes", "version"]),
    ("Develop", &["run", "attach", "cp", "watch", "build", "push", "pull"]),
    ("Work with the file", &["config", "convert", "schema"]),
];

/// A heading, and the name and purpose of each command below it.
type Section = (&'static str, Vec<(&'static str, String)>);

/// The command that `words` name below `parent`.
pub(crate) fn find<'a>(parent: &'a Command, words: &str) -> Option<&'a Command> {
    words.split(' ').try_fold(parent, |command, word| command.find_subcommand(word))
}

fn sections(parent: &Command, groups: Groups) -> Vec<Section> {
    let row = |name: &&'static str| Some((*name, find(parent, name)?.get_about()?.to_string()));
    groups.iter().map(|(title, names)| (*title, names.iter().filter_map(row).collect())).collect()
}

/// Each section ends with an empty line.
fn render(sections: &[Section], styles: &clap::builder::Styles) -> String {
    let heading = styles.get_header();
    let literal = styles.get_literal();
    let names = sections.iter().flat_map(|(_, rows)| rows).map(|(name, _)| name.len());
    let width = names.max().unwrap_or(0);
    let indent = " ".repeat(width + 4);
    let mut text = String::new();
    for (title, rows) in sections {
        let _infallible = writeln!(text, "{heading}{title}:{heading:#}");
        for (name, purpose) in rows {
            // The first part stands in for the name, whose styles would count towards the width.
            let parts = [&indent[1..]].into_iter().chain(purpose.split(' '));
            let purpose = flow(parts, " ", &indent, Some(WIDTH));
            let _infallible = writeln!(text, "  {literal}{name:width$}{literal:#}  {}", purpose.trim_start());
        }
        text.push('\n');
    }
    text
}

/// Every command of `root`, as plain text.
pub(super) fn listing(root: &Command) -> String {
    render(&sections(root, ALL), &clap::builder::Styles::plain())
}

/// Reduces the root's help to the main path, and groups the commands of [`NESTED`].
pub(super) fn apply(root: Command) -> Command {
    const HEAD: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n";
    let styles = root.get_styles().clone();
    // clap adds `help` only when it parses.
    let is_built = |line: &str| {
        line.split(' ').next().is_some_and(|word| word == "help" || root.find_subcommand(word).is_some())
    };
    let section = |(title, rows): &(&'static str, &[(&'static str, &str)])| -> Section {
        let rows = rows.iter().filter(|(line, _)| is_built(line));
        (*title, rows.map(|(line, purpose)| (*line, (*purpose).to_owned())).collect())
    };
    let main_path = render(&Vec::from_iter(MAIN_PATH.iter().map(section)), &styles);
    let heading = styles.get_header();
    NESTED.into_iter().fold(root.help_template(format!("{HEAD}{main_path}")), |root, (name, groups)| {
        root.mut_subcommand(name, |command| {
            let list = render(&sections(&command, groups), &styles);
            command
                .help_template(format!("{HEAD}{list}{heading}Options:{heading:#}\n{{options}}{{after-help}}"))
        })
    })
}
