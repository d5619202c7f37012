//! Opaque page and session tokens.

use quorate_model::{Invalid, Revision};
use xxhash_rust::xxh3::Xxh3;

use crate::{ApiError, Reason};

/// The default page size.
const DEFAULT_PAGE: u32 = 100;
/// The maximum page size.
pub const MAX_PAGE: u32 = 1000;
/// The length of a token's checksum, in hexadecimal digits.
const CHECKSUM_LEN: usize = 16;

/// Which part of a list a client wants.
///
/// A token names the manager that retains the list, the list's revision and the last object of the previous page. A
/// hash of these and the filter prevents its use with another list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    filter: Vec<String>,
    /// The maximum number of objects to return.
    pub size: usize,
    /// The end of the previous page; `None` for the first page.
    pub after: Option<After>,
}

/// Where the previous page ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct After {
    /// Name of the manager that keeps the list.
    pub manager: String,
    /// Revision of the list.
    pub revision: Revision,
    /// Key of the last object.
    pub key: String,
}

impl Page {
    /// The page that a request asks for. `filter` names the list and everything that selects from it.
    ///
    /// # Errors
    /// `PAGE_TOKEN_INVALID` when the token is damaged or was given for another list or filter.
    pub fn of(filter: &[&str], page_size: u32, token: &str) -> Result<Self, ApiError> {
        let size = if page_size == 0 { DEFAULT_PAGE } else { page_size.min(MAX_PAGE) };
        let filter: Vec<String> = filter.iter().map(|part| (*part).to_owned()).collect();
        let after = match token {
            "" => None,
            token => Some(open(&filter, token).ok_or_else(Self::foreign)?),
        };
        Ok(Self { filter, size: size as usize, after })
    }

    /// The error for a token that does not belong to this list.
    #[must_use]
    pub fn foreign() -> ApiError {
        ApiError::new(
            Reason::PageTokenInvalid,
            "the page token is malformed, or belongs to a list with another filter",
        )
    }

    /// The key after which the page begins.
    ///
    /// # Errors
    /// `PAGE_TOKEN_INVALID` if the key is not valid for this list.
    pub fn key<T>(&self, read: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>, ApiError> {
        self.after.as_ref().map(|after| read(&after.key).ok_or_else(Self::foreign)).transpose()
    }

    /// The token for the page after the object with that key, in the list that `manager` keeps.
    #[must_use]
    pub fn token(&self, manager: &str, revision: Revision, last: &str) -> String {
        let body = format!("{manager} {revision} {last}");
        format!("{:016x}{}", seal(&self.filter, body.as_bytes()), hex::encode(&body))
    }
}

fn open(filter: &[String], token: &str) -> Option<After> {
    let (sealed, body) = token.split_at_checked(CHECKSUM_LEN)?;
    let body = hex::decode(body).ok()?;
    let sealed = u64::from_be_bytes(hex::decode(sealed).ok()?.try_into().ok()?);
    let body = (sealed == seal(filter, &body)).then(|| String::from_utf8(body).ok()).flatten()?;
    let mut parts = body.splitn(3, ' ');
    let manager = parts.next()?;
    let revision = parts.next()?;
    let key = parts.next()?;
    Some(After {
        manager: manager.to_owned(),
        revision: Revision(revision.parse().ok()?),
        key: key.to_owned(),
    })
}

/// Encodes a response's revision, so that later reads through any manager are at least as recent.
#[must_use]
pub fn session_token(cluster: &str, revision: Revision) -> String {
    let number = revision.to_string();
    format!("{:016x}{number}", seal(&["session".to_owned(), cluster.to_owned()], number.as_bytes()))
}

/// Parses a session token into the minimum revision of a read.
///
/// # Errors
/// `ARGUMENT_INVALID` if it is malformed or from another cluster.
pub fn parse_session_token(cluster: &str, token: &str) -> Result<Revision, ApiError> {
    let read = || {
        let (_, number) = token.split_at_checked(CHECKSUM_LEN)?;
        let revision = Revision(number.parse().ok()?);
        (session_token(cluster, revision) == token).then_some(revision)
    };
    read().ok_or_else(|| {
        let why = "malformed or from another cluster: use a token returned by this cluster";
        ApiError::invalid(
            Reason::ArgumentInvalid,
            "the request",
            Invalid::new("read.session_token", why).into(),
        )
    })
}

/// A request hash, which distinguishes a retry from a different request with the same id.
#[must_use]
pub fn fingerprint(call: &str, request: &impl prost::Message) -> u64 {
    seal(&[call.to_owned()], &request.encode_to_vec())
}

pub(super) fn seal(filter: &[String], key: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    for part in filter.iter().map(String::as_bytes).chain([key]) {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.digest()
}
