//! Etags: what a caller saw, sent back so that a write holds for exactly that.

use quorate_model::{Invalid, Revision};
use quorate_state::SeenTask;

use super::token::seal;
use crate::{ApiError, Reason};

/// Characters of an image's mark.
const MARK: usize = 8;
/// The mark of an image whose digest nobody knows: it binds nothing.
const UNKNOWN: &str = "........";

/// A job as a caller saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenJob {
    /// Revision of its last edit by a user; 0 = there was none.
    pub edited: Revision,
    /// What the images of a plan stood for, by their [`digest_prefix`]s in the order of the containers; empty = whatever
    /// they stand for.
    pub images: Vec<String>,
}

/// The etag of what users last edited at that revision.
#[must_use]
pub fn etag(edited: Revision) -> String {
    format!("W/\"{edited}\"")
}

/// The etag of a plan.
#[must_use]
pub fn plan_etag(seen: &SeenJob) -> String {
    let bound = seen.images.iter().any(|mark| mark != UNKNOWN);
    match seen.edited {
        edited if bound => format!("W/\"{edited}-{}\"", seen.images.concat()),
        Revision(0) => "0".to_owned(),
        edited => etag(edited),
    }
}

/// What a reference to an image stands for, in a few characters.
#[must_use]
pub fn digest_prefix(image: &str, digest: Option<&str>) -> String {
    let hash = |digest: &str| format!("{:08x}", seal(&[image.to_owned()], digest.as_bytes()) >> 32);
    digest.map_or_else(|| UNKNOWN.to_owned(), hash)
}

/// Whether an image stands for what its mark was made of, as far as that was known.
#[must_use]
pub fn is_image(mark: &str, image: &str, digest: Option<&str>) -> bool {
    mark == UNKNOWN || mark == digest_prefix(image, digest)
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
        let (edited, marks) = if text == "0" { (Revision(0), None) } else { open(text)? };
        let marks = marks.unwrap_or_default().as_bytes().chunks(MARK);
        let images = marks.map(|mark| String::from_utf8(mark.to_vec()).ok()).collect::<Option<_>>()?;
        let seen = SeenJob { edited, images };
        let sound = seen.images.iter().all(|mark| is_mark(mark));
        (sound && (plan_etag(&seen) == text || etag(edited) == text)).then_some(seen)
    };
    read().map(Some).ok_or_else(|| no_etag(text, "like W/\"42\", or 0 for a new job"))
}

fn is_mark(text: &str) -> bool {
    let digit = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
    text == UNKNOWN || (text.len() == MARK && text.bytes().all(digit))
}

/// The etag of a task: it changes when somebody tells the task to stop or restart, never with its state, and no other task
/// has it.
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

/// The revision in an etag, and what stands behind it.
fn open(text: &str) -> Option<(Revision, Option<&str>)> {
    let inner = text.strip_prefix("W/\"")?.strip_suffix('"')?;
    let (digits, rest) = inner.split_once('-').map_or((inner, None), |(digits, rest)| (digits, Some(rest)));
    Some((Revision(digits.parse().ok()?), rest))
}

fn no_etag(text: &str, like: &str) -> ApiError {
    let why = format!("{text:?} is no etag: send back what a read gave, {like}");
    ApiError::invalid(Reason::ArgumentInvalid, "the request", Invalid::new("etag", why).into())
}
