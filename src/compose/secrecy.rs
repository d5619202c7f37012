//! Which decrypted values stay readable. An encrypted `.env` holds ordinary settings beside its passwords, and hiding
//! `wiki` or `error` wherever they occur would make messages useless.

use std::collections::BTreeSet;

use crate::tree::Node;
use crate::{Project, Redactor};

/// A variable with one of these in its name is confidential, whatever its value.
const CONFIDENTIAL: [&str; 10] =
    ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "PIN", "CRED", "SALT", "AUTH", "PRIV"];
const SETTINGS: [&str; 14] = [
    "debug",
    "development",
    "error",
    "false",
    "info",
    "localhost",
    "none",
    "prod",
    "production",
    "staging",
    "trace",
    "true",
    "warn",
    "warning",
];
const MAX_WORD_BYTES: usize = 12;
const MAX_NUMBER_BYTES: usize = 5;

impl Project {
    /// Hides the decrypted values in the output of containers and builds, and in the fields of jobs. Only those stay that
    /// are public anyway, and whose variable does not look confidential.
    #[must_use]
    pub fn redactor(&self) -> Redactor {
        let names = self.names();
        let is_public =
            |value: &str| names.contains(value) || SETTINGS.contains(&value.to_lowercase().as_str());
        self.redactor.clone().without(|value| is_public(value) && self.is_of_ordinary_variable(value))
    }

    /// Hides the decrypted values in Quorate's own messages, where a name or a plain word is there by coincidence. The
    /// project's diagnostics, and the errors of loading, are redacted already.
    #[must_use]
    pub fn message_redactor(&self) -> Redactor {
        let names = self.names();
        let is_coincidence = |value: &str| is_plain(value) && self.is_of_ordinary_variable(value);
        self.redactor().without(|value| names.contains(value) || is_coincidence(value))
    }

    /// Whether a decrypted value is in a field that the cluster stores unencrypted.
    #[must_use]
    pub fn exposes_decrypted(&self) -> bool {
        self.input.as_ref().is_some_and(|input| !input.model.exposed_values().is_empty())
    }

    /// Whether it is the value of a decrypted variable, and of none that looks confidential.
    fn is_of_ordinary_variable(&self, value: &str) -> bool {
        let all = self.input.iter().flat_map(|input| &input.report.ever_decrypted);
        let holders: Vec<_> = all.filter(|(_, held)| held.contains(value)).collect();
        let is_confidential = |name: &str| CONFIDENTIAL.iter().any(|word| name.to_uppercase().contains(word));
        // The password in a URL is hidden by itself too.
        let is_password = |held: &str| held.contains(&format!(":{value}@"));
        holders.iter().any(|(_, held)| held == value)
            && !holders
                .iter()
                .any(|(name, held)| (held == value && is_confidential(name)) || is_password(held))
    }

    /// The names that the files give in the clear, and their words.
    fn names(&self) -> BTreeSet<&str> {
        let mut names = vec![self.name.as_str(), self.namespace.as_str()];
        names.extend(self.services.iter().map(|service| service.spec.name.as_str()));
        for root in self.input.iter().map(|input| &input.model.root) {
            let kinds = ["services", "networks", "volumes", "secrets", "configs"];
            names.extend(kinds.iter().flat_map(|kind| root.at(kind).entries()).map(|(name, _)| name));
            let images = root.at("services").children().map(|service| service.at("image"));
            names.extend(images.filter(|image| !image.is_decrypted()).map(Node::text));
        }
        let words = names.iter().flat_map(|name| name.split(['-', '_', '.', '/', ':']));
        words.chain(names.iter().copied()).collect()
    }
}

/// Whether it is a short word or number.
fn is_plain(value: &str) -> bool {
    let is_word = value.len() <= MAX_WORD_BYTES && value.bytes().all(|byte| byte.is_ascii_lowercase());
    let is_number = value.len() <= MAX_NUMBER_BYTES && value.bytes().all(|byte| byte.is_ascii_digit());
    is_word || is_number
}
