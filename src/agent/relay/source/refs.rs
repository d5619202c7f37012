//! What the ref of a source means.

use super::failure::Failure;

pub(super) const SHA256_DIGITS: usize = 64;
const SHA1_DIGITS: usize = 40;

pub(super) fn is_commit_id(text: &str) -> bool {
    matches!(text.len(), SHA1_DIGITS | SHA256_DIGITS) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The full names that a ref may stand for, by precedence. `^{}` is the commit of an annotated tag.
///
/// A branch comes first, so that whoever may push tags cannot override a protected branch.
pub(super) fn candidates(git_ref: &str) -> Vec<String> {
    if git_ref.is_empty() || git_ref == "HEAD" {
        vec!["HEAD".to_owned()]
    } else if git_ref.starts_with("refs/") {
        vec![format!("{git_ref}^{{}}"), git_ref.to_owned()]
    } else {
        vec![
            format!("refs/heads/{git_ref}"),
            format!("refs/tags/{git_ref}^{{}}"),
            format!("refs/tags/{git_ref}"),
        ]
    }
}

/// Finds the commit in the output of `git ls-remote`.
pub(super) fn select(git_ref: &str, listing: &str) -> Result<String, Failure> {
    if is_commit_id(git_ref) {
        return Ok(git_ref.to_ascii_lowercase());
    }
    for candidate in candidates(git_ref) {
        let mut listed = listing.lines().filter_map(|line| line.split_once('\t'));
        if let Some((id, _)) = listed.find(|(id, name)| *name == candidate && is_commit_id(id)) {
            return Ok(id.to_owned());
        }
    }
    Err(Failure::forge(if git_ref.is_empty() {
        "the repository has no default branch: push a commit, or set --ref".to_owned()
    } else {
        format!(
            "the repository has no branch or tag {git_ref:?}: push it, or set --ref to a branch, a tag or a full commit ID"
        )
    }))
}
