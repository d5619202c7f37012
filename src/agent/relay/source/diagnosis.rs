//! Turns the errors of git, ssh and bubblewrap into messages that are the same each time.

use std::time::Duration;

use quorate_base::time::format_duration;

use super::failure::Failure;
use super::process::Output;
use super::tree::Limits;

pub(super) const SILENT: &str =
    "the forge did not respond within 30s: check that it is up, and that nodes can reach it";
pub(super) const NO_COMMIT: &str =
    "the forge does not have the commit, which a force-push may have removed: check --ref";
const UNRESOLVED: &str = "the forge's host name cannot be resolved: check the URL and the nodes' DNS";
const UNREACHABLE: &str =
    "cannot connect to the forge: check the URL, that the forge is up, and that nodes can reach it";
const NO_PROXY: &str =
    "the node's proxy is unknown, or refuses the connection to the forge: check the agent's sources.proxy";
/// How curl reports a redirect that it has not followed.
const REDIRECT_SIGN: &str = "returned error: 30";

/// How the errors of the programs that set up a sandbox begin.
const SANDBOX_PROGRAMS: [&str; 5] = ["bwrap: ", "setpriv: ", "unshare: ", "mount: ", "sandbox: "];
/// Parts of those errors, and the remedy. The first match counts.
const SANDBOX_PROBLEMS: &[(&[&str], &str)] = &[
    (&["Unknown option"], "install bubblewrap 0.5 or later"),
    (
        &["setpriv: "],
        "a security profile forbids changing the user in it, so allow bwrap to create user namespaces, and install unshare and mount",
    ),
    (
        &["namespace", "uid map"],
        "run the agent as root outside a container, or allow bwrap to create user namespaces, as AppArmor's profile bwrap-userns-restrict does",
    ),
];

/// Parts of errors in lower case, and what they mean. The first match counts.
const FORGE_PROBLEMS: &[(&[&str], &str)] = &[
    (
        &["resolve proxy", "connect tunnel failed", "from proxy after connect", "returned error: 407"],
        NO_PROXY,
    ),
    (
        &["host key verification failed", "no matching host key"],
        "the forge's SSH host key is not the pinned one: verify its key, then set --host-key",
    ),
    (&["load key"], "the SSH key cannot be read: set --ssh-key to a private key without a passphrase"),
    (
        &["permission denied ("],
        "the forge refused the SSH key: add its public half as a deploy key, or set --ssh-key",
    ),
    (
        &["authentication failed", "terminal prompts disabled", "returned error: 401", "returned error: 403"],
        "the forge refused the credentials: set --git-token-file to a token that may read the repository, and check --git-user",
    ),
    (
        &[REDIRECT_SIGN],
        "the forge redirects to another server or to no repository, which is not followed: set --url to the clone URL",
    ),
    (
        &["certificate ", "server verification failed", "ssl ca cert"],
        "the forge's TLS certificate cannot be verified: check its name and expiry, or set --git-ca to its CA",
    ),
    (&["could not resolve host"], UNRESOLVED),
    (&["timed out", "too slow", "not responding"], SILENT),
    (&["failed to connect", "connect to host"], UNREACHABLE),
    (
        &["connection reset", "connection closed", "empty reply", "early eof"],
        "the forge closed the connection: check the URL and the forge's log",
    ),
    (&["not our ref", "find remote ref"], NO_COMMIT),
    (
        &["not found", "not be found", "cannot find repository", "not appear to be a git repository"],
        "the repository was not found: check the URL, and that the credentials may read it",
    ),
];

/// The node's problem, if one has made the program fail.
pub(super) fn of_node(output: &Output) -> Option<Failure> {
    if output.succeeded() {
        return None;
    }
    own_lines(&output.errors).find_map(|line| {
        if SANDBOX_PROGRAMS.iter().any(|program| line.starts_with(program)) {
            Some(of_sandbox(line))
        } else if line.ends_with("No space left on device") || line.ends_with("Disk quota exceeded") {
            Some(Failure::node("the disk is full: free some space in the agent's data directory"))
        } else if line.contains("error while loading shared libraries") {
            Some(Failure::node(format!("{line}: install the program from the system's packages")))
        } else if line == "fatal: transport 'file' not allowed" {
            // Managers accept no path as a URL. An old git ignores its settings, and takes `origin` for one.
            Some(Failure::node("git takes the URL for a local path: install git 2.31 or later on the node"))
        } else {
            None
        }
    })
}

fn of_sandbox(line: &str) -> Failure {
    let known = SANDBOX_PROBLEMS.iter().find(|(signs, _)| signs.iter().any(|sign| line.contains(sign)));
    let remedy = known.map_or(
        "check that bwrap works on the node, and look for denials in the kernel's log",
        |(_, remedy)| remedy,
    );
    let words: Vec<&str> = line.split(' ').filter(|word| !word.contains("/source-")).collect();
    Failure::node(format!("cannot start a sandbox ({}): {remedy}", words.join(" ")))
}

pub(super) fn is_redirect(output: &Output) -> bool {
    !output.succeeded() && own_lines(&output.errors).any(|line| line.contains(REDIRECT_SIGN))
}

pub(super) fn of_forge(errors: &str) -> Failure {
    let text = own_lines(errors).collect::<Vec<_>>().join("\n").to_lowercase();
    match FORGE_PROBLEMS.iter().find(|(signs, _)| signs.iter().any(|sign| text.contains(sign))) {
        // Another node may have a way to the forge.
        Some((_, message)) if [UNRESOLVED, UNREACHABLE, NO_PROXY].contains(message) => {
            Failure::node(*message)
        }
        Some((_, message)) => Failure::forge(*message),
        None => Failure::forge(format!(
            "cannot read the repository ({}): check the URL, the credentials and the forge",
            cause(errors)
        )),
    }
}

pub(super) fn of_fetch(errors: &str, limits: Limits) -> Failure {
    let is_too_large =
        own_lines(errors).any(|line| line.contains("File too large") || line.contains("Out of memory"));
    if is_too_large { limits.too_large("fetched") } else { of_forge(errors) }
}

pub(super) fn of_checkout(errors: &str) -> Failure {
    Failure::commit(format!("the commit cannot be checked out: {}", cause(errors)))
}

pub(super) fn slow_fetch(limit: Duration) -> Failure {
    Failure::forge(format!(
        "the commit was not fetched within {}: check the forge and the network",
        format_duration(limit)
    ))
}

/// Git's first error, without the time that curl adds.
pub(super) fn cause(errors: &str) -> &str {
    let first =
        errors.lines().find_map(|line| line.strip_prefix("fatal: ").or_else(|| line.strip_prefix("error: ")));
    let line = first.unwrap_or("git gave no reason");
    line.split_once(" after ").map_or(line, |(before, _)| before)
}

/// What the forge says may hold request IDs, and is not about this node.
fn own_lines(errors: &str) -> impl Iterator<Item = &str> {
    errors.lines().filter(|line| !line.starts_with("remote:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_its_remedy() {
        for (errors, remedy) in [
            ("Host key verification failed.", "--host-key"),
            ("git@forge: Permission denied (publickey).", "deploy key"),
            (
                "Load key \"/tmp/key\": error in libcrypto\ngit@forge: Permission denied (publickey).",
                "passphrase",
            ),
            ("fatal: unable to access 'x': SSL certificate problem: self-signed certificate", "--git-ca"),
            ("fatal: unable to access 'x': server certificate verification failed.", "--git-ca"),
        ] {
            assert!(of_forge(errors).message.contains(remedy), "{errors}");
        }
    }

    #[test]
    fn a_sandbox_that_does_not_start_names_its_own_remedy() {
        for (line, remedy) in [
            ("bwrap: Unknown option --perms", "bubblewrap 0.5"),
            ("setpriv: setresuid failed: Operation not permitted", "security profile"),
            ("bwrap: setting up uid map: Permission denied", "bwrap-userns-restrict"),
            ("mount: /tmp: permission denied.", "kernel's log"),
        ] {
            let failure = of_node(&Output { errors: line.to_owned(), ..Output::default() }).unwrap();
            assert!(failure.message.contains(remedy), "{failure:?}");
        }
    }

    #[test]
    fn a_message_holds_nothing_that_varies() {
        let forge =
            |number: u32| of_forge(&format!("remote: request {number}\nfatal: odd after {number} ms"));
        assert_eq!(forge(1), forge(2));
        let node = |number: u32| {
            let errors =
                format!("bwrap: Can't find source path /data/source-{number}/passwd: Permission denied");
            of_node(&Output { errors, ..Output::default() }).unwrap()
        };
        assert_eq!(node(1), node(2));
    }
}
