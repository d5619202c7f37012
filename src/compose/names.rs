//! Derives Quorate's names from Compose's. Changing a rule here would orphan deployed jobs and volumes.

use quorate_model::Name;
use quorate_model::stack::HASH_BYTES;
use ring::digest::{SHA256, digest};

const MAX_LENGTH: usize = 63;

/// The name of the job for a service: `Web_1` in the stack `shop` is `shop-web-1`.
#[must_use]
pub fn job_name(stack: &Name, service: &str) -> Name {
    slug(&format!("{stack}-{service}"))
}

/// The name of the anonymous volume that jobs mount under `key`.
#[must_use]
pub fn anonymous_volume(stack: &Name, key: &Name) -> String {
    // A replica's volume also has the job's name in its own, which leaves little room.
    let stack = stack.as_str();
    format!("{stack:.32}_{}", hash(&format!("{stack}/{key}")))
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
    hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..HASH_BYTES])
}

/// Compose's form of a project name.
pub(crate) fn project(text: &str) -> String {
    let kept =
        text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
    kept.trim_start_matches(['_', '-']).to_owned()
}

#[cfg(test)]
mod tests {
    use quorate_model::stack::directory_key;

    use super::*;

    #[test]
    fn the_volume_of_any_directory_is_recognized() {
        for path in ["./backups", "./", "./../", "./данные", &format!("./{}", "long/".repeat(30))] {
            let key = of_path(path);
            assert_eq!(directory_key("shop", &format!("shop_{key}")), Some(key.as_str()), "{path}");
        }
        for volume in ["shop_data", "shop_db-data", "shop-db.shop_0a1b2c3d.0", "other_backups-0a1b2c3d"] {
            assert_eq!(directory_key("shop", volume), None, "{volume}");
        }
    }
}
