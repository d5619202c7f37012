//! Parses the Traefik rules that match only hosts and path prefixes.

const MAX_MATCHES: usize = 64;
const MAX_DEPTH: usize = 8;

/// An empty part matches everything.
#[derive(Clone, Debug, Default)]
pub(super) struct Match {
    pub(super) host: String,
    pub(super) path: String,
    /// Whether the prefix was written without a trailing slash, so that Traefik also matches within a segment.
    pub(super) is_partial: bool,
}

impl Match {
    /// What a job has only one route for.
    pub(super) fn key(&self) -> (String, String) {
        (self.host.clone(), self.path.clone())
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
        both(&so_far, &matcher(name.trim().trim_end_matches("Strip"), values)?)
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
    let (values, after) = after.split_once(')')?;
    *rest = after;
    matcher(name.trim(), values)
}

fn matcher(name: &str, values: &str) -> Option<Vec<Match>> {
    let one = |value: &str| {
        let value = value.trim().trim_matches(['`', '"']);
        let has_only = |others: &str| {
            !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        match name {
            "Host" if has_only("-._") && !value.split('.').any(str::is_empty) => {
                Some(Match { host: value.to_ascii_lowercase(), ..Match::default() })
            }
            "PathPrefix" if has_only("/-._~") && value.starts_with('/') => Some(Match {
                host: String::new(),
                path: value.trim_end_matches('/').to_owned(),
                is_partial: !value.ends_with('/'),
            }),
            _ => None,
        }
    };
    values.split(',').map(one).collect()
}

/// The requests that match both sides; `None` if both restrict the same part.
fn both(left: &[Match], right: &[Match]) -> Option<Vec<Match>> {
    if left.len() * right.len() > MAX_MATCHES {
        return None;
    }
    let one = |a: &str, b: &str| (a.is_empty() || b.is_empty()).then(|| [a, b].concat());
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
    let join = |(a, b): (&Match, &Match)| {
        let is_partial = a.is_partial || b.is_partial;
        Some(Match { host: one(&a.host, &b.host)?, path: one(&a.path, &b.path)?, is_partial })
    };
    pairs.map(join).collect()
}
