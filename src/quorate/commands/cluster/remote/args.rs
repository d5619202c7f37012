//! The SSH flags, and the other flags as they are passed on.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, ValueHint};

/// Flags that are used up on this machine. The token travels on standard input.
const NOT_FORWARDED: [&str; 7] =
    ["ssh", "ssh-option", "package", "role", "token", "token-file", "foreground"];

#[derive(Debug, Args)]
#[command(next_help_heading = "Another machine")]
pub(crate) struct SshArgs {
    /// Set up this Linux machine instead, as root or as a user who may use sudo without a password
    #[arg(long, value_name = "USER@HOST", value_parser = destination, value_hint = ValueHint::Hostname)]
    ssh: Option<String>,
    /// Option for the system's ssh, such as Port=2222 or IdentityFile=key; repeatable
    #[arg(long = "ssh-option", value_name = "KEY=VALUE", requires = "ssh")]
    pub(super) ssh_options: Vec<String>,
    /// Debian packages or tarballs, of which the one for that machine is installed; never upgrades a node
    #[arg(long = "package", value_name = "FILE", num_args = 1.., requires = "ssh", value_hint = ValueHint::FilePath)]
    pub(crate) packages: Vec<PathBuf>,
    /// The command's other flags, each as one word.
    #[arg(skip)]
    pub(super) forwarded: Vec<String>,
}

pub(crate) fn destination(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_plain = |c: char| c.is_alphanumeric() || "@.-_:/[]%+".contains(c);
    let has_host = text.rsplit('@').next().is_some_and(|host| !host.is_empty() && !host.starts_with('-'));
    if !has_host || text.starts_with('-') || !text.chars().all(is_plain) {
        return Err("expected USER@HOST, or a host of your SSH configuration".to_owned());
    }
    // ssh accepts a port only in a URL.
    let has_port = text.matches(':').count() == 1 && !text.contains('/');
    Ok(if has_port { format!("ssh://{text}") } else { text.to_owned() })
}

impl SshArgs {
    pub(crate) fn destination(&self) -> Option<&str> {
        self.ssh.as_deref()
    }

    /// Records the flags of `definition` that the user gave, on the command line or in the environment.
    pub(crate) fn forward(&mut self, definition: &clap::Command, matches: &ArgMatches) {
        for arg in definition.get_arguments() {
            let id = arg.get_id().as_str();
            let is_given = matches.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
            let Some(long) = arg.get_long().filter(|long| is_given && !NOT_FORWARDED.contains(long)) else {
                continue;
            };
            if arg.get_action().takes_values() {
                let values = matches.get_raw(id).into_iter().flatten();
                self.forwarded.extend(values.map(|value| format!("--{long}={}", value.to_string_lossy())));
            } else {
                self.forwarded.push(format!("--{long}"));
            }
        }
    }

    /// Whether the flag `--long` is passed on.
    pub(super) fn forwards(&self, long: &str) -> bool {
        let flag = format!("--{long}");
        self.forwarded.iter().any(|word| word.split('=').next() == Some(&flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::cluster::ClusterCommand;
    use crate::commands::{Command, parse};

    #[test]
    fn a_destination_cannot_become_an_option_of_ssh() {
        for (given, parsed) in [
            (" root@m1 ", "root@m1"),
            ("m1", "m1"),
            ("root@m1:2222", "ssh://root@m1:2222"),
            ("ssh://root@m1:2222", "ssh://root@m1:2222"),
            ("root@fd00::1", "root@fd00::1"),
        ] {
            assert_eq!(destination(given).unwrap(), parsed);
        }
        for bad in ["", "root@", "-oProxyCommand=x", "root@-x", "a b", "m1;id", "$(id)"] {
            assert!(destination(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_address_may_follow_the_packages() {
        let line = "quorate cluster join --ssh m2 --package a.deb b.deb c.tar.gz 10.0.0.1,m3:1 m4";
        let words: Vec<_> = line.split(' ').map(Into::into).collect();
        let Command::Cluster(ClusterCommand::Join(args)) = parse::from_words(&words).unwrap().command else {
            panic!("not a join");
        };
        assert_eq!(args.ssh.packages, ["a.deb", "b.deb", "c.tar.gz"].map(PathBuf::from));
        assert_eq!(args.addresses, ["10.0.0.1:7421", "m3:1", "m4:7421"]);
    }

    #[test]
    fn node_options_are_forwarded_and_the_token_is_not() {
        let line = "quorate cluster join 10.0.0.1 --token SECRET --ssh m2 --package p.deb --ssh-option Port=2 \
                    --context prod --role manager --label a=1,b=2 --dedicated --set 'agent.x=a b'";
        let words: Vec<_> = shlex::split(line).unwrap().into_iter().map(Into::into).collect();
        let Command::Cluster(ClusterCommand::Join(args)) = parse::from_words(&words).unwrap().command else {
            panic!("not a join");
        };
        assert_eq!(args.ssh.forwarded, ["--dedicated", "--label=a=1", "--label=b=2", "--set=agent.x=a b"]);
        assert!(args.ssh.forwards("label") && !args.ssh.forwards("lab"));
    }
}
