//! Verifies the webhooks that Git forges send.

use ring::{
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use subtle::ConstantTimeEq as _;

use crate::keyring::KeyError;

/// GitHub's header, which takes the result of [`sign`].
pub const SIGNATURE_HEADER: &str = "x-hub-signature-256";
const SIGNATURE_PREFIX: &str = "sha256=";
const SECRET_BYTES: usize = 32;

/// Generates a secret. Forges use its text as the key, without decoding it.
///
/// # Errors
/// [`KeyError::Library`]
pub fn generate_secret() -> Result<String, KeyError> {
    let mut secret = [0_u8; SECRET_BYTES];
    SystemRandom::new().fill(&mut secret)?;
    Ok(hex::encode(secret))
}

/// Signs a body as GitHub does.
#[must_use]
pub fn sign(secret: &str, body: &[u8]) -> String {
    format!("{SIGNATURE_PREFIX}{}", hex::encode(hmac::sign(&key(secret), body)))
}

fn key(secret: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())
}

/// How a request shows that its sender knows the secret.
pub enum Proof {
    /// The HMAC-SHA256 of the body, or of the payload in its form.
    Signature(Vec<u8>),
    /// The secret itself.
    Token(Vec<u8>),
}

impl Proof {
    /// Reads a header with a lowercase name. Returns `None` for an unrelated or malformed one.
    #[must_use]
    pub fn from_header(name: &str, value: &[u8]) -> Option<Self> {
        let digits = match name {
            // Bitbucket uses the name under which GitHub also sends a SHA-1 signature. The prefix rules that one out.
            SIGNATURE_HEADER | "x-hub-signature" => value.strip_prefix(SIGNATURE_PREFIX.as_bytes())?,
            "x-gitea-signature" | "x-forgejo-signature" => value,
            "x-gitlab-token" => return Some(Self::Token(value.to_vec())),
            _ => return None,
        };
        hex::decode(digits).ok().map(Self::Signature)
    }

    /// Compares in constant time.
    #[must_use]
    pub fn matches(&self, secret: &str, body: &[u8]) -> bool {
        match self {
            Self::Signature(tag) => {
                let covers = |signed: &[u8]| hmac::verify(&key(secret), signed, tag).is_ok();
                // GitHub signs a form as it is sent. Gitea and Forgejo sign the payload before they encode it.
                covers(body) || form_payload(body).is_some_and(|payload| covers(&payload))
            }
            Self::Token(token) => secret.as_bytes().ct_eq(token.as_slice()).into(),
        }
    }
}

/// The value of a URL-encoded form whose only field is `payload`.
fn form_payload(body: &[u8]) -> Option<Vec<u8>> {
    let mut encoded = body.strip_prefix(b"payload=")?.iter().copied();
    let mut payload = Vec::new();
    while let Some(byte) = encoded.next() {
        payload.push(match byte {
            b'+' => b' ',
            b'%' => {
                let mut decoded = [0];
                hex::decode_to_slice([encoded.next()?, encoded.next()?], &mut decoded).ok()?;
                decoded[0]
            }
            other => other,
        });
    }
    Some(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `printf '{}' | openssl dgst -sha256 -hmac secret`
    const TAG: &str = "77325902caca812dc259733aacd046b73817372c777b8d95b402647474516e13";

    fn accepts(name: &str, value: &str, secret: &str, body: &str) -> bool {
        Proof::from_header(name, value.as_bytes()).is_some_and(|proof| proof.matches(secret, body.as_bytes()))
    }

    #[test]
    fn each_forge_needs_the_whole_proof_of_the_right_secret() {
        let prefixed = format!("sha256={TAG}");
        assert_eq!(sign("secret", b"{}"), prefixed);
        for (name, value) in [
            ("x-hub-signature-256", prefixed.as_str()),
            ("x-hub-signature", prefixed.as_str()),
            ("x-gitea-signature", TAG),
            ("x-forgejo-signature", TAG),
            ("x-gitlab-token", "secret"),
        ] {
            assert!(accepts(name, value, "secret", "{}"), "{name}");
            assert!(!accepts(name, value, "secreT", "{}"), "{name}");
            assert!((0..value.len()).all(|end| !accepts(name, &value[..end], "secret", "{}")), "{name}");
        }
    }

    #[test]
    fn a_sha1_signature_does_not_hide_the_other_headers() {
        assert!(Proof::from_header("x-hub-signature", b"sha1=00").is_none());
    }

    #[test]
    fn a_form_is_signed_as_it_is_sent_or_by_its_payload() {
        let form = "payload=%7B%22a+b%22%3A%22%2B%C3%A9%22%7D";
        for signed in [form, "{\"a b\":\"+é\"}"] {
            let signature = sign("secret", signed.as_bytes());
            assert!(accepts(SIGNATURE_HEADER, &signature, "secret", form));
            assert!(!accepts(SIGNATURE_HEADER, &signature, "other", form));
            for end in ["%", "%7", "%zz", "&more=1"] {
                assert!(!accepts(SIGNATURE_HEADER, &signature, "secret", &format!("{form}{end}")), "{end}");
            }
        }
    }

    #[test]
    fn a_signature_covers_the_body() {
        assert!(!accepts("x-gitea-signature", TAG, "secret", "{ }"));
    }
}
