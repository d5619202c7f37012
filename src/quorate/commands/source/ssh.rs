//! Finds an SSH server's public keys in what OpenSSH's tools write.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use crate::cli::exit;
use crate::cli::failure::Failure;

/// The `TYPE BASE64` in a line of a `.pub` or `known_hosts` file.
fn key_in(line: &str) -> Option<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    // The encoded key starts with the length of its type, in four bytes.
    words.windows(2).find(|pair| pair[1].starts_with("AAAA")).map(|pair| pair.join(" "))
}

/// The keys in `text`, without those that are revoked or belong to a certificate authority.
fn trusted_keys(text: &str) -> Vec<String> {
    let lines = || text.lines().map(str::trim);
    let revoked: Vec<String> =
        lines().filter(|line| line.starts_with("@revoked")).filter_map(key_in).collect();
    let plain = lines().filter(|line| !line.starts_with(['#', '@']));
    plain.filter_map(key_in).filter(|key| !revoked.contains(key)).collect()
}

/// The keys in a value of `--host-key`, which may be the whole output of `ssh-keyscan`.
pub(super) fn given_host_keys(text: &str) -> Result<Vec<String>, Failure> {
    let keys = trusted_keys(text);
    if keys.is_empty() {
        let message =
            "--host-key needs a whole public key, such as 'ssh-ed25519 AAAA…', and not its fingerprint";
        return Err(Failure::new(exit::INVALID, message).hint("ssh-keyscan HOST    print a server's keys"));
    }
    Ok(keys)
}

/// The name under which `known_hosts` lists the server of an SSH URL.
fn known_name(url: &str) -> Option<String> {
    let (authority, has_port) = match url.split_once("://") {
        Some(("ssh", rest)) => (rest.split('/').next()?, true),
        Some(_) => return None,
        None => (url, false),
    };
    let address = authority.split_once('@').map_or(authority, |(_, address)| address);
    let (host, rest) = match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    let host = host.to_ascii_lowercase();
    Some(match rest.strip_prefix(':').filter(|port| has_port && *port != "22") {
        Some(port) => format!("[{host}]:{port}"),
        None => host,
    })
}

/// The lines for a server. `ssh-keygen` understands hashed names and patterns exactly as `ssh` does.
fn lines_for(known_hosts: &str, name: &str) -> io::Result<String> {
    let mut copy = tempfile::NamedTempFile::new()?;
    writeln!(copy, "{known_hosts}")?;
    let output =
        Command::new("ssh-keygen").args(["-F", name, "-f"]).arg(copy.path()).stdin(Stdio::null()).output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The keys that a `known_hosts` file has for the server of `url`, and for no other.
pub(super) fn known_host_keys(known_hosts: &str, url: &str) -> Result<Vec<String>, Failure> {
    let name =
        known_name(url).ok_or_else(|| Failure::new(exit::INVALID, "--known-hosts needs an SSH URL"))?;
    let lines = lines_for(known_hosts, &name).map_err(|error| {
        Failure::new(exit::ERROR, format!("cannot run ssh-keygen for --known-hosts: {error}"))
            .hint("install OpenSSH's client, or use --host-key")
    })?;
    let keys = trusted_keys(&lines);
    if keys.is_empty() {
        return Err(Failure::new(exit::INVALID, format!("the file of --known-hosts has no key for {name}"))
            .hint("connect to it once with ssh and check its fingerprint, or use --host-key"));
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_among_host_names_comments_and_markers() {
        let text = "# git.test:22 SSH-2.0\r\n|1|c2FsdA==|aGFzaA== ssh-rsa AAAAone\r\nssh-ed25519 AAAAtwo root@git\n\
                    git.test ssh-rsa AAAAold\n@revoked * ssh-rsa AAAAold\n@cert-authority * ssh-rsa AAAAca";
        assert_eq!(given_host_keys(text).unwrap(), ["ssh-rsa AAAAone", "ssh-ed25519 AAAAtwo"]);
        assert_eq!(given_host_keys("SHA256:uNiVztks").unwrap_err().exit, exit::INVALID);
    }

    #[test]
    fn a_server_is_named_as_ssh_names_it() {
        for (url, name) in [
            ("git@Git.test:2222/shop.git", Some("git.test")),
            ("ssh://git@git.test:22/shop", Some("git.test")),
            ("ssh://git.test:2222/a@b", Some("[git.test]:2222")),
            ("ssh://git@[::1]:2222/shop", Some("[::1]:2222")),
            ("git@[::1]:shop", Some("::1")),
            ("https://git.test/shop", None),
        ] {
            assert_eq!(known_name(url).as_deref(), name, "{url}");
        }
    }
}
