//! Derives Quorate's names from Compose's. Changing a rule here would orphan deployed jobs and volumes.

use quorate_model::Name;
use ring::digest::{SHA256, digest};

const MAX_LENGTH: usize = 63;

/// The name of the job for a service: `Web_1` in the stack `shop` is `shop-web-1`.
#[must_use]
pub fn job_name(stack: &Name, service: &str) -> Name {
    slug(&format!("{stack}-{service}"))
}

/// The closest valid name. One that would be too long or empty ends in a hash.
pub(crate) fn slug(text: &str) -> Name {
    let plain = text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let mut name = plain.trim_matches('-').to_owned();
    if name.is_empty() || name.len() > MAX_LENGTH {
        name.truncate(MAX_LENGTH - 9);
        name = format!("{name}-{}", hash(text));
    }
    name.trim_start_matches('-').parse().unwrap_or_else(|_| Name::first())
}

/// A readable name that differs for each path.
pub(crate) fn of_path(path: &str) -> Name {
    slug(&format!("{path}-{}", hash(path)))
}

pub(crate) fn hash(text: &str) -> String {
    digest(&SHA256, text.as_bytes())
        .as_ref()
        .iter()
        .take(4)
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat()
}

/// Compose's form of a project name.
pub(crate) fn project(text: &str) -> String {
    let kept =
        text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
    kept.trim_start_matches(['_', '-']).to_owned()
}
