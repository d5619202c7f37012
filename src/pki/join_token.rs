//! Join tokens: `QRT1-ROLE-ID-PIN-SECRET`, where the pin is the start of the root certificate's fingerprint.

use std::{fmt, str::FromStr};

use quorate_base::Rng;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;

use crate::{Certificate, PkiError, Role};

const PREFIX: &str = "QRT1";
const ID_DIGITS: usize = 12;
const PIN_DIGITS: usize = 40;
const SECRET_DIGITS: usize = 32;

/// Lets a machine join, and lets it recognize the cluster. `Display` reveals the secret; `Debug` does not.
#[derive(Clone)]
pub struct JoinToken {
    role: Role,
    id: String,
    pin: String,
    secret: String,
}

impl JoinToken {
    pub(crate) fn new(role: Role, id: &str, root: &Certificate, secret: &[u8]) -> Self {
        let mut pin = root.fingerprint();
        let mut secret = hex::encode(secret);
        pin.truncate(PIN_DIGITS);
        secret.truncate(SECRET_DIGITS);
        Self { role, id: id.to_owned(), pin, secret }
    }

    /// A random token ID.
    pub fn new_id() -> String {
        hex::encode(Rng::from_entropy().bytes::<{ ID_DIGITS / 2 }>())
    }

    /// The role of the nodes that join with it.
    pub const fn role(&self) -> Role {
        self.role
    }

    /// Its public ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether it was created under this root.
    pub fn pins(&self, root: &Certificate) -> bool {
        root.fingerprint().starts_with(&self.pin)
    }

    /// The hash to store.
    pub fn hash(&self) -> Vec<u8> {
        digest(&SHA256, self.to_string().as_bytes()).as_ref().to_vec()
    }

    /// Compares it with a stored hash in constant time.
    pub fn matches(&self, hash: &[u8]) -> bool {
        self.hash().ct_eq(hash).into()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}-{}-{}-{}-{}", self.role, self.id, self.pin, self.secret)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.id)
    }
}

impl FromStr for JoinToken {
    type Err = PkiError;

    fn from_str(text: &str) -> Result<Self, PkiError> {
        let invalid = || {
            PkiError::invalid(format!(
                "invalid join token: copy the whole token, which starts with {PREFIX}-, or create one with: quorate \
                 cluster token create"
            ))
        };
        let digits = |part: &str, count| {
            let valid = part.len() == count && part.bytes().all(|byte| byte.is_ascii_hexdigit());
            valid.then(|| part.to_ascii_lowercase()).ok_or_else(invalid)
        };
        let parts: Vec<&str> = text.trim_start_matches('\u{feff}').trim().splitn(5, '-').collect();
        let [PREFIX, role @ ("manager" | "agent"), id, pin, secret] = parts[..] else {
            return Err(invalid());
        };
        Ok(Self {
            role: role.parse()?,
            id: digits(id, ID_DIGITS)?,
            pin: digits(pin, PIN_DIGITS)?,
            secret: digits(secret, SECRET_DIGITS)?,
        })
    }
}
