//! How the objects of a stack are recognized.

use std::collections::BTreeMap;

use crate::Name;

/// The label that names the stack of a network, secret, config or volume.
pub const STACK_LABEL: &str = "quorate.stack";
/// The label of a volume that says which of the project's paths it holds. Release 0.2.0 did not set it.
pub const SOURCE_LABEL: &str = "quorate.source";
/// The length of the hash that ends a derived name, before hexadecimal encoding.
pub const HASH_BYTES: usize = 4;

/// The key under which jobs would mount `volume` if it held the data of a `./directory` of the stack. `None` if its name
/// rules that out.
#[must_use]
pub fn directory_key<'a>(stack: &str, volume: &'a str) -> Option<&'a str> {
    let key = volume.strip_prefix(stack)?.strip_prefix('_')?;
    let ending = key.rsplit('-').next()?;
    let ends_in_hash = ending.len() == 2 * HASH_BYTES && ending.bytes().all(|byte| byte.is_ascii_hexdigit());
    ends_in_hash.then_some(key)
}

/// Whether these are the labels of a network, secret or config of `stack`.
#[must_use]
pub fn is_labelled(labels: &BTreeMap<String, String>, stack: &Name) -> bool {
    labels.get(STACK_LABEL).is_some_and(|owner| owner == stack.as_str())
}
