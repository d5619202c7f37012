//! Decides where a redirect or a submodule leads, and whether the source's credentials may go there.

use quorate_model::source::{Transport, host, transport};
use quorate_wire::agent::GitRemote;

/// A valid URL.
struct Url<'a> {
    transport: Transport,
    host: &'a str,
    /// All that precedes the path, with the separator.
    origin: &'a str,
    path: &'a str,
}

impl<'a> Url<'a> {
    fn parse(url: &'a str) -> Result<Self, &'static str> {
        let transport = transport(url)?;
        let separator = match url.find("://") {
            Some(scheme) => url.match_indices('/').map(|(at, _)| at).find(|at| *at > scheme + 2),
            None => url.find("]:").map(|bracket| bracket + 1).or_else(|| url.find(':')),
        };
        let (origin, path) = url.split_at(separator.map_or(0, |at| at + 1));
        Ok(Self { transport, host: host(url).unwrap_or_default(), origin, path })
    }

    fn has_host_of(&self, other: &Self) -> bool {
        self.host.eq_ignore_ascii_case(other.host)
    }

    fn has_origin_of(&self, other: &Self) -> bool {
        self.origin.eq_ignore_ascii_case(other.origin)
    }
}

/// The repository that the `Location` of a redirect names, if it is on the same server, or the same over TLS.
pub(super) fn redirected(url: &str, location: &str) -> Option<String> {
    let old = Url::parse(url).ok()?;
    let target = location.split('?').next()?.strip_suffix("/info/refs")?;
    let target = match target.strip_prefix('/').filter(|path| !path.starts_with('/')) {
        Some(path) => format!("{}{path}", old.origin),
        None => target.to_owned(),
    };
    let new = Url::parse(&target).ok()?;
    let is_upgrade = new.origin.eq_ignore_ascii_case(&old.origin.replacen("http://", "https://", 1));
    (new.has_origin_of(&old) || is_upgrade).then_some(target)
}

/// The URL of a submodule, which `.gitmodules` of the repository at `parent` gives as `written`.
pub(super) fn absolute(parent: &str, written: &str) -> Result<String, &'static str> {
    if !written.starts_with("./") && !written.starts_with("../") {
        return Url::parse(written).map(|_| written.to_owned());
    }
    let parent = Url::parse(parent)?;
    let mut names: Vec<&str> = parent.path.trim_end_matches('/').split('/').collect();
    for name in written.split('/').filter(|name| !matches!(*name, "" | ".")) {
        if name == ".." {
            names.pop().ok_or("leads above the root of the forge")?;
        } else {
            names.push(name);
        }
    }
    let url = format!("{}{}", parent.origin, names.join("/"));
    transport(&url)?;
    Ok(url)
}

/// The ways to fetch `commit` of the submodule at `url`, the best first. Only the source's own server gets its credentials.
pub(super) fn remotes(source: &GitRemote, url: &str, commit: &str) -> Vec<GitRemote> {
    let (Ok(own), Ok(other)) = (Url::parse(&source.url), Url::parse(url)) else { return Vec::new() };
    let git_ref = commit.to_owned();
    if other.has_origin_of(&own) {
        return vec![GitRemote { url: url.to_owned(), git_ref, ..source.clone() }];
    }
    let is_same_host = other.has_host_of(&own);
    let mut remotes = Vec::new();
    // Developers often clone over SSH what the source reads over HTTPS, or the other way round.
    if is_same_host && (other.transport != own.transport || own.transport == Transport::Ssh) {
        let url = format!("{}{}", own.origin, other.path.trim_start_matches('/'));
        let remote = GitRemote { url, git_ref: git_ref.clone(), ..source.clone() };
        remotes.extend(transport(&remote.url).is_ok().then_some(remote));
    }
    if other.transport != Transport::Ssh {
        remotes.push(GitRemote {
            url: url.to_owned(),
            git_ref,
            ca_pem: if is_same_host { source.ca_pem.clone() } else { String::new() },
            // Whoever can push has chosen this host, and not the admin who may have added the source.
            confined: source.confined || !is_same_host,
            ..GitRemote::default()
        });
    }
    remotes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_followed_only_on_the_same_server() {
        for (url, location, expected) in [
            ("https://forge/a", "/b.git/info/refs?service=git-upload-pack", Some("https://forge/b.git")),
            ("http://forge:3/a", "http://forge:3/b/info/refs", Some("http://forge:3/b")),
            ("http://forge/a", "https://forge/a/info/refs", Some("https://forge/a")),
            ("https://forge/a", "http://forge/a/info/refs", None),
            ("https://forge/a", "https://forge:8443/a/info/refs", None),
            ("https://forge/a", "https://forge.example/a/info/refs", None),
            ("https://forge/a", "https://forge@other/a/info/refs", None),
            ("https://forge/a", "//other/a/info/refs", None),
            ("https://forge/a", "/login?next=/a/info/refs", None),
        ] {
            assert_eq!(redirected(url, location).as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn a_relative_url_stays_on_its_forge() {
        assert_eq!(absolute("https://forge/a/b.git/", "../c.git").unwrap(), "https://forge/a/c.git");
        assert_eq!(absolute("git@forge:a/b.git", "../../c/d").unwrap(), "git@forge:c/d");
        assert_eq!(absolute("ssh://git@[::1]:22/a", "./b").unwrap(), "ssh://git@[::1]:22/a/b");
        for written in ["../../other/a", "file:///a", "/a", "ext::a", "git://forge/a", "https://u:p@forge/a"]
        {
            assert!(absolute("https://forge/a", written).is_err(), "{written}");
        }
    }

    #[test]
    fn only_the_sources_own_server_gets_its_credentials() {
        let source = GitRemote { url: "https://forge/a".into(), token: "t".into(), ..GitRemote::default() };
        for (url, expected) in [
            ("https://forge/b", vec!["https://forge/b t false"]),
            ("git@forge:b", vec!["https://forge/b t false"]),
            ("http://forge/b", vec!["https://forge/b t false", "http://forge/b  false"]),
            ("https://forge:8443/b", vec!["https://forge:8443/b  false"]),
            ("https://other/b", vec!["https://other/b  true"]),
            ("git@other:b", vec![]),
        ] {
            let describe = |one: &GitRemote| format!("{} {} {}", one.url, one.token, one.confined);
            assert_eq!(remotes(&source, url, "c").iter().map(describe).collect::<Vec<_>>(), expected);
        }
    }
}
