//! The repository URLs that a source accepts. Git's other forms read local files or run programs.

use std::net::Ipv6Addr;

use crate::protection::endpoint::without_port;

const MAX_BYTES: usize = 1024;
const FORMS: &str = "must be https://HOST/PATH, http://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH";

/// How a repository is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// HTTP without TLS.
    Http,
    /// HTTP over TLS.
    Https,
    /// SSH.
    Ssh,
}

/// Validates a URL, and returns its transport.
///
/// # Errors
/// What is wrong with it.
pub fn transport(url: &str) -> Result<Transport, &'static str> {
    parse(url).map(|(transport, _)| transport)
}

/// The host of a valid URL, without its port and brackets.
#[must_use]
pub fn host(url: &str) -> Option<&str> {
    parse(url).ok().map(|(_, address)| without_port(address))
}

/// The transport, and the host with its port.
fn parse(url: &str) -> Result<(Transport, &str), &'static str> {
    if url.len() > MAX_BYTES || !url.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("must be at most 1024 ASCII characters, without spaces");
    }
    if url.contains(['?', '#', '\\']) {
        return Err("must not contain '?', '#' or '\\': set the ref and the path separately");
    }
    let (transport, parts) = match url.split_once("://") {
        Some(("https", rest)) => (Transport::Https, rest.split_once('/')),
        Some(("http", rest)) => (Transport::Http, rest.split_once('/')),
        Some(("ssh", rest)) => (Transport::Ssh, rest.split_once('/')),
        Some(_) => return Err(FORMS),
        None => (Transport::Ssh, split_scp(url)),
    };
    let (authority, path) = parts.ok_or(FORMS)?;
    let address = match authority.rsplit_once('@') {
        // Forges take a token in the place of the user name too.
        Some((user, _)) if transport != Transport::Ssh || user.contains(':') => {
            return Err(
                "must not contain a login or password: pass them as credentials, which are stored encrypted",
            );
        }
        Some((user, _)) if !is_word(user) => return Err("has an invalid user name"),
        Some((_, address)) => address,
        None => authority,
    };
    if !is_address(address) {
        return Err("has an invalid host or port");
    }
    // Git looks for a bracketed host anywhere in the URL.
    if path.is_empty() || path.starts_with(['-', ':']) || path.contains(['[', ']']) {
        return Err("must end in the path of a repository");
    }
    Ok((transport, address))
}

/// Splits `USER@HOST:PATH`, whose host may be an IPv6 address in brackets.
fn split_scp(url: &str) -> Option<(&str, &str)> {
    let colon = url.find("]:").map(|bracket| bracket + 1).or_else(|| url.find(':'))?;
    let (authority, rest) = url.split_at(colon);
    authority.contains('@').then_some((authority, rest.strip_prefix(':')?))
}

fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !text.is_empty() && !text.starts_with('-') && text.bytes().all(is_allowed)
}

fn is_address(address: &str) -> bool {
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok_and(|port| port > 0);
    let host = address.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(address, |(host, _)| host);
    let bracketed = host.strip_circumfix('[', ']');
    bracketed.map_or_else(|| is_word(host), |literal| literal.parse::<Ipv6Addr>().is_ok())
}
