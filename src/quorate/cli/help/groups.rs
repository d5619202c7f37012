//! The list of commands in `quorate --help`, by purpose.

use std::fmt::Write as _;

/// Each heading with its commands. Those that this build lacks are left out.
pub(crate) const GROUPS: &[(&str, &[&str])] = &[
    ("Deploy applications", &["compose", "source", "run", "plan", "scale", "stop", "job", "deployment"]),
    (
        "Inspect and debug",
        &["status", "ps", "logs", "top", "events", "exec", "cp", "port-forward", "task", "ui"],
    ),
    (
        "Networks and data",
        &["service", "gateway", "network", "volume", "secret", "config", "registry", "image"],
    ),
    ("Set up machines", &["dev", "cluster", "node", "doctor", "manager", "agent"]),
    ("Operate the cluster", &["notify", "quota", "rebalance", "snapshot", "raft", "debug"]),
    ("Control access", &["auth", "audit", "ca"]),
    ("Set up this program", &["context", "completion", "man", "version"]),
];

/// Replaces the root's one list of commands, because clap has no headings for them.
pub(super) fn apply(root: clap::Command) -> clap::Command {
    let heading = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut list = String::new();
    for (title, names) in GROUPS {
        let _infallible = writeln!(list, "{heading}{title}:{heading:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _infallible = writeln!(list, "  {literal}{name:width$}{literal:#}  {about}");
        }
        list.push('\n');
    }
    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    ))
}
