//! Tells `x-quorate` and its misspellings from the extensions of other tools, which are ignored.

use quorate_jobfile::document::{did_you_mean, edit_distance};
use quorate_jobfile::is_field;

use crate::keys;
use crate::settings::KEY;
use crate::tree::Node;

/// Whether an entry is an extension that has nothing to do with Quorate.
pub(super) fn is_foreign(name: &str, value: &Node) -> bool {
    name.starts_with("x-") && name != KEY && !is_misspelled(name, value)
}

fn is_misspelled(name: &str, value: &Node) -> bool {
    // Without a space after its colon, the key takes in a part of the value.
    let is_name_part = |c: char| c.is_alphanumeric() || "-_".contains(c);
    let word = name.split(|c| !is_name_part(c)).next().unwrap_or(name);
    let is_numbered = word.strip_prefix(KEY).is_some_and(|rest| rest.ends_with(|c: char| c.is_ascii_digit()));
    // Words such as `x-quota` and `x-migrate` are not much further away than a second typing error.
    let has_promise = value.entry("survive").is_some() && did_you_mean(word, [KEY]).is_some();
    !is_numbered && (edit_distance(word, KEY) <= 1 || has_promise)
}

/// Advice on an unknown key in the group with this `prefix`, if it is `x-quorate` in a wrong form or place.
pub(super) fn advice_on_key(prefix: &str, name: &str) -> Option<String> {
    if !name.starts_with("x-") {
        return None;
    }
    Some(match keys::find(prefix, KEY) {
        Some(_) if name.contains(':') => format!("did you mean {KEY:?}? Put a space after its colon"),
        Some(_) => format!("did you mean {KEY:?}?"),
        None => format!("{KEY} belongs at the top level, or directly in a service, volume or secret"),
    })
}

/// Advice on an unknown key that would be valid within `x-quorate`.
pub(super) fn advice_on_field(prefix: &str, name: &str) -> Option<String> {
    let takes_job_fields = prefix.is_empty() || prefix == keys::SERVICE;
    let is_compose_key = keys::find(keys::SERVICE, name).is_some();
    (takes_job_fields && !is_compose_key && is_field(&[name]))
        .then(|| format!("check its indentation, or write it as `{KEY}: {{{name}: …}}`"))
}
