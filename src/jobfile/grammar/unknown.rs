//! Explains an unknown key: a typo, another tool's name, or the wrong nesting.

use super::options::EXPAND_VARIABLES;
use super::{Key, Mapping, Type, sections};
use crate::document::fields::join;
use crate::document::{did_you_mean, fold};

/// Keys that no single field replaces.
const HINTS: [(&str, &str); 6] = [
    ("services", "this looks like a Compose file: write one job per service, separated by ---"),
    ("version", "a job file starts with apiVersion: quorate/v1"),
    ("deploy", "set replicas, placement, resources and restart directly in the job"),
    ("build", "build and push the image first, then set image"),
    ("env_file", "list the names under env and pass the file with --var-file"),
    (EXPAND_VARIABLES, "it is set automatically when the container uses a runtime variable"),
];

impl Mapping {
    /// The error for the unknown key `name` in this mapping at `path`.
    pub(crate) fn unknown_key(&self, path: &str, name: &str) -> String {
        let full = join(path, name);
        let folded = fold(name);
        let mut keys = self.flatten("");
        keys.sort_by_key(|(path, _)| path.matches('.').count());
        let suggest = |path: &str| format!("did you mean {path:?}?");
        let exact = find(&keys, &folded).map(suggest);
        if exact.is_none() && self.planned.iter().any(|planned| fold(planned) == folded) {
            return format!("{full} is not supported by this version of quorate: remove it");
        }
        let own: Vec<&str> = self.keys.iter().map(|key| key.name).collect();
        let hint = exact
            .or_else(|| HINTS.iter().find(|(key, _)| fold(key) == folded).map(|(_, hint)| (*hint).to_owned()))
            .or_else(|| self.mistyped_entry(name).as_deref().map(suggest))
            .or_else(|| did_you_mean(name, own.iter().copied()).map(suggest))
            .or_else(|| elsewhere(&folded))
            .or_else(|| {
                let closest = did_you_mean(name, keys.iter().flat_map(|(_, key)| names(key)))?;
                find(&keys, &fold(closest)).map(suggest)
            })
            .unwrap_or_else(|| match own.len() {
                ..=10 => format!("expected one of {}", own.join(", ")),
                _ => "run `quorate help spec` to list the fields".to_owned(),
            });
        format!("unknown field {full:?}; {hint}")
    }

    /// The `KEY: VALUE` that was meant. Within braces, YAML reads `KEY:VALUE`, `KEY=VALUE` and `KEY VALUE` as one key, and
    /// `KEY, VALUE` as two.
    fn mistyped_entry(&self, text: &str) -> Option<String> {
        const SEPARATORS: [char; 3] = [':', '=', ' '];
        if let Some((name, value)) = text.split_once(SEPARATORS) {
            let name = did_you_mean(name, self.keys.iter().map(|key| key.name))?;
            let value = value.trim_start_matches(SEPARATORS);
            return (!value.is_empty()).then(|| format!("{name}: {value}"));
        }
        let accepts = |key: &&Key| matches!(&key.ty, Type::Choice(choices) if choices.values.contains(&text));
        let candidates: Vec<&Key> = self.keys.iter().filter(accepts).collect();
        let [key] = candidates[..] else { return None };
        Some(format!("{}: {text}", key.name))
    }
}

fn names(key: &Key) -> impl Iterator<Item = &'static str> {
    key.known_as.iter().copied().chain([key.name])
}

fn find<'a>(keys: &'a [(String, &Key)], folded: &str) -> Option<&'a str> {
    keys.iter().find(|(_, key)| names(key).any(|name| fold(name) == folded)).map(|(path, _)| path.as_str())
}

fn elsewhere(folded: &str) -> Option<String> {
    sections().into_iter().find_map(|(title, _, mapping)| {
        find(&mapping.flatten(""), folded)
            .map(|path| format!("did you mean the {}'s field {path:?}?", title.to_lowercase()))
    })
}
