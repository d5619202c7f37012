//! Parses the Traefik rules that match only hosts and paths.

use serde_json::{Value as Json, json};

use super::pattern::{self, is_host_name, is_plain_path, is_template};

const MAX_MATCHES: usize = 64;
const MAX_DEPTH: usize = 8;

/// An empty part matches everything.
#[derive(Clone, Debug, Default)]
pub(super) struct Match {
    pub(super) host: String,
    pub(super) path: String,
    /// Whether the prefix was written without a trailing slash, so that Traefik also matches within a segment.
    pub(super) is_partial: bool,
    pub(super) is_exact: bool,
    pub(super) host_pattern: String,
    pub(super) path_pattern: String,
    /// Whether it comes from more than a literal `Host` and `PathPrefix`.
    pub(super) is_extended: bool,
}

/// What a job has only one route for: the host, the path, their patterns, and whether the path is exact.
pub(super) type Key = ([String; 4], bool);

impl Match {
    /// As in a route of a job file.
    pub(super) fn fields(&self) -> Json {
        json!({
            "host": self.host,
            "path": self.path,
            "exactPath": self.is_exact,
            "hostPattern": self.host_pattern,
            "pathPattern": self.path_pattern,
        })
    }

    pub(super) fn key(&self) -> Key {
        ([&self.host, &self.path, &self.host_pattern, &self.path_pattern].map(String::clone), self.is_exact)
    }
}

/// A rule of Traefik 2 or 3, such as ``Host(`a`) && PathPrefix(`/b`)``.
pub(super) fn parse(mut rule: &str) -> Option<Vec<Match>> {
    alternatives(&mut rule, 0).filter(|_| rule.trim().is_empty())
}

/// A rule of Traefik 1, such as `Host:a,b;PathPrefix:/c`.
pub(super) fn parse_legacy(rule: &str) -> Option<Vec<Match>> {
    rule.split(';').try_fold(vec![Match::default()], |so_far, part| {
        let (name, values) = part.split_once(':')?;
        let literal = literal(name.trim().trim_end_matches("Strip"), values);
        both(&so_far, &literal.or_else(|| extended(name.trim(), values.split(',').map(str::trim)))?)
    })
}

fn eat(rest: &mut &str, token: &str) -> bool {
    let Some(after) = rest.trim_start().strip_prefix(token) else { return false };
    *rest = after;
    true
}

fn alternatives(rest: &mut &str, depth: usize) -> Option<Vec<Match>> {
    let mut all = Vec::new();
    loop {
        let mut matches = term(rest, depth)?;
        while eat(rest, "&&") {
            matches = both(&matches, &term(rest, depth)?)?;
        }
        all.extend(matches);
        if all.len() > MAX_MATCHES || !eat(rest, "||") {
            return (all.len() <= MAX_MATCHES).then_some(all);
        }
    }
}

fn term(rest: &mut &str, depth: usize) -> Option<Vec<Match>> {
    if depth < MAX_DEPTH && eat(rest, "(") {
        return alternatives(rest, depth + 1).filter(|_| eat(rest, ")"));
    }
    let (name, after) = rest.split_once('(')?;
    let (values, remainder) = after.split_once(')')?;
    if let Some(matches) = literal(name.trim(), values) {
        *rest = remainder;
        return Some(matches);
    }
    *rest = after;
    let mut values = vec![string(rest)?];
    while eat(rest, ",") {
        values.push(string(rest)?);
    }
    extended(name.trim(), values.iter().map(String::as_str)).filter(|_| eat(rest, ")"))
}

/// A string of Go, which may contain commas and parentheses.
fn string(rest: &mut &str) -> Option<String> {
    let quote = ["`", "\""].into_iter().find(|quote| eat(rest, quote))?;
    let (text, after) = rest.split_once(quote)?;
    *rest = after;
    Some(if quote == "`" { text.to_owned() } else { text.replace(r"\\", r"\") })
}

fn literal(name: &str, values: &str) -> Option<Vec<Match>> {
    let one = |value: &str| {
        let value = value.trim().trim_matches(['`', '"']);
        match name {
            "Host" if is_host_name(value) => {
                Some(Match { host: value.to_ascii_lowercase(), ..Match::default() })
            }
            "PathPrefix" if is_plain_path(value) => Some(Match {
                path: value.trim_end_matches('/').to_owned(),
                is_partial: !value.ends_with('/'),
                ..Match::default()
            }),
            _ => None,
        }
    };
    values.split(',').map(one).collect()
}

fn extended<'a>(name: &str, values: impl Iterator<Item = &'a str>) -> Option<Vec<Match>> {
    let mut all = Vec::new();
    for value in values {
        let matches = match name {
            "Host" | "HostHeader" => of_host(value.trim().trim_end_matches('.'))?,
            "HostRegexp" if is_host_name(value) && value.contains('.') => of_host(value)?,
            "HostRegexp" if is_template(value) => {
                of_host_pattern(&format!("^{}$", pattern::of_template(value, '.')?))?
            }
            "HostRegexp" => of_host_pattern(value)?,
            "PathRegexp" => of_path_pattern(value.to_owned())?,
            _ if !value.starts_with('/') => return None,
            // A route's path cannot end in a slash.
            "Path" if value == "/" || (is_plain_path(value) && !value.ends_with('/')) => {
                vec![Match {
                    path: value.trim_end_matches('/').to_owned(),
                    is_exact: true,
                    ..Match::default()
                }]
            }
            "Path" => of_path_pattern(format!("^{}$", pattern::of_template(value, '/')?))?,
            "PathPrefix" if is_plain_path(value) => literal(name, value)?,
            "PathPrefix" => of_path_pattern(format!("^{}", pattern::of_template(value, '/')?))?,
            _ => return None,
        };
        all.extend(matches.into_iter().map(|one| Match { is_extended: true, ..one }));
        if all.len() > MAX_MATCHES {
            return None;
        }
    }
    Some(all)
}

fn of_host(host: &str) -> Option<Vec<Match>> {
    match host.strip_prefix("*.").filter(|domain| is_host_name(domain)) {
        // Unlike a bare wildcard, a pattern also gets the paths that a named host leaves, as in Traefik.
        Some(domain) => of_host_pattern(&format!(r"^[^.]+\.{}$", regex_syntax::escape(domain))),
        None => literal("Host", host),
    }
}

fn of_host_pattern(regex: &str) -> Option<Vec<Match>> {
    let within = |host: String| {
        let host_pattern = if is_host_name(&host) { String::new() } else { regex.to_owned() };
        Match { host, host_pattern, ..Match::default() }
    };
    Some(pattern::hosts(regex)?.into_iter().map(within).collect())
}

fn of_path_pattern(regex: String) -> Option<Vec<Match>> {
    Some(vec![Match { path: pattern::path_prefix(&regex)?, path_pattern: regex, ..Match::default() }])
}

/// The requests that match both sides; `None` if both restrict the same part.
fn both(left: &[Match], right: &[Match]) -> Option<Vec<Match>> {
    if left.len() * right.len() > MAX_MATCHES {
        return None;
    }
    let one = |a: &str, b: &str| (a.is_empty() || b.is_empty()).then(|| [a, b].concat());
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
    let join = |(a, b): (&Match, &Match)| {
        let path = one(&a.path, &b.path)?;
        if [a, b].iter().any(|side| side.is_exact && side.path != path) {
            return None;
        }
        Some(Match {
            host: one(&a.host, &b.host)?,
            path,
            is_partial: a.is_partial || b.is_partial,
            is_exact: a.is_exact || b.is_exact,
            host_pattern: one(&a.host_pattern, &b.host_pattern)?,
            path_pattern: one(&a.path_pattern, &b.path_pattern)?,
            is_extended: a.is_extended || b.is_extended,
        })
    };
    pairs.map(join).collect()
}
