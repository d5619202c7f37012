//! Finds the domains and the path that a Traefik pattern stays within.
//!
//! A route claims its hosts for its namespace, so it should name as few as it can.

use std::collections::BTreeSet;

use regex_syntax::{
    ParserBuilder, escape,
    hir::{Dot, Hir, HirKind, Look, literal::Extractor},
};

const MAX_BYTES: usize = 1024;
const MAX_DEPTH: u32 = 32;
const MAX_ENDINGS: usize = 32;

pub(super) fn is_host_name(text: &str) -> bool {
    text.split('.').all(|label| consists_of(label, "-_"))
}

pub(super) fn is_plain_path(text: &str) -> bool {
    text.starts_with('/') && consists_of(text, "/-._~")
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// Whether it has a `{name}` or `{name:regex}` of Traefik 2. In a regular expression, a number follows the brace.
pub(super) fn is_template(text: &str) -> bool {
    text.split('{').skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_'))
}

/// The regular expression for a template, without anchors. A bare `{name}` ends at the `separator`.
pub(super) fn of_template(mut template: &str, separator: char) -> Option<String> {
    let mut regex = String::new();
    while let Some((literal, rest)) = template.split_once('{') {
        let mut depth = 1;
        let end = rest.find(|c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        })?;
        regex.push_str(&escape(literal));
        regex.push_str(&match rest[..end].split_once(':') {
            Some((_, own)) => format!("(?:{own})"),
            None => format!("[^{separator}]+"),
        });
        template = &rest[end + 1..];
    }
    regex.push_str(&escape(template));
    Some(regex)
}

fn parse(regex: &str) -> Option<Hir> {
    if regex.is_empty() || regex.len() > MAX_BYTES {
        return None;
    }
    ParserBuilder::new().unicode(false).utf8(false).nest_limit(MAX_DEPTH).build().parse(regex).ok()
}

/// The whole segments with which every matching path begins. `None` if the expression is invalid.
pub(super) fn path_prefix(regex: &str) -> Option<String> {
    let hir = parse(regex)?;
    if let HirKind::Concat(parts) = hir.kind()
        && let [first, second, ..] = &parts[..]
        && let (HirKind::Look(Look::Start), HirKind::Literal(literal)) = (first.kind(), second.kind())
        && let Some((prefix, _)) = std::str::from_utf8(&literal.0).ok()?.rsplit_once('/')
        && is_plain_path(prefix)
    {
        // An empty segment would leave a slash at the end, which a route's path cannot have.
        return Some(prefix.trim_end_matches('/').to_owned());
    }
    Some(String::new())
}

/// Every string that the expression matches begins with one of these.
pub(super) fn starts(regex: &str) -> Vec<String> {
    let anchored = parse(regex).filter(|hir| hir.properties().look_set_prefix().contains(Look::Start));
    let known = anchored.and_then(|hir| {
        let prefixes = Extractor::new().extract(&hir);
        prefixes.literals()?.iter().map(|one| String::from_utf8(one.as_bytes().to_vec()).ok()).collect()
    });
    known.unwrap_or_else(|| vec![String::new()])
}

/// The hosts of the routes that an expression needs: names, wildcards, or the empty host for any domain.
pub(super) fn hosts(regex: &str) -> Option<BTreeSet<String>> {
    let mut hosts = BTreeSet::new();
    // Hosts are always compared without case.
    for Ending { text, is_whole } in endings(&parse(&regex.replace("(?i)", ""))?) {
        let name = text.trim_start_matches('^').trim_end_matches('$');
        // Without an anchor, `.example.com` is still meant as the end, but `.staging` is not.
        let is_domain = |part: &&str| is_host_name(part) && (text.ends_with('$') || part.contains('.'));
        if is_whole && is_domain(&name) {
            hosts.insert(name.to_owned());
            hosts.extend((!text.starts_with('^')).then(|| format!("*.{name}")));
        } else {
            let domain = name.match_indices('.').map(|(at, _)| &name[at + 1..]).find(is_domain);
            hosts.insert(domain.map(|domain| format!("*.{domain}")).unwrap_or_default());
        }
    }
    Some(hosts)
}

/// The known end of some matches, with `^` and `$` for anchors. The default knows nothing.
#[derive(Clone, Default)]
struct Ending {
    text: String,
    /// Whether nothing precedes it.
    is_whole: bool,
}

impl Ending {
    fn whole(text: &str) -> Self {
        Self { text: text.to_ascii_lowercase(), is_whole: true }
    }

    fn followed_by(&self, next: &Self) -> Self {
        if next.is_whole {
            Self { text: format!("{}{}", self.text, next.text), is_whole: self.is_whole }
        } else {
            next.clone()
        }
    }
}

/// Every match has one of these.
fn endings(hir: &Hir) -> Vec<Ending> {
    let bounded = |all: Vec<Ending>| if all.len() > MAX_ENDINGS { vec![Ending::default()] } else { all };
    match hir.kind() {
        HirKind::Empty => vec![Ending::whole("")],
        HirKind::Look(Look::Start) => vec![Ending::whole("^")],
        HirKind::Look(Look::End) => vec![Ending::whole("$")],
        HirKind::Literal(literal) => vec![Ending::whole(&String::from_utf8_lossy(&literal.0))],
        // The dots of a domain are often left unescaped.
        HirKind::Class(_) if *hir == Hir::dot(Dot::AnyByteExceptLF) => vec![Ending::whole(".")],
        HirKind::Capture(group) => endings(&group.sub),
        HirKind::Alternation(choices) => bounded(choices.iter().flat_map(endings).collect()),
        HirKind::Concat(parts) => parts.iter().map(endings).fold(vec![Ending::whole("")], |left, right| {
            bounded(left.iter().flat_map(|one| right.iter().map(move |next| one.followed_by(next))).collect())
        }),
        HirKind::Repetition(repeated) if !matches!(repeated.sub.kind(), HirKind::Class(_)) => {
            let mut all = endings(&repeated.sub);
            all.iter_mut().for_each(|ending| ending.is_whole &= repeated.max == Some(1));
            all.extend((repeated.min == 0).then(|| Ending::whole("")));
            all
        }
        HirKind::Look(_) | HirKind::Class(_) | HirKind::Repetition(_) => vec![Ending::default()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_claims_only_the_domains_that_it_can_match() {
        for (regex, expected) in [
            (r"^[^.]+\.a\.test$", "*.a.test"),
            (r"(?i)^pr-\d{1,4}-web\.A\.test$", "*.a.test"),
            (r".+.a.test", "*.a.test"),
            (r"^(www\.)?a\.test$", "a.test www.a.test"),
            (r"^([a-z]+\.)*a\.test$", "*.a.test a.test"),
            (r"^.+\.a\.(test|example)$", "*.a.example *.a.test"),
            (r"^api\.", ""),
            (r".+\.staging", ""),
        ] {
            assert_eq!(Vec::from_iter(hosts(regex).unwrap()).join(" "), expected, "{regex}");
        }
        assert_eq!(hosts("("), None);
    }

    #[test]
    fn a_path_pattern_keeps_its_whole_segments() {
        for (regex, expected) in
            [("^/a//b", "/a"), ("^/api/v[12]", "/api"), ("^/api/?", ""), ("/api/", ""), ("^/a/b|^/c/d", "")]
        {
            assert_eq!(path_prefix(regex).unwrap(), expected, "{regex}");
        }
    }

    #[test]
    fn a_template_may_have_braces_in_its_expressions() {
        assert_eq!(of_template("{a}.{b:[a-z]{2}}.test", '.').unwrap(), r"[^.]+\.(?:[a-z]{2})\.test");
        assert_eq!(of_template("{a.test", '.'), None);
    }
}
