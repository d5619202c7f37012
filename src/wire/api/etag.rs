//! Etags, which make a write conditional on what the caller read.

use quorate_model::{Invalid, Revision};
use quorate_state::SeenTask;

use super::token::seal;
use crate::{ApiError, Reason};

/// The length of an image fingerprint, in characters.
const FINGERPRINT_LEN: usize = 8;
/// The fingerprint of an image with an unknown digest; matches any digest.
const UNKNOWN: &str = "........";

/// A job as a caller saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenJob {
    /// Revision of its last edit by a user; 0 = there was none.
    pub edited: Revision,
    /// The [`image_fingerprint`]s of a plan's images, in container order; empty matches any.
    pub images: Vec<String>,
}

/// The etag of an object last edited at that revision.
#[must_use]
pub fn etag(edited: Revision) -> String {
    format!("W/\"{edited}\"")
}

/// The etag of a plan.
#[must_use]
pub fn plan_etag(seen: &SeenJob) -> String {
    let bound = seen.images.iter().any(|fingerprint| fingerprint != UNKNOWN);
    match seen.edited {
        edited if bound => format!("W/\"{edited}-{}\"", seen.images.concat()),
        Revision(0) => "0".to_owned(),
        edited => etag(edited),
    }
}

/// A short fingerprint of what an image reference resolved to.
#[must_use]
pub fn image_fingerprint(image: &str, digest: Option<&str>) -> String {
    let hash = |digest: &str| format!("{:08x}", seal(&[image.to_owned()], digest.as_bytes()) >> 32);
    digest.map_or_else(|| UNKNOWN.to_owned(), hash)
}

/// Whether an image still matches a fingerprint. One made without a digest always matches.
#[must_use]
pub fn matches_fingerprint(fingerprint: &str, image: &str, digest: Option<&str>) -> bool {
    fingerprint == UNKNOWN || fingerprint == image_fingerprint(image, digest)
}

/// Reads the etag of a job or a plan: empty = do not check; `0` = the job must not exist.
///
/// # Errors
/// `ARGUMENT_INVALID` on anything that neither [`etag`] nor [`plan_etag`] made.
pub fn parse_etag(text: &str) -> Result<Option<SeenJob>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let read = || {
        let (edited, fingerprints) = if text == "0" { (Revision(0), None) } else { open(text)? };
        let fingerprints = fingerprints.unwrap_or_default().as_bytes().chunks(FINGERPRINT_LEN);
        let images = fingerprints
            .map(|fingerprint| String::from_utf8(fingerprint.to_vec()).ok())
            .collect::<Option<_>>()?;
        let seen = SeenJob { edited, images };
        let sound = seen.images.iter().all(|fingerprint| is_fingerprint(fingerprint));
        (sound && (plan_etag(&seen) == text || etag(edited) == text)).then_some(seen)
    };
    read().map(Some).ok_or_else(|| no_etag(text, "like W/\"42\", or 0 for a new job"))
}

fn is_fingerprint(text: &str) -> bool {
    let digit = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
    text == UNKNOWN || (text.len() == FINGERPRINT_LEN && text.bytes().all(digit))
}

/// A task's etag. It is unique to the task and changes on a stop or restart request, but not with the task's status.
#[must_use]
pub fn task_etag(seen: SeenTask) -> String {
    format!("W/\"{}-{}\"", seen.edited, seen.task)
}

/// Reads the etag of a task; empty = do not check.
///
/// # Errors
/// `ARGUMENT_INVALID` on anything that [`task_etag`] did not make.
pub fn parse_task_etag(text: &str) -> Result<Option<SeenTask>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let seen = open(text).and_then(|(edited, task)| Some(SeenTask { edited, task: task?.parse().ok()? }));
    let seen = seen.filter(|seen| task_etag(*seen) == text);
    seen.map(Some).ok_or_else(|| no_etag(text, "like W/\"42-t7\""))
}

/// Splits an etag into its revision and suffix.
fn open(text: &str) -> Option<(Revision, Option<&str>)> {
    let inner = text.strip_circumfix("W/\"", '"')?;
    let (digits, rest) = inner.split_once('-').map_or((inner, None), |(digits, rest)| (digits, Some(rest)));
    Some((Revision(digits.parse().ok()?), rest))
}

fn no_etag(text: &str, like: &str) -> ApiError {
    let why = format!("invalid etag {text:?}: use one returned by a read, {like}");
    ApiError::invalid(Reason::ArgumentInvalid, "the request", Invalid::new("etag", why).into())
}
